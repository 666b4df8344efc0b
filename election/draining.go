package election

import (
	"time"
)

// drainingState is what a node needs while it releases the VIP.
type drainingState struct {
	next       State     // Backup, or Init for a shutdown
	yieldBy    time.Time // it yields then, even if the Release has not been answered
	finalYield bool      // the VIP is off, and the last adverts are being sent
}

// faultState is what a node needs while it is in Fault.
type faultState struct {
	held    bool // the VIP may still be on this node, so Release comes first
	retryAt time.Time
}

// released handles the answer to Release.
func (m *Machine) released(ev Released) {
	if !m.endRequest(releasing, ev.Token) {
		return
	}
	if ev.Err == nil {
		m.kept = 0
	}
	m.majority.exposed = m.majority.exposed && ev.Err != nil
	switch {
	case m.state == Draining && m.draining.next == Init:
		m.sendFinalYield()
	case ev.Err != nil:
		m.releaseFailed(ev.Err.Error())
	case m.state == Draining:
		m.releasedToBackup()
	default:
		m.fault.held = false
		if m.fault.retryAt.IsZero() && !m.segment.isolated {
			m.becomeBackup(Reason{Why: WhyRetry})
		}
	}
}

// releasedToBackup goes back to Backup. A node that yielded says so in the same advert, and repeats it until another node is
// active or its own turn has come.
func (m *Machine) releasedToBackup() {
	if m.reason.Why.yields() && m.peers.active(m.now) == nil {
		m.adverts.yielding, m.adverts.repeats = true, yieldRepeats
	}
	m.becomeBackup(m.reason)
	if m.segment.isolated && m.state == Backup { // since some time in the drain
		m.becomeFault(m.isolation())
	}
}

// yields reports whether a peer should take over. (After a lost conflict, one already has.)
func (w Why) yields() bool {
	return w == WhyNotServing || w == WhyPreempted || w == WhyFitter || w == WhyNotUseful || w == WhyHandover
}

// releaseFailed keeps a node out of the election that may still have the VIP. It tries the Release again later.
func (m *Machine) releaseFailed(detail string) {
	if m.state == Draining {
		m.becomeFault(Reason{Why: WhyReleaseFailed, Detail: detail})
	}
	m.fault.held = true
	m.fault.retryAt = m.now.Add(m.cfg.RetryInterval)
}

// sendFinalYield yields for the last time, with enough repetitions to be heard. Then the machine ends.
func (m *Machine) sendFinalYield() {
	if m.peers.successor(m.now) == nil {
		m.becomeInit()
		return
	}
	m.draining.finalYield, m.adverts.yielding, m.adverts.repeats, m.draining.yieldBy = true, true, yieldRepeats, time.Time{}
	m.send()
}

// advertInDraining ends the machine as soon as a peer takes over.
func (m *Machine) advertInDraining(p *peer) {
	if m.draining.finalYield && (p.active() || p.claiming()) {
		m.becomeInit()
	}
}

func (m *Machine) tickDraining() {
	switch {
	case m.draining.finalYield:
		if m.due(m.adverts.due) && m.adverts.repeats == 0 {
			m.becomeInit()
		}
	case m.due(m.answerBy):
		m.forgetRequest()
		if m.draining.next == Init {
			m.sendFinalYield()
			return
		}
		m.releaseFailed("no answer within " + m.cfg.AnswerTimeout.String())
	case m.due(m.draining.yieldBy):
		// While a Release hangs, the peers must not wait longer than for a silent node.
		m.draining.yieldBy = time.Time{}
		m.adverts.yielding = true
		m.send()
	}
}

// tickFault tries again: first to release the VIP, if it may still be here, then to take part.
func (m *Machine) tickFault() {
	if m.pending == releasing && m.due(m.answerBy) {
		m.forgetRequest()
		m.releaseFailed("no answer within " + m.cfg.AnswerTimeout.String())
	}
	if m.pending == releasing || m.segment.isolated && !m.fault.held || !m.due(m.fault.retryAt) {
		return
	}
	if m.fault.held {
		m.fault.retryAt = time.Time{}
		m.startRequest(releasing)
		return
	}
	m.becomeBackup(Reason{Why: WhyRetry})
}

// paused handles a pause of this process. What the machine knew before the pause counts only once it is heard again
// (E14, pauses).
func (m *Machine) paused(d time.Duration) {
	m.active.lastPause = d
	m.slept = false // now the pause is known exactly
	m.segment.solicited, m.segment.proof = time.Time{}, time.Time{}
	switch {
	case m.standsBy():
		if m.incoming.phase == inPreparing || m.incoming.phase == inReady {
			m.refuseLate(m.cfg.Node + " was paused")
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
			m.verify(d)
		}
	}
}

// verify fences an active that was paused for d, and asks all nodes that may have replaced it. It waits for the nodes
// that were alive before the pause, as long as they would have waited for this node.
func (m *Machine) verify(d time.Duration) {
	m.fence()
	m.active.verifyFrom, m.active.verifyBy = m.now, m.now.Add(m.cfg.AdvertInterval)
	for _, p := range m.peers {
		p.awaited = p.until.After(m.now.Add(-d))
		if p.awaited {
			m.active.verifyBy = m.now.Add(activeDown(m.cfg.AdvertInterval))
		}
	}
	m.queries.round = 0
	m.query(nil, AllPaths)
}

// verified ends the check if all nodes have answered and none is active with a higher claim. An answer to a question
// from before the pause says nothing: the node may have claimed since.
func (m *Machine) verified(p *peer) {
	p.awaited = false
	for _, p := range m.peers {
		if p.awaited {
			return
		}
	}
	m.resume()
}

// resume ends the check after a pause: this node is still the active, and nothing was released.
func (m *Machine) resume() {
	m.active.verifyBy = time.Time{}
	m.unfence()
	m.announce()
	m.send()
}

// tickVerify asks again, and after the deadline goes on without the missing answers.
func (m *Machine) tickVerify() {
	switch {
	case m.due(m.active.verifyBy):
		m.resume()
	case m.due(m.verifyAt()):
		m.query(nil, AllPaths)
	}
}

// verifyAt returns when the next query round of this check is due, or zero if there is none.
func (m *Machine) verifyAt() time.Time {
	if m.active.verifyBy.IsZero() {
		return time.Time{}
	}
	return m.queries.askedAt.Add(m.cfg.AdvertInterval / 2)
}

// isolate handles a change of isolation. A node that hears no other host on the VIP's segment must not answer for the
// VIP there. The address stays, so that a short network failure costs no connection. It goes when another node turns
// out to have the VIP (E12, isolation).
func (m *Machine) isolate() {
	yes := m.segment.unheard || m.segment.noAddress || m.majority.lacking
	if yes == m.segment.isolated {
		return
	}
	m.segment.isolated = yes
	why := m.isolation()
	switch {
	case yes && m.state == Active:
		if m.ending() {
			m.becomeDraining(why, Init)
			return
		}
		m.fence()
		m.kept = WhyIsolated
		m.becomeFault(why)
	case yes && m.state == Backup:
		claiming := m.pending == claiming
		m.becomeFault(why)
		if claiming {
			m.fault.held = true // it may still succeed
			m.startRequest(releasing)
		}
	case yes && m.standsBy():
		if m.pending != noRequest {
			m.withdraw(why)
		}
	case !yes && m.standsBy():
		m.timer.isolationEnded(m.now)
	case !yes && m.state == Fault && (m.reason.Why.isolates() || m.fault.retryAt.IsZero()) && m.pending == noRequest && !m.fault.held:
		m.becomeBackup(Reason{Why: WhyRetry})
	}
}

// isolates reports whether a Fault for this reason ends as soon as the isolation does.
func (w Why) isolates() bool { return w == WhyIsolated || w == WhyNoMajority }

// isolation says why this node is isolated.
func (m *Machine) isolation() Reason {
	if !m.segment.unheard && !m.segment.noAddress {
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

// announce does nothing while this node is fenced. The end of the fence announces.
func (m *Machine) announce() {
	if !m.fenced {
		m.do(Announce{})
	}
}
