package keeper

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reach"
)

func reportOfLB2(r status.Reach) reach.Report {
	r.Node = "lb2"
	return reach.Report{Active: "lb1", Nodes: []status.Reach{r}}
}

func TestOnlyAPortThatHasOpenedIsLoggedAsMended(t *testing.T) {
	for _, tc := range []struct {
		then   status.Reach
		mended bool
	}{
		{status.Reach{Open: 2}, true},
		{status.Reach{Open: 1, Untested: 1, WhyUntested: "the probes do not arrive"}, false},
		{status.Reach{Open: 1, Closed: 1}, false},
		{status.Reach{Open: 1, Suspect: 1}, false},
	} {
		var log strings.Builder
		g := &group{node: &node{name: "lb2"}, log: slog.New(slog.NewTextHandler(&log, nil))}
		g.reach.last = reportOfLB2(status.Reach{Open: 1, Blocked: 1})
		g.reachReported(reportOfLB2(tc.then))
		if log.Len() == 0 || strings.Contains(log.String(), "no longer drops") != tc.mended {
			t.Errorf("after %+v the log says %q", tc.then, &log)
		}
	}
}

func TestAMoveAsksAllGroupsForProbesAtOnceAndTrustsNoOlderReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events, asked, open := make(chan event), make(chan reach.Peer, 2), reportOfLB2(status.Reach{Open: 1})
		l := &loop{name: "lb2", emit: func(ev event) { events <- ev }}
		l.goBackground = func(f func(context.Context)) { go f(t.Context()) }
		for range 2 {
			g := someGroup()
			g.node, l.groups = &l.node, append(l.groups, g)
			g.reach.tester = reach.NewTester(new(reach.Kernel), reach.Keeper{Node: l.name, Log: g.log, Send: func(to reach.Peer, _ []byte) { asked <- to }})
			g.reach.tester.SetRoles(reach.Roles{Active: "lb1", Peers: []reach.Peer{{Node: "lb1", TakesPart: true}}})
			g.reachReported(open)
		}
		l.afterProbes(func() {})
		if synctest.Wait(); len(asked) != 2 {
			t.Errorf("%d of 2 groups have asked for probes", len(asked))
		}
		l.groups[1].reachReported(open)
		<-events
		for i, want := range []string{"; whether clients can reach it is not tested", ""} {
			if got := l.groups[i].fateOfPorts("lb2"); got != want {
				t.Errorf("group %d says %q, want %q", i, got, want)
			}
		}
	})
}
