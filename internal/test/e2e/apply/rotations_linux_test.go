package apply

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestAnAgentIsRestartedDuringItsSecondRotationOfTheGossipKey(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	s.Conf = rig.PairConf(fmt.Sprintf("gossip_key_file = %q", s.KeyFile("gossip.key", rig.Key('m'))))
	file, ring := s.KeyFile("gossip.key", rig.Key('m')), filepath.Join(t.TempDir(), "ring")
	start := func() {
		s.Start("web1", "agent", "--pool", "web", "--port", "3000", "--join", "192.168.42.11", "--gossip-key-file", file, "--keyring", ring)
		s.UntilMembers("lb1", map[string]string{"lb1": "alive", "web1-3000": "alive"})
	}
	s.StartLB("lb1")
	start()
	var listed struct{ Holders []struct{ Keys []string } }
	s.Must(json.Unmarshal([]byte(s.Run("lb1", "keys", "list", "--json")), &listed))
	rotate := func(to byte) {
		s.Run("lb1", "keys", "add", s.KeyFile("new.key", rig.Key(to)))
		s.Run("lb1", "keys", "use", rig.FingerprintOf(to))
	}
	rotate('o')
	rig.Write(t, file, rig.Key('o')+"\n")
	s.Run("lb1", "keys", "remove", listed.Holders[0].Keys[0])
	rotate('n')
	s.Signal("web1", syscall.SIGTERM)
	s.Must(s.Ended("web1"))
	s.UntilMembers("lb1", map[string]string{"lb1": "alive", "web1-3000": "left"})
	start()
	s.Run("lb1", "keys", "remove", rig.FingerprintOf('o')) // it is refused while a member encrypts with that key
	s.UntilAllUse('n', 2)
}
