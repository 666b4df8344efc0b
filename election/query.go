package election

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
	"time"
)

const (
	// maxAsked bounds the outstanding nonces: the rounds of two active-down intervals.
	maxAsked = 16

	// minRound is the shortest wait for an answer when a signal says that the node is gone (E7, signals). An idle
	// network and keeper need a twentieth of it.
	minRound = 3 * time.Millisecond

	// pingInterval is how often the active is asked while its adverts come, to measure how long an answer takes (E7,
	// signals), and how often broken paths are tried while another one replaces them (E4, silence).
	pingInterval = time.Second
)

// sentQuery is what is needed to judge the answer to one query.
type sentQuery struct {
	nonce uint64
	at    time.Time
}

// queryState is what a machine knows of its own queries.
type queryState struct {
	sent     [maxAsked]sentQuery // the latest ones, as a ring
	count    uint64              // how many there have been
	round    int                 // of the silence under way
	askedAt  time.Time           // the last round
	askedAll time.Time           // the last round by all paths
	polledAt time.Time           // when all balancers were last asked whether they have the VIP (E8, epochs)
}

// query sends one round, to p or, if that is nil, to all.
func (m *Machine) query(p *peer, via Path) {
	m.queries.round++
	m.queries.askedAt = m.now
	m.question(p, Query{Round: m.queries.round, Via: via})
}

// question sends one question, to p or, if that is nil, to all.
func (m *Machine) question(p *peer, q Query) {
	q.Nonce = m.nonce()
	a := sentQuery{nonce: q.Nonce, at: m.now}
	if p != nil {
		q.Node, q.Addr = p.Node, p.Addr
	}
	m.queries.sent[m.queries.count%maxAsked] = a
	m.do(q)
}

// nonce returns a number that no machine has used before, made of this boot, this group and a counter. It need not be
// secret: with a balancer key only balancers can make a question.
func (m *Machine) nonce() uint64 {
	m.queries.count++
	b := binary.BigEndian.AppendUint64(nil, m.cfg.Boot)
	b = binary.BigEndian.AppendUint64(b, m.queries.count)
	sum := sha256.Sum256(append(b, m.cfg.Group...))
	return max(1, binary.BigEndian.Uint64(sum[:]))
}

// handleQueryAnswer treats an answer like an advert, but only if there was a question for it and nothing newer is known:
// answers take paths of different length.
func (m *Machine) handleQueryAnswer(ev Answered) {
	q := m.outstanding(ev.Nonce)
	if q == nil || ev.Path == 0 {
		return
	}
	if p := m.peers.find(ev.Node); p != nil {
		outdated := p.Boot == ev.Boot && ev.Group.Epoch < p.Group.Epoch
		ofEarlierBoot := p.Boot != ev.Boot && !q.at.After(p.since)
		if outdated || ofEarlierBoot {
			return
		}
		if ev.Path == PathWire { // the kernel may first have to find the MAC, so this does not measure the keeper
			p.wire.answer(m.cfg.AdvertInterval)
		} else {
			p.detector.answered(m.now, q.at)
		}
	}
	p := m.handleAdvert(ev.Heard, ev.Path)
	if p != nil && m.verifies() && !q.at.Before(m.active.verifyFrom) {
		m.verified(p)
	}
}

func (m *Machine) outstanding(nonce uint64) *sentQuery {
	for i := range m.queries.sent {
		if m.queries.sent[i].nonce == nonce && nonce != 0 {
			return &m.queries.sent[i]
		}
	}
	return nil
}

// gone handles a signal that the keeper of a peer has ended (E7, signals).
func (m *Machine) gone(ev Gone) {
	p := m.peers.find(ev.Node)
	if p == nil || !m.standsBy() || m.pending != noRequest {
		return
	}
	if p.Boot == ev.Boot && p.holds() && p.detector.reportedGone(m.moment()) {
		m.queries.askedAt = time.Time{} // the next round is due now, even if the last one was just sent
	}
}

// Path is a way that a query and its answer take, or a set of them.
type Path uint8

// The paths (E4, silence). They share as little as possible, so one broken path says nothing about the others.
const (
	PathDirect Path = 1 << iota // to the node's own address, from and to the advert socket
	PathWire                    // on the VIP's segment: to the MAC that answers for the VIP
	PathRelay                   // through random members of the cluster, which cannot read it

	AllPaths = PathDirect | PathWire | PathRelay
)

// String returns the words for logs and status: "wire", "direct+relay", or "" for none.
func (p Path) String() string {
	var words []string
	for i, word := range []string{"direct", "wire", "relay"} {
		if p&(1<<i) != 0 {
			words = append(words, word)
		}
	}
	return strings.Join(words, "+")
}

// askAt returns when the next query round is due, or zero for none.
func (m *Machine) askAt(w wait) time.Time {
	if w.from.IsZero() {
		return time.Time{}
	}
	var first, next time.Time
	if m.segment.solicited.Before(w.from) {
		first = w.from
	}
	next = later(w.from, m.queries.askedAt.Add(w.interval/2))
	if w.holder != nil {
		beat := max(pingInterval, w.holder.Interval)
		if w.holder.detector.path != 0 {
			beat = w.holder.Interval
		}
		next = earliest(later(w.from, m.queries.askedAt.Add(w.holder.Interval/2)), m.queries.askedAt.Add(beat))
	}
	if m.majority.campaigns { // this may last as long as a split does (E17, majority)
		next = later(next, m.queries.askedAt.Add(pollInterval(w.interval)))
	}
	return earliest(first, next)
}

// askRound asks. After a missed advert it asks by every path (E4, silence), and asks a station for a proof that this
// node hears (E5, reception). While another path replaces the adverts, it uses that path each interval and all paths
// once a second. While all is well, one question a second measures how long an answer takes (E7, signals).
func (m *Machine) askRound(w wait) {
	missed := m.due(w.from)
	if missed && m.segment.solicited.Before(w.from) {
		m.segment.solicited, m.queries.round, m.segment.solicitAt = m.now, 0, m.now
	}
	if missed && !m.proven(w) && m.due(m.segment.solicitAt) { // repeated, since a frame may be lost
		m.segment.solicitAt = m.now.Add(w.interval)
		m.do(Solicit{})
	}
	if w.holder == nil {
		m.query(nil, AllPaths)
		return
	}
	to, via := w.holder, PathDirect
	switch {
	case missed:
		via = AllPaths
		if !w.holder.active() || m.peers.othersHold(w.holder) {
			to = nil // another node may have it, and its adverts may not arrive
		} else if m.queries.round == 0 {
			w.holder.detector.hostAsked(m.now, m.toleranceOf(w.holder))
		}
		w.holder.detector.missed()
	case w.holder.detector.path == 0:
		m.queries.round = -1
	case m.now.Sub(m.queries.askedAll) >= pingInterval:
		via = AllPaths
	default:
		via = w.holder.detector.path
	}
	if via == AllPaths {
		m.queries.askedAll = m.now
	}
	m.query(to, via)
}

// Two actives that do not get each other's adverts would both keep the VIP, because only a node that misses an active
// asks. So an active asks all balancers now and then, also by other ways than the adverts (E8, epochs). A starting
// node does the same before its silence counts. It then learns of an active that it cannot hear directly, and agrees
// on a session with it (E2, trust), before it could claim (E11, cold start).

// pollInterval returns how often a node asks. That is seldom enough not to burden the members that relay.
func pollInterval(interval time.Duration) time.Duration { return max(10*interval, minPollInterval) }

const minPollInterval = 100 * time.Millisecond

// inTouch reports whether the adverts of all known balancers arrive and none of them has the VIP. Another active is
// then unlikely.
func (m *Machine) inTouch() bool {
	apart := func(p *peer) bool { return p.holds() || p.detector.missesAdvert(m.now) }
	return len(m.peers) > 0 && !slices.ContainsFunc(m.peers, apart) && !slices.ContainsFunc(m.coldStart.known, m.notHeard)
}

// pollAt returns when this node next asks all balancers which of them has the VIP, or zero for never.
func (m *Machine) pollAt() time.Time {
	switch {
	case m.state == Active && m.active.verifyBy.IsZero(), m.state == Backup && !m.coldStart.over:
		every := pollInterval(m.cfg.AdvertInterval)
		if m.inTouch() {
			every = max(every, pingInterval)
		}
		return later(m.since, m.queries.polledAt.Add(every))
	}
	return time.Time{}
}

// pollPeers asks all balancers. An active cannot do so on the segment, where its question would come back to itself.
func (m *Machine) pollPeers() {
	if !m.due(m.pollAt()) {
		return
	}
	m.queries.polledAt = m.now
	via := AllPaths
	if m.state == Active {
		via &^= PathWire
	}
	m.question(nil, Query{Via: via})
}
