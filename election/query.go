package election

import (
	"crypto/sha256"
	"encoding/binary"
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
		if p.Boot == ev.Boot && ev.Group.Epoch < p.Group.Epoch || p.Boot != ev.Boot && !q.at.After(p.since) {
			return // older than its last news, or from before a restart that came after the question
		}
		if ev.Path == PathWire { // the kernel may first have to find the MAC, so this does not measure the keeper
			p.wire.answer(m.cfg.AdvertInterval)
		} else if !p.paused(m.now) && !q.at.Before(p.resumed) { // otherwise the question has waited for the end of a pause
			p.rtt = max(p.rtt, m.now.Sub(q.at), 1) // 0 means unknown
		}
	}
	p := m.handleAdvert(ev.Heard, ev.Path)
	if p != nil && m.state == Active && !m.active.verifyBy.IsZero() && !q.at.Before(m.active.verifyFrom) {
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

// gone shortens the wait to the answers of one query round, if an earlier answer has shown how long that takes (E7,
// signals).
func (m *Machine) gone(ev Gone) {
	p := m.peers.find(ev.Node)
	if p == nil || !m.standsBy() || m.pending != noRequest {
		return
	}
	if p.Boot != ev.Boot || !p.holds() || p.rtt == 0 {
		return
	}
	m.hostIsUp(p) // it has refused the connection
	round := max(minRound, 2*p.rtt, p.lateness)
	if by := m.now.Add(round); by.Before(p.until) {
		p.from, p.until = m.now, by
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
