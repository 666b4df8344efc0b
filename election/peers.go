package election

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// peer is another node and what it last said.
type peer struct {
	Heard
	at    time.Time // when it was heard
	until time.Time // after that its silence means that it is gone
	since time.Time // when this boot of it was first heard

	grade int // of its fitness (E15, last resort)

	advertAt   time.Time       // when its last advert came; at may be the time of an answer
	steady     time.Time       // since when its adverts come without a long gap
	resumed    time.Time       // when it was first heard after its last pause
	gaps       recent          // how late its adverts came
	lateness   time.Duration   // the lateness that was allowed when it was last heard (E13, patience)
	patience   time.Duration   // how long its silence is tolerated: until − at, unless a signal shortens it (E7, signals)
	asked      time.Duration   // after this part of it an advert counts as missed
	from       time.Time       // when questions begin if it stays silent (E4, silence)
	rtt        time.Duration   // the longest time that an answer of this boot took
	path       Path            // by which it answers while its adverts do not arrive; 0 if they do
	awaited    bool            // this node's check after a pause waits for its answer (E14, pauses)
	wire       wireWatch       // how it answers on the VIP's segment (E6, usefulness)
	host       hostWatch       // how its kernel answers (E19, host)
	complained complaintRecord // its complaints about this node (E6, usefulness)
	useless    bool            // it yielded because its clients could not reach it, and has not said that this is over (E6, usefulness)

	mayHaveHeld bool      // it may have held the VIP together with this node: announce again when it has let go
	contested   time.Time // when this node last defended the VIP against it
}

// record notes what p said and when, and how long its silence is tolerated from now on. That is longer if p reports
// lateness, if its adverts came late, or if this node itself wakes up late (E13, patience). A peer that has just
// appeared, or whose adverts did not arrive for a while, has no history. If it has the VIP, its silence is tolerated
// for the longest time, but it is asked as soon as any other.
func (m *Machine) record(p *peer, h Heard, via Path) {
	m.hostIsUp(p)
	if p.paused(m.now) {
		p.resumed = m.now
	}
	if h.Boot != p.Boot {
		p.gaps, p.rtt, p.path, p.advertAt, p.since = recent{}, 0, 0, time.Time{}, m.now
		p.wire, p.complained, p.useless = wireWatch{}, complaintRecord{}, false
	}
	if m.now.Sub(p.advertAt) > longestJitter(max(p.Interval, h.Interval)) {
		p.steady = m.now
	}
	switch missed := m.now.Sub(p.advertAt) > p.asked; {
	case via == 0:
		m.advertCame(p, h.Interval)
	case missed && (p.path == 0 || via < p.path):
		p.path = via
	}
	p.Heard, p.at, p.grade = h, m.now, m.grade(h.Group.Fitness)
	p.useless = p.useless && h.Group.Wire != WireAnswers && !p.active()
	p.lateness = min(max(h.Late, p.gaps.longest(m.now), m.late.longest(m.now)), longestJitter(h.Interval))
	p.patience = m.patienceWith(p, p.lateness)
	p.asked = questionsAfter(min(p.patience, patience(h.Interval, p.lateness)))
	p.from, p.until = m.now.Add(p.asked), m.now.Add(p.patience)
	if m.canAskHost(p) {
		p.from = m.now.Add(questionsAfter(activeDown(h.Interval)))
	}
}

// paused reports whether p has been silent for longer than jitter explains.
func (p *peer) paused(now time.Time) bool {
	return !p.at.IsZero() && now.Sub(p.at) > longestJitter(p.Interval)
}

// patienceWith returns how long the silence of p is tolerated if it may be that late.
func (m *Machine) patienceWith(p *peer, late time.Duration) time.Duration {
	d, longest := patience(p.Interval, late), longestJitter(p.Interval)
	if !p.holds() {
		return d
	}
	if m.now.Sub(p.steady) < m.cfg.NewFor {
		d = max(d, min(longest, newPatience))
	}
	if m.outrankedBy(p) {
		d = max(d, lastResortPatience)
	}
	d = max(d, min(d<<m.backoff.level(m.now), longest))
	if m.hasVoters() && !m.outrankedBy(p) { // its lease protects an active that is only late (E17, majority)
		d = min(d, max(m.majority.lease, activeDown(p.Interval)))
	}
	return d
}

// advertCame notes how late the advert was. If this node slept meanwhile, that says nothing about the other one.
func (m *Machine) advertCame(p *peer, interval time.Duration) {
	gap := m.now.Sub(p.advertAt) - interval
	if !p.advertAt.IsZero() && gap < longestJitter(interval) && !m.slept {
		p.gaps.add(m.now, gap)
	}
	p.advertAt, p.path = m.now, 0
}

func (p *peer) rank() rank {
	return rank{p.grade, p.Group.Standby, fitnessBucket(p.Group.Fitness), p.Group.Priority, p.Addr, p.Node, p.Boot}
}

func (p *peer) claimRank() claimRank { return claimRank{p.Group.Epoch, p.rank()} }

// active reports whether the peer has the VIP and serves.
func (p *peer) active() bool { return p.Group.Priority > 0 && p.Group.State == Active }

// claiming reports whether the peer is about to be active.
func (p *peer) claiming() bool {
	return p.Group.Priority > 0 && p.standsBy() && p.Group.Claiming
}

// standsBy reports whether the peer may claim. A node that only drains old connections is like a backup.
func (p *peer) standsBy() bool {
	return p.Group.State == Backup || p.Group.State == Draining && p.Group.Standby
}

// holds reports whether p keeps all others from claiming. A draining node does so until it says that the VIP is off
// (priority 0), or that another node has it.
func (p *peer) holds() bool {
	return p.active() || p.claiming() || p.Group.Priority > 0 && p.Group.State == Draining && !p.Group.Standby
}

// mayHold reports whether the VIP may be on p, wanted or not.
func (p *peer) mayHold() bool {
	return p.Group.State == Active || p.Group.State == Draining || p.Group.State == Backup && p.Group.Claiming
}

// candidate reports whether the peer could take the VIP over.
func (p *peer) candidate() bool {
	return p.Group.Priority > 0 && p.Group.Fitness > 0 && p.standsBy() && !p.Group.Claiming
}

// unmeasured reports whether p may be as new as this node, with a fitness that is unknown, too (E10, fitness).
func (p *peer) unmeasured() bool {
	return p.Group.Priority > 0 && p.Group.Fitness == 0 && p.standsBy() && !p.Group.Claiming
}

// peers are the other nodes that were heard, sorted by name, at most MaxPeers.
type peers []*peer

// index returns where the node is in ps, or where it belongs.
func (ps peers) index(node string) (i int, known bool) {
	return slices.BinarySearchFunc(ps, node, func(p *peer, node string) int { return strings.Compare(p.Node, node) })
}

// find returns a node that was heard, or nil.
func (ps peers) find(node string) *peer {
	if i, known := ps.index(node); known {
		return ps[i]
	}
	return nil
}

// findOrAdd returns the record of a node, a new one if needed. It is nil if all records are of living nodes.
func (ps *peers) findOrAdd(node string, now time.Time) *peer {
	if p := ps.find(node); p != nil {
		return p
	}
	if len(*ps) >= MaxPeers {
		*ps = slices.DeleteFunc(*ps, func(p *peer) bool { return !p.until.After(now) })
		if len(*ps) >= MaxPeers {
			return nil
		}
	}
	i, _ := ps.index(node)
	p := &peer{}
	*ps = slices.Insert(*ps, i, p)
	return p
}

// forget drops a node that gossip has lost, if it is silent as well: adverts are better evidence than gossip.
func (ps *peers) forget(node string, now time.Time) {
	if i, known := ps.index(node); known && !(*ps)[i].until.After(now) {
		*ps = slices.Delete(*ps, i, i+1)
	}
}

// active returns the peer believed to be active, or nil. Of two it is the one that would win.
func (ps peers) active(now time.Time) *peer {
	var best *peer
	for _, p := range ps {
		if p.active() && p.until.After(now) && (best == nil || p.claimRank().compare(best.claimRank()) > 0) {
			best = p
		}
	}
	return best
}

// otherActive reports whether another node than this one is believed to be active.
func (ps peers) otherActive(node string, now time.Time) bool {
	return slices.ContainsFunc(ps, func(p *peer) bool { return p.Node != node && p.active() && p.until.After(now) })
}

// othersHold reports whether another peer than p last said that it has the VIP, however long ago.
func (ps peers) othersHold(p *peer) bool {
	return slices.ContainsFunc(ps, func(o *peer) bool { return o != p && o.holds() })
}

// successor returns the best candidate that was heard recently, or nil.
func (ps peers) successor(now time.Time) *peer {
	var best *peer
	for _, p := range ps {
		if p.candidate() && p.until.After(now) && (best == nil || p.rank().compare(best.rank()) > 0) {
			best = p
		}
	}
	return best
}

// rankAt returns how many candidates alive at t are better than this node; the one with 0 claims first. If the former
// active was out of its clients' reach, hearing comes before rank, since the next active might have the same problem
// (E6, usefulness).
func (m *Machine) rankAt(t time.Time) int {
	n, own := 0, m.rank()
	for _, p := range m.peers {
		switch {
		case !p.candidate() && !(m.unknown && p.unmeasured()) || !p.until.After(t):
		case m.ending(): // it claims only if no other node can
			n++
		case m.vacancy.useless && m.segment.hearing.beats(p.Group.Hearing):
		case p.rank().compare(own) > 0, m.vacancy.useless && p.Group.Hearing.beats(m.segment.hearing):
			n++
		}
	}
	return n
}

// rank orders the nodes that could hold a VIP (E9, rank). The same order decides which node claims first, which of
// two actives with one epoch stays, and which peer is worth a preemption.
type rank struct {
	grade    int   // lower for a last resort
	drains   bool  // it was the last active, and still has connections
	bucket   uint8 // of fitness
	priority uint8
	addr     netip.Addr
	node     string
	boot     uint64
}

// compare is positive if a is the better candidate. No two nodes are equal: the address decides (RFC 9568, 6.4.3),
// and name and boot if two nodes share an address by mistake.
func (a rank) compare(b rank) int {
	return cmp.Or(
		cmp.Compare(a.grade, b.grade),
		compareBool(a.drains, b.drains),
		a.compareMerit(b),
		a.addr.Unmap().Compare(b.addr.Unmap()),
		cmp.Compare(a.node, b.node),
		cmp.Compare(a.boot, b.boot),
	)
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// compareMerit ignores the tie-breakers: a voluntary move must be worth its cost, and a higher address is not.
func (a rank) compareMerit(b rank) int {
	return cmp.Or(cmp.Compare(a.grade, b.grade), cmp.Compare(a.bucket, b.bucket), cmp.Compare(a.priority, b.priority))
}

// fitnessBucket rounds the fitness (E10, fitness), so that one backend more or less does not change the order: 0 for
// 0, then 1 to 4 for each started quarter.
func fitnessBucket(fitness uint8) uint8 { return uint8((int(fitness) + 63) / 64) }

// claimRank decides when two claims meet: the higher (epoch, rank) stays (E8, epochs).
type claimRank struct {
	epoch uint64
	rank  rank
}

// compare ignores the grades: both nodes must come to the same result, also if only one of them knows last resorts.
func (a claimRank) compare(b claimRank) int {
	a.rank.grade, b.rank.grade = 0, 0
	return cmp.Or(cmp.Compare(a.epoch, b.epoch), a.rank.compare(b.rank))
}

// takeoverBackoff counts needless takeovers: the active was alive, only late. Each one doubles how long an active's silence is
// tolerated, and five minutes without one halve it again (E13, patience). Otherwise two machines that are both short
// of processor time would take the VIP from each other again and again.
type takeoverBackoff struct {
	doublings int
	until     time.Time // one doubling less from then on
}

const (
	backoffLifetime = 5 * time.Minute
	maxBackoffLevel = 4 // from 80 ms to more than a second
)

func (h *takeoverBackoff) add(now time.Time) {
	h.doublings, h.until = min(h.level(now)+1, maxBackoffLevel), now.Add(backoffLifetime)
}

func (h *takeoverBackoff) level(now time.Time) int {
	for h.doublings > 0 && !now.Before(h.until) {
		h.doublings, h.until = h.doublings-1, h.until.Add(backoffLifetime)
	}
	return h.doublings
}

// noteNeedlessTakeover notices, on both sides, that an active was taken over for a silence shorter than a pause (E13, patience).
// was is what p had said before.
func (m *Machine) noteNeedlessTakeover(p *peer, was peer) {
	longest := longestJitter(m.cfg.AdvertInterval)
	took := m.reason.Why == WhyActiveSilent && m.reason.Node == p.Node && p.since.Before(m.since) && m.now.Sub(m.since) < longest
	lost := p.active() && !was.active() && was.Boot == p.Boot && p.claimRank().compare(m.claimRank()) > 0 &&
		m.now.Sub(was.at) < longest && m.active.lastPause < longest
	if (took || lost) && m.active.countedTakeover != m.since {
		m.active.countedTakeover = m.since
		m.backoff.add(m.now)
	}
}

// recentSpan is how long a lateness is remembered at least; the most is twice that. It is long enough to recognise a
// busy machine or network, and short enough to be quick again soon after it calms down.
const recentSpan = 5 * time.Second

// recent keeps the longest of the recent durations, in two buckets (E13, patience).
type recent struct {
	now, old time.Duration
	turned   time.Time
}

func (r *recent) add(at time.Time, d time.Duration) {
	r.turn(at)
	r.now = max(r.now, d)
}

func (r *recent) longest(at time.Time) time.Duration {
	r.turn(at)
	return max(r.now, r.old)
}

func (r *recent) turn(at time.Time) {
	switch since := at.Sub(r.turned); {
	case since >= 2*recentSpan:
		r.now, r.old, r.turned = 0, 0, at
	case since >= recentSpan:
		r.now, r.old, r.turned = 0, r.now, at
	}
}
