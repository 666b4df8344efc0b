package e2e

import (
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The backup gets the repair first. The change of the other pool's check keeps the active balancer waiting for it.
func TestApplyRepairsACheckWithoutMovingTheVIP(t *testing.T) {
	testenv.ForFullCI(t)
	p := newApplyPair(newSite(t))
	p.start("web2", "webapp", "--listen", ":3000", "--name", "web2")
	p.conf += "check = { port = 3000 }\n[[frontend]]\nlisten = \":81\"\npool = \"shop\"\n" +
		"[pool.shop]\nbackends = [\"192.168.42.22:3000\"]\ncheck = { port = 3999, interval = \"200ms\" }\n"
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf)
	}
	active := p.ready()
	epoch := p.epoch(active)
	p.put(p.file("lb1"), strings.NewReplacer("3999", "3000", "{ port = 3000 }", "{ port = 3000, fall = 3, interval = \"4s\", timeout = \"1s\" }").Replace(p.conf))
	p.run("lb1", "version 2 is in effect", "apply")
	p.agreed()
	if now := p.epoch(active); now != epoch || p.net.Owner() != active {
		t.Errorf("%s had the VIP in epoch %d, and now %s has it in epoch %d", active, epoch, p.net.Owner(), now)
	}
}

// statusFor returns the status with which a balancer answers the client's request for its metrics.
func (p *applyPair) statusFor(lb string) int {
	p.t.Helper()
	resp, err := httpFrom(p.client, patience).Get("http://" + netip.AddrPortFrom(place(lb).Addrs[0].Addr(), 1936).String() + "/metrics")
	p.must(err)
	defer resp.Body.Close()
	return resp.StatusCode
}

// hasStatsAt says whether a balancer answers one of HAProxy's commands at a path.
func (p *applyPair) hasStatsAt(lb, path string) bool {
	p.t.Helper()
	path, err := p.hosts[lb].File(path)
	p.must(err)
	c, err := net.Dial("unix", path)
	if err != nil {
		return false
	}
	defer c.Close()
	_, _ = io.WriteString(c, "show stat\n") // the answer shows a failure
	answer, _ := io.ReadAll(c)
	return strings.Contains(string(answer), "pxname")
}

const (
	statsAtA     = "[stats]\nsocket = \"/run/tandem/a.sock\"\n"
	loopbackOnly = "[control]\nstatus_allow = [\"127.0.0.0/8\"]\n"
)

func TestApplyChangesStatusAllowAndTheStatsSocketByAReload(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.ready()
	for _, step := range []struct {
		lines  string
		status int
		a, b   bool
	}{
		{statsAtA + loopbackOnly, http.StatusForbidden, true, false},
		{strings.Replace(statsAtA, "a.sock", "b.sock", 1), http.StatusOK, false, true},
		{"", http.StatusOK, false, false},
	} {
		p.put(p.file("lb1"), p.conf+step.lines)
		if out := p.run("lb1", "is in effect on lb1, lb2", "apply"); strings.Contains(out, "restart") {
			t.Error("it has needed a restart")
		}
		for _, lb := range balancers {
			if status, a, b := p.statusFor(lb), p.hasStatsAt(lb, "/run/tandem/a.sock"), p.hasStatsAt(lb, "/run/tandem/b.sock"); status != step.status || a != step.a || b != step.b {
				t.Errorf("%s has the status %d, and the sockets %v and %v; want %+v", lb, status, a, b, step)
			}
		}
	}
}

func TestThisVersionAndTheReleasedOneAreAPairForAnApply(t *testing.T) {
	testenv.ForFullCI(t)
	s := newSite(t)
	s.exes = map[string]string{"lb2": s.needReleased()}
	p := newApplyPair(s)
	p.conf += "[pool.down]\nbackends = [\"192.168.42.22:3000\"]\n"
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf)
	}
	p.ready()
	p.put(p.file("lb1"), p.conf+"[[frontend.rule]]\nhost = [\"shop.example\"]\npool = \"down\"\n")
	p.refused("lb1", "leads to the pool down", "apply")
	p.put(p.file("lb1"), p.conf+statsAtA+loopbackOnly)
	p.noneFailed(p.load(func() {
		if out := p.run("lb1", "is in effect on lb1, lb2", "apply"); strings.Contains(out, "restarts") {
			t.Error("a balancer has restarted")
		}
		for _, lb := range balancers {
			if status := p.statusFor(lb); status != http.StatusForbidden || !p.hasStatsAt(lb, "/run/tandem/a.sock") {
				t.Errorf("%s has the status %d, or no socket", lb, status)
			}
		}
		p.run("lb2", "is in effect on lb1, lb2", "rollback")
	}))
	p.bothHave(p.conf)
}

func TestAForcedApplyCutsTheConnectionThatHoldsUpARestart(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.conf += "[[frontend]]\nlisten = \":1883\"\nmode = \"tcp\"\npool = \"web\"\n"
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf)
	}
	active := p.ready()
	p.keepAlivesAt(1883, 1)
	p.put(p.file(active), p.conf+secondVIP)
	first := make(chan error, 1)
	go func() {
		_, err := p.tandem(active, "apply")
		first <- err
	}()
	p.until("the restart waits for the connection", func() (bool, string) {
		return strings.Contains(p.logs[active].String(), "restarting, since"), ""
	})
	urgent := p.conf + secondVIP + plainWeb(81)
	p.put(p.file(active), urgent)
	p.run(active, "they are cut now", "apply", "--force")
	p.must(<-first)
	p.bothHave(urgent)
}
