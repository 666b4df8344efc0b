package apply

import (
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The backup gets the repair first. The change of the other pool's check keeps the active balancer waiting for it.
func TestApplyRepairsACheckWithoutMovingTheVIP(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Start("web2", "webapp", "--listen", ":3000", "--name", "web2")
	p.Conf += "check = { port = 3000 }\n[[frontend]]\nlisten = \":81\"\npool = \"shop\"\n" +
		"[pool.shop]\nbackends = [\"192.168.42.22:3000\"]\ncheck = { port = 3999, interval = \"200ms\" }\n"
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf)
	}
	active := p.Ready()
	epoch := p.Epoch(active)
	p.Put(p.File("lb1"), strings.NewReplacer("3999", "3000", "{ port = 3000 }", "{ port = 3000, fall = 3, interval = \"4s\", timeout = \"1s\" }").Replace(p.Conf))
	p.Run("lb1", "version 2 is in effect", "apply")
	p.Agreed()
	if now := p.Epoch(active); now != epoch || p.Net.Owner() != active {
		t.Errorf("%s had the VIP in epoch %d, and now %s has it in epoch %d", active, epoch, p.Net.Owner(), now)
	}
}

// statusFor returns the status with which a balancer answers the client's request for its metrics.
func statusFor(p *rig.ApplyPair, lb string) int {
	p.T.Helper()
	resp, err := rig.HTTPFrom(p.Client, testenv.Patience).Get("http://" + netip.AddrPortFrom(rig.Place(lb).Addrs[0].Addr(), 1936).String() + "/metrics")
	p.Must(err)
	defer resp.Body.Close()
	return resp.StatusCode
}

// hasStatsAt says whether a balancer answers one of HAProxy's commands at a path.
func hasStatsAt(p *rig.ApplyPair, lb, path string) bool {
	p.T.Helper()
	path, err := p.Hosts[lb].File(path)
	p.Must(err)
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
	rig.Tagged(t, rig.Short)
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	for _, step := range []struct {
		lines  string
		status int
		a, b   bool
	}{
		{statsAtA + loopbackOnly, http.StatusForbidden, true, false},
		{strings.Replace(statsAtA, "a.sock", "b.sock", 1), http.StatusOK, false, true},
		{"", http.StatusOK, false, false},
	} {
		p.Put(p.File("lb1"), p.Conf+step.lines)
		if out := p.Run("lb1", "is in effect on lb1, lb2", "apply"); strings.Contains(out, "restart") {
			t.Error("it has needed a restart")
		}
		for _, lb := range rig.Balancers {
			if status, a, b := statusFor(p, lb), hasStatsAt(p, lb, "/run/tandem/a.sock"), hasStatsAt(p, lb, "/run/tandem/b.sock"); status != step.status || a != step.a || b != step.b {
				t.Errorf("%s has the status %d, and the sockets %v and %v; want %+v", lb, status, a, b, step)
			}
		}
	}
}

func TestThisVersionAndTheReleasedOneAreAPairForAnApply(t *testing.T) {
	s := rig.NewSite(t)
	s.Exes = map[string]string{"lb2": s.NeedReleased()}
	p := rig.NewApplyPair(s)
	p.Conf += "[pool.down]\nbackends = [\"192.168.42.22:3000\"]\n"
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf)
	}
	p.Ready()
	p.Put(p.File("lb1"), p.Conf+"[[frontend.rule]]\nhost = [\"shop.example\"]\npool = \"down\"\n")
	p.Refused("lb1", "leads to the pool down", "apply")
	p.Put(p.File("lb1"), p.Conf+statsAtA+loopbackOnly)
	p.NoneFailed(p.Load(func() {
		if out := p.Run("lb1", "is in effect on lb1, lb2", "apply"); strings.Contains(out, "restarts") {
			t.Error("a balancer has restarted")
		}
		for _, lb := range rig.Balancers {
			if status := statusFor(p, lb); status != http.StatusForbidden || !hasStatsAt(p, lb, "/run/tandem/a.sock") {
				t.Errorf("%s has the status %d, or no socket", lb, status)
			}
		}
		p.Run("lb2", "is in effect on lb1, lb2", "rollback")
	}))
	p.BothHave(p.Conf)
}

func TestAForcedApplyCutsTheConnectionThatHoldsUpARestart(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Conf += "[[frontend]]\nlisten = \":1883\"\nmode = \"tcp\"\npool = \"web\"\n"
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf)
	}
	active := p.Ready()
	p.KeepAlivesAt(1883, 1)
	p.Put(p.File(active), p.Conf+rig.SecondVIP)
	first := make(chan error, 1)
	go func() {
		_, err := p.Tandem(active, "apply")
		first <- err
	}()
	p.Until("the restart waits for the connection", func() (bool, string) {
		return strings.Contains(p.Logs[active].String(), "restarting, since"), ""
	})
	urgent := p.Conf + rig.SecondVIP + rig.PlainWeb(81)
	p.Put(p.File(active), urgent)
	p.Run(active, "they are cut now", "apply", "--force")
	p.Must(<-first)
	p.BothHave(urgent)
}
