package election

import (
	"fmt"
	"time"
)

// segmentState holds what this node knows about its connection to the VIP's segment (rules E5, E6 and E12).
type segmentState struct {
	hasNeighbour bool      // a host other than this node and the active was heard recently
	firstSolicit time.Time // when the latest test of this node's reception began
	nextSolicit  time.Time // when the next Solicit may be sent
	receivedAt   time.Time // when a frame last proved that this node can receive
	hearsNobody  bool      // the caller reports that no host answers on the segment; see Isolated
	cutOffAt     time.Time // when hearsNobody was last set
	noAddress    bool      // this node has no address of its own at which peers could reach it
	isolated     bool      // hearsNobody or noAddress is set, or this node lacks a majority of voters
	hearingKnown bool      // the caller has sent a Hearing event, which enables querySegment
	hearing      Hearing
	complaints   uint64 // the number of complaints that this node has sent
}

// Rule E6 (usefulness) replaces an active that clients cannot reach although its adverts still arrive. This happens
// when its interface on the VIP's segment is dead, and the adverts use another network.
//
// A backup therefore also queries the active on the segment. It sends a Complaint over every path when three conditions
// hold: those queries go unanswered, neighbours do answer the backup, and the backup has better connectivity than the
// active advertises (Hearing.beats).
//
// The active then tests its own neighbours for a quarter of UsefulAfter, and yields if its connectivity is still worse.
// The backup with the best connectivity takes over, regardless of rank. The fault may only be a stall, so the old active
// keeps the VIP, fenced, for Config.PauseTime. It drains if it reaches the new active on the segment by then.
//
// Comparing the two nodes' connectivity prevents false alarms. A backup that can only send or only receive cannot cause
// a move. Neither can a fault or a firewall that only separates the two nodes. If the VIP is on no segment, the caller
// sends no Hearing event, which disables the rule.

// The timers of rule E6, as divisors of the period that UsefulAfter returns.
const (
	queriesPerPeriod     = 4  // query rate while the active answers; complaints must also persist for period/4
	fastQueriesPerPeriod = 20 // query rate once an answer is missing
	complaintGapDivisor  = 2  // a gap of more than period/2 between complaints starts a new series
	queryGapDivisor      = 2  // a gap of more than period/2 between queries restarts the measurement
)

// wireWatch tracks whether a peer answers queries on the VIP's segment.
type wireWatch struct {
	answers      bool      // the peer has answered on the segment at least once
	since        time.Time // when the first unanswered query was sent; zero if there is none
	asked        time.Time // when the last query was sent
	next         time.Time // when the next query is due
	lastSolicit  time.Time // when the neighbours were last solicited to test this node's reception
	firstSolicit time.Time // when the neighbours were first solicited since the peer stopped answering
}

// answeredOnSegment records p's answer on the segment. It forgets earlier unanswered queries, and returns to the normal
// query rate.
func (m *Machine) answeredOnSegment(p *peer) {
	every := UsefulAfter(m.cfg.AdvertInterval) / queriesPerPeriod
	if silence := p.wire.silentFor(m.now); silence >= every {
		m.damper.stalled(m.now, silence)
	}
	p.wire = wireWatch{answers: true, asked: p.wire.asked, next: p.wire.asked.Add(every)}
}

// silentFor returns how long the peer has left queries on the segment unanswered.
func (watch *wireWatch) silentFor(now time.Time) time.Duration {
	if watch.since.IsZero() {
		return 0
	}
	return now.Sub(watch.since)
}

// beats reports whether h shows better connectivity than other. Reaching the gateway decides first. After that,
// reaching some neighbour beats reaching none. The exact numbers are not compared, because they depend on how many
// neighbours each node happened to ask.
func (h Hearing) beats(other Hearing) bool {
	if h.Gateway != other.Gateway {
		return h.Gateway
	}
	return h.Stations > 0 && other.Stations == 0
}

// segmentQueryAt returns when this backup next queries the active on the VIP's segment, or zero for never.
func (m *Machine) segmentQueryAt() time.Time {
	p := m.peers.active(m.now)
	if p == nil || !m.segment.hearingKnown {
		return time.Time{}
	}
	return later(p.wire.next, m.since)
}

// querySegment queries the active on the VIP's segment, if a query is due. If the active appears to be unreachable
// there, the query carries a complaint and is sent over all paths.
func (m *Machine) querySegment() {
	if !m.due(m.segmentQueryAt()) {
		return
	}
	p := m.peers.active(m.now)
	period := UsefulAfter(m.cfg.AdvertInterval)
	watch := &p.wire
	if m.overslept || m.now.Sub(watch.asked) > period/queryGapDivisor {
		// This node has not been querying steadily, so the lack of answers proves nothing. Start again.
		*watch = wireWatch{answers: watch.answers}
	}
	q := Query{Via: PathWire}
	if !watch.since.IsZero() {
		m.solicitForWire(p)
		if m.complains(p) {
			m.segment.complaints++
			q.Via = AllPaths
			q.Complaint = Complaint{
				Group:   m.cfg.Group,
				Seq:     m.segment.complaints,
				For:     min(watch.silentFor(m.now), maxComplaintSilence),
				Hearing: m.segment.hearing,
			}
		}
	}
	watch.since = earliest(watch.since, m.now)
	watch.asked = m.now
	watch.next = m.now.Add(period / fastQueriesPerPeriod)
	if q.Complaint.Group == "" && watch.silentFor(m.now) > period {
		watch.next = m.now.Add(period / queriesPerPeriod) // a long silence without grounds to complain: slow down
	}
	m.sendQuery(p, q)
}

// solicitForWire sends a rate-limited Solicit while p does not answer on the segment. A neighbour's reply shows that
// the fault is not in this node's own link.
func (m *Machine) solicitForWire(p *peer) {
	watch := &p.wire
	if m.now.Sub(watch.lastSolicit) < UsefulAfter(m.cfg.AdvertInterval)/queriesPerPeriod {
		return
	}
	if watch.firstSolicit.IsZero() {
		watch.firstSolicit = m.now
	}
	watch.lastSolicit = m.now
	m.do(Solicit{Silent: p.Node})
}

// complains reports whether this backup should complain that the active p is unreachable on the segment. Complaints
// begin after three quarters of UsefulAfter, because the active spends the last quarter verifying them.
func (m *Machine) complains(p *peer) bool {
	period := UsefulAfter(m.cfg.AdvertInterval)
	silent := p.wire.silentFor(m.now) >= max(period-period/queriesPerPeriod, m.Damping().Wait)
	othersAnswer := !p.wire.firstSolicit.IsZero() && !m.segment.receivedAt.Before(p.wire.firstSolicit)
	return silent && othersAnswer && m.segment.hearing.beats(p.Group.Hearing)
}

// wire reports whether the active answers this node's queries on the VIP's segment.
func (m *Machine) wire() Wire {
	p := m.peers.active(m.now)
	switch {
	case p == nil, !m.segment.hearingKnown:
		return WireUnknown
	case p.wire.silentFor(m.now) >= UsefulAfter(m.cfg.AdvertInterval)/queriesPerPeriod:
		return WireSilent
	case p.wire.answers:
		return WireAnswers
	}
	return WireUnknown
}

// Hearing describes a node's connectivity on the VIP's segment: which hosts have sent it a unicast frame, such as a
// reply to a [Solicit], within [UsefulAfter]. Broadcasts do not count, because even a node that cannot send receives
// them.
//
// Hearing is also an event, which the caller sends within one advert interval of each change. The first such event
// enables rule E6, which checks that the active is reachable on the segment.
type Hearing struct {
	Gateway  bool  // the default gateway was heard
	Peer     bool  // another balancer was heard
	Stations uint8 // how many hosts other than balancers were heard, capped at 255
}

func (Hearing) event() {}

// Wire says whether the active answers a node's queries on the VIP's segment.
type Wire uint8

// The values of Wire. Their numbers are sent in adverts, and must never change.
const (
	WireUnknown Wire = iota // the active is not queried on the segment, or there is no result yet
	WireAnswers             // the active answers on the segment
	WireSilent              // the active does not answer on the segment
	numWires
)

var wireNames = [numWires]string{"unknown", "answers", "silent"}

// String returns the name of the value, as shown in the status.
func (w Wire) String() string {
	if w < numWires {
		return wireNames[w]
	}
	return fmt.Sprintf("wire(%d)", uint8(w))
}

// Complaint is a backup's report to the active that the active does not answer on the VIP's segment (rule E6). It is
// sent inside a [Question], over all paths.
type Complaint struct {
	Group   string        // the group concerned; "" means that there is no complaint
	Seq     uint64        // increases with each complaint of the sender, so that duplicates can be dropped
	For     time.Duration // how long queries have gone unanswered; at most an hour, sent in microseconds
	Hearing Hearing       // the sender's own connectivity on the segment
}

// Complained reports a [Complaint] received from a peer. [Question.Complained] builds the event.
type Complained struct {
	Node string
	Boot uint64
	Complaint
}

func (Complained) event() {}

// UsefulAfter returns how long an active with this advert interval may fail to answer on the VIP's segment before it
// counts as unreachable (rule E6): 1 s, or ten intervals if that is more. It is also how long a received frame counts
// in [Hearing].
func UsefulAfter(interval time.Duration) time.Duration { return jitterLimit(interval) }

// complaintRecord tracks the complaints that one backup has sent about this node.
type complaintRecord struct {
	seq         uint64    // sequence number of the latest complaint
	since, last time.Time // start and end of the current series of credible complaints; zero if there is none
}

// handleComplaint handles a backup's complaint that this active is unreachable on the segment. The active first
// solicits its own neighbours, so that the two nodes' connectivity is compared fairly. The active yields if the
// backup's connectivity stays better for a quarter of UsefulAfter, and no hold-down is running (rule E6).
func (m *Machine) handleComplaint(ev Complained) {
	if m.state != Active || m.inPauseCheck() || ev.Group != m.cfg.Group {
		return
	}
	period := UsefulAfter(m.cfg.AdvertInterval)
	p := m.peers.find(ev.Node)
	if p == nil || p.Boot != ev.Boot || m.now.Sub(p.detector.heardAt) > period/complaintGapDivisor {
		m.askWhoComplains()
		return
	}
	record := &p.complained
	switch again := m.now.Sub(record.last) <= period/complaintGapDivisor; {
	case ev.Seq <= record.seq:
		return // a duplicate, or reordered
	case !p.candidate() || !ev.Hearing.beats(m.segment.hearing):
		*record = complaintRecord{seq: ev.Seq}
		return
	case record.since.IsZero() || !again:
		record.since = m.now
	}
	record.seq = ev.Seq
	record.last = m.now
	switch held := m.heldUntil(); {
	case m.now.Sub(record.since) < period/queriesPerPeriod:
		m.solicitNeighbours()
	case !held.After(m.now):
		detail := "silent on the wire for " + ev.For.String()
		m.yieldUnreachable(Reason{Why: WhyNotUseful, Node: p.Node, Detail: detail})
	}
}

// yieldUnreachable lets a peer take over from this active, which clients cannot reach. The VIP stays on this host if a
// drain may still save its connections.
func (m *Machine) yieldUnreachable(why Reason) {
	if m.cfg.PauseTime == 0 || m.shuttingDown || !m.canDrainTo(why.Node) {
		m.becomeDraining(why, Backup)
		return
	}
	for _, p := range m.peers {
		p.wire = wireWatch{}
	}
	m.fence()
	m.keptFor = WhyNotUseful
	m.become(Draining, why)
	m.yieldAsBackup()
}

// drainIfReachable handles an advert of the active p while this node keeps the VIP after yieldUnreachable.
func (m *Machine) drainIfReachable(p *peer) {
	switch {
	case p.wire.answers:
		m.loseTo(p)
	case m.now.Sub(m.since) > m.cfg.PauseTime:
		m.becomeDraining(m.reason, Backup)
	}
}

// askWhoComplains queries all balancers after a complaint from a node that has not been heard recently. The answer
// shows whether that node could take over.
func (m *Machine) askWhoComplains() {
	if m.now.Sub(m.queries.askedAt) >= m.cfg.AdvertInterval {
		m.queries.askedAt = m.now
		m.sendQuery(nil, Query{Via: AllPaths})
	}
}

// solicitNeighbours tests this active's own connectivity with a Solicit, at most once per advert interval.
func (m *Machine) solicitNeighbours() {
	if m.segment.nextSolicit.IsZero() || m.due(m.segment.nextSolicit) {
		m.segment.nextSolicit = m.now.Add(m.cfg.AdvertInterval)
		m.do(Solicit{})
	}
}

// heldUntil returns the end of the hold-down if this active got the VIP by a voluntary move (see Machine.voluntary),
// and otherwise zero. During the hold-down, complaints do not make the active yield, so that the VIP does not flap
// (rule E9).
func (m *Machine) heldUntil() time.Time {
	if !m.voluntary || m.state != Active {
		return time.Time{}
	}
	return m.since.Add(m.cfg.HoldDown)
}
