package ctsync

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

// answered returns a TCP connection through which both ends have spoken.
func answered(i, backend int) conntrack.Entry {
	e := connection(6*i, backend, i)
	e.Assured = true
	return e
}

// wantAll fails unless all nodes have exactly these connections.
func (c *cluster) wantAll(active *node, want ...conntrack.Entry) {
	c.Helper()
	c.wantCopies(active)
	for _, e := range want {
		if got, err := active.table.Get(e.Flow); err != nil || !got.SameTranslation(e) {
			c.Errorf("the active has %+v, %v; want %+v", got, err, e)
		}
	}
	if got := len(active.table.live()); got != len(want) {
		c.Errorf("%d connections, want %d", got, len(want))
	}
}

// split makes lb1 and lb2 both active, and lets no message pass.
func (c *cluster) split() (heal func(winner *node)) {
	c.lose, c.nodes[1].knows = func() bool { return true }, "lb2"
	c.run(time.Second)
	return func(winner *node) {
		c.run(5 * time.Second)
		c.lose = func() bool { return false }
		c.elect(winner)
		c.run(time.Second)
	}
}

func TestAHealedSplitKeepsTheConnectionsOfBothHalves(t *testing.T) {
	for _, each := range []int{1, 3000} {
		for winner := range 2 {
			c, _, _, _ := serving(t, 0)
			heal := c.split()
			var all []conntrack.Entry
			for i := range 2 * each {
				all = append(all, answered(i, i%2))
				c.nodes[i%2].table.open(all[i])
			}
			heal(c.nodes[winner])
			c.run(10 * time.Second)
			c.wantAll(c.nodes[winner], all...)
		}
	}
}

func TestAConnectionThatHasEndedInASplitDoesNotReturn(t *testing.T) {
	for winner := range 2 {
		c, lb1, _, _ := serving(t, 0)
		lb1.table.open(answered(0, 0))
		lb1.table.open(answered(1, 0))
		c.run(time.Second)
		heal := c.split()
		c.nodes[winner].table.change(answered(0, 0).Flow, conntrack.TimeWait)
		c.nodes[winner].table.destroy(answered(0, 0).Flow)
		heal(c.nodes[winner])
		c.wantAll(c.nodes[winner], answered(1, 0))
	}
}

// The client's packet reaches the winner before the entry does, and the winner has other backends.
func TestAGuessedBackendGivesWayToTheRealOne(t *testing.T) {
	for _, reset := range []bool{false, true} {
		c, lb1, lb2, _ := serving(t, 0)
		c.split()
		lb1.table.open(answered(0, 0))
		c.run(time.Second)
		c.lose = func() bool { return false }
		c.elect(lb2)
		guess := answered(0, 1)
		guess.Assured = false
		if lb2.table.open(guess); reset {
			lb2.table.destroy(guess.Flow)
		}
		c.run(time.Second)
		c.wantAll(lb2, answered(0, 0))
	}
}

func TestAnActiveThatHasLostItsTableGetsItFromAFollower(t *testing.T) {
	c, lb1, _, _ := serving(t, 0)
	lb1.table.open(answered(0, 0))
	c.run(time.Second)
	c.reboot(lb1)
	c.run(time.Second)
	c.wantAll(lb1, answered(0, 0))
}

func TestAFlushedFollowerNoticesItAndGetsTheTableAgain(t *testing.T) {
	for within, events := range map[time.Duration]bool{50 * time.Millisecond: true, auditInterval + 50*time.Millisecond: false} {
		c, lb1, lb2, _ := serving(t, 20)
		for _, e := range lb2.table.order {
			if events {
				lb2.table.report(e.Flow, true)
			}
			lb2.table.Delete(e.Flow)
		}
		lb1.frozen = true // so that the state before the repair shows
		for began := c.now; lb2.Status().Entries > 0; c.tick(5 * time.Millisecond) {
			lb2.follower.heard = c.now
			if c.now.Sub(began) > within {
				t.Fatalf("with events %v, after %v it says %+v", events, within, lb2.Status())
			}
		}
		if lb2.Status().InStep {
			t.Errorf("without copies it says %+v", lb2.Status())
		}
		lb1.frozen = false
		c.run(time.Second)
		c.wantCopies(lb1)
	}
}

// The third node learns late of the new active, or is away meanwhile.
func TestAConnectionThatHasEndedAroundAHandoverDoesNotReturn(t *testing.T) {
	for _, away := range []time.Duration{600 * time.Millisecond, time.Minute} {
		c, lb1, lb2, lb3 := serving(t, 0)
		lb1.table.open(answered(0, 0))
		lb1.table.open(answered(1, 0))
		c.run(time.Second)
		lb3.frozen = true
		end := func(n *node, e conntrack.Entry) {
			n.table.change(e.Flow, conntrack.TimeWait)
			n.table.destroy(e.Flow)
			c.run(away / 2)
		}
		end(lb1, answered(0, 0))
		c.elect(lb2)
		c.run(10 * time.Millisecond)
		end(lb2, answered(1, 0))
		lb3.frozen, lb3.inbox = false, nil
		c.run(time.Second)
		c.wantAll(lb2)
	}
}
