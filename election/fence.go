package election

import "time"

// Rule E14 (pauses) covers a process that was frozen, for example in a paused VM, for so long that a peer may have
// taken over. The resumed process must not draw clients away from the new active.
//
// A paused active therefore runs a pause check: it fences itself and queries all peers. It resumes when every peer that
// was alive before the pause has answered, or after a base dead interval. If a peer has taken over, rule E8 decides,
// and the winner announces the VIP again. A paused backup withdraws any claim in progress, discards its proof of
// reception, and listens again (claimTimer.paused).
//
// The exception is a node that is starved of CPU: it is paused again and again, and hears neither a holder nor a
// candidate (see starved). Such a node no longer withdraws its claim or starts a pause check after each pause. It might
// never run long enough to finish either, which would leave the VIP without an owner.
//
// A starved backup may not even run long enough to ask a neighbour and read the reply. So it also keeps its test of
// reception across pauses, but only if it has seen that frames wait for it during a pause. If they are lost instead, a
// healthy active may seem silent merely because its answers take a little longer than the neighbour's.

// starvation adds up an unbroken series of short pauses. The series ends with a long pause, with a long time awake, or
// when this node hears a holder or a candidate.
type starvation struct {
	total  time.Duration
	lastAt time.Time // when the last pause of the series ended

	framesWaitedAt time.Time // when the holder's adverts were last found waiting after a pause
}

// heardHolder ends the series. The holder's sequence number has advanced by the given step since its last advert. If a
// pause had cost the adverts that were sent during it, the step would be at least three.
func (s *starvation) heardHolder(now time.Time, step uint64) {
	if s.total > 0 && step < missedAdverts-1 {
		s.framesWaitedAt = now
	}
	s.total = 0
}

// framesWait reports whether this node has recently seen that a pause delays its frames, and does not lose them.
func (s *starvation) framesWait(now time.Time) bool { return now.Sub(s.framesWaitedAt) < time.Minute }

// add records a pause of length d that has just ended. The series ends if this pause, or the time awake before it,
// reaches the limit. Time that has already been recorded does not count again.
func (s *starvation) add(now time.Time, d, limit time.Duration) {
	awake := now.Sub(s.lastAt) - d
	switch {
	case d >= limit:
		s.total = 0
	case awake >= limit:
		s.total = d
	default:
		s.total += min(d, now.Sub(s.lastAt))
	}
	s.lastAt = now
}

// endsAt returns when the series ends unless another pause follows, or zero if there is no series.
func (s *starvation) endsAt(limit time.Duration) time.Time {
	if s.total == 0 {
		return time.Time{}
	}
	return s.lastAt.Add(limit)
}

// starved reports whether this node is in a series of pauses that add up to more than twice the jitter limit.
func (m *Machine) starved() bool {
	limit := jitterLimit(m.cfg.AdvertInterval)
	return m.starvation.total > 2*limit && m.now.Before(m.starvation.endsAt(limit))
}

// paused handles a report that this process was frozen for the duration d. What it knows of the peers may now be stale.
func (m *Machine) paused(d time.Duration) {
	m.damper.stalled(m.now, d)
	m.overslept = false // the pause explains the late wake-up, so do not handle that twice
	m.starvation.add(m.now, d, jitterLimit(m.cfg.AdvertInterval))
	if m.starved() && m.standsBy() && m.starvation.framesWait(m.now) {
		return
	}
	m.segment.firstSolicit = time.Time{}
	m.segment.receivedAt = time.Time{}
	switch {
	case m.starved() && m.state == Active:
		// ARP requests that came during the pause stay unanswered. So announce the VIP, as the end of a pause check does,
		// as soon as the queued adverts have been read.
		m.active.pauseCheckBy = earliest(m.active.pauseCheckBy, m.now.Add(time.Millisecond))
	case m.starved():
		m.timer.listenUntil(later(m.timer.notBefore, m.now)) // a backup needs only a new proof of reception
	case m.standsBy():
		if m.incoming.phase == inPreparing || m.incoming.phase == inReady {
			m.abortIncoming(m.cfg.Node + " was paused")
		}
		if m.pending != noRequest {
			m.withdraw(Reason{Why: WhyPaused, Detail: d.String()})
		}
		m.timer.paused(m.now, d)
	case m.state == Active:
		if m.outgoing.phase == outOffered {
			m.offerFailed(m.cfg.Node+" was paused", MsgRefuse)
		}
		if m.state == Active {
			m.beginPauseCheck(d)
		}
	}
}

// beginPauseCheck fences this active after a pause of length d, and queries all peers to learn whether one has taken
// over. It waits up to a base dead interval for the peers that were alive before the pause, or one advert interval if
// there were none.
func (m *Machine) beginPauseCheck(d time.Duration) {
	m.fence()
	m.active.pauseCheckFrom = m.now
	m.active.pauseCheckBy = m.now.Add(m.cfg.AdvertInterval)
	for _, p := range m.peers {
		p.awaited = p.aliveAt(m.now.Add(-d))
		if p.awaited {
			m.active.pauseCheckBy = m.now.Add(baseDeadInterval(m.cfg.AdvertInterval))
		}
	}
	m.queries.round = 0
	m.sendRound(nil, AllPaths)
}

// inPauseCheck reports whether this active is still checking whether a peer took over while it was paused.
func (m *Machine) inPauseCheck() bool { return !m.active.pauseCheckBy.IsZero() }

// pauseCheckAnswered records p's answer, and ends the pause check once all awaited peers have answered. It must be
// called only for queries sent after the pause, because p may have claimed since it answered an older one.
func (m *Machine) pauseCheckAnswered(p *peer) {
	p.awaited = false
	for _, p := range m.peers {
		if p.awaited {
			return
		}
	}
	m.endPauseCheck()
}

// endPauseCheck unfences this node and announces the VIP. It is called when the pause check has found no takeover.
func (m *Machine) endPauseCheck() {
	m.active.pauseCheckBy = time.Time{}
	m.unfence()
	m.announce()
	m.send()
}

// tickPauseCheck repeats the queries of the pause check. At the deadline, it ends the check without the missing
// answers.
func (m *Machine) tickPauseCheck() {
	switch {
	case m.due(m.active.pauseCheckBy):
		m.endPauseCheck()
	case m.due(m.pauseQueryAt()):
		m.sendRound(nil, AllPaths)
	}
}

// pauseQueryAt returns when the pause check next queries the peers, or zero if no check is running.
func (m *Machine) pauseQueryAt() time.Time {
	if m.active.pauseCheckBy.IsZero() {
		return time.Time{}
	}
	return m.queries.askedAt.Add(m.cfg.AdvertInterval / 2)
}

// Rule E12 (isolation) covers a node that is cut off from the VIP's segment, or has lost its own address. It cannot
// tell whether a peer is active, so it enters Fault. An isolated active keeps the VIP, fenced, so that a short network
// failure breaks no connections. When the isolation ends, it claims again as a backup would, or gives up the VIP if a
// peer has taken over. Peers that were cut off too let it claim first (lastActiveUntil), so a stall of the switch does
// not move the VIP.

// handleIsolated records whether any host is heard on the segment. A short isolation counts as a stall (rule E20).
func (m *Machine) handleIsolated(ev Isolated) {
	switch s := &m.segment; {
	case ev.Yes && !s.hearsNobody:
		s.cutOffAt = m.now
	case !ev.Yes && s.hearsNobody:
		m.damper.stalled(m.now, m.now.Sub(s.cutOffAt))
	}
	m.segment.hearsNobody = ev.Yes
	m.updateIsolation()
}

// updateIsolation recomputes whether this node is isolated, and reacts if that has changed. The lack of a majority of
// voters counts as isolation (rule E17).
func (m *Machine) updateIsolation() {
	isolated := m.segment.hearsNobody || m.segment.noAddress || m.majority.lacking
	if isolated == m.segment.isolated {
		return
	}
	m.segment.isolated = isolated
	why := m.isolationReason()
	switch {
	case isolated && m.state == Active:
		if m.handsOverForShutdown() {
			m.becomeDraining(why, Init)
			return
		}
		m.fence()
		m.keptFor = WhyIsolated
		m.becomeFault(why)
	case isolated && m.state == Backup:
		claiming := m.pending == claiming
		m.becomeFault(why)
		if claiming && m.keptFor == 0 { // the abandoned Claim may still succeed; a kept VIP is fenced again instead
			m.fault.mustRelease = true
			m.startRequest(releasing)
		}
	case isolated && m.standsBy():
		if m.pending != noRequest {
			m.withdraw(why)
		}
	case !isolated && m.standsBy():
		m.timer.isolationEnded(m.now)
	case !isolated && m.state == Fault:
		causeIsOver := m.reason.Why.isolates() || m.fault.retryAt.IsZero()
		if released := m.pending == noRequest && !m.fault.mustRelease; causeIsOver && released {
			m.becomeBackup(Reason{Why: WhyRetry})
		}
	}
}

// isolates reports whether w is a kind of isolation: from the segment, or from the voters. A Fault with such a cause
// ends as soon as contact is restored.
func (w Why) isolates() bool { return w == WhyIsolated || w == WhyNoMajority }

// isolationReason returns why this node is isolated.
func (m *Machine) isolationReason() Reason {
	if !m.segment.hearsNobody && !m.segment.noAddress {
		return Reason{Why: WhyNoMajority}
	}
	why := Reason{Why: WhyIsolated}
	if m.segment.noAddress {
		why.Detail = m.cfg.Node + " has lost its own address"
	}
	return why
}

func (m *Machine) fence() {
	if !m.fenced {
		m.fenced = true
		m.do(Fence{})
	}
}

func (m *Machine) unfence() {
	if m.fenced {
		m.fenced = false
		m.do(Unfence{})
	}
}

// announce emits an Announce, unless this node is fenced. A fenced node announces later, when it is unfenced.
func (m *Machine) announce() {
	if !m.fenced {
		m.do(Announce{})
	}
}
