package election

import (
	"time"
)

// A node that gives up the VIP without a handover releases it first, and yields afterwards. The VIP then briefly has no
// owner, but never two. Until the yield, peers treat the node as the holder, and do not claim. If the Release hangs for
// a base dead interval, the node yields anyway, since the peers would also have replaced a silent node by then.

// drainingState tracks the release of the VIP in state Draining.
type drainingState struct {
	next       State     // the state after the release: Backup, or Init for a shutdown
	yieldBy    time.Time // when to advertise priority 0 even if the Release has not completed
	finalYield bool      // the Release of a shutdown is over, and the last adverts are being sent
}

// faultState tracks the recovery from state Fault.
type faultState struct {
	mustRelease bool // the VIP may still be on this host, and must be released before returning to Backup
	retryAt     time.Time
}

func (m *Machine) released(ev Released) {
	if !m.endRequest(releasing, ev.Token) {
		return
	}
	if ev.Err == nil {
		m.keptFor = 0
	}
	m.majority.mayHaveVIP = m.majority.mayHaveVIP && ev.Err != nil
	switch {
	case m.state == Draining && m.draining.next == Init:
		m.sendFinalYield()
	case ev.Err != nil:
		m.releaseFailed(ev.Err.Error())
	case m.state == Draining:
		m.yieldAsBackup()
	default:
		m.fault.mustRelease = false
		if m.fault.retryAt.IsZero() && !m.segment.isolated {
			m.becomeBackup(Reason{Why: WhyRetry})
		}
	}
}

// yieldAsBackup returns to Backup once the VIP is given up. If a peer should take over, this node advertises
// priority 0 until a peer is active, or until it claims the VIP again itself.
func (m *Machine) yieldAsBackup() {
	if m.reason.Why.yields() && m.peers.active(m.now) == nil {
		m.adverts.yielding = true
		m.adverts.repeats = yieldRepeats
	}
	m.becomeBackup(m.reason)
	if m.segment.isolated && m.state == Backup { // this node became isolated while it was draining
		m.becomeFault(m.isolationReason())
	}
}

// yields reports whether a node that releases the VIP for this reason should ask its peers to take over. That is
// unnecessary after a lost split brain, for example, where a peer is already active.
func (w Why) yields() bool {
	switch w {
	case WhyNotServing, WhyPreempted, WhyFitter, WhyNotUseful, WhyHandover:
		return true
	}
	return false
}

// releaseFailed keeps this node in Fault, because the VIP may still be on its host, and schedules another Release.
func (m *Machine) releaseFailed(detail string) {
	if m.state == Draining {
		m.becomeFault(Reason{Why: WhyReleaseFailed, Detail: detail})
	}
	m.fault.mustRelease = true
	m.fault.retryAt = m.now.Add(m.cfg.RetryInterval)
}

// sendFinalYield starts the last step of a shutdown: it advertises priority 0 several times, in case a datagram is
// lost. If no peer could take over, the machine stops immediately.
func (m *Machine) sendFinalYield() {
	if m.peers.successor(m.now) == nil {
		m.becomeInit()
		return
	}
	m.draining.finalYield = true
	m.adverts.yielding = true
	m.adverts.repeats = yieldRepeats
	m.draining.yieldBy = time.Time{}
	m.send()
}

// advertInDraining completes a shutdown early if p is taking over. The yield then need not be repeated any more.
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
		// The Release hangs. Yield anyway, so that the peers wait no longer than they would for a dead node.
		m.draining.yieldBy = time.Time{}
		m.adverts.yielding = true
		m.send()
	}
}

// tickFault tries to recover when the retry timer expires. It first releases the VIP if necessary, and then returns to
// Backup.
func (m *Machine) tickFault() {
	if m.pending == releasing && m.due(m.answerBy) {
		m.forgetRequest()
		m.releaseFailed("no answer within " + m.cfg.AnswerTimeout.String())
	}
	if m.pending == releasing || m.awaitsSegment() || !m.due(m.fault.retryAt) {
		return
	}
	if m.fault.mustRelease {
		m.fault.retryAt = time.Time{}
		m.startRequest(releasing)
		return
	}
	m.becomeBackup(Reason{Why: WhyRetry})
}

// awaitsSegment reports whether a node in Fault has nothing to do until its isolation ends.
func (m *Machine) awaitsSegment() bool { return m.segment.isolated && !m.fault.mustRelease }
