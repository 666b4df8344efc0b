package simulation

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

const (
	stepTime  = 5 * time.Millisecond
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
	queue   []func() // happens at the next step

	config forward.Config
	direct *forward.Direct
	nodes  []*node

	arp         netip.Addr // where clients on the segment send to
	connections []*connection
	ports       uint16
	mayBreak    bool // connections may be lost now, besides those of a balancer without power
	handedOver  *election.HandedOver
}

type connection struct {
	flow  handover.Flow
	slot  int
	at    *node
	since time.Time
}

func (w *world) log(format string, args ...any) {
	if w.verbose {
		w.t.Logf("%v %s", w.now.Sub(time.Unix(0, 0)), fmt.Sprintf(format, args...))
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
	var best []*node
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
			best, bestMetric = nil, metric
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
			w.t.Fatalf("a packet goes round for ever, now at %s", n.name)
		}
		var next *node
		if t := n.kernel.table; t != nil {
			next = t.next(c, syn, from)
		}
		if next == nil && (n.hasVIP || n.kernel.leased.After(w.now)) {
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

// run lets time pass. Every connection sends all the time, and none may meet a kernel that would reset it.
func (w *world) run(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); {
		w.now = w.now.Add(stepTime)
		due := w.queue
		w.queue = nil
		for _, f := range due {
			f()
		}
		for _, n := range w.running() {
			n.tick()
		}
		w.endConnections(func(c *connection) bool {
			to := w.deliver(c, false)
			reset := to != nil && to != c.at
			if (reset || c.at.off) && !c.at.powerless && !w.mayBreak {
				w.t.Fatalf("%v: a connection at %s is lost", w.now.Sub(time.Unix(0, 0)), c.at.name)
			}
			return reset && !c.at.powerless || c.at.off && !c.at.powerless
		})
		// With more than two, the documents allow the loss of connections that are younger than two seconds.
		if w.arp.IsValid() && len(w.nodes) == 2 && w.rng.IntN(40) == 0 {
			w.connect()
		}
	}
}

// happen makes one random thing happen to a cluster in which all is well, and returns what undoes it.
func (w *world) happen() (undo func()) {
	i := w.rng.IntN(len(w.nodes))
	n := w.nodes[i]
	restart := func() { w.start(i) }
	event := []string{"handover", "stop", "power loss", "maintenance", "backends lost", "tracks fail", "kernel fails", "reload"}[w.rng.IntN(8)]
	w.log("%s: %s", n.name, event)
	switch event {
	case "handover":
		w.handedOver = nil
		n.step(election.Handover{ID: 1})
		w.run(time.Second)
		if h := w.handedOver; h == nil || h.Err != "" || h.Lossy {
			w.t.Fatalf("the handover ends with %+v", h)
		}
	case "stop":
		n.stopping = true
		n.step(election.Shutdown{})
		return restart
	case "power loss":
		n.off, n.powerless, n.stoppedAt = true, true, w.now
		return restart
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
}

// check fails unless the cluster has come to rest.
func (w *world) check() {
	able := map[*node]bool{}
	for _, n := range w.running() {
		if n.stopping {
			w.t.Fatalf("%s has not ended; it has %d connections", n.name, n.connections())
		}
		if n.facts.Backends.Up > 0 && !n.facts.Maintenance && n.facts.FailingTracks == nil {
			able[n] = true
		}
		if (n.verdict.Reason == "") != able[n] {
			w.t.Fatalf("%s says %q", n.name, n.verdict.Reason)
		}
		if r := n.planner.Result(); r.Seq != n.out.Plan.Seq || r.TableErr != nil || r.DirectErr != nil || (n.kernel.table == nil) != (n.out.Plan.Table == nil) {
			w.t.Fatalf("%s has %+v for the plan %+v", n.name, r, n.out.Plan)
		}
		if !maps.EqualFunc(n.kernel.direct.backends, w.direct.Backends, slices.Equal) {
			w.t.Fatalf("%s forwards to %v, want %v", n.name, n.kernel.direct.backends, w.direct.Backends)
		}
	}
	for _, c := range w.connections {
		if to := w.deliver(c, false); to != c.at || !able[c.at] {
			w.t.Fatalf("a client still waits at %s", c.at.name)
		}
	}
	used := map[*node]bool{}
	for range 60 {
		n := w.connect()
		if !able[n] {
			w.t.Fatalf("a new client is not served: it reaches %+v", n)
		}
		used[n] = true
	}
	if shares := w.config.Spread || w.config.ECMP; shares && len(used) != len(able) || !shares && len(used) != 1 {
		w.t.Fatalf("%d of %d balancers get clients", len(used), len(able))
	}
	w.run(2 * time.Second)
}

func TestClustersServeAndKeepTheirConnections(t *testing.T) {
	first, count := 1, 60
	if n, err := strconv.Atoi(os.Getenv("TANDEM_SCHEDULES")); err == nil {
		count = n
	}
	if seed, err := strconv.Atoi(os.Getenv("TANDEM_SEED")); err == nil {
		first, count = seed, 1
	}
	for seed := first; seed < first+count; seed++ {
		mode, nodes := []string{"active", "spread", "ecmp"}[seed%3], 2+seed/3%2
		t.Run(fmt.Sprintf("%s-%d-seed-%d", mode, nodes, seed), func(t *testing.T) {
			t.Parallel()
			w := &world{
				t: t, rng: rand.New(rand.NewPCG(uint64(seed), 0)), verbose: count == 1, now: time.Unix(0, 0), nodes: make([]*node, nodes),
				config: forward.Config{Spread: mode == "spread", ECMP: mode == "ecmp", Weight: 100, DrainTime: drainTime}, mayBreak: true,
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
