package simulation

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// settleMax is how long a cluster may take to come to rest: some drains, one after the other.
const settleMax = 4 * drainTime

// preemptTime is how long a balancer that returns may take to get the VIP back by preempt.
const preemptTime = 15 * time.Second

// settle lets time pass until nothing has changed for calmTime, and nothing is under way.
func (w *world) settle() {
	busy := func(n *node) bool {
		r := n.planner.Result()
		return n.askedToStop || n.machine.State() == election.Draining || n.out.Watch.Node != "" || n.out.Drain && n.connections() > 0 ||
			r.TableErr != nil || r.VIPErr != nil || r.DirectErr != nil || r.NATErr != nil
	}
	began := w.now
	for w.run(calmTime); w.now.Sub(w.movedAt) < calmTime || w.now.Sub(w.undoneAt) < preemptTime || slices.ContainsFunc(w.running(), busy); w.run(time.Second) {
		if w.now.Sub(began) > settleMax {
			w.fail("the cluster does not come to rest")
		}
	}
}

// check ends all faults, and fails unless the cluster then has one owner, a real spare, and nothing left over.
func (w *world) check() {
	w.log("CHECK")
	w.settling = true
	w.undoSteps(true)
	w.settling = false
	w.settle()
	if w.round.split && w.round.steps > 1 { // a half may have lost its balancer before it healed, and its clients must ask again
		for _, n := range w.running() {
			if n.machine.State() == election.Active {
				w.arp = [2]netip.Addr{n.addr, n.addr}
			}
		}
		w.settle()
	}
	owner := w.nodeAt(w.arp[0])
	for _, n := range w.nodes {
		w.checkBalancer(n, owner)
	}
	w.endConnections(func(c *connection) bool {
		if c.at.powerless { // after a power loss alone even a silent client has been told, unless the host was back during its watch
			return w.round.steps > 1 || w.nodes[c.at.index].startedAt.Sub(c.at.stoppedAt) < watchTime+bootTime
		}
		return w.mayLoseConnections() && w.deliver(c, false) != c.at
	})
	for _, c := range w.connections {
		if w.deliver(c, false) != c.at {
			w.fail("a client still waits at %s", c.at.name)
		}
	}
	w.checkFlows()
	w.checkSessions()
	w.round = round{}
	used := map[*node]bool{}
	for range 60 {
		n := w.connect()
		if n == nil {
			w.fail("a new client is not served")
		}
		used[n] = true
	}
	if shares := w.shares(); shares && len(used) != len(w.nodes) || !shares && len(used) != 1 {
		w.fail("%d of %d balancers get clients", len(used), len(w.nodes))
	}
	w.run(2 * time.Second)
}

func (w *world) checkBalancer(n, owner *node) {
	want, table, r := election.Backup, n.out.Plan.Table, n.planner.Result()
	if n == owner {
		want = election.Active
	}
	switch {
	case !n.awake():
		w.fail("%s does not run", n.name)
	case n.machine.State() != want || n.hasVIP != (n == owner) || w.arp[1] != owner.addr:
		w.fail("%s is %v, has the VIP: %v; clients send to %v", n.name, n.machine.State(), n.hasVIP, w.arp)
	case n.verdict.Reason != "":
		w.fail("%s says %q", n.name, n.verdict.Reason)
	case r.Seq != n.out.Plan.Seq || (n.kernel.table == nil) != (table == nil) || len(n.kernel.leftovers) > 0:
		w.fail("%s has %+v for the plan %+v", n.name, r, n.out.Plan)
	case n == owner && !w.shares() && table != nil:
		w.fail("%s still forwards to %s", n.name, r.Target)
	case n != owner && r.Target != owner.name:
		w.fail("%s does not stand by for %s, but for %q", n.name, owner.name, r.Target)
	case w.direct != nil && !maps.EqualFunc(n.kernel.direct.backends, w.direct.Backends, slices.Equal):
		w.fail("%s forwards to %v, want %v", n.name, n.kernel.direct.backends, w.direct.Backends)
	}
}
