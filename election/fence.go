package election

import "time"

// A node that cannot know whether another one has replaced it keeps the VIP, but says nothing about it. That is so after a
// pause (E14, pauses), and while it is isolated (E12, isolation).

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
		p.awaited = p.aliveAt(m.now.Add(-d))
		if p.awaited {
			m.active.verifyBy = m.now.Add(activeDown(m.cfg.AdvertInterval))
		}
	}
	m.queries.round = 0
	m.query(nil, AllPaths)
}

// verifies reports whether that check is under way.
func (m *Machine) verifies() bool { return !m.active.verifyBy.IsZero() }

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
	case !yes && m.state == Fault:
		causeIsOver := m.reason.Why.isolates() || m.fault.retryAt.IsZero()
		if released := m.pending == noRequest && !m.fault.held; causeIsOver && released {
			m.becomeBackup(Reason{Why: WhyRetry})
		}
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
