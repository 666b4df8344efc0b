package election

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
	"time"
)

const (
	// MaxAnswerAge is how long after a [Query] its answers count. An answer that a full or stalled network has delayed
	// still shows that the path works.
	MaxAnswerAge = 5 * time.Second

	// minRound is the minimum wait for an answer from a peer whose process is reported to have exited (rule E7). An
	// idle peer on an idle network answers in a twentieth of this time.
	minRound = 3 * time.Millisecond

	// pingInterval is the period of routine queries. They measure the round-trip time to a healthy active (rule E7),
	// and retry all paths while the active answers queries but its adverts are lost (rule E4).
	pingInterval = time.Second
)

// sentQuery records a query, so that its answer can be recognised and timed.
type sentQuery struct {
	nonce uint64
	at    time.Time
}

func (q sentQuery) expired(now time.Time) bool { return now.Sub(q.at) > MaxAnswerAge }

// queryState tracks the queries that this node has sent.
type queryState struct {
	sent     []sentQuery // the queries of the last MaxAnswerAge, oldest first
	count    uint64      // the number of nonces generated so far
	round    int         // Query.Round of the latest round
	askedAt  time.Time   // when the latest round was sent
	askedAll time.Time   // when a round was last sent over all paths
	polledAt time.Time   // when pollPeers last queried all balancers
}

// sendRound sends the next numbered round of queries over the given paths. It queries p, or all peers if p is nil.
func (m *Machine) sendRound(p *peer, via Path) {
	m.queries.round++
	m.queries.askedAt = m.now
	m.sendQuery(p, Query{Round: m.queries.round, Via: via})
}

// sendQuery gives q a new nonce, records it, and sends it to p, or to all peers if p is nil.
func (m *Machine) sendQuery(p *peer, q Query) {
	q.Nonce = m.nonce()
	if p != nil {
		q.Node = p.Node
		q.Addr = p.Addr
	}
	for len(m.queries.sent) > 0 && m.queries.sent[0].expired(m.now) {
		m.queries.sent = m.queries.sent[1:]
	}
	m.queries.sent = append(m.queries.sent, sentQuery{nonce: q.Nonce, at: m.now})
	m.do(q)
}

// nonce returns a unique, non-zero number: a hash of the boot ID, the group name and a counter. It need not be
// unpredictable, because protection against forged datagrams comes from the session key (rule E2).
func (m *Machine) nonce() uint64 {
	m.queries.count++
	b := binary.BigEndian.AppendUint64(nil, m.cfg.Boot)
	b = binary.BigEndian.AppendUint64(b, m.queries.count)
	sum := sha256.Sum256(append(b, m.cfg.Group...))
	return max(1, binary.BigEndian.Uint64(sum[:]))
}

// handleQueryAnswer processes the answer to a query like an advert. It drops an answer that matches no recent query. It
// also drops an answer that a newer advert has overtaken, which can happen on a slow path.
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
		// A query on the segment may first wait for ARP resolution, so it is not used to measure the round-trip time.
		if ev.Path == PathWire {
			m.answeredOnSegment(p)
		} else {
			p.detector.answered(m.now, q.at)
		}
	}
	p := m.handleAdvert(ev.Heard, ev.Path)
	if p != nil && m.inPauseCheck() && !q.at.Before(m.active.pauseCheckFrom) {
		m.pauseCheckAnswered(p)
	}
}

// outstanding returns the query with this nonce, or nil if there is none or it is too old.
func (m *Machine) outstanding(nonce uint64) *sentQuery {
	for i, q := range slices.Backward(m.queries.sent) {
		if q.nonce == nonce && !q.expired(m.now) {
			return &m.queries.sent[i]
		}
	}
	return nil
}

// handleGone handles a report that a peer's process has exited. If the peer holds the VIP, this node shortens the
// peer's dead interval and queries it immediately (rule E7).
func (m *Machine) handleGone(ev Gone) {
	p := m.peers.find(ev.Node)
	if p == nil || !m.standsBy() || m.pending != noRequest {
		return
	}
	if p.Boot == ev.Boot && p.holds() && p.detector.reportedGone(m.moment()) {
		m.queries.askedAt = time.Time{} // the next round is due now, even if the last one was just sent
	}
}

// Path is a network route for a query and its answer. Paths are bit flags, and can be combined into a set.
type Path uint8

// The paths are as independent as possible, so that one network fault does not make a live peer look dead (rule E4).
const (
	PathDirect Path = 1 << iota // to the peer's own address, using the same sockets as adverts
	PathWire                    // over the VIP's segment, to the MAC address that answers for the VIP
	PathRelay                   // relayed by random members of the cluster, which pass it on unchanged

	AllPaths = PathDirect | PathWire | PathRelay
)

// String returns the names of the paths for logs and status, such as "wire" or "direct+relay"; "" for the empty set.
func (p Path) String() string {
	var words []string
	for i, word := range []string{"direct", "wire", "relay"} {
		if p&(1<<i) != 0 {
			words = append(words, word)
		}
	}
	return strings.Join(words, "+")
}

// nextRoundAt returns when a backup's next round of queries is due, or zero if none is.
func (m *Machine) nextRoundAt(w wait) time.Time {
	if w.queryFrom.IsZero() {
		return time.Time{}
	}
	var first, next time.Time
	if m.segment.firstSolicit.Before(w.queryFrom) {
		first = w.queryFrom
	}
	next = later(w.queryFrom, m.queries.askedAt.Add(w.interval/2))
	if w.holder != nil {
		every := max(pingInterval, w.holder.Interval)
		if w.holder.detector.path != 0 {
			every = w.holder.Interval
		}
		next = earliest(later(w.queryFrom, m.queries.askedAt.Add(w.holder.Interval/2)), m.queries.askedAt.Add(every))
	}
	if m.majority.campaigns { // the wait for a lease can last as long as a partition, so query less often
		next = later(next, m.queries.askedAt.Add(pollInterval(w.interval)))
	}
	return earliest(first, next)
}

// queryHolder sends one round of queries to the holder of the VIP, or to all peers if the holder is uncertain.
//
//   - If the holder is overdue, the round uses all paths (rule E4), and a Solicit tests this node's reception
//     (rule E5). Round 1 to a single active also makes the caller ask that active's kernel (rule E19).
//   - If the holder's adverts are lost but it answers on some path, the round uses that path. Once per pingInterval,
//     all paths are tried.
//   - If adverts arrive normally, the round uses the direct path, to measure the round-trip time (rule E7).
func (m *Machine) queryHolder(w wait) {
	missed := m.due(w.queryFrom)
	if missed && m.segment.firstSolicit.Before(w.queryFrom) {
		m.segment.firstSolicit = m.now
		m.queries.round = 0
		m.segment.nextSolicit = m.now
	}
	// Repeat the Solicit each advert interval, because a request or its reply may be lost.
	if missed && !m.receptionProven(w) && m.due(m.segment.nextSolicit) {
		m.segment.nextSolicit = m.now.Add(w.interval)
		m.do(Solicit{})
	}
	if w.holder == nil {
		m.sendRound(nil, AllPaths)
		return
	}
	to := w.holder
	via := PathDirect
	switch {
	case missed:
		via = AllPaths
		if !w.holder.active() || m.peers.othersHold(w.holder) {
			to = nil // query all peers: the real active may be another node, whose adverts are lost
		} else if m.queries.round == 0 {
			w.holder.detector.hostAsked(m.now, m.toleranceOf(w.holder))
		}
		w.holder.detector.missed()
	case w.holder.detector.path == 0:
		m.queries.round = -1 // sendRound increments this to 0, which marks a routine query
	case m.now.Sub(m.queries.askedAll) >= pingInterval:
		via = AllPaths
	default:
		via = w.holder.detector.path
	}
	if via == AllPaths {
		m.queries.askedAll = m.now
	}
	m.sendRound(to, via)
}

// A poll is a periodic query to all balancers, sent directly and through relays. It finds an active whose adverts do
// not reach this node. An active polls to detect a split brain (rule E8). A starting node polls to find the active
// before it may claim (rule E11). Its polls also set up the sessions that it needs to hear the answers (rule E2).

// pollInterval returns the time between two polls of all balancers. It is long enough not to burden the cluster members
// that relay the queries.
func pollInterval(interval time.Duration) time.Duration { return max(10*interval, minPollInterval) }

const minPollInterval = 100 * time.Millisecond

// splitBrainUnlikely reports whether adverts are arriving from all known balancers, and none of them holds the VIP.
func (m *Machine) splitBrainUnlikely() bool {
	suspect := func(p *peer) bool { return p.holds() || p.detector.missesAdvert(m.now) }
	allHeard := !slices.ContainsFunc(m.coldStart.known, m.notHeard)
	return len(m.peers) > 0 && !slices.ContainsFunc(m.peers, suspect) && allHeard
}

// pollAt returns when this node next asks all balancers which of them has the VIP, or zero for never.
func (m *Machine) pollAt() time.Time {
	switch {
	case m.state == Active && m.active.pauseCheckBy.IsZero(), m.state == Backup && !m.coldStart.over:
		every := pollInterval(m.cfg.AdvertInterval)
		if m.splitBrainUnlikely() {
			every = max(every, pingInterval)
		}
		return later(m.since, m.queries.polledAt.Add(every))
	}
	return time.Time{}
}

// pollPeers queries all balancers if a poll is due. An active omits PathWire, because a query addressed to the VIP
// would come back to itself.
func (m *Machine) pollPeers() {
	if !m.due(m.pollAt()) {
		return
	}
	m.queries.polledAt = m.now
	via := AllPaths
	if m.state == Active {
		via &^= PathWire
	}
	m.sendQuery(nil, Query{Via: via})
}
