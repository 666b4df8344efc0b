package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// MaxRelay is the largest datagram, in bytes, that members relay for each other in either direction. With the longest
// name, an IPv6 address and encryption it still fits into one Ethernet frame.
const MaxRelay = 1200

// MaxRelayFanout is how many members one call of [Cluster.Relay] can ask.
const MaxRelayFanout = 8

// Limits for this node's requests.
const (
	relayTimeout = exchangeTimeout + 100*time.Millisecond // how long to wait for answers
	// maxRelayRequests is how many requests may wait for answers at the same time. An election that queries its peer
	// every 2.5 ms makes 240 requests within one relayTimeout.
	maxRelayRequests = 512
	// maxGood limits the size of relayRequests.good, which remembers for each target the member that last relayed an
	// answer from it.
	maxGood = 64
)

// Errors of Relay.
var (
	ErrNoRelay   = errors.New("membership: no other member can relay a datagram")
	ErrRelayBusy = errors.New("membership: too many relayed datagrams wait for their answers")
)

// RelayAnswer is the answer that one member has brought back.
type RelayAnswer struct {
	Via      string // the Name of the member that relayed the answer
	Datagram []byte // 1 to MaxRelay bytes; a copy that the callback may keep
}

// Relay asks up to fanout members (1 to MaxRelayFanout) to send datagram (1 to MaxRelay bytes) by UDP to a balancer,
// and to return one answer. The argument to is that balancer's Meta.AdvertAddr. This is SWIM's indirect probe, for a
// broken direct path. A member relays only if it considers that balancer live, and waits 500 ms for the answer. Members
// do not read the datagram, and any member could invent an answer. So the datagrams themselves must prove that they are
// genuine.
//
// The member that returned the last answer from the target is asked first. The others are chosen at random: first
// members that answer probes, then suspected ones. Within each group agents come before balancers, since balancers are
// more likely to share a switch, and so the fault, with this node and the target. Agents on the host of this node or of
// the target surely share the fault, and are asked last. The target itself is never asked.
//
// Relay never blocks. Everything is sent once by UDP, and may be lost. answered is called for each answer that arrives
// within 600 ms, at most once for each member. A goroutine of memberlist calls it, so it must not block. Relay works
// without Run. A last call may still be running when Close returns. The error is ErrNoRelay, ErrRelayBusy,
// ErrPayloadTooLarge or ErrClosed, names an argument that is out of bounds, or says why nothing could be sent.
func (c *Cluster) Relay(to netip.AddrPort, datagram []byte, fanout int, answered func(RelayAnswer)) error {
	to = netip.AddrPortFrom(to.Addr().Unmap(), to.Port())
	switch {
	case !reachable(to):
		return fmt.Errorf("membership: %v is not an address and port that others could relay to", to)
	case len(datagram) > MaxRelay:
		return fmt.Errorf("%w: %d bytes exceed the relay's limit of %d", ErrPayloadTooLarge, len(datagram), MaxRelay)
	case len(datagram) == 0 || fanout < 1 || fanout > MaxRelayFanout:
		return fmt.Errorf("membership: cannot relay %d bytes through %d members; 1 to %d members and at least one byte are required",
			len(datagram), fanout, MaxRelayFanout)
	}
	select {
	case <-c.left:
		return ErrClosed
	default:
	}
	carriers := c.chooseRelays(to, fanout, c.relayRequests.lastGood(to))
	if len(carriers) == 0 {
		return ErrNoRelay
	}
	id, err := c.relayRequests.add(to, carriers, answered)
	if err != nil {
		return err
	}
	frame := encodeFrame(frameRelay, c.wire, encodeRelay(id, to, datagram))
	var errs []error
	for _, n := range carriers {
		if err := c.ml.SendBestEffort(n, frame); err != nil {
			errs = append(errs, fmt.Errorf("membership: cannot ask %s to relay: %w", n.Address(), err))
		}
	}
	if len(errs) == len(carriers) {
		c.relayRequests.forget(id)
		return errors.Join(errs...)
	}
	return nil
}

// chooseRelays chooses up to n members to relay a datagram to the address to, in the order that Relay describes. The
// member with the wire name good comes first: it has relayed the last answer from that address.
func (c *Cluster) chooseRelays(to netip.AddrPort, n int, good string) []*memberlist.Node {
	type candidate struct {
		run  *incarnation
		cost int
	}
	var all []candidate
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.table.entries {
		m := e.shown
		if m.Self || !m.State.Present() || m.Meta.AdvertAddr == to {
			continue
		}
		cost := 0
		if m.Addr == c.addr.Addr() || m.Addr == to.Addr() {
			cost += 4
		}
		if m.State == StateSuspect {
			cost += 2
		}
		if m.Meta.Role == RoleBalancer {
			cost++
		}
		if e.current.wire == good {
			cost = -1
		}
		all = append(all, candidate{e.current, cost})
	}
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	slices.SortStableFunc(all, func(a, b candidate) int { return cmp.Compare(a.cost, b.cost) })
	var chosen []*memberlist.Node
	for _, cand := range all[:min(n, len(all))] {
		chosen = append(chosen, cand.run.node())
	}
	return chosen
}

// relayRequests tracks the datagrams that other members relay for this node, until they are answered or time out.
type relayRequests struct {
	mu      sync.Mutex // protects the following; nothing is called with it held
	waiting map[uint64]*relayRequest
	good    map[netip.AddrPort]string // by target: the wire name of the member that relayed its last answer
	closed  bool
}

type relayRequest struct {
	to       netip.AddrPort
	relays   map[string]bool // wire names of the members that were asked and have not answered yet
	answered func(RelayAnswer)
	expiry   *time.Timer
}

func newRelayRequests() *relayRequests {
	return &relayRequests{waiting: map[uint64]*relayRequest{}, good: map[netip.AddrPort]string{}}
}

func (q *relayRequests) lastGood(to netip.AddrPort) string {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.good[to]
}

// add registers a request and returns its ID. The ID is random, so that only the members that were asked can answer.
func (q *relayRequests) add(to netip.AddrPort, carriers []*memberlist.Node, answered func(RelayAnswer)) (uint64, error) {
	one := &relayRequest{to: to, relays: make(map[string]bool, len(carriers)), answered: answered}
	for _, n := range carriers {
		one.relays[n.Name] = true
	}
	id := rand.Uint64()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return 0, ErrClosed
	}
	if len(q.waiting) >= maxRelayRequests || q.waiting[id] != nil {
		return 0, ErrRelayBusy
	}
	q.waiting[id] = one
	one.expiry = time.AfterFunc(relayTimeout, func() { q.forget(id) })
	return id, nil
}

// forget ends a request, if it has not ended yet.
func (q *relayRequests) forget(id uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if one := q.waiting[id]; one != nil {
		one.expiry.Stop()
		delete(q.waiting, id)
	}
}

// answer passes on an answer from the member called wire, and reports whether that member was asked.
func (q *relayRequests) answer(wire string, id uint64, datagram []byte) bool {
	q.mu.Lock()
	one := q.waiting[id]
	if one == nil || !one.relays[wire] {
		q.mu.Unlock()
		return false
	}
	delete(one.relays, wire)
	if len(one.relays) == 0 {
		one.expiry.Stop()
		delete(q.waiting, id)
	}
	if len(q.good) >= maxGood {
		clear(q.good)
	}
	q.good[one.to] = wire
	q.mu.Unlock()
	name, _, _ := parseWireName(wire) // decodeFrame has validated the wire name
	one.answered(RelayAnswer{Via: name, Datagram: slices.Clone(datagram)})
	return true
}

// close ends all requests, and refuses new ones.
func (q *relayRequests) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	for _, one := range q.waiting {
		one.expiry.Stop()
	}
	clear(q.waiting)
}

// Limits for the datagrams that this node relays for others, in total and for each member. For comparison, a balancer
// that queries its peer at the highest rate (every 2.5 ms, with an advert interval of 5 ms) makes 40 requests in one
// relayWindow.
const (
	exchangeTimeout       = 500 * time.Millisecond // how long to wait for an answer
	maxRelaying           = 64                     // datagrams in flight; each holds a socket until it is answered
	maxRelayingPerMember  = 32
	relayWindow           = 100 * time.Millisecond
	maxRelayRate          = 160 // requests admitted per relayWindow
	maxRelayRatePerMember = 50
)

// relayServer runs the work that this node does for other members, within the limits above.
type relayServer struct {
	running sync.WaitGroup

	mu          sync.Mutex      // protects the following
	serving     context.Context // the context of serve; nil unless Run is running
	active      map[string]int  // datagrams under way, by the wire name of the member that asked
	total       int             // the sum of the counts in active
	window      time.Time       // when the current relayWindow began
	requests    map[string]int  // requests in the current window, by wire name
	allRequests int
}

func newRelayServer() *relayServer {
	return &relayServer{active: map[string]int{}, requests: map[string]int{}}
}

// serve allows datagrams to be relayed until ctx ends. It returns when no datagram is under way any more.
func (r *relayServer) serve(ctx context.Context) {
	r.mu.Lock()
	r.serving = ctx
	r.mu.Unlock()
	<-ctx.Done()
	r.mu.Lock()
	r.serving = nil
	r.mu.Unlock()
	r.running.Wait()
}

// admit counts a request of the member called wire, and reports whether the request is within the rate limits.
func (r *relayServer) admit(wire string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.window) >= relayWindow {
		r.window, r.allRequests = now, 0
		clear(r.requests)
	}
	if r.allRequests >= maxRelayRate || r.requests[wire] >= maxRelayRatePerMember {
		return false
	}
	r.allRequests++
	r.requests[wire]++
	return true
}

// relay runs f in a goroutine for the member called wire, and reports whether it has started f. It refuses if too many
// calls are under way, or if serve is not running.
func (r *relayServer) relay(wire string, f func(ctx context.Context)) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.serving == nil || r.total >= maxRelaying || r.active[wire] >= maxRelayingPerMember {
		return false
	}
	ctx := r.serving
	r.total++
	r.active[wire]++
	r.running.Go(func() {
		f(ctx)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.total--
		if r.active[wire]--; r.active[wire] == 0 {
			delete(r.active, wire)
		}
	})
	return true
}

// handleRelay takes the body of a frameRelay from the member called wire, relays the datagram in it, and sends the
// answer back (see Relay). It does not block.
func (c *Cluster) handleRelay(wire string, body []byte) {
	id, to, datagram, err := decodeRelay(body)
	if err != nil {
		c.count(&c.stats.BadMessages)
		return
	}
	datagram = slices.Clone(datagram) // memberlist may reuse body after this call
	back := c.mayRelay(wire, to)
	ok := back != nil && c.relayServer.relay(wire, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
		defer cancel()
		answer, err := c.cfg.Exchange(ctx, to, datagram)
		if err != nil || len(answer) == 0 || len(answer) > MaxRelay {
			return // the asking member gets no answer, as on the direct path
		}
		_ = c.ml.SendBestEffort(back, encodeFrame(frameAnswer, c.wire, encodeAnswer(id, answer)))
		c.count(&c.stats.Relayed)
	})
	if !ok {
		c.count(&c.stats.RefusedRelays)
	}
}

// mayRelay checks whether the member called wire may have a datagram relayed to the given address now. If so, it
// returns that member's node, and otherwise nil. The member must be live and within its rate limit. The address must be
// the Meta.AdvertAddr of a live balancer, so that nobody can use members to reach any other address.
func (c *Cluster) mayRelay(wire string, to netip.AddrPort) *memberlist.Node {
	if !c.relayServer.admit(wire, time.Now()) {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.table.incarnations[wire]
	if r == nil || !r.present() || wire == c.wire {
		return nil
	}
	for _, e := range c.table.entries {
		if m := e.shown; m.Meta.AdvertAddr == to && m.Meta.Role == RoleBalancer && m.State.Present() {
			return r.node()
		}
	}
	return nil
}

// exchange sends datagram from a new UDP socket, and returns the first answer. It is the default of Config.Exchange.
func exchange(ctx context.Context, to netip.AddrPort, datagram []byte) ([]byte, error) {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return nil, fmt.Errorf("membership: relay: %w", err)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	if _, err := conn.Write(datagram); err != nil {
		return nil, fmt.Errorf("membership: relay: %w", err)
	}
	buf := make([]byte, MaxRelay+1)
	for {
		n, from, err := conn.ReadFromUDPAddrPort(buf)
		if err != nil {
			return nil, fmt.Errorf("membership: relay: %w", err)
		}
		if netip.AddrPortFrom(from.Addr().Unmap(), from.Port()) != to {
			continue // another sender's datagram, which arrived before the socket was connected
		}
		if n > MaxRelay {
			return nil, errors.New("membership: relay: the answer is too large")
		}
		return buf[:n], nil
	}
}
