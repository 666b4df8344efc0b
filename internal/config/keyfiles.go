package config

import (
	"slices"
	"strconv"

	"github.com/tandem-lb/tandem/internal/config/accepted"
)

// KeyFiles are the names of the cluster's key files, as a configuration writes them. An empty name stands for no file.
type KeyFiles struct{ Gossip, Balancer string }

// KeyFiles returns the names under which the configuration's [Bundle] has its keys.
func (c *Config) KeyFiles() KeyFiles { return c.settings.KeyFiles() }

// KeyFiles is [Config.KeyFiles].
func (w Written) KeyFiles() KeyFiles {
	return KeyFiles{Gossip: w.fileOf("cluster.gossip_key_file"), Balancer: w.fileOf("cluster.balancer_key_file")}
}

// fileOf returns the name of the file that a key names, or "".
func (w Written) fileOf(key string) (name string) {
	if i := slices.IndexFunc(w, func(s setting) bool { return s.Name == key }); i >= 0 {
		name, _ = strconv.Unquote(w[i].Value) // a value that is not set has no quotes
	}
	return name
}

// WithSecret returns the bundle with other contents in one of its private files. It neither adds nor empties a file.
func (b *Bundle) WithSecret(name string, data []byte) *Bundle {
	if _, found := b.Files[name]; !found || len(data) == 0 {
		return b
	}
	next := b.clone()
	next.Files[name] = File{Data: data}
	return next
}

// KeysIn returns the keys in the contents of a key file, or nil if these are not valid.
func KeysIn(data []byte) [][]byte {
	f := &files{read: func(string) ([]byte, error) { return data, nil }}
	return f.keyFile(text{V: "FILE", Set: true, At: flagValue("FILE", kindText, "FILE").at})
}

// KeyFileOnDisk returns what a start with the configuration at path would read from a key file, or nil if it could not.
func KeyFileOnDisk(path, name string) []byte {
	record, _ := readRecord(path) // a damaged one stands in for nothing
	data, err := readKeyFile(record.Source(accepted.Saved, Resolve(path, name)))
	if err != nil {
		return nil
	}
	return data
}
