package control

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// sees returns a balancer that sees one backend of the pool web, with these rates of requests to the backend and the
// whole pool.
func sees(node string, b status.Backend, rate, pool float64) status.NodeView {
	b.Live = &status.Live{Requests: rate}
	b.Why = idleReason(b)
	return status.NodeView{Node: node, Member: "alive", Status: &status.Status{Node: node, Pools: []status.Pool{{Name: "web", Live: &status.Live{Requests: pool}, Backends: []status.Backend{b}}}}}
}

// failing adds two failed requests a second.
func failing(v status.NodeView) status.NodeView {
	v.Status.Pools[0].Backends[0].Live.Errors = 2
	return v
}

// crowded is a balancer whose report has no room for its backends.
func crowded(v status.NodeView) status.NodeView {
	v.Status.Pools = withoutBackends(v.Status.Pools)
	return v
}

// forwarding makes a balancer the active one, with a frontend whose packets the kernel forwards.
func forwarding(v status.NodeView, f status.Forward) status.NodeView {
	v.Status.Groups = []status.Group{{State: "active", Forwards: []status.Forward{f}}}
	return v
}

func TestWhyABackendGetsNoRequests(t *testing.T) {
	addr := netip.MustParseAddrPort("10.0.0.21:3000")
	up := status.Backend{ID: "web1-3000", Addr: addr, State: "up", Weight: 100}
	with := func(change func(*status.Backend)) status.Backend { b := up; change(&b); return b }
	down := with(func(b *status.Backend) {
		b.State, b.Reason, b.CheckedAt = "down", "connection refused", time.Unix(1, 0)
		b.Failure.Cause = status.CauseRefused
	})
	by := func(state string) status.Backend {
		return with(func(b *status.Backend) {
			b.State, b.Override = status.BackendState(state), &status.Override{State: status.BackendState(state), Who: "uid 0", Node: "lb2", At: time.Unix(0, 0).UTC()}
		})
	}
	for _, c := range []struct {
		name  string
		nodes []status.NodeView
		want  []string
	}{
		{"down", []status.NodeView{sees("lb1", down, 0, 9), sees("lb2", down, 0, 0)}, []string{"web1-3000 in pool web gets no requests", "Its check fails: connection refused.", "lb2 sees it down", "does it listen on 127.0.0.1 only", "tandem logs web1-3000"}},
		{"its certificate looks old", []status.NodeView{sees("lb1", with(func(b *status.Backend) {
			b.State, b.Reason, b.CheckedAt = "down", "x509: certificate has expired or is not yet valid", time.Unix(1, 0)
			b.Failure.Cause = status.CauseCertificateDates
		}), 0, 9)}, []string{"is the clock of lb1 right?", "renew the certificate of 10.0.0.21:3000"}},
		{"down on one", []status.NodeView{sees("lb1", up, 4, 9), sees("lb2", down, 0, 0)}, []string{"gets no requests from lb2", "other balancers see it up"}},
		{"not checked", []status.NodeView{sees("lb1", with(func(b *status.Backend) { b.State = "down" }), 0, 9)}, []string{"not been checked yet"}},
		{"drained by hand", []status.NodeView{sees("lb1", by("drain"), 0, 9)}, []string{"was drained by hand, by uid 0 on lb2 at 1970-01-01", "tandem ready web1-3000"}},
		{"in maintenance", []status.NodeView{sees("lb1", by("maint"), 0, 9)}, []string{"into maintenance by hand, by uid 0", "tandem ready"}},
		{"drained by its agent", []status.NodeView{sees("lb1", with(func(b *status.Backend) { b.State = "drain" }), 0, 9)}, []string{"Its agent drains it"}},
		{"served", []status.NodeView{sees("lb1", up, 4, 9)}, []string{"gets requests: 4.0 a second", "Nothing is wrong"}},
		{"its answers cannot be read", []status.NodeView{failing(sees("lb1", with(func(b *status.Backend) {
			b.LastError, b.LastAt = "gave a malformed or unfinished answer: http1: obs-fold", time.Unix(1, 0)
		}), 0, 0)), sees("lb2", up, 0, 0)}, []string{"fails 2.0 requests a second", "'tandem logs web1-3000'", "'tandem drain web/web1-3000' gives it no new requests", "it gave a malformed or unfinished answer: http1: obs-fold."}},
		{"the kernel forwards to it", []status.NodeView{forwarding(sees("lb1", up, 0, 0), status.Forward{Frontend: ":80", Backends: map[string]int{up.ID: 50}})}, []string{"web1-3000 in pool web gets 50% of the new clients of :80", "not counted"}},
		{"the kernel leaves it out", []status.NodeView{forwarding(sees("lb1", up, 0, 0), status.Forward{Frontend: ":80", LeftOut: map[string]string{up.ID: "it is on another network"}})}, []string{"gets no clients of :80", "it is on another network"}},
		{"it drops what the kernel forwards", []status.NodeView{forwarding(sees("lb1", up, 0, 0), status.Forward{Frontend: ":80", Backends: map[string]int{up.ID: 50}, Problems: map[string]string{up.ID: "it lacks the VIP"}})}, []string{"do not get through", "it lacks the VIP"}},
		{"only long connections", []status.NodeView{sees("lb1", with(func(b *status.Backend) { b.Current = 3 }), 0, 0)}, []string{"is serving 3 requests or connections"}},
		{"nobody asks", []status.NodeView{sees("lb1", up, 0, 0)}, []string{"its pool gets no requests"}},
		{"the active has too many to report on each", []status.NodeView{crowded(sees("lb1", up, 4, 9)), sees("lb2", up, 0, 0)}, []string{"web1-3000 in pool web is up", "ask on lb1 itself"}},
		{"others are preferred", []status.NodeView{sees("lb1", up, 0, 9)}, []string{"the 9.0 requests a second of its pool go to others"}},
	} {
		for _, name := range []string{"web1-3000", "web/web1-3000", "10.0.0.21:3000", "10.0.0.21", "web1", "web"} {
			s, ok := diagnose.WhyBackend(status.Cluster{Node: "lb1", Nodes: c.nodes}, name, nil)
			text := strings.Join(append([]string{s.Headline, s.Why}, append(s.Sure, s.Next...)...), "\n")
			for _, want := range c.want {
				if !ok || !strings.Contains(text, want) {
					t.Errorf("%s, asked for %s: %v, want %q in\n%s", c.name, name, ok, want, text)
				}
			}
		}
	}
	for _, name := range []string{"web2", "we", "web1-", "other/web1-3000"} {
		if _, ok := diagnose.WhyBackend(status.Cluster{Node: "lb1", Nodes: []status.NodeView{sees("lb1", up, 0, 0)}}, name, nil); ok {
			t.Errorf("%q is known", name)
		}
	}
	named := with(func(b *status.Backend) { b.ID = staticPrefix + "app.example.com:3000/10.0.0.21:3000" })
	if _, ok := diagnose.WhyBackend(status.Cluster{Node: "lb1", Nodes: []status.NodeView{sees("lb1", named, 0, 0)}}, "app.example.com", nil); !ok {
		t.Error("the host name of a backend is not known")
	}
	dead := sees("lb1", up, 4, 9)
	dead.Age = time.Minute
	if _, ok := diagnose.WhyBackend(status.Cluster{Node: "lb1", Nodes: []status.NodeView{dead}}, "web1-3000", nil); ok {
		t.Error("the word of a dead balancer counts")
	}
}

func TestTheStoryOfABackendHasWhatHappenedToItAndItsMember(t *testing.T) {
	b := status.Backend{ID: "web1:3000", Addr: netip.MustParseAddrPort("10.0.0.21:3000"), State: "up"}
	c := status.Cluster{Node: "lb1", Nodes: []status.NodeView{sees("lb1", b, 1, 1)}}
	all := []status.Entry{
		{Kind: timeline.KindBackend, Subject: "web1:3000"},
		{Kind: timeline.KindMember, Subject: "web1"},
		{Kind: timeline.KindCommand, Subject: "drain web/web1:3000"},
		{Kind: timeline.KindCommand, Subject: "weight 50 10.0.0.21:3000"},
		{Kind: timeline.KindBackend, Subject: "web2:3000"},
		{Kind: timeline.KindMember, Subject: "web11"},
		{Kind: timeline.KindCommand, Subject: "reload"},
		{Kind: timeline.KindState},
	}
	if s, _ := diagnose.WhyBackend(c, "web1", all); len(s.Events) != 4 {
		t.Errorf("%d events are told, want 4: %+v", len(s.Events), s.Events)
	}
}

func TestAppsThatAreInNoPoolAreListed(t *testing.T) {
	app := func(pool, addr string) membership.App {
		a := membership.App{Pool: pool}
		if addr != "" {
			a.Addr = netip.MustParseAddrPort(addr)
		}
		return a
	}
	agent := func(name string, state membership.State, apps ...membership.App) membership.Member {
		return membership.Member{Name: name, State: state, Meta: membership.Meta{Role: membership.RoleAgent, Apps: apps}}
	}
	members := []membership.Member{
		agent("well", membership.StateAlive, app("web", "10.0.0.1:1")),
		agent("gone", membership.StateFailed, app("web", "10.0.0.2:1")),
		agent("ill", membership.StateAlive, app("web", "")),
		agent("stray", membership.StateAlive, app("none", "10.0.0.3:1")),
		{Name: "lb2", Meta: membership.Meta{Role: membership.RoleBalancer}},
	}
	lists := &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{{ID: "well"}}}}}
	got := outside(members, []refusal{{"stray", "none", "no such pool is configured", unknownPool}}, lists)
	want := map[string]string{"gone": "vanished without leaving", "ill": "does not announce it", "stray": "no such pool"}
	if len(got) != len(want) {
		t.Errorf("%d are told, want %d: %+v", len(got), len(want), got)
	}
	for _, o := range got {
		if want[o.Member] == "" || !strings.Contains(o.Why, want[o.Member]) {
			t.Errorf("of %s: %q", o.Member, o.Why)
		}
		c := status.Cluster{Node: "lb1", Nodes: []status.NodeView{{Node: "lb1", Status: &status.Status{Outside: got}}}}
		if s, ok := diagnose.WhyBackend(c, o.Member, nil); !ok || s.Why != o.Why || !strings.Contains(s.Headline, "not in pool "+o.Pool) {
			t.Errorf("the story of %s: %+v", o.Member, s)
		}
	}
	var flood []membership.Member
	for range 3 * maxOutside {
		flood = append(flood, agent("a", membership.StateFailed, app("web", "10.0.0.2:1")), agent("b", membership.StateLeft, app("web", "")))
	}
	got = outside(append(flood, members...), []refusal{{"stray", "none", "no such pool is configured", unknownPool}}, lists)
	if got[0].App != "stray" || got[1].App != "ill" {
		t.Errorf("the departed displace the living: it begins with %+v", got[:2])
	}
}

func TestWhyDeniesNoAgentThatIsOrWasAMember(t *testing.T) {
	own := &status.Status{Members: []status.Member{{Name: "late-80", State: "alive", Apps: []status.App{{Pool: "wbe"}}}}}
	c := status.Cluster{Node: "lb1", Nodes: []status.NodeView{{Node: "lb1", Status: own}}}
	past := []status.Entry{{Kind: "member", Subject: "old-80", Group: "web", To: "failed"}, {Kind: "member", Subject: "lb1-80", Group: "web", To: "left"}}
	for name, want := range map[string]string{"late": "pool wbe", "old-80": "Its agent failed at", "never": "", "lb1": ""} {
		if s, ok := diagnose.WhyBackend(c, name, past); ok != (want != "") || !strings.Contains(s.Why, want) {
			t.Errorf("%s: %+v, want %q", name, s, want)
		}
	}
}
