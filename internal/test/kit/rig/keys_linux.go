package rig

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The part of a site that deals with keys and authorities.

// Keyed makes the keys of a pair, and writes the configuration of its balancers. lines is added to [pool.web].
func (s *Site) Keyed(vip, lines string) (gossip string) {
	s.T.Helper()
	dir := s.T.TempDir()
	gossip, balancer := filepath.Join(dir, "gossip.key"), filepath.Join(dir, "balancer.key")
	if _, err := s.Tandem("client", "keygen", gossip, balancer); err != nil {
		s.T.Fatal(err)
	}
	public, err := s.Tandem("client", "keygen", "--public", balancer)
	if err != nil {
		s.T.Fatal(err)
	}
	if err := AppendTo(gossip, public); err != nil {
		s.T.Fatal(err)
	}
	conf := PairConf(fmt.Sprintf("gossip_key_file = %q\nbalancer_key_file = %q", gossip, balancer))
	s.Conf = strings.Replace(conf, `address = "192.168.42.42"`, `address = "192.168.42.42"`+"\n"+vip, 1) + lines
	return gossip
}

func (s *Site) StartKeyedApp(host, keyFile string) {
	s.Start(host, "agent", "--pool", "web", "--port", "3000", "--join", "192.168.42.11,192.168.42.12", "--gossip-key-file", keyFile,
		"--", os.Getenv(BinaryVar), "webapp", "--listen", ":3000", "--name", host)
}

// UntilAllUse waits until there are so many members, and each has only this gossip key.
func (s *Site) UntilAllUse(letter byte, members int) {
	s.T.Helper()
	s.Until(fmt.Sprintf("%d members use only the key %c", members, letter), func() (bool, string) {
		type holder struct{ Keys []string }
		var k struct{ Holders []holder }
		out, err := s.Tandem("lb1", "keys", "list", "--json")
		differs := func(h holder) bool { return !slices.Equal(h.Keys, []string{FingerprintOf(letter)}) }
		return json.Unmarshal([]byte(out), &k) == nil && len(k.Holders) == members && !slices.ContainsFunc(k.Holders, differs), fmt.Sprint(out, err)
	})
}

// KeyFile writes a file of keys and returns its path.
func (s *Site) KeyFile(name string, keys ...string) string {
	s.T.Helper()
	path := filepath.Join(s.T.TempDir(), name)
	if err := os.WriteFile(path, []byte(strings.Join(keys, "\n")+"\n"), 0o600); err != nil {
		s.T.Fatal(err)
	}
	return path
}

// KeyedConf is the configuration of a pair with balancer keys.
func (s *Site) KeyedConf(keys ...string) string {
	s.T.Helper()
	return PairConf(fmt.Sprintf("balancer_key_file = %q", s.KeyFile("key", keys...)))
}

// Key returns the line of a balancer key that consists of one repeated byte.
func Key(b byte) string { return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{b}, 32)) }

// WithImportedKeys makes the keys that an imported configuration names, and returns it with their paths.
func (s *Site) WithImportedKeys(conf string) string {
	s.T.Helper()
	dir := s.T.TempDir()
	for _, name := range []string{"gossip.key", "balancer.key"} {
		path := filepath.Join(dir, name)
		s.Run("lb1", "keygen", path)
		conf = strings.Replace(conf, `"`+name+`"`, `"`+path+`"`, 1)
	}
	return conf
}

// FingerprintOf names the old or the new gossip key of these tests.
func FingerprintOf(letter byte) string {
	return map[byte]string{'o': "92481ab9eb35f5ce", 'n': "c9af3c6cf865ab5b"}[letter]
}

// KeyLines returns the text of a file with a key for each letter.
func KeyLines(letters string) (text string) {
	for _, letter := range []byte(letters) {
		text += Key(letter) + "\n"
	}
	return text
}
