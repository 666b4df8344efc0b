package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
)

// The part of a site that deals with keys and authorities.

// keyed makes the keys of a pair, and writes the configuration of its balancers. lines is added to [pool.web].
func (s *site) keyed(vip, lines string) (gossip string) {
	s.t.Helper()
	dir := s.t.TempDir()
	gossip, balancer := filepath.Join(dir, "gossip.key"), filepath.Join(dir, "balancer.key")
	if _, err := s.tandem("client", "keygen", gossip, balancer); err != nil {
		s.t.Fatal(err)
	}
	public, err := s.tandem("client", "keygen", "--public", balancer)
	if err != nil {
		s.t.Fatal(err)
	}
	if err := appendTo(gossip, public); err != nil {
		s.t.Fatal(err)
	}
	conf := pairConf(fmt.Sprintf("gossip_key_file = %q\nbalancer_key_file = %q", gossip, balancer))
	s.conf = strings.Replace(conf, `address = "192.168.42.42"`, `address = "192.168.42.42"`+"\n"+vip, 1) + lines
	return gossip
}

func (s *site) startKeyedApp(host, keyFile string) {
	s.start(host, "agent", "--pool", "web", "--port", "3000", "--join", "192.168.42.11,192.168.42.12", "--gossip-key-file", keyFile,
		"--", os.Getenv(binaryVar), "webapp", "--listen", ":3000", "--name", host)
}

// untilAllUse waits until there are so many members, and each has only this gossip key.
func (s *site) untilAllUse(letter byte, members int) {
	s.t.Helper()
	s.until(fmt.Sprintf("%d members use only the key %c", members, letter), func() (bool, string) {
		type holder struct{ Keys []string }
		var k struct{ Holders []holder }
		out, err := s.tandem("lb1", "keys", "list", "--json")
		differs := func(h holder) bool { return !slices.Equal(h.Keys, []string{fingerprintOf(letter)}) }
		return json.Unmarshal([]byte(out), &k) == nil && len(k.Holders) == members && !slices.ContainsFunc(k.Holders, differs), fmt.Sprint(out, err)
	})
}

// keyFile writes a file of keys and returns its path.
func (s *site) keyFile(name string, keys ...string) string {
	s.t.Helper()
	path := filepath.Join(s.t.TempDir(), name)
	if err := os.WriteFile(path, []byte(strings.Join(keys, "\n")+"\n"), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return path
}

// keyedConf is the configuration of a pair with balancer keys.
func (s *site) keyedConf(keys ...string) string {
	s.t.Helper()
	return pairConf(fmt.Sprintf("balancer_key_file = %q", s.keyFile("key", keys...)))
}

// authority starts an authority in web3, and returns the directory of its files.
func (s *site) authority() (dir string) {
	s.t.Helper()
	dir = s.t.TempDir()
	write(s.t, filepath.Join(dir, "finished"), "")
	s.logs["web3"] = new(testsite.Tail)
	if _, err := s.hosts["web3"].Start(lab.Command{Env: append(os.Environ(), authorityVar+"="+dir), Stderr: s.logs["web3"]}); err != nil {
		s.t.Fatal(err)
	}
	s.until("the authority is there", func() (bool, string) {
		_, err := os.Stat(filepath.Join(dir, "own.pem"))
		return err == nil, fmt.Sprint(err)
	})
	return dir
}
