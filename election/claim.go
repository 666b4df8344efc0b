package election

import "time"

// Rule E4 (silence) replaces an active that has failed, for example by a power loss, but not one whose adverts are
// merely lost. From the first missed advert on, a backup queries the active twice per advert interval over every Path.
// If it knows no active, it queries all peers. An answer counts as an advert. The backup claims the VIP as soon as all
// of these conditions hold (the code for each is named in parentheses):
//
//  1. Its cold start is over, it can serve, and it is not isolated (eligible).
//  2. It has listened long enough since its own last start, pause or isolation (claimTimer).
//  3. Every peer that held or claimed the VIP has yielded, or has been silent for its dead interval (currentWait).
//  4. Each better candidate has had time to claim first (turnAt).
//  5. It has not just woken up from a stall, and has proved that it can receive (receptionProven).
//  6. If voters are configured, it has their lease (leaseOK).
//
// The only other way to start a claim is a handover, in which the active tells its successor to claim (handleTake).

// tickBackup queries a silent active, and claims the VIP when the conditions of rule E4 hold. If this node cannot prove
// in time that it can receive, it enters Fault instead.
func (m *Machine) tickBackup() {
	switch {
	case m.pending != noRequest:
		if m.due(m.answerBy) {
			m.requestTimedOut()
		}
		return
	case m.due(m.coldStart.endsBy):
		m.endColdStart()
	}
	w, ok := m.currentWait()
	if !ok {
		return
	}
	m.querySegment()
	isTurn := m.due(m.turnAt(w))
	readyToClaim := isTurn && m.receptionProven(w) && m.leaseOK()
	if !readyToClaim && m.due(m.nextRoundAt(w)) {
		m.queryHolder(w)
	}
	switch {
	case !isTurn:
	case m.overslept && m.timer.excusesSleep(m.now):
		m.timer.overslept(m.now, m.late.longest(m.now))
	case m.receptionProven(w) && !m.leaseOK():
		m.majority.campaigns = true
	case m.receptionProven(w):
		m.beginClaim()
	case !m.due(m.deafAt(w)):
	case m.state == Draining: // Fault would end the drain and its connections, so listen again instead
		m.timer.isolationEnded(m.now)
	default:
		m.becomeFault(Reason{Why: WhyDeaf})
	}
}

// nextInBackup returns when tickBackup next has something to do.
func (m *Machine) nextInBackup() time.Time {
	w, ok := m.currentWait()
	if !ok {
		return time.Time{}
	}
	turn := m.turnAt(w)
	if m.due(turn) && !m.receptionProven(w) && !m.segment.firstSolicit.Before(w.queryFrom) {
		turn = m.deafAt(w)
	}
	if m.majority.campaigns && m.receptionProven(w) && !m.leaseOK() {
		turn = time.Time{} // only the lease is missing, so wait for a vote instead of a timer
	}
	return earliest(m.nextRoundAt(w), m.segmentQueryAt(), turn)
}

// available reports whether this node could begin a claim, either on its own or in a handover.
func (m *Machine) available() bool {
	return m.fit() && !m.segment.isolated && m.pending == noRequest
}

// eligible reports whether this node may claim the VIP without being told to in a handover.
func (m *Machine) eligible() bool { return m.available() && m.coldStart.over && !m.mustNotReclaim() }

// wait describes the period of silence that must pass before a backup claims the VIP.
type wait struct {
	holder    *peer         // the peer that holds or claims the VIP; nil if none is known
	queryFrom time.Time     // when to start querying; zero after a yield, which needs no confirmation
	until     time.Time     // when the best candidate may claim
	interval  time.Duration // the advert interval that paces the queries and the skew
	ordinary  time.Time     // the end of the wait before rule E7 or E19 has shortened it
}

// currentWait returns the wait that ends last: this node's own listening period, or the dead interval of a peer that
// holds the VIP (rule E4). It returns false if this node is not eligible to claim.
func (m *Machine) currentWait() (wait, bool) {
	if !m.eligible() {
		return wait{}, false
	}
	until := later(m.timer.notBefore, later(m.fitterUntil(), m.lastActiveUntil()))
	w := wait{until: until, interval: m.cfg.AdvertInterval, ordinary: until}
	if !m.timer.yieldedWithin(m.now, baseDeadInterval(w.interval)+skew(MaxPeers, w.interval)) {
		w.queryFrom = until.Add(-queryWindow(w.interval))
	}
	for _, p := range m.peers {
		switch {
		case !m.waitsFor(p):
		case p.aliveAt(w.until):
			d := &p.detector
			w = wait{
				holder:    p,
				queryFrom: d.suspectAt,
				until:     d.deadAt,
				interval:  p.Interval,
				ordinary:  d.heardAt.Add(d.deadInterval),
			}
		case w.holder == nil || p.aliveAt(w.holder.detector.deadAt):
			w.holder = p
		}
	}
	return w, true
}

// waitsFor reports whether this node must refrain from claiming while p is alive. It must if p is a holder. One
// exception keeps two draining nodes from waiting for each other: the one with the higher (epoch, rank) does not wait.
func (m *Machine) waitsFor(p *peer) bool {
	bothDraining := m.state == Draining && p.Group.State == Draining
	return p.holds() && !(bothDraining && m.claimRank().compare(p.claimRank()) > 0)
}

// fitterUntil returns until when a node whose fitness is unknown leaves the VIP to its peers (rule E10). The node waits
// until UnknownFor has passed and all candidates are considered dead. The result is zero once the fitness is known.
func (m *Machine) fitterUntil() time.Time {
	if !m.unknown {
		return time.Time{}
	}
	until := m.unknownBy
	for _, p := range m.peers {
		if p.candidate() {
			until = later(until, p.detector.deadAt)
		}
	}
	return until
}

// lastActiveUntil returns until when this node leaves the VIP to the previous active, or zero if it need not wait. The
// wait applies after this node was cut off from the segment (rule E12). A stalled switch may have cut off the previous
// active too, which then still has the VIP and its connections. The wait lasts for jitterLimit, or until that peer is
// considered dead.
func (m *Machine) lastActiveUntil() time.Time {
	p := m.peers.find(m.lastActive)
	if p == nil || m.keptFor != 0 || m.timer.rejoinedAt.IsZero() {
		return time.Time{}
	}
	if mayResume := p.Group.State == Fault || p.willing(); !mayResume {
		return time.Time{}
	}
	return earliest(p.detector.deadAt, m.timer.rejoinedAt.Add(jitterLimit(m.cfg.AdvertInterval)))
}

// turnAt returns when it is this node's turn to claim: at the end of the wait w, plus a delay for each better candidate
// that is still alive then (rule E9).
func (m *Machine) turnAt(w wait) time.Time {
	rank := m.rankAt(w.until)
	return m.afterBetterNodes(later(m.afterDrainer(w), m.timer.relistenEnd).Add(skew(rank, w.interval)), rank)
}

// afterDrainer returns w.until, or a later time if a better candidate is alive and draining. That peer may notice the
// active's failure later than this node, so it gets up to jitterLimit to claim first.
//
// This saves connections. Both the draining peer and the failed active's host may still have some, but a new active can
// forward to only one node. Only the draining peer can save both sets: it serves its own, and forwards the others.
func (m *Machine) afterDrainer(w wait) time.Time {
	until := later(w.until, m.formerActivesUntil())
	if m.keptFor == WhyIsolated { // this node was the last active, so the draining peer lets it go first
		return until
	}
	for _, p := range m.peers {
		if drains := p.Group.Standby; drains && p.candidate() && p.rank().compare(m.rank()) > 0 {
			until = later(until, earliest(p.detector.deadAt, w.until.Add(jitterLimit(w.interval))))
		}
	}
	return until
}

// Rule E5 (reception) keeps a backup that can send but not receive from taking the VIP from a healthy active. With its
// first query, the backup also sends ARP or NDP requests to its neighbours (Solicit). It claims only after a frame has
// arrived from a host other than the active. When its turn to claim comes, the backup waits one more advert interval
// for such a frame, and then enters Fault with WhyDeaf.

// receptionProven reports whether rule E5 lets this node claim. Normally, a frame must have arrived since the first
// Solicit. No proof is needed if there is no neighbour to ask, or if the node has just received a yield.
//
// If no holder is known, any frame during the listening period counts. This allows for a segment whose only neighbour
// is a client that never answers ARP requests, but asks for the VIP once a second.
func (m *Machine) receptionProven(w wait) bool {
	switch {
	case !m.segment.hasNeighbour || w.queryFrom.IsZero():
		return true
	case w.holder == nil && !m.segment.receivedAt.Before(w.until.Add(-baseDeadInterval(w.interval)-w.interval)):
		return true
	}
	return !m.segment.firstSolicit.Before(w.queryFrom) && !m.segment.receivedAt.Before(m.segment.firstSolicit)
}

// handleStations records whether there is a neighbour with which this node can test its reception. If the first
// neighbour appears while the active is already silent, the wait is extended to leave time for that test.
func (m *Machine) handleStations(ev Stations) {
	first := ev.Third && !m.segment.hasNeighbour
	m.segment.hasNeighbour = ev.Third
	w, ok := m.currentWait()
	needsProof := ok && m.due(w.queryFrom) && !m.receptionProven(w)
	if first && needsProof {
		m.timer.neighbourAppeared(m.now)
	}
}

// deafAt returns when a backup that is due to claim stops waiting for a neighbour's reply, and concludes that it cannot
// receive (rule E5). It concludes nothing during a series of pauses, because the reply may be waiting to be read.
func (m *Machine) deafAt(w wait) time.Time {
	turn := later(m.turnAt(w), w.ordinary.Add(skew(m.rankAt(w.until), w.interval)))
	return later(turn.Add(w.interval), m.starvation.endsAt(jitterLimit(m.cfg.AdvertInterval)))
}

// claimTimer tracks how long this node must listen before it may conclude that no peer is active. It covers events on
// this node, such as a start or a pause. The dead interval of each peer is tracked separately, by its detector. The
// fields are modified only by claimTimer's methods.
type claimTimer struct {
	interval    time.Duration // this node's advert interval
	notBefore   time.Time     // the earliest time at which this node may claim
	yieldedAt   time.Time     // when the holder of the VIP yielded; zero if this wait did not begin with a yield
	rejoinedAt  time.Time     // when this node last regained contact with the segment; zero if it never lost it
	relistenEnd time.Time     // end of the extra listening period that provedLate starts
	sleptAt     time.Time     // when a stall of this process first delayed a claim; reset when a holder is heard
}

// newClaimTimer returns the timer of a node that has just become a backup.
func newClaimTimer(now time.Time, interval time.Duration) claimTimer {
	return claimTimer{interval: interval, notBefore: now.Add(baseDeadInterval(interval))}
}

// listenUntil forbids a claim before the given time. It also forgets any yield, so that the node must query its peers
// before it claims.
func (t *claimTimer) listenUntil(end time.Time) { t.notBefore, t.yieldedAt = end, time.Time{} }

// startedListening restarts the timer with a full base dead interval.
func (t *claimTimer) startedListening(now time.Time) {
	t.listenUntil(now.Add(baseDeadInterval(t.interval)))
}

// heardHolder lets the timer expire when a peer is heard to hold the VIP. From then on, that peer's failure detector
// determines how long to wait.
func (t *claimTimer) heardHolder(now time.Time) {
	t.listenUntil(now)
	t.sleptAt = time.Time{}
}

// holderYielded permits a claim immediately and without queries, because the holder has given up the VIP (rule E7).
func (t *claimTimer) holderYielded(now time.Time) { t.notBefore, t.yieldedAt = now, now }

// rivalWithdrew delays this node's claim after another backup has withdrawn its own. The active may still be alive, and
// this node needs time to query it (rule E4). It sent no such queries while the other backup was claiming.
func (t *claimTimer) rivalWithdrew(now time.Time) { t.listenUntil(now.Add(queryWindow(t.interval))) }

// neighbourAppeared extends the wait, so that this node can test its reception with a newly discovered neighbour
// (rule E5).
func (t *claimTimer) neighbourAppeared(now time.Time) {
	t.listenUntil(later(t.notBefore, now.Add(queryWindow(t.interval))))
}

// handedOver sets when this node may take the VIP back if its handover fails. In MsgReady, the successor has promised
// to begin its claim within a certain time. This node waits for that time, plus a margin in which to hear of a claim
// begun at the last moment.
func (t *claimTimer) handedOver(now time.Time, promised time.Duration) {
	shortest := minReadyTimeout(t.interval)
	t.listenUntil(now.Add(min(max(shortest, promised), jitterLimit(t.interval)) + 2*shortest))
}

// becameFit updates the timer when this node becomes able to serve. The second argument says why the VIP seems free.
//
// An unfit node does not query the active, so its knowledge may be stale. The wait therefore restarts in full if the
// active has merely fallen silent. It also restarts after an old yield, since a peer may have taken over unnoticed.
func (t *claimTimer) becameFit(now time.Time, vacant Why) {
	oldYield := vacant == WhyYielded && !t.yieldedWithin(now, baseDeadInterval(t.interval))
	if vacant == WhyActiveSilent || oldYield {
		t.startedListening(now)
		return
	}
	t.notBefore = later(t.notBefore, now) // count the skew from now, so that better candidates still go first
}

// isolationEnded makes this node listen for a base dead interval, because there may be an active that it could not hear
// while it was cut off (rule E12).
func (t *claimTimer) isolationEnded(now time.Time) {
	t.rejoinedAt = now
	t.notBefore = later(t.notBefore, now.Add(baseDeadInterval(t.interval)))
}

// provedLate handles a late reply from a neighbour, which suggests that this node could not receive until now. The node
// listens for one more of the active's advert intervals before it claims (rule E5).
func (t *claimTimer) provedLate(now time.Time, interval time.Duration) {
	t.rejoinedAt = now
	t.relistenEnd = now.Add(interval)
}

// overslept restarts the wait after a very late Tick, because this node may have missed adverts while its process was
// stalled (rule E13).
func (t *claimTimer) overslept(now time.Time, late time.Duration) {
	t.sleptAt = earliest(t.sleptAt, now)
	t.listenUntil(now.Add(deadInterval(t.interval, late)))
}

// paused restarts the wait after a pause of length d (rule E14). The node normally listens for a base dead interval.
// Once a series of short pauses has gone on for jitterLimit, one advert interval is enough. Otherwise a node that is
// paused often might never finish listening.
func (t *claimTimer) paused(now time.Time, d time.Duration) {
	if t.sleptAt.IsZero() || d >= jitterLimit(t.interval) {
		t.sleptAt = now
	}
	listen := baseDeadInterval(t.interval)
	if !t.excusesSleep(now) {
		listen = t.interval
	}
	t.listenUntil(later(t.notBefore, now.Add(listen)))
}

// excusesSleep reports whether a stall of this process may still postpone a claim. Stalls may do so only within
// jitterLimit of the first one, so that a node that stalls constantly can still take over.
func (t *claimTimer) excusesSleep(now time.Time) bool {
	return t.sleptAt.IsZero() || now.Sub(t.sleptAt) < jitterLimit(t.interval)
}

func (t *claimTimer) yieldedWithin(now time.Time, d time.Duration) bool {
	return !t.yieldedAt.IsZero() && now.Sub(t.yieldedAt) <= d
}
