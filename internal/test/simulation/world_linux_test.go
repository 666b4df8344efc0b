package simulation

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

const (
	drainTime     = time.Minute
	pauseTime     = 4 * time.Second
	tunnelTimeout = time.Hour
	holdTime      = 3 * time.Second  // of the router
	calmTime      = 12 * time.Second // without a change of state, after which all must be well
)

// world is a cluster with its clients.
type world struct {
	rng     *rand.Rand
	logf    func(string, ...any) // nil: there is no log
	now     time.Time
	skipped time.Duration // by the election, in quiet times
	queue   []pending     // by time
	changed bool          // the way of a packet may have

	config  forward.Config
	direct  *forward.Direct // nil: no frontend has mode = "forward"
	nat     *nat.Plan       // nil: none has mode = "nat"
	nodes   []*node
	preempt bool
	twoNets bool          // the balancers reach each other and the backends by a second network
	streams bool          // silent connections outlast a drain
	safety  bool          // the policy
	witness *quorum.Voter // nil: it is down

	arp          [2]netip.Addr // where clients on the segment send to, by their side
	connections  []*connection
	routed       []*connection // through a balancer that is a gateway
	flows        []*flow
	sessions     []*session
	ended        map[netip.AddrPort]ending // sessions whose entries may still be somewhere
	clients      int
	clientsAt    time.Time // when the next one comes
	noNewClients bool

	round      round
	settling   bool      // a check is ending the steps
	movedAt    time.Time // when a balancer last changed its state
	undoneAt   time.Time // when a step last ended
	drainedAt  time.Time // when a backend last began to drain
	handedOver *election.HandedOver
}

// connection is one through a proxy.
type connection struct {
	client
	slot int
	at   *node
}

func (c *connection) flow() handover.Flow { return handover.Flow{Client: c.addr} }

// newWorld starts the balancers of a sequence.
func newWorld(q sequence, log func(string, ...any)) *world {
	w := &world{
		rng: rand.New(rand.NewPCG(q.seed, 0)), logf: log, now: epoch, clientsAt: epoch.Add(calmTime / 2), nodes: make([]*node, 2), ended: map[netip.AddrPort]ending{},
		config:  forward.Config{Spread: q.has("spread"), ECMP: q.has("ecmp"), Weight: 100, DrainTime: drainTime, PauseTime: pauseTime},
		preempt: q.has("preempt"), twoNets: q.has("twonets"), streams: q.has("streams"), safety: q.has("safety"), witness: quorum.NewVoter("witness", 1, epoch),
	}
	if q.has("trio") {
		w.nodes = append(w.nodes, nil)
	}
	if q.has("forward") {
		w.direct = new(forward.Direct)
	}
	if q.has("nat") {
		w.nat = new(nat.Plan)
	}
	w.drainBackend()
	w.reload()
	for i := range w.nodes {
		w.start(i)
	}
	return w
}

// epoch has a monotonic reading, like a keeper's clock. Such times are quicker to compare.
var epoch = time.Now()

func (w *world) fail(format string, args ...any) {
	panic(&failure{w.now.Sub(epoch), format, fmt.Sprintf(format, args...)})
}

// shares reports whether all balancers carry connections.
func (w *world) shares() bool { return w.config.Spread || w.config.ECMP }

func (w *world) log(format string, args ...any) {
	if w.logf != nil {
		w.logf("%v %s", w.now.Sub(epoch), fmt.Sprintf(format, args...))
	}
}

// running returns the balancers that have a keeper.
func (w *world) running() []*node {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n == nil || !n.runs() })
}

func (w *world) nodeAt(addr netip.Addr) *node { return w.nodes[addr.As4()[3]-1] }

func (w *world) endConnections(ends func(*connection) bool) {
	w.connections = slices.DeleteFunc(w.connections, ends)
}

// reaches reports whether the clients of one side reach a balancer.
func (w *world) reaches(side int, n *node) bool {
	if n.portDead {
		return false
	}
	return w.safety || n.cut == (side == 1) || !slices.ContainsFunc(w.nodes, func(n *node) bool { return n.cut && !n.portDead })
}

// firstHop returns where a client's packets arrive. With ECMP the router hashes over the best routes that it has.
func (w *world) firstHop(c *client) *node {
	if !w.config.ECMP {
		if n := w.nodeAt(w.arp[c.side]); w.reaches(c.side, n) {
			return n
		}
		return nil
	}
	best := make([]*node, 0, 3)
	var bestMetric uint64
	for _, n := range w.nodes {
		r := n.out.Routes
		if r.State != forward.Announced && r.State != forward.Leaving || n.killed || n.off && (!n.powerless || w.now.Sub(n.stoppedAt) > holdTime) {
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
	return best[int(c.addr.Port())%len(best)]
}

// deliver returns the balancer whose kernel takes a packet, or nil if it is dropped.
func (w *world) deliver(c *connection, syn bool) *node {
	var from *node
	for n, hops := w.firstHop(&c.client), 0; n != nil && !n.off && w.reaches(c.side, n); hops++ {
		if hops > len(w.nodes) && w.round.wild {
			return nil
		} else if hops > len(w.nodes) {
			w.fail("a packet goes round for ever, now at %s", n.name)
		}
		next := n.kernel.next(c, syn, from)
		if next == nil && !n.fenced() && (n.hasVIP || n.kernel.leased.After(w.now)) {
			return n
		}
		from, n = n, next
	}
	return nil
}

// connect opens a connection, and returns the balancer that has it, or nil.
func (w *world) connect() *node {
	c := &connection{client: w.newClient(silentOnes(w.connections)), slot: w.rng.IntN(slots.Slots)}
	if c.at = w.deliver(c, true); c.at != nil && !c.at.proxyDead {
		w.connections = append(w.connections, c)
	}
	if i := surplus(w.connections); i >= 0 {
		w.connections = slices.Delete(w.connections, i, i+1)
	}
	return c.at
}

func (w *world) mayLoseConnections() bool { return w.round.wild || w.round.costly }

// sendOnConnections sends a packet of each connection, since even a silent one may send at any moment. None may meet a
// kernel that would reset it, or its own fence.
func (w *world) sendOnConnections() {
	w.endConnections(func(c *connection) bool {
		to := w.deliver(c, false)
		if c.at.powerless {
			return false
		}
		ends := to != nil && to != c.at || c.at.off || c.at.fenced()
		if ends && !w.mayLoseConnections() {
			w.fail("a connection at %s is lost; it is %v old", c.at.name, w.now.Sub(c.since))
		}
		return ends
	})
}

// reload changes the ports that are shared and the frontends of layer 4, so that all tables are replaced.
func (w *world) reload() {
	number := 1 + w.rng.IntN(3)
	w.config.Ports = []uint16{uint16(number)}
	if w.direct != nil {
		services := []dsr.Service{{Port: directPort, TCP: tunnelTimeout, UDP: time.Duration(number) * time.Minute}}
		w.direct = &forward.Direct{Services: services, Backends: w.direct.Backends}
	}
	for _, n := range w.running() {
		n.reconcileAt = w.now
	}
}

// drainBackend makes one of three backends drain, and the others ready.
func (w *world) drainBackend() {
	var backends []dsr.Backend
	for i := range byte(3) {
		backends = append(backends, dsr.Backend{Addr: netip.AddrFrom4([4]byte{10, 0, 1, i}), Weight: 1})
	}
	if w.direct != nil {
		w.drainedAt = w.now
		backends[w.rng.IntN(len(backends))].Weight = 0
		w.direct = &forward.Direct{Services: w.direct.Services, Backends: map[uint16][]dsr.Backend{directPort: backends}}
	}
	if w.nat != nil {
		w.nat = natPlan(byte(w.rng.IntN(200)))
	}
	for _, n := range w.running() {
		n.reconcileAt = w.now
	}
}
