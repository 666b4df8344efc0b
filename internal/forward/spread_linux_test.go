package forward

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
)

func TestTheStatusCountsAPeersConnectionsUntilTheyAreLost(t *testing.T) {
	f := newForwarder()
	f.input.Spread = true
	f.after(time.Second)
	want := func(when string, connections int64) {
		t.Helper()
		if got := f.Status().Carriers; len(got) != 2 || got[1].Connections != connections {
			t.Errorf("%s: %+v, want lb2 with %d connections", when, got, connections)
		}
	}

	f.Reported(f.clock, "lb2", Report{Spreads: true, Connections: 20})
	f.after(time.Second)
	want("while it reports", 20)

	f.input.Election.Peers[0].Silent = true
	f.takeOver(election.WhyActiveSilent)
	want("while its proxy may still serve", 20)

	f.HostGone(f.out.Watch)
	f.after(time.Second)
	want("when its host is gone", 0)

	f.hear(2, election.Backup)
	f.Reported(f.clock, "lb2", Report{Spreads: true, Connections: 3})
	f.after(time.Second)
	want("when it is back", 3)
}
