package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
)

func TestAnAgentIsRestartedDuringItsSecondRotationOfTheGossipKey(t *testing.T) {
	s := newSite(t)
	s.conf = pairConf(fmt.Sprintf("gossip_key_file = %q", s.keyFile("gossip.key", key('m'))))
	file, ring := s.keyFile("gossip.key", key('m')), filepath.Join(t.TempDir(), "ring")
	start := func() {
		s.start("web1", "agent", "--pool", "web", "--port", "3000", "--join", "192.168.42.11", "--gossip-key-file", file, "--keyring", ring)
		s.untilMembers("lb1", map[string]string{"lb1": "alive", "web1-3000": "alive"})
	}
	s.startLB("lb1")
	start()
	var listed struct{ Holders []struct{ Keys []string } }
	s.must(json.Unmarshal([]byte(s.run("lb1", "keys", "list", "--json")), &listed))
	rotate := func(to byte) {
		s.run("lb1", "keys", "add", s.keyFile("new.key", key(to)))
		s.run("lb1", "keys", "use", fingerprintOf(to))
	}
	rotate('o')
	write(t, file, key('o')+"\n")
	s.run("lb1", "keys", "remove", listed.Holders[0].Keys[0])
	rotate('n')
	s.signal("web1", syscall.SIGTERM)
	s.must(s.ended("web1"))
	s.untilMembers("lb1", map[string]string{"lb1": "alive", "web1-3000": "left"})
	start()
	s.run("lb1", "keys", "remove", fingerprintOf('o')) // it is refused while a member encrypts with that key
	s.untilAllUse('n', 2)
}
