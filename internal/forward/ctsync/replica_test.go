package ctsync

import (
	"bytes"
	"flag"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

var seeds = flag.Uint64("seeds", 50, "random schedules to try")

// traffic opens, changes or ends one of a few connections, so that clients and source ports are used again.
func (c *cluster) traffic(k *fakeKernel) {
	e := connection(c.rand.IntN(300), c.rand.IntN(2), c.rand.IntN(100))
	switch have := k.entries[e.Flow]; {
	case have == nil && !e.UDP && c.rand.IntN(2) == 0:
		k.handshake(e)
	case have == nil:
		k.open(e)
	case have.UDP || have.State.Closed() || c.rand.IntN(4) == 0:
		k.destroy(e.Flow)
	case have.State == conntrack.Established:
		k.change(e.Flow, conntrack.FinWait)
	default:
		k.change(e.Flow, conntrack.TimeWait)
	}
}

// The quiet time at the end is far shorter than refreshInterval, so each fault must have been noticed.
func TestFollowersEndWithTheActivesEntries(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			c := newCluster(t, seed)
			active, loss := c.nodes[0], 0
			c.elect(active)
			c.lose = func() bool { return c.rand.IntN(100) < loss }
			for range 600 {
				switch n := c.nodes[c.rand.IntN(3)]; c.rand.IntN(150) {
				case 0: // the others learn of it later, so there are two actives or none
					active, n.knows = n, n.name
				case 1:
					c.restart(n)
				case 2:
					c.reboot(n)
				case 3, 4:
					n.frozen = !n.frozen
				case 5, 6:
					loss = []int{0, 0, 10, 100}[c.rand.IntN(4)]
				case 7, 8:
					n.table.room = []int{5, 700, 1 << 20}[c.rand.IntN(3)]
				case 9, 10: // a message of an earlier connection comes late
					if len(n.inbox) > 1 {
						n.inbox = append(n.inbox[1:], n.inbox[0])
					}
				case 11:
					for range 1500 {
						c.traffic(active.table)
					}
				case 12, 13, 14, 15, 16, 17, 18, 19:
					n.knows = active.name
				}
				for range c.rand.IntN(10) {
					c.traffic(active.table)
				}
				c.tick(5 * time.Millisecond)
			}
			loss = 0
			for _, n := range c.nodes {
				n.frozen = false
			}
			c.elect(active)
			for range 100 { // the repair runs beside traffic
				c.traffic(active.table)
				c.tick(5 * time.Millisecond)
			}
			c.run(3 * time.Second)
			c.wantCopies(active)
			for _, n := range c.nodes {
				if s := n.Status(); s.Failed > 0 {
					t.Errorf("%s: %+v", n.name, s)
				}
			}
		})
	}
}

// serving returns a cluster whose first node is active with n connections, which all have.
func serving(t *testing.T, n int) (c *cluster, lb1, lb2, lb3 *node) {
	c = newCluster(t, 1)
	lb1, lb2, lb3 = c.nodes[0], c.nodes[1], c.nodes[2]
	c.elect(lb1)
	for i := range n {
		lb1.table.open(connection(i, 0, i))
	}
	for range 1000 + n/2 {
		c.tick(time.Millisecond)
	}
	c.wantCopies(lb1)
	return c, lb1, lb2, lb3
}

func TestAConnectionThatEndsWithinAStepIsNotSent(t *testing.T) {
	c, lb1, _, _ := serving(t, 0)
	e := connection(0, 0, 0)
	brief := func() {
		lb1.table.handshake(e)
		lb1.table.change(e.Flow, conntrack.TimeWait)
		lb1.table.destroy(e.Flow)
		c.run(time.Second)
		c.wantCopies(lb1)
	}
	if brief(); lb1.Status().Sent != 0 {
		t.Errorf("%d changes were sent", lb1.Status().Sent)
	}

	// The end of an earlier connection with the same ports must still arrive.
	lb1.table.handshake(e)
	c.run(time.Second)
	c.wantCopies(lb1)
	lb1.table.destroy(e.Flow)
	brief()
}

func TestAPlannedSwitchThereAndBackLosesNoEntry(t *testing.T) {
	c, from, to, _ := serving(t, 100)
	for i := range 4 {
		first := 100 + 3*i
		from.table.open(connection(first, 0, first)) // not sent yet
		from.table.change(connection(6*i, 0, 0).Flow, conntrack.Close)
		from.knows = ""
		c.tick(time.Millisecond)
		c.elect(to)
		c.tick(time.Millisecond)
		from.table.open(connection(first+1, 0, first+1)) // by an old ARP entry
		to.table.open(connection(first+2, 0, first+2))
		for range 1000 {
			if c.tick(time.Millisecond); from.Lacks() {
				t.Fatal("the former active counts as joining")
			}
		}
		if c.wantCopies(to); len(to.table.live()) != 100+2*(i+1) {
			t.Fatalf("%d connections after switch %d", len(to.table.live()), i+1)
		}
		from, to = to, from
	}
}

func TestOnlyTheActiveRemovesOrRedirectsAConnection(t *testing.T) {
	c, lb1, lb2, _ := serving(t, 2)
	want := lb1.table.live()
	lb2.table.destroy(connection(0, 0, 0).Flow)
	lb2.table.destroy(connection(1, 0, 1).Flow)
	lb2.table.open(connection(1, 1, 7))
	c.run(time.Second)
	for e := range want {
		if !lb1.table.live()[e] {
			t.Errorf("the active has lost %+v", e)
		}
	}
	c.run(refreshInterval)
	c.wantCopies(lb1)
}

func TestANewActiveStopsCheckingTheWindowsOfItsOldEntries(t *testing.T) {
	c, lb1, lb2, _ := serving(t, 0)
	e := connection(0, 0, 0)
	lb1.table.open(e)
	c.lose = func() bool { return true }
	for _, n := range []*node{lb2, lb1} {
		c.elect(n)
		c.run(20 * time.Millisecond)
	}
	if got, err := lb1.table.Get(e.Flow); err != nil || !got.Liberal {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestACopyNeverExpiresBeforeItsOriginal(t *testing.T) {
	c, lb1, lb2, _ := serving(t, 6)
	lb1.table.change(connection(0, 0, 0).Flow, conntrack.FinWait)
	c.run(time.Second)
	for second := range 2 * 60 * 60 {
		for _, e := range lb1.table.order {
			if second%97 == 0 { // a packet, which makes no event
				e.expires = c.now.Add(map[conntrack.State]time.Duration{
					conntrack.None: services[0].UDP, conntrack.Established: services[0].TCP, conntrack.FinWait: 2 * time.Minute,
				}[e.State])
			}
			if have := lb2.table.entries[e.Flow]; have == nil || second > 60 && have.expires.Before(e.expires) {
				t.Fatalf("after %d s the original is %+v, and the copy %+v", second, e, have)
			}
		}
		for range 4 {
			c.tick(time.Second / 4)
		}
		lb1.table.expire()
		lb2.table.expire()
	}
}

func TestAJoinerLacksTheTableUntilItHasAllOfIt(t *testing.T) {
	const connections = 8000 // they take longer than joinWait
	c, lb1, lb2, _ := serving(t, connections)
	c.reboot(lb2)
	began := c.now
	for c.tick(5 * time.Millisecond); lb2.Lacks(); c.tick(5 * time.Millisecond) {
		if c.now.Sub(began) > time.Minute {
			t.Fatalf("it never gets the table: %+v", lb2.Status())
		}
	}
	if got := len(lb2.table.live()); got != connections || c.now.Sub(began) < joinWait {
		t.Errorf("ready with %d entries after %v", got, c.now.Sub(began))
	}
	c.run(time.Second)
	if c.wantCopies(lb1); lb1.Status().Peers[0].Entries != connections {
		t.Errorf("the active says %+v", lb1.Status())
	}
}

func TestNobodyWaitsLongForASilentActive(t *testing.T) {
	c, lb1, lb2, lb3 := serving(t, 10)
	lb1.frozen = true
	c.reboot(lb2)
	if c.run(time.Second); !lb2.Lacks() || lb3.Lacks() {
		t.Errorf("lacks: the joiner %v, the other %v", lb2.Lacks(), lb3.Lacks())
	}
	if c.run(joinWait); lb2.Lacks() || lb2.Status().InStep || lb3.Status().InStep {
		t.Errorf("lacks: %v; %+v, %+v", lb2.Lacks(), lb2.Status(), lb3.Status())
	}
}

func TestABurstWaitsInTheKernelAndADeadFollowerIsNotWaitedFor(t *testing.T) {
	c, lb1, lb2, lb3 := serving(t, 0)
	for i := range 20000 {
		lb1.table.open(connection(i, 0, i))
	}
	c.run(time.Second)
	if c.wantCopies(lb1); c.drops > 0 {
		t.Errorf("%d messages found a full inbox", c.drops)
	}
	lb3.frozen = true
	for i := range 20000 {
		lb1.table.destroy(connection(i, 0, i).Flow)
	}
	c.run(silence + time.Second)
	if peers := lb1.Status().Peers; len(lb2.table.live()) > 0 || len(peers) != 1 || !peers[0].InStep {
		t.Errorf("%d copies are left; the active says %+v", len(lb2.table.live()), peers)
	}
}

func TestAFullTableIsReportedOnBothSides(t *testing.T) {
	c, lb1, lb2, _ := serving(t, 10)
	lb2.table.limit = 10
	lb1.table.open(connection(10, 0, 10))
	c.run(time.Second)
	if s := lb2.Status(); s.InStep || s.Error == "" || s.Entries != 10 || lb2.Lacks() || lb1.Status().Peers[0].InStep {
		t.Errorf("the follower says %+v, the active %+v", s, lb1.Status())
	}
	lb2.table.limit = 0
	c.run(refreshInterval)
	c.wantCopies(lb1)
}

func TestEntriesOfOtherServicesAreLeftAlone(t *testing.T) {
	c, lb1, lb2, _ := serving(t, 0)
	other := func(i int) conntrack.Entry {
		e := connection(i, 0, i)
		e.Service = netip.AddrPortFrom(e.Service.Addr(), 22)
		return e
	}
	lb1.table.open(other(0))
	lb2.table.open(other(1))
	lb1.broadcast(message{kind: kindChanges, changes: []conntrack.Event{{Entry: other(2)}, {Entry: other(1), Gone: true}}})
	c.run(refreshInterval + time.Second)
	if _, err := lb2.table.Get(other(1).Flow); err != nil || len(lb2.table.live()) != 1 || len(lb1.table.live()) != 1 {
		t.Errorf("the active has %v, the follower %v", lb1.table.live(), lb2.table.live())
	}
}

func TestAMessageHasALimit(t *testing.T) {
	for n, want := range map[int]error{maxChanges: nil, maxChanges + 1: errMalformed} {
		m := message{kind: kindEntries, changes: slices.Repeat([]conntrack.Event{{Entry: connection(1, 0, 0)}}, n)}
		if b := m.append(nil); m.parse(b) != want || len(b) > 16<<10 {
			t.Errorf("%d changes in %d bytes: %v", n, len(b), m.parse(b))
		}
	}
}

// FuzzMessage also gives the message to an active and to a follower.
func FuzzMessage(f *testing.F) {
	for k := kindBeat; k <= kindAck; k++ {
		m := message{kind: k, number: 7, ack: ack{to: "lb1", whole: true, entries: 3}}
		m.changes = []conntrack.Event{{Entry: connection(0, 0, 0)}, {Entry: connection(5, 1, 1), Gone: true}}
		f.Add(m.append(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var m message
		if m.parse(b) == nil && !bytes.Equal(m.append(nil), b) {
			t.Errorf("%x is read as %+v", b, m)
		}
		c := newCluster(t, 1)
		c.elect(c.nodes[0])
		c.nodes[0].inbox, c.nodes[1].inbox = []datagram{{"lb2", b}}, []datagram{{"lb1", b}}
		c.run(20 * time.Millisecond)
	})
}
