package election

import "time"

// A node that is asked to end hands the VIP over, and drains. If the VIP comes back meanwhile, because the other node stops
// too, this one stands in. It serves for as long as it would have drained, and hands over again as soon as it can.

// shutdown makes an active hand over and drain. A node that may have the VIP otherwise releases it first. A second
// request waits for nothing.
func (m *Machine) shutdown() {
	m.leaving = true
	m.limitDrain()
	m.active.endAt = time.Time{}
	switch {
	case m.state == Active && m.outgoing.phase == outIdle && !m.ending():
		m.cancelRetry(m.cfg.Node + " ends")
		m.handOver(handoverPlan{why: WhyShutdown, then: Init, must: true})
	case m.outgoing.phase != outIdle && m.outgoing.then != Init:
		m.outgoing.then, m.outgoing.must = Init, true
	case m.state == Active: // the second request: do not even wait for an answer to the offer
		m.becomeDraining(Reason{Why: WhyShutdown}, Init)
	case m.state == Draining && m.outgoing.phase == outIdle && m.draining.next != Init:
		m.draining.next = Init
	case m.state == Backup && m.pending == claiming, m.state == Fault && m.fault.held, m.kept != 0 && m.state != Draining:
		m.becomeDraining(Reason{Why: WhyShutdown}, Init)
	default:
		m.becomeInit()
	}
}

// standIn follows a claim that has interrupted the handover of a shutdown.
func (m *Machine) standIn(interrupted outgoingHandover) {
	m.active.endAt = m.now
	if interrupted.phase == outDraining && interrupted.left != 0 {
		m.leaveBy = earliest(m.leaveBy, interrupted.by)
		m.active.endAt = m.leaveBy
	}
}

func (m *Machine) standsIn() bool { return !m.active.endAt.IsZero() }

// endStandIn lets the shutdown go on, if this node stands in.
func (m *Machine) endStandIn() {
	if m.standsIn() {
		m.active.endAt = m.now
	}
}

// canHandOverWithoutLoss reports whether a peer could serve as well as this node, and forward its connections.
func (m *Machine) canHandOverWithoutLoss() bool {
	p, _ := m.target("")
	if p == nil || m.isLessFitLastResort(p) || p.rank().bucket < m.rank().bucket {
		return false
	}
	return m.forwarding.links(p) && m.forwarding.lossy(p.Node) == ""
}

// hurry handles Hurry.
func (m *Machine) hurry() {
	if m.leaving {
		m.leaveBy = m.now
		m.endStandIn()
	}
}
