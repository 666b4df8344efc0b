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
	if m.pending == releasing || m.awaitsSegment() || !m.due(m.fault.retryAt) {
		return
	}
	if m.fault.held {
		m.fault.retryAt = time.Time{}
		m.startRequest(releasing)
		return
	}
	m.becomeBackup(Reason{Why: WhyRetry})
}

// awaitsSegment reports whether a node in Fault has nothing to do until its isolation ends.
func (m *Machine) awaitsSegment() bool { return m.segment.isolated && !m.fault.held }
