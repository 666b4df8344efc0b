package election

import "time"

// A node that is no longer active may keep the VIP, fenced, for its connections: while it drains, is isolated
// (rule E12), or cannot be reached (rule E6). The next active must forward their packets, or its kernel would reset
// them. In Fault and Backup, adverts do not say whether the VIP is kept, so each node infers that from earlier ones.

// trackVIP updates p.hasVIP for a new advert. p still holds the previous one.
func (m *Machine) trackVIP(p *peer, g GroupAdvert) {
	yields := g.Priority == 0 && !g.Standby && g.Wire != WireSilent
	if g.State != Backup || g.Claiming {
		p.backupSince = m.now
	}
	switch {
	case g.State == Active || g.Claiming:
		p.hasVIP = true
	case g.State == Draining:
		p.hasVIP = !yields
	case g.State == Init:
		p.hasVIP = false
	case g.State == Backup:
		// A new epoch means that p may have been active again, and that those adverts were lost.
		drained := p.Group.State == Draining && g.Epoch <= m.epoch
		// A backup that keeps the VIP soon claims it, drains or releases it.
		settled := m.now.Sub(p.backupSince) >= m.cfg.PauseTime
		p.hasVIP = p.hasVIP && !(yields || drained || settled)
	}
}

// formerActivesUntil returns until when this node leaves the VIP to two peers that both may have connections, or zero if
// there are no such peers. Either of them can save the connections of both, whereas this node could forward to only
// one. The wait ends when one of them has been away for longer than a stall lasts.
func (m *Machine) formerActivesUntil() time.Time {
	var newest, second time.Time
	for _, p := range m.peers {
		switch at := p.readyAt; {
		case !p.hasVIP:
		case at.After(newest):
			newest, second = at, newest
		case at.After(second):
			second = at
		}
	}
	if second.IsZero() || m.state == Draining || m.keptFor != 0 {
		return time.Time{}
	}
	return second.Add(min(m.cfg.PauseTime, maxDampedWait(m.cfg.AdvertInterval)))
}

// predecessorMayDrain reports whether the node that this active has just replaced is alive, and still has the VIP. It
// has more connections to save than a backup that has claimed the VIP at the same time as this node.
func (m *Machine) predecessorMayDrain() bool {
	p := m.peers.find(m.reason.Node)
	keeps := p != nil && p.hasVIP && p.aliveAt(m.now)
	return keeps && m.now.Sub(m.since) < m.cfg.PauseTime
}
