package election

import (
	"cmp"
	"fmt"
	"time"
)

// outgoingHandover is the state of a handover on the node that gives the VIP up.
type outgoingHandover struct {
	phase outgoingPhase
	handoverPlan
	node     string // the successor
	boot     uint64
	nonce    uint64
	deadline time.Time // when the offer (in outOffered) or the drain (in outDraining) times out
	epoch    uint64    // the epoch in which this node was active; Machine.claimEpoch may have grown since
	since    time.Time // when the phase outDraining began
	left     int       // the number of connections still to drain; -1 if unknown
	held     bool      // clients still arrive here, so the drain must continue; see HoldDrain
	limited  bool      // the deadline is binding, even if openDrain is set; see LimitDrain
}

type outgoingPhase uint8

const (
	outIdle         outgoingPhase = iota
	outOffered                    // in Active: MsgOffer has been sent, and the successor is preparing
	outTransferring               // in Draining: MsgTake has been sent, and the successor should claim
	outDraining                   // in Draining: the successor is active; old connections finish here
)

// handoverPlan says why the VIP should move, where to, and what this node becomes then.
type handoverPlan struct {
	why       Why
	to        string // the requested successor, or "" for the best candidate
	nextState State  // the state after the drain: Backup, or Init for a shutdown
	mandatory bool   // give up the VIP even if the handover fails and connections break
	openDrain bool   // the move results from a split brain, so its drain has no deadline; see drainIsOpen
	force     bool   // hand over even if the successor is Unsuited
	detail    string
	asker     requester
	failed    int // the number of attempts that have failed so far
}

// detailWith returns the text for Reason.Detail. It appends its argument to plan.detail, if any, after a semicolon.
func (plan handoverPlan) detailWith(more string) string {
	if plan.detail == "" {
		return more
	}
	return plan.detail + "; " + more
}

// requester identifies who awaits the result of a handover: a peer, or the local caller if the node field is "". An id
// of 0 means that nobody is waiting.
//
// Machine.forwardedRequest uses the node field differently: it names the active to which the request was passed on.
type requester struct {
	id       uint64
	node     string
	boot     uint64
	deadline time.Time // when to report a failure if there is still no result; see expireRequests
}

// handsOverForShutdown reports whether this node is shutting down, and has yet to complete its handover. The handover
// may be in progress, or scheduled for a retry. Or this node has taken the VIP back, and will hand over again
// (standIn).
func (m *Machine) handsOverForShutdown() bool {
	handsOver := m.outgoing.phase != outIdle && m.outgoing.nextState == Init
	willRetry := m.retries() && m.active.retry.nextState == Init
	return handsOver || m.standsIn() || willRetry
}

// standsBy reports whether this node monitors the active and may claim the VIP, if it is fit. That is true of a backup,
// and of a former active that has kept the VIP configured to drain its connections.
func (m *Machine) standsBy() bool {
	drainsConnections := m.state == Draining && m.outgoing.phase >= outTransferring
	return m.state == Backup || drainsConnections
}

// advertisesStandby returns the value of GroupAdvert.Standby. It is true while this node drains connections after a
// peer has become active. It is also true while this node takes the VIP back after a failed handover.
func (m *Machine) advertisesStandby() bool {
	reclaiming := m.outgoing.phase == outTransferring && m.pending != noRequest
	return m.outgoing.phase == outDraining || reclaiming
}

// handleHandover handles an operator's request for a handover. If this node is not active, it passes the request on to
// the active.
func (m *Machine) handleHandover(ev Handover) {
	who := requester{id: ev.ID}
	if m.state == Active {
		m.handOver(handoverPlan{why: WhyHandover, to: ev.To, nextState: Backup, force: ev.Force, asker: who})
		return
	}
	p := m.peers.active(m.now)
	switch {
	case p == nil:
		m.answer(who, HandedOver{Err: "no balancer is known to be active"})
	case p.Node == ev.To:
		m.answer(who, HandedOver{Err: p.Node + " is active already"})
	case !m.forwarding.links(p):
		m.answer(who, HandedOver{Err: "no state channel to " + p.Node + ", which is active"})
	case m.forwardedRequest.id != 0:
		m.answer(who, HandedOver{Err: "another handover is being asked for"})
	default:
		deadline := m.now.Add(3 * m.cfg.AnswerTimeout)
		m.forwardedRequest = requester{id: ev.ID, node: p.Node, boot: p.Boot, deadline: deadline}
		ask := Message{Kind: MsgAsk, Nonce: ev.ID, To: ev.To}
		if ev.Force {
			ask.Text = forceText
		}
		m.sendMessage(p.Node, p.Boot, ask)
	}
}

// handleAnswer gives the caller the result of a handover request that this node had passed on to the active.
func (m *Machine) handleAnswer(ev Said) {
	if a := m.forwardedRequest; a.id != 0 && ev.belongsTo(a.node, a.boot, a.id) {
		m.forwardedRequest = requester{}
		result := decodeRefusal(ev.Message.Text).result()
		result.ID = a.id
		result.To = ev.Message.To
		result.Lossy = ev.Message.Lossy
		m.do(result)
	}
}

// answer reports the result of a handover to whoever requested it: the local caller or a peer.
func (m *Machine) answer(who requester, result HandedOver) {
	switch {
	case who.id == 0:
	case who.node == "":
		result.ID = who.id
		m.do(result)
	default:
		m.sendMessage(who.node, who.boot, Message{
			Kind:  MsgAnswer,
			Nonce: who.id,
			To:    result.To,
			Text:  cmp.Or(result.Refusal.encode(), result.Err),
			Lossy: result.Lossy,
		})
	}
}

// handOver starts a planned move of the VIP. It sends an offer to the successor, falls back to releaseFirst if
// connections cannot be preserved, or refuses the move. The result goes to plan.asker, now or later.
func (m *Machine) handOver(plan handoverPlan) {
	p, why := m.target(plan.to)
	if p != nil && m.standsIn() { // this node took the VIP back during a shutdown, which now continues
		plan.nextState = Init
		plan.mandatory = true
		m.active.standInUntil = time.Time{}
	}
	switch {
	case m.state != Active:
		m.answer(plan.asker, HandedOver{Err: m.cfg.Node + " is not active any more"})
	case m.outgoing.phase != outIdle:
		m.answer(plan.asker, HandedOver{Err: "a handover to " + m.outgoing.node + " is under way"})
	case m.retries():
		m.answer(plan.asker, HandedOver{Err: "a handover is under way"})
	case p == nil && m.targetMayAppear(plan) && m.scheduleRetry(plan):
	case p == nil && plan.mandatory:
		m.answer(plan.asker, why.result()) // the VIP is released, but has no successor, so report a failure
		m.becomeDraining(Reason{Why: plan.why, Detail: plan.detailWith(why.String())}, plan.nextState)
	case p == nil:
		m.answer(plan.asker, why.result())
	// Refuse an optional move to a less fit last resort. If p is also Unsuited, leave the decision to the next case,
	// whose refusal an operator can override by force.
	case !plan.mandatory && m.isLessFitLastResort(p) && m.unsuited[p.Node] == "":
		m.answer(plan.asker, Refusal{Kind: RefusedUnfit, Node: p.Node}.result())
	case m.refusesUnsuited(plan, p):
		m.answer(plan.asker, Refusal{Kind: RefusedUnsuited, Detail: m.unsuited[p.Node]}.result())
	case m.forwarding.lossy(p.Node) != "":
		m.releaseFirst(plan, p.Node, m.forwarding.lossy(p.Node))
	case !m.forwarding.links(p):
		m.releaseFirst(plan, p.Node, "no state channel")
	default:
		m.outgoing = outgoingHandover{
			phase:        outOffered,
			handoverPlan: plan,
			node:         p.Node,
			boot:         p.Boot,
			nonce:        m.nonce(),
			deadline:     m.now.Add(m.offerTime(plan, p.Node)),
			left:         -1,
		}
		offer := Message{Kind: MsgOffer, Nonce: m.outgoing.nonce, Epoch: m.claimEpoch, For: m.cfg.DrainDeadline}
		if plan.force && m.unsuited[p.Node] != "" {
			offer.Text = forceText
		}
		m.sendMessage(p.Node, p.Boot, offer)
	}
}

func (m *Machine) isLessFitLastResort(p *peer) bool {
	return m.isLastResort(p.Group.Fitness) && p.Group.Fitness < m.effectiveFitness()
}

// target returns the peer that should take over: the named one, or the best candidate if the name is "". If no such
// peer can take over, target returns nil and the reason. While a peer is still draining, only that peer is permitted.
func (m *Machine) target(to string) (*peer, Refusal) {
	if to == m.cfg.Node {
		return nil, Refusal{Detail: to + " is active already"}
	}
	switch drainer := m.drainingPeer(); {
	case drainer != "" && to == "":
		to = drainer
	case drainer != "" && to != drainer:
		detail := fmt.Sprintf("%s still drains; until it has ended, the VIP can go back to it only", drainer)
		return nil, Refusal{Detail: detail}
	}
	if to == "" {
		if p := m.plannedSuccessor(); p != nil {
			return p, Refusal{}
		}
		return nil, Refusal{Detail: "no other node is there that could serve"}
	}
	p := m.peers.find(to)
	switch {
	case p == nil || !p.aliveAt(m.now):
		return nil, Refusal{Detail: to + " is not heard"}
	case !p.candidate():
		g := p.Group
		detail := fmt.Sprintf("it is %v, priority %d, fitness %d", g.State, g.Priority, g.Fitness)
		return nil, Refusal{RefusedNoCandidate, to, detail}
	}
	return p, Refusal{}
}

// targetMayAppear reports whether a handover that has found no successor should be retried, because one may soon be
// available.
func (m *Machine) targetMayAppear(plan handoverPlan) bool {
	if plan.why == WhyNotServing && m.drainingPeer() != "" {
		// Wait until the draining peer can take over, or this node's proxy has restarted, which is quick. A move to a
		// third node would break the connections of both this node and the draining peer.
		return true
	}
	return plan.failed > 0 || plan.mandatory && m.predecessorWillStandBy()
}

// predecessorWillStandBy reports whether the peer that has just handed over to this node is alive, but does not
// advertise Standby yet. It will once it hears that this node is active, and the VIP can then be handed back to it.
func (m *Machine) predecessorWillStandBy() bool {
	p := m.peers.find(m.drainingPeer())
	return p != nil && p.aliveAt(m.now) && p.givesUp()
}

// drainingPeer returns the name of the former active that is still draining connections, or "".
func (m *Machine) drainingPeer() string {
	if m.incoming.phase == inForwarding {
		return m.incoming.node
	}
	for _, p := range m.peers {
		if p.Group.State == Draining && p.Group.Standby && p.aliveAt(m.now) {
			return p.Node
		}
	}
	return ""
}

// releaseFirst moves the VIP without a drain, which breaks existing connections: this node releases the VIP and yields,
// and then a peer claims it. The last two arguments name the intended successor, and say why a lossless handover to it
// is impossible.
func (m *Machine) releaseFirst(plan handoverPlan, node, why string) {
	m.lossyRequest = plan.asker
	if plan.asker.id != 0 {
		m.lossyRequest.deadline = m.now.Add(m.cfg.AnswerTimeout + 2*baseDeadInterval(m.cfg.AdvertInterval))
	}
	m.becomeDraining(Reason{Why: plan.why, Node: node, Detail: plan.detailWith("not lossless: " + why)}, plan.nextState)
}

// isOfOutgoing reports whether a message belongs to the handover under way.
func (m *Machine) isOfOutgoing(ev Said) bool {
	out := &m.outgoing
	return out.phase != outIdle && ev.belongsTo(out.node, out.boot, out.nonce)
}

// handleReady handles MsgReady, which says that the successor has installed its forwarding table. This node fences
// itself, enters Draining, and tells the successor to claim the VIP.
func (m *Machine) handleReady(ev Said) {
	out := &m.outgoing
	p := m.peers.find(ev.Node)
	awaited := m.isOfOutgoing(ev) && out.phase == outOffered && !m.inPauseCheck()
	if !awaited || p == nil || !p.candidate() {
		return // no reply is needed: the sender times out when it gets no MsgTake
	}
	m.fence()
	m.become(Draining, Reason{Why: out.why, Node: out.node, Detail: out.detail})
	out.phase = outTransferring
	out.deadline = time.Time{}
	out.epoch = m.claimEpoch
	m.timer.handedOver(m.now, ev.Message.For)
	m.vacancy.reason = Reason{Why: WhyResumed, Node: out.node}
	m.sendMessage(out.node, out.boot, Message{Kind: MsgTake, Nonce: out.nonce})
	m.send()
	m.do(Drain{For: m.cfg.DrainDeadline + addressLifetimeMargin})
}

// handleRefusal handles MsgRefuse and MsgUnable from the successor. Before MsgTake, either message makes the offer
// fail. After MsgTake, either lets this node take the VIP back. Once the successor is active, only MsgUnable counts,
// and ends the drain.
func (m *Machine) handleRefusal(ev Said) {
	if !m.isOfOutgoing(ev) {
		return
	}
	switch m.outgoing.phase {
	case outOffered:
		m.offerFailed(ev.Message.Text, ev.Message.Kind)
	case outTransferring:
		m.timer.holderYielded(m.now)
	case outDraining:
		if ev.Message.Kind == MsgUnable {
			m.endDrain()
		}
	}
}

// offerFailed handles an offer that was not accepted. This node is still active. The message kind is MsgRefuse or
// MsgUnable, or 0 after a timeout.
//
// The offer is retried a few times if the successor has refused or restarted. Failing that, an obsolete move is
// dropped. A mandatory move falls back to releaseFirst, and so does any move after MsgUnable. In all other cases, the
// requester is told of the failure.
func (m *Machine) offerFailed(why string, how MessageKind) {
	out := m.outgoing
	m.outgoing = outgoingHandover{}
	m.active.betterSince = time.Time{}
	restarted := !m.peers.find(out.node).is(out.node, out.boot) // a restarted successor has not seen the offer
	switch {
	case (how == MsgRefuse || restarted) && m.scheduleRetry(out.handoverPlan):
	case m.obsolete(out.handoverPlan):
	case out.mandatory || how == MsgUnable:
		m.releaseFirst(out.handoverPlan, out.node, why)
	default:
		m.answer(out.asker, decodeRefusal(why).result())
	}
}

// obsolete reports whether a planned move is no longer needed. This applies only to a move for WhyNotServing, and never
// during a shutdown. Such a move is needed only while there is an urgentSuccessor. It becomes obsolete when this node
// recovers, or when the last fitter candidate is gone.
func (m *Machine) obsolete(plan handoverPlan) bool {
	return plan.why == WhyNotServing && plan.nextState != Init && m.urgentSuccessor() == nil
}

// advertInHandover advances the outgoing handover when p advertises that it is active. If p is the successor, the drain
// begins. If a third node has won the VIP instead, drainTo decides whether the drain continues.
func (m *Machine) advertInHandover(p *peer) {
	out := &m.outgoing
	switch {
	case out.phase < outTransferring || !p.active():
	case !p.is(out.node, out.boot):
		if !m.peers.active(m.now).is(out.node, out.boot) {
			m.drainTo(p)
		}
	case out.phase == outTransferring && p.Group.Epoch > out.epoch:
		out.phase = outDraining
		out.since = m.now
		out.deadline = m.now.Add(m.cfg.DrainDeadline)
		m.answer(out.asker, HandedOver{To: out.node})
		out.asker = requester{}
		m.do(DrainProxy{For: m.cfg.DrainDeadline})
		m.send()
	}
}

// drainTo handles a takeover by p, which is not the successor that this node chose. A drain that has already begun
// continues, provided that p can forward packets to this node. Otherwise this node releases the VIP. There is no need
// to tell p, because an active forwards to any peer that advertises a drain (rule E8).
func (m *Machine) drainTo(p *peer) {
	out := &m.outgoing
	if out.phase != outDraining || m.forwarding.lossy(p.Node) != "" {
		m.endDrain()
		return
	}
	out.node = p.Node
	out.boot = p.Boot
	out.nonce = m.cfg.Boot
	m.abortIncoming(m.cfg.Node + " drains to " + p.Node)
}

// endDrain ends the drain: it cuts any remaining connections, tells the active to stop forwarding, and releases the
// VIP.
func (m *Machine) endDrain() {
	out := m.outgoing
	m.endOutgoing(true)
	if out.phase == outDraining {
		drained := Message{Kind: MsgDrained, Nonce: out.nonce, Epoch: m.epoch, Left: max(0, out.left)}
		m.sendMessage(out.node, out.boot, drained)
	}
	m.fence()
	m.forgetRequest()
	m.draining.next = out.nextState
	m.draining.finalYield = false
	m.draining.yieldBy = m.now.Add(baseDeadInterval(m.cfg.AdvertInterval))
	m.startRequest(releasing)
}

// endOutgoing clears the outgoing handover in any phase, and reports a failure to a requester that is still waiting. If
// cut is true, the proxy cuts the connections that it was draining.
func (m *Machine) endOutgoing(cut bool) {
	out := m.outgoing
	m.outgoing = outgoingHandover{}
	if out.phase == outDraining {
		m.do(ResumeProxy{Cut: cut})
	}
	m.answer(out.asker, HandedOver{Err: fmt.Sprintf("%s did not take over", out.node)})
}

// drainAgain returns to draining after this node has abandoned an attempt to take the VIP back. The abandoned Claim may
// have enabled ARP replies for the VIP, so a new Drain disables them again.
func (m *Machine) drainAgain() {
	m.forgetRequest()
	m.fence()
	m.do(Drain{For: m.cfg.DrainDeadline + addressLifetimeMargin})
}

// tickOutgoing handles the timeout of an offer, and ends or extends a drain whose end is due.
func (m *Machine) tickOutgoing() {
	out := &m.outgoing
	switch {
	case out.phase == outOffered && m.due(out.deadline):
		m.offerFailed(fmt.Sprintf("no answer from %s in time", out.node), 0)
	case !m.due(m.outgoingDeadline()):
	case m.due(m.shutdownBy):
		m.endDrain()
	case m.drainIsOpen() && out.left > 0, out.held && !m.shuttingDown:
		m.extendDrain()
	default:
		m.endDrain()
	}
}

// drainIsOpen reports whether the current drain may outlast Config.DrainDeadline. It may after a split brain (rule E8),
// or if this node handed over because of a fault and has since recovered. In both cases the node is healthy and no
// operator has asked for the drain, so its connections need not be cut. LimitDrain and Shutdown make the deadline
// binding again.
func (m *Machine) drainIsOpen() bool {
	out := &m.outgoing
	if out.phase != outDraining || out.limited {
		return false
	}
	forAFault := out.why == WhyNotServing || out.why == WhyFitter
	recovered := forAFault && m.isAsFitAs(out.node)
	return out.openDrain || recovered
}

// isAsFitAs reports whether this node is fit, and the named peer is not clearly fitter.
func (m *Machine) isAsFitAs(node string) bool {
	p := m.peers.find(node)
	peerIsFitter := p != nil && (m.outrankedBy(p) || p.rank().bucket > m.rank().bucket)
	return m.fit() && !peerIsFitter
}

// extendDrain moves the end of the drain to Config.DrainDeadline from now.
func (m *Machine) extendDrain() {
	m.outgoing.deadline = m.now.Add(m.cfg.DrainDeadline)
	if m.pending == noRequest { // a Drain action would undo a Claim in progress
		m.do(Drain{For: m.cfg.DrainDeadline + addressLifetimeMargin})
	}
}

// limitDrain makes the drain's deadline binding. An open drain (see drainIsOpen) first gets a full Config.DrainDeadline
// from now.
func (m *Machine) limitDrain() {
	if m.drainIsOpen() {
		m.extendDrain()
	}
	m.outgoing.limited = true
}

// mustNotReclaim reports whether this node is forbidden to take the VIP back while it waits for its successor's claim.
// It is forbidden if it is unfit, or is making the last handover attempt of a shutdown. If the successor then fails to
// claim, this node releases the VIP instead.
func (m *Machine) mustNotReclaim() bool {
	lastTryOfShutdown := m.outgoing.nextState == Init && m.outgoing.failed+1 >= handoverTries
	return m.outgoing.phase == outTransferring && (lastTryOfShutdown || !m.fit())
}

// drainEnds returns when the drain is due to end. Without connections it ends early, but still lasts for
// Config.DrainLinger, because clients with stale ARP entries keep sending to this host.
func (m *Machine) drainEnds() time.Time {
	out := &m.outgoing
	if out.left == 0 && !out.held {
		return earliest(out.deadline, m.shutdownBy, out.since.Add(m.cfg.DrainLinger))
	}
	return earliest(out.deadline, m.shutdownBy)
}

// outgoingDeadline returns when the outgoing handover next needs a Tick, or zero for never.
func (m *Machine) outgoingDeadline() time.Time {
	switch out := &m.outgoing; {
	case out.phase == outOffered:
		return out.deadline
	case m.pending != noRequest: // this node is taking the VIP back, so wait for the result of that claim
	case m.mustNotReclaim():
		end := m.timer.notBefore
		for _, p := range m.peers {
			if m.waitsFor(p) {
				end = later(end, p.detector.deadAt)
			}
		}
		return end
	case out.phase == outDraining:
		return m.drainEnds()
	}
	return time.Time{}
}

// connections records how many client connections the proxy still has. A node that took the VIP back during its
// shutdown stays active only for those connections (standIn). When none are left, it resumes the shutdown.
func (m *Machine) connections(left int) {
	if m.outgoing.phase == outDraining {
		m.outgoing.left = left
	}
	if left == 0 {
		m.endStandIn()
	}
}

// reportMove completes a move that releaseFirst began. If p is now active, it reports success to the requester.
func (m *Machine) reportMove(p *peer) {
	if m.lossyRequest.id != 0 && p.active() {
		m.answer(m.lossyRequest, HandedOver{To: p.Node, Lossy: true})
		m.lossyRequest = requester{}
	}
}

// expireRequests reports a failure for each handover request that has timed out. A move by releaseFirst also fails if
// this node is active again. With the argument true, both kinds of request fail immediately, as when the machine stops.
func (m *Machine) expireRequests(all bool) {
	moveFailed := m.state == Active || m.due(m.lossyRequest.deadline)
	if m.lossyRequest.id != 0 && (all || moveFailed) {
		m.answer(m.lossyRequest, HandedOver{Err: "no balancer has taken over"})
		m.lossyRequest = requester{}
	}
	if m.forwardedRequest.id != 0 && (all || m.due(m.forwardedRequest.deadline)) {
		m.do(HandedOver{ID: m.forwardedRequest.id, Err: m.forwardedRequest.node + " did not answer"})
		m.forwardedRequest = requester{}
	}
}

// handoverTries is the maximum number of attempts at one handover. Retries matter because a mandatory move breaks
// connections if its handover fails, and one late message on a busy host can make an attempt fail.
const handoverTries = 3

// urgentOfferTimeout is how long an active that cannot serve waits for its successor to prepare. After that it releases
// the VIP, and loses its connections. Preparing takes a few milliseconds, or about 100 ms on a busy host.
const urgentOfferTimeout = 500 * time.Millisecond

// retries reports whether a failed handover will be tried again.
func (m *Machine) retries() bool { return !m.active.retryDue.IsZero() }

// scheduleRetry schedules another attempt at a handover after a base dead interval. That gives all nodes time to hear
// each other's current state. It returns false if the attempts are used up, or this node is not active.
func (m *Machine) scheduleRetry(plan handoverPlan) bool {
	plan.failed++
	if plan.failed >= handoverTries || m.state != Active {
		return false
	}
	m.active.retry = plan
	m.active.retryDue = m.now.Add(baseDeadInterval(m.cfg.AdvertInterval))
	return true
}

// tickRetry starts the scheduled retry of a handover, if it is due and still needed.
func (m *Machine) tickRetry() {
	if m.due(m.active.retryDue) {
		plan := m.active.retry
		m.active.retry = handoverPlan{}
		m.active.retryDue = time.Time{}
		if !m.obsolete(plan) {
			m.handOver(plan)
		}
	}
}

// cancelRetry cancels any scheduled retry of a handover, and reports the given error to its requester.
func (m *Machine) cancelRetry(why string) {
	if m.retries() {
		who := m.active.retry.asker
		m.active.retry = handoverPlan{}
		m.active.retryDue = time.Time{}
		m.answer(who, HandedOver{Err: why})
	}
}

// offerTime returns how long this node waits for the answer to an offer.
func (m *Machine) offerTime(plan handoverPlan, node string) time.Duration {
	if plan.why == WhyNotServing { // keep the wait short, because clients are not being served
		return min(max(urgentOfferTimeout, m.readyTimeout(node)), m.cfg.AnswerTimeout)
	}
	return m.cfg.AnswerTimeout
}

// readyTimeout returns how long a successor waits for MsgTake after sending MsgReady. The time grows if this node or
// the named peer has recently been late (rule E13).
func (m *Machine) readyTimeout(node string) time.Duration {
	late := m.late.longest(m.now)
	if p := m.peers.find(node); p != nil {
		late = max(late, p.detector.lateness)
	}
	return max(minReadyTimeout(m.cfg.AdvertInterval), deadInterval(m.cfg.AdvertInterval, late))
}
