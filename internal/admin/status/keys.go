package status

import (
	"fmt"
	"slices"
)

// GossipKeys are the gossip keys of one balancer, by their fingerprints. In each list the first key is the one that encrypts.
// The lists differ while a key is being replaced, since 'tandem keys' changes no key file.
type GossipKeys struct {
	InUse  []string `json:"in_use"`
	InFile []string `json:"in_file"` // when the configuration was loaded
	Kept   bool     `json:"kept"`    // a start with that file goes on with the keys in use
}

// Fits says whether a start with only these keys would encrypt as the balancer does now, and accept no key that it rejects.
func (k GossipKeys) Fits(file []string) bool {
	return len(file) > 0 && len(k.InUse) > 0 && file[0] == k.InUse[0] &&
		!slices.ContainsFunc(file, func(key string) bool { return !slices.Contains(k.InUse, key) })
}

// CheckFile says why the balancer must not load a key file with these keys. A file may lag behind the keys in use, but it
// may only change towards them, since a changed file wins at the next start.
func (k GossipKeys) CheckFile(file []string) error {
	if len(k.InUse) == 0 || len(file) == 0 || slices.Equal(file, k.InFile) || k.Fits(file) {
		return nil
	}
	for _, key := range file {
		if !slices.Contains(k.InUse, key) {
			return fmt.Errorf("cluster.gossip_key_file: it holds the key %s, which is not in use; put the key %s alone into the file, or if the other one is new, "+
				"begin with 'tandem keys add'; if only this balancer uses a wrong key, restart it with the right file", key, k.InUse[0])
		}
	}
	return fmt.Errorf("cluster.gossip_key_file: its first key is %s, but gossip is encrypted with %s; put that key first, or if the file's key is the new one, run 'tandem keys use %[1]s'", file[0], k.InUse[0])
}
