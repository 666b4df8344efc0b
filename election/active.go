package election

import (
	"time"
)

// activeState holds the timers and flags that are used in state Active.
type activeState struct {
	pauseCheckFrom time.Time  // when the latest check for a takeover during a pause began (rule E14)
	pauseCheckBy   time.Time  // when the pause check times out; zero if none is running
	betterSince    time.Time  // when a better peer appeared (preemptReason); zero if there is none
	grace          graceTimer // delays the move to an urgentSuccessor
	defended       time.Time  // when the VIP was last announced in defence against a foreign host
	forced         bool       // this node got the VIP by a forced handover; see Machine.Forced
	healedAt       time.Time  // when this node last began to forward to the loser of a split brain
	standInUntil   time.Time  // when to resume a shutdown that took the VIP back (standIn), or zero

	retry    handoverPlan // the handover that failed and will be tried again
	retryDue time.Time    // when to try it again; zero if no retry is scheduled
}

// advertInActive handles an advert from p while this node is active. The second argument is a copy of p from before the
// advert. Any step may take this node out of Active, so each later step checks the state again.
func (m *Machine) advertInActive(p *peer, was peer) {
	p.mayHaveHeld = p.mayHold()
	newClaim := p.claiming() && (!was.claiming() || was.Group.Epoch != p.Group.Epoch)
	switch {
	case p.active():
		m.resolveSplitBrain(p)
	case newClaim:
		m.send() // p believes that this node is dead; an immediate advert makes it withdraw its claim
	}
	if m.state == Active {
		m.considerYield()
	}
	if m.state == Active {
		m.advertOfDraining(p, was)
	}
	if m.standsIn() && m.canHandOverWithoutLoss() {
		m.endStandIn()
	}
	if m.state == Active && was.mayHaveHeld && !p.mayHaveHeld {
		m.announce() // p has released the VIP, but ARP caches may still point to p (rule E14)
	}
}

// Rule E3 (serving) covers an active that still sends adverts but cannot serve clients, for example because its proxy
// has died. Such an active gives the VIP to a fit peer without waiting for the hold-down. If no peer is fit, the active
// keeps the VIP, because poor service is better than none.

// considerYield checks whether this active should give the VIP to a peer. A move to an urgentSuccessor starts
// immediately, or at graceEnd if that is set. For any other better peer, considerYield only starts the hold-down timer.
func (m *Machine) considerYield() {
	if p := m.urgentSuccessor(); p != nil {
		m.active.grace.outranked(m.now)
		if m.graceEnd().IsZero() {
			m.yieldUrgently(p)
		}
		return
	}
	if m.grace > 0 {
		m.active.grace.faultShared()
	} else {
		m.active.grace.recovered(m.now)
	}
	switch {
	case m.preemptReason() == 0:
		m.active.betterSince = time.Time{}
	case m.active.betterSince.IsZero():
		m.active.betterSince = m.now
	}
}

// urgentSuccessor returns the best candidate if it should take over without a hold-down, and otherwise nil. It should
// if this node is unfit (rule E3). It also should if this node is a last resort, and the candidate is fitter and
// reachable by clients (rule E15).
func (m *Machine) urgentSuccessor() *peer {
	p := m.peers.successor(m.now)
	if p == nil {
		return nil
	}
	servesBetter := m.outrankedBy(p) && !p.unreachable
	if !m.fit() || servesBetter {
		return p
	}
	return nil
}

// yieldUrgently gives up the VIP because this node is unfit or a last resort, and p is fitter. If this node's
// connections are already lost, it simply releases the VIP. Otherwise it attempts a handover with a short timeout
// (urgentOfferTimeout).
func (m *Machine) yieldUrgently(p *peer) {
	out := &m.outgoing
	switch {
	case !m.serving && !m.connectionsAlive:
		m.becomeDraining(Reason{Why: WhyNotServing, Node: p.Node, Detail: m.notServing}, Backup)
	case out.phase == outOffered && !(out.mandatory && out.why == WhyNotServing):
		out.mandatory = true
		out.detail = m.notServing
		out.deadline = earliest(out.deadline, m.now.Add(urgentOfferTimeout))
	case out.phase == outIdle && !m.retries():
		plan := handoverPlan{why: WhyNotServing, nextState: Backup, mandatory: true, detail: m.notServing}
		// This node is either unfit or a last resort. A last resort must hand over to a fitter peer, so name p as the
		// target. Otherwise handOver would prefer a draining peer, which may be no fitter.
		if m.fit() {
			plan.to = p.Node
		}
		m.handOver(plan)
	}
}

// preemptReason returns why a peer should replace this working active, or 0 if none should. A higher fitness bucket
// always counts; a higher priority counts only with Config.Preempt (rules E9 and E10).
func (m *Machine) preemptReason() Why {
	p := m.plannedSuccessor()
	preempts := m.cfg.Preempt && !m.damper.delaysPreemption(m.now)
	switch {
	case p == nil || p.unreachable:
	case p.Node == m.failedSuccessor:
	case preempts && p.rank().compareMerit(m.rank()) > 0 && m.unsuited[p.Node] == "":
		return WhyPreempted
	case p.rank().bucket > m.rank().bucket:
		return WhyFitter
	}
	return 0
}

// preemptAt returns when this active will hand over to a better peer: Config.HoldDown after it found that peer to be
// better (rule E9). It returns zero if no peer is better.
func (m *Machine) preemptAt() time.Time {
	if m.active.betterSince.IsZero() {
		return time.Time{}
	}
	return m.active.betterSince.Add(m.cfg.HoldDown)
}

func (m *Machine) tickActive() {
	if m.due(m.active.standInUntil) {
		m.shutdown()
		return
	}
	m.tickRetry()
	if m.state != Active {
		return
	}
	m.tickPauseCheck()
	if m.grace == 0 && !m.due(m.preemptAt()) {
		return
	}
	m.considerYield() // the better peer may have fallen silent meanwhile
	if m.state == Active && m.due(m.preemptAt()) {
		m.active.betterSince = time.Time{} // if the handover fails, the next attempt waits for a new hold-down
		m.handOver(handoverPlan{why: m.preemptReason(), nextState: Backup, openDrain: m.replacedLivingNode()})
	}
}

// replacedLivingNode reports whether this node has begun to forward to the loser of a split brain since it became
// active.
func (m *Machine) replacedLivingNode() bool { return m.active.healedAt.After(m.since) }

// defend announces the VIP in response to a foreign host that uses it, at most once per defendInterval. The VIP is
// statically configured, so an active never gives it up to such a host (RFC 5227, 2.4 (c)).
func (m *Machine) defend() {
	if !m.active.defended.IsZero() && m.now.Sub(m.active.defended) < defendInterval {
		return
	}
	m.active.defended = m.now
	m.announce()
}
