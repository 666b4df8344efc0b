package config

import (
	"maps"
	"strconv"
)

// KeyFiles are the names of the cluster's key files, as a configuration writes them. An empty name stands for no file.
type KeyFiles struct{ Gossip, Balancer string }

// KeyFiles returns the names under which the configuration's [Bundle] has its keys.
func (c *Config) KeyFiles() (k KeyFiles) {
	for _, s := range c.settings { // a value that is not set has no quotes
		switch s.Name {
		case "cluster.gossip_key_file":
			k.Gossip, _ = strconv.Unquote(s.Value)
		case "cluster.balancer_key_file":
			k.Balancer, _ = strconv.Unquote(s.Value)
		}
	}
	return k
}

// WithSecret returns the bundle with other contents in one of its private files. It neither adds nor empties a file.
func (b *Bundle) WithSecret(name string, data []byte) *Bundle {
	if _, found := b.Files[name]; !found || len(data) == 0 {
		return b
	}
	next := &Bundle{Text: b.Text, Files: maps.Clone(b.Files)}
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
	copies, _ := ReadCopies(path) // a damaged list covers nothing
	data, err := readKeyFile(copies.find(path, name))
	if err != nil {
		return nil
	}
	return data
}
