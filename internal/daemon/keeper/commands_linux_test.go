package keeper

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/ipctest"
)

// One proxy serves the VIPs of all groups.
func TestADrainOfOneGroupLeavesTheConnectionsOfOthers(t *testing.T) {
	c, heard := newFixture(t)
	group := func(name, vip string) *group {
		g := someGroup()
		g.name, g.vips = name, []netip.Addr{netip.MustParseAddr(vip)}
		var err error
		if g.machine, err = election.New(election.Config{Group: name, Node: "lb1", Boot: 1, Addr: netip.MustParseAddr("192.0.2.1")}, c.now); err != nil {
			t.Fatal(err)
		}
		return g
	}
	a, b := group("a", "192.0.2.80"), group("b", "192.0.2.81")
	c.l.groups = append(c.l.groups, a, b)
	b.machine.Step(c.now, election.Serving{OK: true})
	for at := c.now; b.machine.State() != election.Active; at = at.Add(100 * time.Millisecond) {
		if at.Sub(c.now) > time.Minute {
			t.Fatalf("b is %v, want active", b.machine.State())
		}
		for todo := b.machine.Tick(at); len(todo) > 0; todo = todo[1:] {
			switch a := todo[0].(type) {
			case election.Probe:
				todo = append(todo, b.machine.Step(at, election.Probed{Token: a.Token})...)
			case election.Claim:
				todo = append(todo, b.machine.Step(at, election.Claimed{Token: a.Token})...)
			}
		}
	}
	a.forwarding.out.Drain = true
	c.l.reconcileProxyDrain(c.now)
	if m := ipctest.Next[*ipc.Drain](t, heard); !slices.Equal(m.VIPs, a.vips) {
		t.Errorf("while b is active, connections to %v end; want %v", m.VIPs, a.vips)
	}
	c.l.groups = c.l.groups[:1]
	c.l.reconcileProxyDrain(c.now)
	if m := ipctest.Next[*ipc.Drain](t, heard); len(m.VIPs) > 0 {
		t.Errorf("no group is active, and only connections to %v end", m.VIPs)
	}
	a.forwarding.out.Drain = false
	c.l.reconcileProxyDrain(c.now)
	ipctest.Next[*ipc.Resume](t, heard)
}

func TestAHandoverThatKeptConnectionsSaysOnceHowLongTheyMayLast(t *testing.T) {
	g := someGroup()
	var err error
	if g.machine, err = election.New(election.Config{Group: g.name, Node: "lb1", Boot: 1, Addr: netip.MustParseAddr("192.0.2.1")}, time.Now()); err != nil {
		t.Fatal(err)
	}
	for earlier, want := range map[string]int{"": 0, "a: lb2 is active; b: lb2 is active": 1} {
		out := commands{1: {pendingGroups: 1, result: earlier, kept: earlier != ""}}.done(g, election.HandedOver{ID: 1, Err: "no answer"}, nil)
		if got := strings.Count(out.Message, "proxy.drain_time"); got != want {
			t.Errorf("%q names the limit %d times, want %d", out.Message, got, want)
		}
		if !strings.Contains(out.Error, earlier) {
			t.Errorf("the error %q leaves out the groups that have moved", out.Error)
		}
	}
}

func TestARefusalIsExplainedWhateverItsWords(t *testing.T) {
	g := someGroup()
	g.node, g.readiness.verdict.Reason = &node{name: "lb1"}, "a track fails"
	for r, want := range map[election.Refusal]string{
		{Kind: election.RefusedUnfit, Node: "lb1"}:                              "no: a track fails",
		{Kind: election.RefusedNoCandidate, Node: "lb1", Detail: "it is fault"}: "no: a track fails",
		{Kind: election.RefusedUnfit, Node: "lb1", Detail: "a track fails"}:     "no",
	} {
		if got := g.explainRefusal(election.HandedOver{Err: "no", Refusal: r}); got != want {
			t.Errorf("%#v: got %q, want %q", r, got, want)
		}
	}
}
