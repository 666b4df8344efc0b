package election

// Rule E8 (epochs) ends a split brain, in which a network partition or a pause has left two nodes active. Each claim
// uses the highest epoch seen plus one. When two actives hear each other, the one with the higher (epoch, rank) wins.
// Likewise, of two simultaneous claims the lower one is withdrawn. Actives also poll their peers, so that they find
// each other even if adverts are lost (pollPeers).
//
// Both actives may have client connections. The loser fences itself immediately, and drains as after a handover. The
// winner sets up forwarding to the loser before it announces the VIP, so that the loser's connections survive. It
// announces again when the loser has released the VIP. Each node learns the other's progress from adverts alone. If
// forwarding is impossible, the loser's connections break, but the split brain still ends.

// resolveSplitBrain handles an advert from p when both p and this node are active. The node with the higher (epoch,
// rank) keeps the VIP. Both compare the same values, so they agree on the winner. The winner responds with an extra
// advert and an announcement, at most once per base dead interval.
func (m *Machine) resolveSplitBrain(p *peer) {
	if p.claimRank().compare(m.claimRank()) > 0 {
		m.loseTo(p)
		return
	}
	if m.now.Sub(p.contested) < baseDeadInterval(m.cfg.AdvertInterval) {
		return
	}
	firstContact := p.contested.IsZero()
	p.contested = m.now
	// On first contact, delay the announcement until forwarding to p is set up, if that is possible.
	if !firstContact || m.cannotForward(p) != "" {
		m.announce()
	}
	m.send()
}

// loseTo gives up the VIP to the active peer p. This node drains its connections if p can forward to it, and otherwise
// releases the VIP. With voters it always releases, because only a node that has handed over may drain (rule E17).
//
// The drain lasts until the last connection closes, and at least Config.DrainLinger. It normally has no time limit.
// Config.DrainDeadline applies only if this node is shutting down, inherited the VIP from an earlier process, or
// receives LimitDrain.
func (m *Machine) loseTo(p *peer) {
	why := Reason{Why: WhyConflictLost, Node: p.Node}
	if m.keptFor == WhyAdopted {
		why.Why = WhyAdopted
	}
	if !m.canDrainTo(p.Node) || m.incoming.isFromOther(p) {
		m.becomeDraining(why, Backup)
		return
	}
	next := Backup
	if m.handsOverForShutdown() || m.shuttingDown {
		next = Init
	}
	m.endOutgoing(false)
	m.fence()
	m.keptFor = 0
	m.become(Draining, why)
	m.outgoing = outgoingHandover{
		phase:        outDraining,
		handoverPlan: handoverPlan{why: why.Why, nextState: next},
		node:         p.Node,
		boot:         p.Boot,
		nonce:        m.cfg.Boot,
		epoch:        m.claimEpoch,
		since:        m.now,
		deadline:     m.now.Add(m.cfg.DrainDeadline),
		left:         -1,
	}
	// In an open drain, the deadline above is renewed for as long as connections remain.
	m.outgoing.openDrain = why.Why == WhyConflictLost && next == Backup
	m.vacancy.reason = Reason{Why: WhyActiveSilent, Node: p.Node}
	m.timer.heardHolder(m.now)
	m.do(Drain{For: m.cfg.DrainDeadline + addressLifetimeMargin})
	m.do(DrainProxy{For: m.cfg.DrainDeadline})
	m.send()
}

// canDrainTo reports whether this node can keep its connections if the named peer takes over without a handover.
func (m *Machine) canDrainTo(node string) bool {
	return m.forwarding.lossy(node) == "" && !m.hasVoters()
}

// cannotForward returns why this active cannot forward packets to p, the loser of a split brain, or "" if it can.
func (m *Machine) cannotForward(p *peer) string {
	switch {
	case m.forwarding.unable != "":
		return m.forwarding.unable
	case m.incoming.isFromOther(p):
		return m.cfg.Node + " forwards to " + m.incoming.node
	case p.Node != m.reason.Node && m.predecessorMayDrain():
		return m.cfg.Node + " forwards to " + m.reason.Node
	case m.outgoing.phase != outIdle:
		return m.cfg.Node + " hands over to " + m.outgoing.node
	}
	return ""
}

// advertOfDraining starts forwarding to p if p advertises a drain, and this active does not forward to it yet. Such a
// drain usually means that p has lost a split brain, which this node may not even have noticed.
func (m *Machine) advertOfDraining(p *peer, was peer) {
	switch {
	case p.Group.State != Draining || !p.Group.Standby || p.Group.Claiming:
		return
	case m.incoming.phase != inIdle && m.incoming.node == p.Node:
		// If p has just stopped being active, announce the VIP now, because forwarding to p is already set up. If the
		// forwarding table is still being installed (afterSplitBrain), preparedForLoser announces instead.
		if was.active() && !m.incoming.afterSplitBrain {
			m.announce()
		}
		return
	}
	if why := m.cannotForward(p); why != "" {
		m.sendMessage(p.Node, p.Boot, Message{Kind: MsgUnable, Nonce: p.Boot, Text: why})
		return
	}
	m.token++
	m.incoming = incomingHandover{
		phase: inForwarding, node: p.Node, boot: p.Boot, nonce: p.Boot, token: m.token, afterSplitBrain: true,
	}
	m.active.healedAt = m.now
	m.do(Prepare{Token: m.token, Node: p.Node, Boot: p.Boot, For: m.cfg.DrainDeadline})
}

// preparedForLoser handles the result of setting up forwarding to the loser of a split brain. It then announces the
// VIP, even if the setup failed, because resolveSplitBrain has held that announcement back.
func (m *Machine) preparedForLoser(ev Prepared) {
	in := &m.incoming
	in.afterSplitBrain = false
	if ev.Err != nil {
		m.sendMessage(in.node, in.boot, Message{Kind: MsgUnable, Nonce: in.nonce, Text: ev.Err.Error()})
		m.forgetTable()
	}
	m.announce()
}
