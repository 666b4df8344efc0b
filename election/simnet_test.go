package election

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// world is a cluster in virtual time. Everything that happens is an event in one queue, and all chance comes from one
// seeded source. So a seed always gives the same schedule.
type world struct {
	rng    *rand.Rand
	now    time.Time
	age    time.Duration // now, since epochStart
	queue  eventQueue
	serial int // orders events of one instant

	interval time.Duration // the advert interval of all nodes
	maxDelay time.Duration // of a datagram that is not late
	maxTick  time.Duration // how late a shell wakes up
	maxWork  time.Duration // of a Probe, Claim or Release
	newFor   time.Duration // Config.NewFor of all nodes
	rests    int           // bits: nodes with an even number, and with an odd one, have a RestInterval
	admits   bool          // adverts say how long their sender stood still

	nodes []*simNode
	links [maxNodes][maxNodes]link // from, to: where adverts and direct queries go
	wire  [maxNodes][maxNodes]bool // from, to: the VIP's segment is cut
	away  [maxNodes]bool           // the members that relay are cut off
	relay bool                     // there are such members

	groups   int         // on each node
	preempt  bool        // Config.Preempt of all nodes
	stations []*station  // on the segment, the first a client; none in a world with only balancers
	squatter *squatter   // nil in most worlds
	loss     float64     // probability that a datagram is lost
	late     float64     // probability that it arrives late, after up to lateIntervals, perhaps out of order
	dup      float64     // probability that it arrives twice
	lose     func() bool // whether the next datagram is lost; nil: chance decides

	// maxLost bounds how many datagrams in a row a link loses. A longer loss is a cut, which is a separate fault. Up to
	// maxLost, no takeover may happen and every bound holds.
	maxLost int

	unable    float64                       // probability that a node cannot take part in a lossless handover
	swallow   float64                       // probability that a state channel loses a message
	losesTell func(*simGroup, Message) bool // nil: chance decides

	votes *simVotes // nil in a world without voters

	quiet bool // no more faults: a node that ends is started again

	inv   invariants
	trace func(format string, args ...any) // nil: no trace is wanted
	err   error                            // the first invariant broken
}

// lateIntervals bounds the delay of a late datagram, in advert intervals.
const lateIntervals = 12

const (
	maxNodes  = 5
	maxGroups = 2
)

// epochStart has a monotonic reading, like a keeper's clock. Such times are quicker to compare.
var epochStart = time.Now()

// newWorld returns a world without nodes, on a perfect network.
func newWorld(seed uint64, interval time.Duration) *world {
	return &world{
		rng: rand.New(rand.NewPCG(seed, 0)), now: epochStart, interval: interval,
		maxLost: 2, groups: 1,
	}
}

// link is one direction between two nodes.
type link struct {
	cut  bool
	lost int // datagrams lost in a row
}

func (w *world) link(from, to int) *link { return &w.links[from][to] }

// passes reports whether adverts get from one node to the other.
func (w *world) passes(from, to int) bool {
	return !w.link(from, to).cut && !w.nodes[from].dumb && !w.nodes[to].deaf
}

// connected reports whether adverts pass both ways.
func (w *world) connected(a, b int) bool { return w.passes(a, b) && w.passes(b, a) }

// transmit sends one advert from one node to all others.
func (w *world) transmit(from int, datagram []byte) {
	p := &packet{datagram: datagram, path: PathDirect, from: from}
	for to := range w.nodes {
		if to != from {
			w.unicast(to, p)
		}
	}
}

// unicast sends one datagram straight from node to node.
func (w *world) unicast(to int, p *packet) {
	l := w.link(p.from, to)
	if !w.passes(p.from, to) || w.lose != nil && w.lose() {
		return
	}
	lost, late := w.chance(w.loss), w.chance(w.late)
	if (lost || late) && l.lost < w.maxLost {
		l.lost++
		if late {
			w.deliver(to, p, w.upTo(lateIntervals*w.interval))
		}
		return
	}
	l.lost = 0
	w.deliver(to, p, w.upTo(w.maxDelay))
	if w.chance(w.dup) {
		w.deliver(to, p, w.upTo(lateIntervals*w.interval))
	}
}

func (w *world) deliver(to int, p *packet, delay time.Duration) {
	w.after(delay, func() {
		if w.passes(p.from, to) {
			w.nodes[to].receive(p)
		}
	})
}

func (w *world) chance(p float64) bool { return p > 0 && w.rng.Float64() < p }

// upTo returns a duration from 0 up to d.
func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.rng.Int64N(int64(d) + 1)) }

// after puts f into the queue.
func (w *world) after(d time.Duration, f func()) {
	w.push(event{do: f}, d)
}

func (w *world) push(e event, d time.Duration) {
	w.serial++
	e.at, e.serial = w.age+d, w.serial
	w.queue.push(e)
}

// run lets the time up to end pass, checking the invariants after every event.
func (w *world) run(end time.Time) {
	for last := end.Sub(epochStart); w.err == nil && len(w.queue) > 0 && w.queue[0].at <= last; {
		e := w.queue.pop()
		w.now, w.age = epochStart.Add(e.at), e.at
		if e.node == nil || e.node.life == e.life && e.node.up {
			e.do()
		}
		w.inv.check(w)
	}
	w.now, w.age = end, end.Sub(epochStart)
}

// advance lets the time pass up to the next event, or to end, and returns how long that was. Between two calls a test
// sees every state of the world.
func (w *world) advance(end time.Time) time.Duration {
	from := w.now
	if len(w.queue) > 0 {
		end = earliest(end, epochStart.Add(w.queue[0].at))
	}
	w.run(end)
	return w.now.Sub(from)
}

func (w *world) fail(format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf("at %v: %s", w.now.Sub(epochStart), fmt.Sprintf(format, args...))
	}
}

func (w *world) log(format string, args ...any) {
	if w.trace != nil {
		w.trace("%10v  %s", w.now.Sub(epochStart), fmt.Sprintf(format, args...))
	}
}

type event struct {
	at     time.Duration // since epochStart
	serial int
	do     func()
	node   *simNode // if set, the event happens only in this life of the node
	life   int
}

func (e *event) before(o *event) bool {
	return e.at < o.at || e.at == o.at && e.serial < o.serial
}

// eventQueue is a heap. It does not use container/heap, which allocates for each event.
type eventQueue []event

func (q *eventQueue) push(e event) {
	h := append(*q, e)
	i := len(h) - 1
	for i > 0 {
		up := (i - 1) / 2
		if !e.before(&h[up]) {
			break
		}
		h[i] = h[up]
		i = up
	}
	h[i] = e
	*q = h
}

// pop takes the first one out of a queue that is not empty.
func (q *eventQueue) pop() event {
	h := *q
	first, n := h[0], len(h)-1
	e := h[n]
	h[n] = event{}
	h = h[:n]
	*q = h
	for i := 0; n > 0; {
		down := 2*i + 1
		if down+1 < n && h[down+1].before(&h[down]) {
			down++
		}
		if down >= n || !h[down].before(&e) {
			h[i] = e
			break
		}
		h[i] = h[down]
		i = down
	}
	return first
}

// The paths beside the adverts: the segment itself, and members that relay. Unlike the advert path, they lose nothing
// unless they are cut. So the promises about takeovers can be checked exactly.

// onWire reports whether frames get from one node to the other on the VIPs' segment.
func (w *world) onWire(from, to *simNode) bool {
	return !w.wire[from.id][to.id] && !from.dumb && !to.deaf && !from.segment.mute && !to.segment.deaf
}

// relayed reports whether a member carries datagrams from one node to the other.
func (w *world) relayed(from, to *simNode) bool {
	return w.relay && !w.away[from.id] && !w.away[to.id] && !from.dumb && !to.deaf
}

// ask carries out a Query.
func (g *simGroup) ask(q Query) {
	n := g.simNode
	b, err := SealQuestion(nil, &Question{Node: n.name, Boot: n.boot, Nonce: q.Nonce, Target: q.Node, Complaint: q.Complaint}, nil)
	if err != nil {
		n.w.fail("%s cannot ask: %v", g, err)
		return
	}
	for _, o := range n.w.nodes {
		if o == n {
			continue
		}
		if q.Node == "" || q.Node == o.name {
			n.sendBy(q.Via&PathDirect, o, b)
			n.sendBy(q.Via&PathRelay, o, b)
		}
		if g.in(o).answersARP() && n.w.onWire(o, n) { // to the MAC that answers for the VIP
			n.sendBy(q.Via&PathWire, o, b)
		}
		if q.Node == o.name && q.Round > 0 {
			g.askHost(o)
		}
	}
}

// askHost asks the kernel of a node, which answers during a pause unless the whole machine stands still (E19, host).
func (g *simGroup) askHost(o *simNode) {
	n := g.simNode
	if !o.up || o.paused && o.stops || !n.w.onWire(n, o) {
		return
	}
	n.later(n.w.maxDelay, func() {
		if n.w.onWire(o, n) {
			g.step(HostAnswered{o.name})
		}
	})
}

// sendBy sends one datagram by one path, or by none.
func (n *simNode) sendBy(path Path, to *simNode, b []byte) {
	open := n.w.onWire
	switch path {
	case 0:
		return
	case PathDirect:
		n.w.unicast(to.id, &packet{datagram: b, path: path, from: n.id})
		return
	case PathRelay:
		open = n.w.relayed
	}
	n.w.after(n.w.upTo(n.w.maxDelay), func() {
		if open(n, to) {
			to.receive(&packet{datagram: b, path: path, from: n.id})
		}
	})
}

// asked answers a question by the path by which it came, and passes on the complaint in it.
func (n *simNode) asked(p *packet) {
	q, err := openQuestion(p.datagram, nil)
	if err != nil {
		n.w.fail("%s cannot read a question: %v", n.name, err)
		return
	}
	if q.Target != "" && q.Target != n.name {
		return
	}
	if b := n.advert(n.adverts(), q.Nonce, n.interval()); b != nil {
		n.sendBy(p.path, n.w.nodes[p.from], b)
	}
	for _, g := range n.groups {
		if ev, ok := q.Complained(g.cfg.Group); ok {
			g.step(ev)
		}
	}
}

// hangUp tells the shells of all other nodes that the state channel to a boot of n broke, and that a new one was
// refused. This takes one round trip more than the last advert, which arrives earlier unless it is late.
func (w *world) hangUp(n *simNode, boot uint64) {
	for _, o := range w.nodes {
		if o != n && o.up && w.connected(n.id, o.id) {
			o.later(w.maxDelay+w.upTo(w.maxDelay), func() {
				o.gone[n.name] = w.now
				o.step(Gone{Node: n.name, Boot: boot})
			})
		}
	}
}

// answersARP reports whether this node answers ARP requests for the VIP. Its keeper does that, so a dead, paused or
// fenced one does not answer.
func (g *simGroup) answersARP() bool {
	return g.machine != nil && g.owns() && g.state == Active
}

// station is a host on the VIPs' segment that is no balancer. The first station of a world is a client with an ARP
// cache. It asks for each VIP now and then, as clients do when an entry is old, and it believes every announcement. A
// gateway is a station that counts for more.
type station struct {
	w       *world
	id      int
	gateway bool
	place   place
	cache   []*simNode // by group: where the client's frames for the VIP go; nil: nowhere
}

// place says with which nodes a station cannot exchange frames.
type place struct {
	from, to [maxNodes]bool // from: the node does not get the station's frames; to: the station does not get the node's
}

// segment is a node's interface on the VIPs' segment, and what its shell knows of the hosts there. The adverts may take
// another way.
type segment struct {
	deaf, mute bool
	deafSince  time.Time              // zero: neither the interface nor the node is deaf
	heard      [maxStations]time.Time // when each station last sent a frame to this node alone
	awaits     bool                   // the shell has asked the stations for a frame
	told       Hearing
	isolated   bool
}

const (
	maxStations = 2

	// stationAsks is how often a client asks again, in advert intervals.
	stationAsks = 10
)

// reaches reports whether the node's frames arrive at that place, and heardAt whether frames from there arrive at the
// node.
func (w *world) reaches(n *simNode, p *place) bool { return !n.dumb && !n.segment.mute && !p.to[n.id] }

func (w *world) heardAt(n *simNode, p *place) bool {
	return !n.deaf && !n.segment.deaf && !p.from[n.id]
}

// exchanges reports whether frames pass both ways.
func (w *world) exchanges(n *simNode, p *place) bool { return w.reaches(n, p) && w.heardAt(n, p) }

func (w *world) newStation(gateway bool) {
	s := &station{w: w, id: len(w.stations), gateway: gateway, cache: make([]*simNode, maxGroups)}
	w.stations = append(w.stations, s)
	if s.id == 0 {
		s.ask()
	}
}

// ask sends an ARP request for each VIP, and schedules the next ones.
func (s *station) ask() {
	for _, n := range s.w.nodes {
		s.w.after(s.w.upTo(s.w.maxDelay), func() {
			if !s.w.heardAt(n, &s.place) {
				return
			}
			n.signOfLife()
			for _, g := range n.groups {
				if g.answersARP() {
					s.learn(g)
				}
			}
		})
	}
	if q := s.w.squatter; q != nil && q.on {
		s.w.after(s.w.upTo(s.w.maxDelay), func() { s.deceived(q) })
	}
	s.w.after(stationAsks*s.w.interval, s.ask)
}

// learn updates the client's ARP cache after an answer or an announcement.
func (s *station) learn(g *simGroup) {
	if !s.w.reaches(g.simNode, &s.place) {
		return
	}
	s.w.after(s.w.upTo(s.w.maxDelay), func() {
		if s.cache[g.index] != g.simNode {
			s.w.log("the client sends to %s", g)
		}
		s.cache[g.index] = g.simNode
	})
}

// announced brings an announcement of the VIP to the client.
func (w *world) announced(g *simGroup) {
	if len(w.stations) > 0 && g.held && !g.fenced {
		w.stations[0].learn(g)
	}
}

// solicit asks the stations for a frame (E5, reception; E6, usefulness).
func (n *simNode) solicit() {
	n.segment.awaits = len(n.w.stations) > 0
	for _, s := range n.w.stations {
		if !n.w.reaches(n, &s.place) {
			continue
		}
		n.later(n.w.upTo(n.w.maxDelay), func() {
			if n.w.heardAt(n, &s.place) {
				n.segment.heard[s.id] = n.w.now
				n.signOfLife()
			}
		})
	}
}

// signOfLife reports that a frame has come. A broadcast is enough as a proof of reception, but does not count in
// Hearing.
func (n *simNode) signOfLife() {
	if !n.up || !n.segment.awaits {
		return
	}
	n.segment.awaits = false
	at := n.clock()
	for _, g := range n.groups {
		g.report(Received{At: at})
	}
}

// observeSegment checks the segment each interval, as a shell does: which hosts the node hears (E6, usefulness), and whether it
// hears any (E5, reception; E12, isolation).
func (n *simNode) observeSegment() {
	n.segment.awaits, n.segment.told, n.segment.isolated = false, Hearing{}, false
	n.segment.heard = [maxStations]time.Time{}
	if len(n.w.stations) == 0 {
		return
	}
	n.step(Stations{Third: true})
	n.step(Hearing{})
	var again func()
	again = func() {
		n.later(n.w.interval, again)
		if n.paused {
			return
		}
		v := &n.segment
		if h := n.hearing(); h != v.told {
			v.told = h
			n.step(h)
		}
		isolated := !v.deafSince.IsZero() && n.w.now.Sub(v.deafSince) > isolatedAfter*n.w.interval
		if isolated != v.isolated && n.up {
			v.isolated = isolated
			n.step(Isolated{Yes: isolated})
		}
	}
	n.later(n.w.upTo(n.w.interval), again)
}

// hearing counts the stations that have sent this node a frame within UsefulAfter.
func (n *simNode) hearing() Hearing {
	var h Hearing
	for _, s := range n.w.stations {
		at := n.segment.heard[s.id]
		switch {
		case at.IsZero() || n.w.now.Sub(at) > UsefulAfter(n.w.interval):
		case s.gateway:
			h.Gateway = true
		default:
			h.Stations++
		}
	}
	return h
}

// isolatedAfter is how long a node must hear nothing before its shell calls it isolated, in advert intervals.
const isolatedAfter = 20

// setDeaf sets whether a node receives nothing at all, and whether it receives nothing on the segment.
func (n *simNode) setDeaf(all, segment bool) {
	n.deaf, n.segment.deaf = all, segment
	n.w.log("%s is deaf: %v, on the segment %v", n.name, all, segment)
	switch {
	case !all && !segment:
		n.segment.deafSince = time.Time{}
	case n.segment.deafSince.IsZero():
		n.segment.deafSince = n.w.now
	}
}

// squatter is a host that wrongly takes itself for the owner of one group's VIP.
type squatter struct {
	w     *world
	place place
	index int // of the group
	on    bool
}

const squatterMAC = "02:00:00:00:00:ff"

// answers reports whether it answers for this group's VIP.
func (q *squatter) answers(g *simGroup) bool { return q.on && q.index == g.index }

// sit starts or ends the squatter's claim. The squatter announces the VIP once, and then answers for it like an owner.
func (q *squatter) sit(on bool) {
	q.w.log("a stranger has the VIP: %v", on)
	q.on = on
	if !on {
		return
	}
	for _, n := range q.w.nodes {
		if q.w.heardAt(n, &q.place) && n.up {
			g := n.groups[q.index]
			g.report(Conflict{MAC: squatterMAC})
		}
	}
	if len(q.w.stations) > 0 {
		q.w.after(q.w.upTo(q.w.maxDelay), func() { q.w.stations[0].deceived(q) })
	}
}

// deceived makes the client believe the squatter.
func (s *station) deceived(q *squatter) {
	if q.on {
		s.cache[q.index] = nil
	}
}
