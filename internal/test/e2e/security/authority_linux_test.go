package security

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

const twoStatic = `backends = ["192.168.42.21:3000", "192.168.42.22:3000"]` + "\n" + rig.AllowAgents

// startWithGossipKey starts a balancer on web3 that has only what every app has.
func startWithGossipKey(s *rig.Site, gossip string) {
	s.T.Helper()
	conf := rig.PairConf(fmt.Sprintf("gossip_key_file = %q", gossip)) + twoStatic
	s.Configured("web3", strings.Replace(conf, "192.168.42.42", "192.168.42.43", 1))
	for _, host := range []string{"lb1", "lb2", "web3"} {
		s.UntilMembers(host, map[string]string{"lb1": "alive", "lb2": "alive", "web3": "alive"})
	}
	s.UntilOverridden("web3", "192.168.42.21:3000", "")
}

func TestTheGossipKeyChangesNoBalancerAndNoAgent(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	gossip := s.Keyed("", twoStatic)
	s.StartLB("lb1", "lb2")
	s.Start("web1", "agent", "--pool", "web", "--port", "3001", "--join", "192.168.42.11,192.168.42.12", "--gossip-key-file", gossip)
	startWithGossipKey(s, gossip)
	for _, host := range []string{"lb1", "web3"} {
		s.UntilMembers(host, map[string]string{"web1-3001": "alive"})
	}
	keys := s.Run("lb1", "keys", "list")

	if out := s.Run("web3", "maint", "192.168.42.22:3000"); strings.Contains(out, "did the same") || !strings.Contains(out, "balancer key") {
		t.Errorf("maint with the gossip key alone: %s", out)
	}
	for _, args := range [][]string{{"keys", "add", s.KeyFile("new.key", rig.Key('n'))}, {"event", "deploy"}} {
		out, err := s.Tandem("web3", args...)
		if said := fmt.Sprint(out, err); err == nil || !strings.Contains(said, "balancer key") {
			t.Errorf("%v with the gossip key alone: %s", args, said)
		}
	}
	for _, host := range []string{"lb1", "lb2", "web1"} {
		if log := strings.Join(s.Logs[host].Last(1000), "\n"); strings.Contains(log, "gossip key added") || strings.Contains(log, "user event") {
			t.Errorf("%s has obeyed", host)
		}
	}

	s.Run("lb1", "drain", "192.168.42.21:3000")
	s.UntilOverridden("lb2", "192.168.42.21:3000", "drain")
	s.Run("lb1", "event", "deploy")
	for _, lb := range []string{"lb1", "lb2"} {
		if got := s.Overridden(lb, "192.168.42.22:3000"); got != "" {
			t.Errorf("on %s the backend has the manual state %q", lb, got)
		}
	}
	if s.Run("lb1", "keys", "add", s.KeyFile("new.key", rig.Key('m'))); s.Run("lb1", "keys", "list") == keys {
		t.Error("a balancer could not add a key")
	}
}

func TestThisVersionAndTheReleasedOneAreAPairForOverrides(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	s.Exes = map[string]string{"lb1": s.NeedReleased()}
	s.Keyed("", twoStatic)
	s.StartLB("lb1", "lb2")
	active := s.UntilOwnedBy("")
	s.UntilHeard(active, "active")
	s.UntilHeard(rig.Other(active), "backup")
	const first = "192.168.42.21:3000"
	for _, lb := range []string{"lb1", "lb2"} {
		s.UntilMembers(lb, map[string]string{"lb1": "alive", "lb2": "alive"})
		s.UntilOverridden(lb, first, "")
	}
	for _, lb := range []string{"lb1", "lb2"} {
		if out := s.Run(lb, "drain", first); !strings.Contains(out, rig.Other(lb)+" did the same") {
			t.Error(out)
		}
		s.UntilOverridden(rig.Other(lb), first, "drain")
		s.Run(rig.Other(lb), "ready", first)
		s.UntilOverridden(lb, first, "")
	}
	s.Run("lb2", "event", "deploy")
	s.Run("lb2", "keys", "add", s.KeyFile("new.key", rig.Key('n')))
}

// The overrides need more than one message. lb2 has no state directory, so it gets all of them again after its restart.
func TestHundredsOfBackendsAreDrainedOnBothBalancers(t *testing.T) {
	s := rig.NewSite(t)
	var addrs []string
	for i := range 600 {
		addrs = append(addrs, fmt.Sprintf("192.168.42.21:%d", 4000+i))
	}
	s.Keyed("", `backends = ["`+strings.Join(addrs, `", "`)+`"]`+"\ncheck.interval = \"1h\"\n")
	s.StartLB("lb1", "lb2")
	for _, lb := range []string{"lb1", "lb2"} {
		s.UntilMembers(lb, map[string]string{"lb1": "alive", "lb2": "alive"})
		s.UntilOverridden(lb, addrs[0], "")
	}
	socket, err := s.Hosts["lb1"].File("/run/tandem/control.sock")
	s.Must(err)
	c := rig.HTTPAt(socket)
	defer c.CloseIdleConnections()
	for _, addr := range addrs {
		resp, err := c.Post("http://lb1/v1/backend", "application/json", strings.NewReader(fmt.Sprintf(`{"backend": %q, "state": "drain"}`, addr)))
		s.Must(err)
		out, err := io.ReadAll(resp.Body)
		if resp.Body.Close(); !strings.Contains(string(out), "lb2 did the same") {
			t.Fatalf("%s: %s, %v", addr, out, err)
		}
	}
	s.Restart("lb2")
	s.Until("lb2 has all overrides again", func() (bool, string) {
		var st json.RawMessage
		err := s.GetJSON("lb2", "/v1/status", &st)
		n := strings.Count(string(st), `"by_hand"`)
		return n == len(addrs), fmt.Sprint(n, err)
	})
}
