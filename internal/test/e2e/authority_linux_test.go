package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
)

const twoStatic = `backends = ["192.168.42.21:3000", "192.168.42.22:3000"]` + "\n"

// overridden returns the manual state of a backend on a balancer; "" if it has none.
func overridden(s *site, lb, addr string) string {
	s.t.Helper()
	var st struct {
		Pools []struct {
			Backends []struct {
				Addr     string
				Override struct{ State string } `json:"by_hand"`
			}
		}
	}
	if err := s.getJSON(lb, "/v1/status", &st); err != nil {
		return err.Error()
	}
	for _, p := range st.Pools {
		for _, b := range p.Backends {
			if b.Addr == addr {
				return b.Override.State
			}
		}
	}
	return "no such backend"
}

// startWithGossipKey starts a balancer on web3 that has only what every app has.
func startWithGossipKey(s *site, gossip string) {
	s.t.Helper()
	conf := pairConf(fmt.Sprintf("gossip_key_file = %q", gossip)) + twoStatic
	s.configured("web3", strings.Replace(conf, "192.168.42.42", "192.168.42.43", 1))
	for _, host := range []string{"lb1", "lb2", "web3"} {
		s.untilMembers(host, map[string]string{"lb1": "alive", "lb2": "alive", "web3": "alive"})
	}
	s.untilOverridden("web3", "192.168.42.21:3000", "")
}

func TestTheGossipKeyChangesNoBalancerAndNoAgent(t *testing.T) {
	s := newSite(t)
	gossip := s.keyed("", twoStatic)
	s.startLB("lb1", "lb2")
	s.start("web1", "agent", "--pool", "web", "--port", "3001", "--join", "192.168.42.11,192.168.42.12", "--gossip-key-file", gossip)
	startWithGossipKey(s, gossip)
	for _, host := range []string{"lb1", "web3"} {
		s.untilMembers(host, map[string]string{"web1-3001": "alive"})
	}
	keys := s.run("lb1", "keys", "list")

	if out := s.run("web3", "maint", "192.168.42.22:3000"); strings.Contains(out, "did the same") || !strings.Contains(out, "balancer key") {
		t.Errorf("maint with the gossip key alone: %s", out)
	}
	for _, args := range [][]string{{"keys", "add", s.keyFile("new.key", key('n'))}, {"event", "deploy"}} {
		out, err := s.tandem("web3", args...)
		if said := fmt.Sprint(out, err); err == nil || !strings.Contains(said, "balancer key") {
			t.Errorf("%v with the gossip key alone: %s", args, said)
		}
	}
	for _, host := range []string{"lb1", "lb2", "web1"} {
		if log := strings.Join(s.logs[host].Last(1000), "\n"); strings.Contains(log, "gossip key added") || strings.Contains(log, "user event") {
			t.Errorf("%s has obeyed", host)
		}
	}

	s.run("lb1", "drain", "192.168.42.21:3000")
	s.untilOverridden("lb2", "192.168.42.21:3000", "drain")
	s.run("lb1", "event", "deploy")
	for _, lb := range []string{"lb1", "lb2"} {
		if got := overridden(s, lb, "192.168.42.22:3000"); got != "" {
			t.Errorf("on %s the backend has the manual state %q", lb, got)
		}
	}
	if s.run("lb1", "keys", "add", s.keyFile("new.key", key('m'))); s.run("lb1", "keys", "list") == keys {
		t.Error("a balancer could not add a key")
	}
}

func TestThisVersionAndTheReleasedOneAreAPairForOverrides(t *testing.T) {
	s := newSite(t)
	s.exes = map[string]string{"lb1": s.needReleased()}
	s.keyed("", twoStatic)
	s.startLB("lb1", "lb2")
	active := s.untilOwnedBy("")
	s.untilHeard(active, "active")
	s.untilHeard(other(active), "backup")
	const first = "192.168.42.21:3000"
	for _, lb := range []string{"lb1", "lb2"} {
		s.untilMembers(lb, map[string]string{"lb1": "alive", "lb2": "alive"})
		s.untilOverridden(lb, first, "")
	}
	for _, lb := range []string{"lb1", "lb2"} {
		if out := s.run(lb, "drain", first); !strings.Contains(out, other(lb)+" did the same") {
			t.Error(out)
		}
		s.untilOverridden(other(lb), first, "drain")
		s.run(other(lb), "ready", first)
		s.untilOverridden(lb, first, "")
	}
	s.run("lb2", "event", "deploy")
	s.run("lb2", "keys", "add", s.keyFile("new.key", key('n')))
}

// The overrides need more than one message. lb2 has no state directory, so it gets all of them again after its restart.
func TestHundredsOfBackendsAreDrainedOnBothBalancers(t *testing.T) {
	s := newSite(t)
	var addrs []string
	for i := range 600 {
		addrs = append(addrs, fmt.Sprintf("192.168.42.21:%d", 4000+i))
	}
	s.keyed("", `backends = ["`+strings.Join(addrs, `", "`)+`"]`+"\ncheck.interval = \"1h\"\n")
	s.startLB("lb1", "lb2")
	for _, lb := range []string{"lb1", "lb2"} {
		s.untilMembers(lb, map[string]string{"lb1": "alive", "lb2": "alive"})
		s.untilOverridden(lb, addrs[0], "")
	}
	socket, err := s.hosts["lb1"].File("/run/tandem/control.sock")
	s.must(err)
	c := httpAt(socket)
	defer c.CloseIdleConnections()
	for _, addr := range addrs {
		resp, err := c.Post("http://lb1/v1/backend", "application/json", strings.NewReader(fmt.Sprintf(`{"backend": %q, "state": "drain"}`, addr)))
		s.must(err)
		out, err := io.ReadAll(resp.Body)
		if resp.Body.Close(); !strings.Contains(string(out), "lb2 did the same") {
			t.Fatalf("%s: %s, %v", addr, out, err)
		}
	}
	s.restart("lb2")
	s.until("lb2 has all overrides again", func() (bool, string) {
		var st json.RawMessage
		err := s.getJSON("lb2", "/v1/status", &st)
		n := strings.Count(string(st), `"by_hand"`)
		return n == len(addrs), fmt.Sprint(n, err)
	})
}
