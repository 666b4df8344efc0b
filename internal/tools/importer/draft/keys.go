package draft

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Every result names the cluster's keys, so it does not start before they exist. Without them other hosts could join as
// backends or as balancers, which neither HAProxy nor its servers had to fear.

// The key files that a result names. 'tandem keygen' makes both.
const (
	gossipKeyFile   = "gossip.key"
	balancerKeyFile = "balancer.key"
)

const keysNote = "the file names " + gossipKeyFile + " and " + balancerKeyFile + ", which keep strangers out of the cluster: " +
	"run 'tandem keygen' once in its folder, and copy both to the other balancers"

// NameKeys adds the keys to the table [cluster], and makes that the first one.
func (d *Draft) NameKeys() {
	cluster := d.Table("[cluster]", report.Position{})
	cluster.Set("gossip_key_file", Quote(gossipKeyFile), report.Position{})
	cluster.Set("balancer_key_file", Quote(balancerKeyFile), report.Position{})
	d.Blocks = slices.Insert(slices.DeleteFunc(d.Blocks, func(x *Block) bool { return x == cluster }), 0, cluster)
	d.Remark(keysNote)
}

// WithTrialKeys returns a reader of files that also finds the keys, so that a result can be checked before they exist.
func WithTrialKeys(readFile func(string) ([]byte, error)) func(string) ([]byte, error) {
	return func(name string) ([]byte, error) {
		if name == gossipKeyFile || name == balancerKeyFile {
			return trialKey(), nil
		}
		return readFile(name)
	}
}

// WriteTrialKeys writes the key files that a result names into a temporary folder, in which the result is to be tried.
func WriteTrialKeys(dir string) error {
	write := func(name string) error { return os.WriteFile(filepath.Join(dir, name), trialKey(), 0o600) }
	return errors.Join(write(gossipKeyFile), write(balancerKeyFile))
}

// trialKey returns the contents of a file with a random key.
func trialKey() []byte {
	var key [32]byte
	rand.Read(key[:]) // never fails, as its documentation says
	return base64.StdEncoding.AppendEncode(nil, key[:])
}
