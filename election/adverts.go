package election

import "time"

// advertState is what a machine knows of its own adverts (E1, adverts).
type advertState struct {
	due      time.Time
	sentAt   time.Time
	last     GroupAdvert
	repeats  int  // adverts still to be sent in quick succession
	yielding bool // adverts say priority 0: the VIP is off this node, and a peer should take it
}

// send advertises now.
func (m *Machine) send() {
	m.adverts.sentAt, m.adverts.last = m.now, m.Advert()
	m.adverts.due = m.now.Add(m.Interval())
	if m.adverts.repeats > 0 {
		m.adverts.repeats--
		m.adverts.due = m.now.Add(min(m.cfg.AdvertInterval, yieldSpacing))
	}
	m.do(Send{})
}

// sendOnTime sends the advert of each interval. It keeps the rhythm unless it has missed an advert.
func (m *Machine) sendOnTime() {
	beat, quick := m.adverts.due.Add(m.Interval()), m.adverts.repeats > 0
	m.send()
	if !quick && beat.After(m.now) {
		m.adverts.due = beat
	}
}

// Interval returns how long after an advert the next one follows at most: the shell puts the shortest of all groups into
// Advert.Interval, but in the first advert after a rest still the longer one, since that is how late it comes.
func (m *Machine) Interval() time.Duration {
	if m.rests() {
		return max(m.cfg.RestInterval, m.cfg.AdvertInterval)
	}
	return m.cfg.AdvertInterval
}

// rests reports whether this is a backup that hears the active, so that no other node needs its adverts (E1,
// adverts).
func (m *Machine) rests() bool {
	if m.state != Backup || m.pending != noRequest || m.adverts.repeats > 0 || m.incoming.phase != inIdle {
		return false
	}
	p := m.peers.active(m.now)
	return p != nil && p.detector.path == 0 && !m.due(p.detector.suspectAt)
}

// endRest has the next advert come at the usual time if there is something new to say, or the active is not heard.
func (m *Machine) endRest() {
	usual := m.adverts.sentAt.Add(m.cfg.AdvertInterval)
	if m.adverts.due.After(usual) && (!m.rests() || m.Advert() != m.adverts.last) {
		m.adverts.due = later(usual, m.now)
	}
}

// Advert returns what this machine says about its group now.
func (m *Machine) Advert() GroupAdvert {
	g := GroupAdvert{
		Name: m.cfg.Group, State: m.state, Priority: m.cfg.Priority, Fitness: m.effectiveFitness(), Epoch: m.epoch,
		Hearing: m.segment.hearing,
	}
	switch m.state {
	case Backup:
		if m.segment.isolated {
			g.Priority = 0
		}
		g.Claiming = m.pending != noRequest
		if g.Claiming {
			g.Epoch = m.claim
		}
		g.Wire = m.wire()
	case Draining:
		g.Epoch, g.Standby = m.claim, m.standby()
		g.Claiming = g.Standby && m.pending != noRequest
		switch {
		case m.segment.isolated && m.standsBy():
			g.Priority = 0
		case g.Standby && !g.Claiming:
			g.Epoch = m.epoch
			if m.ending() { // nobody may move the VIP back here
				g.Priority = 0
			}
		}
	case Active:
		g.Epoch = m.claim
	case Init, Fault:
		g.Priority = 0
	}
	if m.adverts.yielding {
		g.Priority = 0
		if m.reason.Why == WhyNotUseful {
			g.Wire = WireSilent // of itself: the node that hears most on the segment should take over
		}
	}
	return g
}
