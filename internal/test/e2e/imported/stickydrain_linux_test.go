package imported

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// stickyPair is a pair with a runtime socket, and a sticky pool whose backend a is on web1.
type stickyPair struct{ *twins }

func newStickyPair(s *rig.Site) stickyPair {
	s.Keyed("", `backends = ["192.168.42.21:3000 name=a cookie=a", "192.168.42.22:3000 name=b"]
sticky.cookie = "lb"
[stats]
socket = "/run/tandem/haproxy.sock"
`)
	for _, web := range []string{"web1", "web2"} {
		s.Start(web, "webapp", "--listen", ":3000", "--name", web)
	}
	s.StartLB("lb1", "lb2")
	s.UntilOwnedBy("")
	p := stickyPair{&twins{Site: s}}
	for _, lb := range rig.Balancers {
		s.UntilMembers(lb, map[string]string{"lb1": "alive", "lb2": "alive"})
		p.untilGets(lb, "all", "UP 100")
	}
	return p
}

// untilGets waits until lb gives the backend a all, sticky or no clients, and its socket shows this status and weight.
func (p stickyPair) untilGets(lb, clients, shown string) {
	p.T.Helper()
	reaches := func(headers ...string) (n int) {
		for range 4 {
			if strings.Contains(p.request("client", 80, "GET /", headers...)(rig.AddrOf(lb)), "web1") {
				n++
			}
		}
		return n
	}
	p.Until(fmt.Sprintf("a gets %s clients of %s, and is %s", clients, lb, shown), func() (bool, string) {
		fresh, sticky, cells := reaches(), reaches("Cookie: lb=a"), statistics(p.Site, lb)
		served := map[string]bool{"all": fresh > 0 && sticky == 4, "sticky": fresh == 0 && sticky == 4, "no": fresh+sticky == 0}
		got := cells["web/a status"] + " " + cells["web/a weight"]
		return served[clients] && got == shown, fmt.Sprintf("%d new and %d sticky requests, %s", fresh, sticky, got)
	})
}

func (p stickyPair) toSocket(lb, line string) {
	p.T.Helper()
	if answer := runtimeCommand(p.Site, lb, line); answer != "" {
		p.T.Fatalf("%s: %s", line, answer)
	}
}

func TestHAProxysDrainAndWeightZeroKeepStickyClients(t *testing.T) {
	p := newStickyPair(rig.NewSite(t))
	for _, step := range []struct{ command, clients, shown string }{
		{"set server web/a state drain", "sticky", "DRAIN 100"},
		{"set server web/a state ready", "all", "UP 100"},
		{"set weight web/a 0", "sticky", "UP 0"},
		{"tandem drain a", "no", "DRAIN 0"},
		{"tandem ready a", "sticky", "UP 0"},
		{"tandem weight a own", "all", "UP 100"},
		{"tandem weight a 0", "sticky", "UP 0"},
		{"set weight web/a 100%", "all", "UP 100"},
	} {
		if args, own := strings.CutPrefix(step.command, "tandem "); own {
			t.Log(p.Site.Run("lb1", strings.Fields(args)...))
		} else {
			p.toSocket("lb1", step.command)
		}
		for _, lb := range rig.Balancers {
			p.untilGets(lb, step.clients, step.shown)
		}
	}
}

// Both versions keep sticky clients at the weight 0, and a script may tell both sockets in either order.
func TestThisVersionAndTheReleasedOneAreAPairForWeightZero(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	s.Exes = map[string]string{"lb1": s.NeedReleased()}
	p := newStickyPair(s)
	for _, order := range [][]string{{"lb1", "lb2"}, {"lb2", "lb1"}} {
		for _, lb := range order {
			p.toSocket(lb, "set weight web/a 0")
		}
		p.untilGets("lb1", "sticky", "UP 0")
		p.untilGets("lb2", "sticky", "UP 0")
		for _, lb := range order {
			p.toSocket(lb, "set weight web/a 100")
		}
		p.untilGets("lb1", "all", "UP 100")
		p.untilGets("lb2", "all", "UP 100")
	}
	s.Run("lb2", "drain", "--wait", "a")
	s.Run("lb2", "ready", "--wait", "a")
	s.Run("lb2", "weight", "a", "0")
	p.untilGets("lb1", "sticky", "UP 0")
	s.Run("lb1", "weight", "a", "own")
	p.untilGets("lb2", "all", "UP 100")
}
