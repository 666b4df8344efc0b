package simulation

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

const (
	drainTime = time.Minute
	holdTime  = 3 * time.Second  // of the router
	calmTime  = 12 * time.Second // after an event, by when all must be well
)

// world is a cluster with its clients.
type world struct {
	t       *testing.T
	rng     *rand.Rand
	verbose bool
	now     time.Time
	queue   []pending // by time
	changed bool      // the way of a packet may have

	config forward.Config
	direct *forward.Direct
	nat    *nat.Plan
	nodes  []*node

	translates bool          // a frontend has mode = "nat"
	safety     bool          // the policy
	witness    *quorum.Voter // nil: it is down

	arp          netip.Addr // where clients on the segment send to
	connections  []*connection
	sessions     []session
	ports        uint16
	clientsAt    time.Time // when the next one comes
	noNewClients bool
	mayBreak     bool // connections may be lost now, besides those of a lost balancer
	handedOver   *election.HandedOver
}

type connection struct {
	flow  handover.Flow
	slot  int
	at    *node
	since time.Time
}

// epoch has a monotonic reading, like a keeper's clock. Such times are quicker to compare.
var epoch = time.Now()

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%v: %s", w.now.Sub(epoch), fmt.Sprintf(format, args...))
}

// shares reports whether all balancers carry connections.
func (w *world) shares() bool { return w.config.Spread || w.config.ECMP }

func (w *world) log(format string, args ...any) {
	if w.verbose {
		w.t.Logf("%v %s", w.now.Sub(epoch), fmt.Sprintf(format, args...))
	}
}

func (w *world) running() []*node {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n == nil || n.off })
}

func (w *world) nodeAt(addr netip.Addr) *node { return w.nodes[addr.As4()[3]-1] }

func (w *world) endConnections(ends func(*connection) bool) {
	w.connections = slices.DeleteFunc(w.connections, ends)
}

// firstHop returns where a client's packets arrive. With ECMP the router hashes over the best routes that it has.
func (w *world) firstHop(c *connection) *node {
	if !w.config.ECMP {
		return w.nodeAt(w.arp)
	}
	best := make([]*node, 0, 3)
	var bestMetric uint64
	for _, n := range w.nodes {
		r := n.out.Routes
		if r.State != forward.Announced && r.State != forward.Leaving || n.off && (!n.powerless || w.now.Sub(n.stoppedAt) > holdTime) {
			continue
		}
		metric := r.Metric + 1
		if r.State == forward.Leaving {
			metric = 0
		}
		if metric > bestMetric {
			best, bestMetric = best[:0], metric
		}
		if metric == bestMetric {
			best = append(best, n)
		}
	}
	if len(best) == 0 {
		return nil
	}
	return best[int(c.flow.Client.Port())%len(best)]
}

// deliver returns the balancer whose kernel takes a packet, or nil if it is dropped.
func (w *world) deliver(c *connection, syn bool) *node {
	var from *node
	for n, hops := w.firstHop(c), 0; n != nil && !n.off; hops++ {
		if hops > len(w.nodes) {
			w.fail("a packet goes round for ever, now at %s", n.name)
		}
		var next *node
		if t := n.kernel.table; t != nil {
			next = t.next(c, syn, from)
		}
		if next == nil && !n.fenced() && (n.hasVIP || n.kernel.leased.After(w.now)) {
			return n
		}
		from, n = n, next
	}
	return nil
}

// connect opens a connection, and returns the balancer that has it, or nil.
func (w *world) connect() *node {
	w.ports++
	c := &connection{flow: handover.Flow{Client: netip.AddrPortFrom(netip.IPv4Unspecified(), w.ports)}, slot: w.rng.IntN(slots.Slots), since: w.now}
	if c.at = w.deliver(c, true); c.at != nil {
		w.connections = append(w.connections[max(0, len(w.connections)-40):], c)
	}
	return c.at
}

// sendOnConnections sends a packet of each connection. None may meet a kernel that would reset it, or its own fence.
func (w *world) sendOnConnections() {
	w.endConnections(func(c *connection) bool {
		to := w.deliver(c, false)
		if c.at.lost() {
			return false
		}
		ends := to != nil && to != c.at || c.at.off || c.at.fenced()
		if ends && !w.mayBreak {
			w.fail("a connection at %s is lost", c.at.name)
		}
		return ends
	})
}

func (w *world) clientsArrive() {
	if !w.arp.IsValid() || w.noNewClients {
		return
	}
	// With more than two, the documents allow the loss of connections that are younger than two seconds.
	if len(w.nodes) == 2 {
		w.connect()
	}
	w.openSession()
}

// happen makes one random thing happen to a cluster in which all is well, and returns what undoes it.
func (w *world) happen() (undo func()) {
	i := w.rng.IntN(len(w.nodes))
	n := w.nodes[i]
	restart := func() { w.start(i) }
	events := []string{"handover", "stop", "power loss", "maintenance", "backends lost", "tracks fail", "kernel fails", "reload"}
	if w.safety {
		events = append(events, "cut off", "cut off", "witness down")
	}
	if w.translates {
		events = append(events, "slow copies", "slow copies", "other nat backends")
	}
	event := events[w.rng.IntN(len(events))]
	w.log("%s: %s", n.name, event)
	switch event {
	case "handover":
		w.handedOver = nil
		n.step(election.Handover{ID: 1})
		w.run(time.Second)
		if h := w.handedOver; h == nil || h.Err != "" || h.Lossy {
			w.fail("the handover ends with %+v", h)
		}
	case "stop":
		n.stopping, n.reconcileAt = true, w.now
		n.step(election.Shutdown{})
		return restart
	case "power loss":
		n.off, n.powerless, n.stoppedAt, n.lostAt = true, true, w.now, w.now
		return restart
	case "cut off":
		n.lostAt = w.now
		n.setCut(true)
		return func() { n.setCut(false) }
	case "witness down":
		w.witness = nil
		return func() { w.witness = quorum.NewVoter("witness", w.rng.Uint64(), w.now) }
	case "other nat backends":
		w.nat = w.natPlan()
	case "slow copies": // a backup returns, and must not get the VIP before it has the copies
		active := w.nodeAt(w.arp)
		if n == active {
			break
		}
		n.off, n.powerless = true, true
		restart()
		w.nodes[i].losesCopies = true
		w.run(2500 * time.Millisecond) // it has a vote by then
		active.step(election.Handover{ID: 1, To: n.name})
		w.run(200 * time.Millisecond)
		w.nodes[i].losesCopies = false
	case "maintenance":
		if n.machine.State() == election.Active {
			n.step(election.Handover{ID: 1})
			w.run(100 * time.Millisecond)
		}
		n.facts.Maintenance = true
	case "backends lost":
		n.facts.Backends = readiness.Backends{Total: 2, Pools: 1}
	case "tracks fail":
		n.facts.FailingTracks = []readiness.Track{{Name: "a", Weight: 200}, {Name: "b", Weight: 200}}
	case "kernel fails":
		n.kernel.failing, w.mayBreak = true, true
		for range 40 { // more changes than any queue would hold
			w.reload()
			w.run(50 * time.Millisecond)
		}
		w.run(2 * time.Second)
		n.kernel.failing = false
		w.run(35 * time.Second)
		w.mayBreak = false
	case "reload":
		w.reload()
	}
	n.reconcileAt = w.now
	return func() { n.facts = readiness.Facts{Backends: healthy} }
}

// reload changes the ports that are shared and the frontends of layer 4.
func (w *world) reload() {
	port := uint16(1 + w.rng.IntN(3))
	w.config.Ports = []uint16{port}
	w.direct = &forward.Direct{
		Services: []dsr.Service{{Port: port}},
		Backends: map[uint16][]dsr.Backend{port: {{Addr: netip.IPv4Unspecified(), Weight: 1 + w.rng.IntN(100)}}},
	}
	if w.translates {
		w.nat = w.natPlan()
	}
	for _, n := range w.running() {
		n.reconcileAt = w.now
	}
}

// check fails unless the cluster has come to rest.
func (w *world) check() {
	able := map[*node]bool{}
	for _, n := range w.running() {
		if n.stopping {
			w.fail("%s has not ended; it has %d connections", n.name, n.connections())
		}
		if n.facts.Backends.Up > 0 && !n.facts.Maintenance && n.facts.FailingTracks == nil && !n.cut {
			able[n] = true
		}
		if (n.verdict.Reason == "") != able[n] && !n.cut {
			w.fail("%s says %q", n.name, n.verdict.Reason)
		}
		if r := n.planner.Result(); r.Seq != n.out.Plan.Seq || r.TableErr != nil || r.DirectErr != nil || r.NATErr != nil || (n.kernel.table == nil) != (n.out.Plan.Table == nil) {
			w.fail("%s has %+v for the plan %+v", n.name, r, n.out.Plan)
		}
		if !maps.EqualFunc(n.kernel.direct.backends, w.direct.Backends, slices.Equal) {
			w.fail("%s forwards to %v, want %v", n.name, n.kernel.direct.backends, w.direct.Backends)
		}
	}
	for _, c := range w.connections {
		if to := w.deliver(c, false); to != c.at || !able[c.at] {
			w.fail("a client still waits at %s", c.at.name)
		}
	}
	used := map[*node]bool{}
	for range 60 {
		n := w.connect()
		if !able[n] {
			w.fail("a new client is not served: it reaches %+v", n)
		}
		used[n] = true
	}
	if shares := w.shares(); shares && len(used) != len(able) || !shares && len(used) != 1 {
		w.fail("%d of %d balancers get clients", len(used), len(able))
	}
	if w.translates {
		w.checkSessions()
	}
	w.run(2 * time.Second)
}

func TestClustersServeAndKeepTheirConnections(t *testing.T) {
	percent := debug.SetGCPercent(2000) // the small heap gets much garbage
	t.Cleanup(func() { debug.SetGCPercent(percent) })
	first, count := 1, 80
	if n, err := strconv.Atoi(os.Getenv("TANDEM_SCHEDULES")); err == nil {
		count = n
	}
	if seed, err := strconv.Atoi(os.Getenv("TANDEM_SEED")); err == nil {
		first, count = seed, 1
	}
	for seed := first; seed < first+count; seed++ {
		mode, nodes := []string{"active", "spread", "ecmp", "safety"}[seed%4], 2+seed/4%2
		name, translates := mode, seed/8%2 == 1 && (mode == "active" || mode == "safety")
		if translates {
			name += "-nat"
		}
		t.Run(fmt.Sprintf("%s-%d-seed-%d", name, nodes, seed), func(t *testing.T) {
			t.Parallel()
			w := &world{
				t: t, rng: rand.New(rand.NewPCG(uint64(seed), 0)), verbose: count == 1, now: epoch, clientsAt: epoch, nodes: make([]*node, nodes),
				config: forward.Config{Spread: mode == "spread", ECMP: mode == "ecmp", Weight: 100, DrainTime: drainTime}, mayBreak: true,
				translates: translates, safety: mode == "safety", witness: quorum.NewVoter("witness", 1, epoch),
			}
			w.reload()
			for i := range nodes {
				w.start(i)
			}
			w.run(calmTime)
			w.mayBreak = false
			w.check()
			for range 4 {
				undo := w.happen()
				w.run(calmTime)
				w.check()
				undo()
				w.run(calmTime)
				w.check()
			}
		})
	}
}
