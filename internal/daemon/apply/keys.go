package apply

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/membership"
)

// Agents and witnesses depend on the keys, and do not go back with a version. So a stored version gets the present
// key files before it takes effect again.

// keyFiles are the contents of the key files.
type keyFiles struct{ gossip, balancer []byte }

func keyFilesOf(b *config.Bundle, names config.KeyFiles) keyFiles {
	return keyFiles{b.Files[names.Gossip].Data, b.Files[names.Balancer].Data}
}

// in returns the bundle with these key files. One that is nil stays as the bundle has it.
func (k keyFiles) in(b *config.Bundle, names config.KeyFiles) *config.Bundle {
	return b.WithSecret(names.Gossip, k.gossip).WithSecret(names.Balancer, k.balancer)
}

// inEncoded is like in, for an encoded bundle that belongs at path.
func (k keyFiles) inEncoded(bundle []byte, path string) (_ []byte, sum string, err error) {
	b, err := decodeBundle(bundle)
	if err != nil {
		return nil, "", err
	}
	written, err := b.Written(path)
	if err != nil {
		return nil, "", err
	}
	b = k.in(b, written.KeyFiles())
	bundle, err = json.Marshal(b)
	return bundle, b.Sum(), err
}

// withKeys stores the files with this sum again with other key files, and returns their new sum.
func (s store) withKeys(sum string, k keyFiles) (string, error) {
	bundle, _, err := s.files(sum)
	if err == nil {
		bundle, _, err = k.inEncoded(bundle, s.path)
	}
	if err != nil {
		return "", err
	}
	return s.Keep(bundle)
}

func fingerprintsIn(file []byte) []string { return membership.Fingerprints(config.KeysIn(file)) }

// IsOldGossipFile reports whether a balancer has loaded a file with these keys, and has gone on to others since.
func IsOldGossipFile(keys status.GossipKeys, inFile [][]byte) bool {
	file := membership.Fingerprints(inFile)
	return len(keys.InUse) > 0 && slices.Equal(keys.InFile, file) && !keys.Fits(file)
}

// followGossip returns the gossip key file for a balancer that catches up with a peer, which uses the keys peerUses.
// If the balancer has missed a step of 'tandem keys', it must restart, since only a start takes the keys from the
// file.
func followGossip(own status.GossipKeys, ownFile, peerFile []byte, peerUses []string) (file []byte, restart bool, err error) {
	switch offered := fingerprintsIn(peerFile); {
	case slices.Equal(offered, fingerprintsIn(ownFile)):
		return peerFile, false, nil
	case peerUses == nil: // the peer is starting
		return peerFile, false, own.CheckFile(offered)
	case status.GossipKeys{InUse: peerUses}.Fits(offered):
		return peerFile, !slices.Equal(own.InUse, peerUses), nil
	}
	return ownFile, false, nil
}

// checkGossip says why the way from o to next would take a balancer back to other gossip keys than it uses.
func (o *outline) checkGossip(keys status.GossipKeys, next *outline, restart bool) error {
	file := membership.Fingerprints(next.cluster.GossipKeys)
	if err := keys.CheckFile(file); err != nil {
		return err
	}
	if kept := keys.Kept && o.stateDir == next.stateDir; restart && !kept && len(keys.InUse) > 0 && !keys.Fits(file) {
		return fmt.Errorf("it must restart, and no state_dir would keep its gossip keys; "+
			"first put the key %s in place of the old one in %s", keys.InUse[0], next.keyNames.Gossip)
	}
	return nil
}

func hasKey(all [][]byte, key []byte) bool {
	return slices.ContainsFunc(all, func(k []byte) bool { return bytes.Equal(k, key) })
}

var errRetired = errors.New("cluster.balancer_key_file: it holds a key that has been replaced and removed; " +
	"use the present key file, or make a new key with 'tandem keygen'")

// balancerKeyStep returns what the change of the balancer keys from was to is does. signed lists the keys that have
// come first in earlier versions, the oldest first.
func balancerKeyStep(was, is, signed [][]byte) (rollout.KeyStep, error) {
	age := func(key []byte) int {
		if i := slices.IndexFunc(signed, func(k []byte) bool { return bytes.Equal(k, key) }); i >= 0 {
			return len(signed) - i
		}
		return 0
	}
	older := func(key []byte) bool { return age(key) > age(was[0]) }
	switch {
	case slices.ContainsFunc(is, func(key []byte) bool { return older(key) && !hasKey(was, key) }):
		return "", errRetired
	case bytes.Equal(was[0], is[0]):
		return rollout.KeysChange, nil
	case older(is[0]):
		return rollout.OldKeySigns, nil
	}
	return rollout.NewKeySigns, nil
}

// keyStep returns what the way from o to next does to the keys.
func (s store) keyStep(o, next *outline) (rollout.KeyStep, error) {
	switch was, is := o.cluster, next.cluster; {
	case !is.Apply: // it may have no keys, and is refused anyway
	case !slices.EqualFunc(was.BalancerKeys, is.BalancerKeys, bytes.Equal):
		return balancerKeyStep(was.BalancerKeys, is.BalancerKeys, s.signingKeys())
	case !slices.EqualFunc(was.GossipKeys, is.GossipKeys, bytes.Equal):
		return rollout.KeysChange, nil
	}
	return "", nil
}

// signingKeys returns the first balancer key of each stored version that can still be read, the oldest first.
func (s store) signingKeys() (all [][]byte) {
	l, _ := s.read() // the applier takes no orders without it
	for _, v := range l.Line.Versions {
		if _, b, err := s.files(v.Sum); err == nil {
			if cfg, err := b.Parse(s.path); err == nil && cfg.Cluster.Apply {
				all = append(all, cfg.Cluster.BalancerKeys[0])
			}
		}
	}
	return all
}
