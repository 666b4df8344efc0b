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
	node    string // to this one
	boot    uint64
	nonce   uint64
	by      time.Time // outOffered: the answer must have come; outDraining: the deadline
	epoch   uint64    // of the claim that was given up; this node may have begun and withdrawn another one since
	since   time.Time // outDraining
	left    int       // outDraining: connections, −1 if unknown
	held    bool      // outDraining: see HoldDrain
	limited bool      // see LimitDrain
}

type outgoingPhase uint8

const (
	outIdle         outgoingPhase = iota
	outOffered                    // Active: the other node prepares
	outTransferring               // Draining: the other node has been told to take over
	outDraining                   // Draining: the other node is active, and this one has the old connections
)

// handoverPlan says why the VIP should move, where to, and what this node becomes then.
type handoverPlan struct {
	why    Why
	to     string // "" for the best candidate
	then   State  // Backup, or Init for a shutdown
	must   bool   // if it cannot be done without loss, it is done with loss
	open   bool   // it follows a needless takeover: see drainIsOpen
	force  bool   // it is done even if the other node is unsuited
	detail string
	asker  requester
	failed int // how often another node prepared and then did not take over
}

// detailWith returns the plan's detail, followed by more.
func (w handoverPlan) detailWith(more string) string {
	if w.detail == "" {
		return more
	}
	return w.detail + "; " + more
}

// requester is where the answer goes: to the shell (node ""), to another node, or nowhere (id 0).
type requester struct {
	id   uint64
	node string
	boot uint64
	by   time.Time // if the answer depends on others, it is given then at the latest
}

// ending reports whether this node was asked to end and hands over first.
func (m *Machine) ending() bool {
	handsOver := m.outgoing.phase != outIdle && m.outgoing.then == Init
	return handsOver || m.standsIn() || m.retries() && m.active.retry.then == Init
}

// standsBy reports whether this node may claim, if it is fit. A draining node is like a backup that still has the
// address.
func (m *Machine) standsBy() bool {
	return m.state == Backup || m.state == Draining && m.outgoing.phase >= outTransferring
}

// standby reports whether this node has connections of a VIP that another one has, or wants to take it back.
func (m *Machine) standby() bool {
	return m.outgoing.phase == outDraining || m.outgoing.phase == outTransferring && m.pending != noRequest
}

// handleHandover handles the order of this node's operator. A backup passes it on to the active.
func (m *Machine) handleHandover(ev Handover) {
	who := requester{id: ev.ID}
	if m.state == Active {
		m.handOver(handoverPlan{why: WhyHandover, to: ev.To, then: Backup, force: ev.Force, asker: who})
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
		m.forwardedRequest = requester{id: ev.ID, node: p.Node, boot: p.Boot, by: m.now.Add(3 * m.cfg.AnswerTimeout)}
		ask := Message{Kind: MsgAsk, Nonce: ev.ID, To: ev.To}
		if ev.Force {
			ask.Text = forceText
		}
		m.sendMessage(p.Node, p.Boot, ask)
	}
}

// handleAnswer passes on how the active answered.
func (m *Machine) handleAnswer(ev Said) {
	if a := m.forwardedRequest; a.id != 0 && ev.belongsTo(a.node, a.boot, a.id) {
		m.forwardedRequest = requester{}
		how := decodeRefusal(ev.Message.Text).result()
		how.ID, how.To, how.Lossy = a.id, ev.Message.To, ev.Message.Lossy
		m.do(how)
	}
}

// answer reports the result to the asker.
func (m *Machine) answer(who requester, how HandedOver) {
	switch {
	case who.id == 0:
	case who.node == "":
		how.ID = who.id
		m.do(how)
	default:
		m.sendMessage(who.node, who.boot, Message{Kind: MsgAnswer, Nonce: who.id, To: how.To, Text: cmp.Or(how.Refusal.encode(), how.Err), Lossy: how.Lossy})
	}
}

// handOver begins a planned move; every voluntary move takes this way. It ends with an answer to the plan's asker.
func (m *Machine) handOver(w handoverPlan) {
	p, why := m.target(w.to)
	if p != nil && m.standsIn() { // any move continues the shutdown
		w.then, w.must, m.active.endAt = Init, true, time.Time{}
	}
	switch {
	case m.state != Active:
		m.answer(w.asker, HandedOver{Err: m.cfg.Node + " is not active any more"})
	case m.outgoing.phase != outIdle:
		m.answer(w.asker, HandedOver{Err: "a handover to " + m.outgoing.node + " is under way"})
	case m.retries():
		m.answer(w.asker, HandedOver{Err: "a handover is under way"})
	case p == nil && m.targetMayAppear(w) && m.scheduleRetry(w):
	case p == nil && w.must:
		m.answer(w.asker, why.result()) // an operator asked for a move, and there was none
		m.becomeDraining(Reason{Why: w.why, Detail: w.detailWith(why.String())}, w.then)
	case p == nil:
		m.answer(w.asker, why.result())
	case !w.must && m.isLessFitLastResort(p) && m.unsuited[p.Node] == "": // for an unsuited one, the operator has the last word
		m.answer(w.asker, Refusal{Kind: RefusedUnfit, Node: p.Node}.result())
	case m.holdsBack(w, p):
		m.answer(w.asker, Refusal{Kind: RefusedUnsuited, Detail: m.unsuited[p.Node]}.result())
	case m.forwarding.lossy(p.Node) != "":
		m.releaseFirst(w, p.Node, m.forwarding.lossy(p.Node))
	case !m.forwarding.links(p):
		m.releaseFirst(w, p.Node, "no state channel")
	default:
		m.outgoing = outgoingHandover{
			phase: outOffered, handoverPlan: w, node: p.Node, boot: p.Boot, nonce: m.nonce(), by: m.now.Add(m.offerTime(w, p.Node)), left: -1,
		}
		offer := Message{Kind: MsgOffer, Nonce: m.outgoing.nonce, Epoch: m.claim, For: m.cfg.DrainDeadline}
		if w.force && m.unsuited[p.Node] != "" {
			offer.Text = forceText
		}
		m.sendMessage(p.Node, p.Boot, offer)
	}
}

func (m *Machine) isLessFitLastResort(p *peer) bool {
	return m.isLastResort(p.Group.Fitness) && p.Group.Fitness < m.effectiveFitness()
}

// target returns the node that should take over, or why there is none. While another node drains, only that one can.
func (m *Machine) target(to string) (*peer, Refusal) {
	if to == m.cfg.Node {
		return nil, Refusal{Detail: to + " is active already"}
	}
	switch drained := m.drained(); {
	case drained != "" && to == "":
		to = drained
	case drained != "" && to != drained:
		return nil, Refusal{Detail: fmt.Sprintf("%s still drains; until it has ended, the VIP can go back to it only", drained)}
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
		return nil, Refusal{RefusedNoCandidate, to, fmt.Sprintf("it is %v, priority %d, fitness %d", g.State, g.Priority, g.Fitness)}
	}
	return p, Refusal{}
}

// targetMayAppear reports whether a move that finds no node to go to is worth another attempt.
func (m *Machine) targetMayAppear(w handoverPlan) bool {
	if w.why == WhyNotServing && m.drained() != "" {
		return true // a move to a third node would break the connections of two, and a dead proxy is back in a moment
	}
	return w.failed > 0 || w.must && m.predecessorWillStandBy()
}

// predecessorWillStandBy reports whether the node that has just handed over has yet to learn that this one is active. In a
// moment it will be able to take the VIP back.
func (m *Machine) predecessorWillStandBy() bool {
	p := m.peers.find(m.drained())
	return p != nil && p.aliveAt(m.now) && p.givesUp()
}

// drained returns the node that drains to this one, or "".
func (m *Machine) drained() string {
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

// releaseFirst moves the VIP without a forward table: the VIP goes off here, and then another node claims it.
func (m *Machine) releaseFirst(w handoverPlan, node, why string) {
	if m.lossyRequest = w.asker; w.asker.id != 0 {
		m.lossyRequest.by = m.now.Add(m.cfg.AnswerTimeout + 2*activeDown(m.cfg.AdvertInterval))
	}
	m.becomeDraining(Reason{Why: w.why, Node: node, Detail: w.detailWith("not lossless: " + why)}, w.then)
}

// isOfOutgoing reports whether a message belongs to the handover under way.
func (m *Machine) isOfOutgoing(ev Said) bool {
	g := &m.outgoing
	return g.phase != outIdle && ev.belongsTo(g.node, g.boot, g.nonce)
}

// handleReady handles Ready: the other node has its table, and claims as soon as it gets Take. From here on this node does
// not answer for the VIP.
func (m *Machine) handleReady(ev Said) {
	g := &m.outgoing
	p := m.peers.find(ev.Node)
	awaited := m.isOfOutgoing(ev) && g.phase == outOffered && !m.verifies()
	if !awaited || p == nil || !p.candidate() {
		return // the other node's promise ends by itself
	}
	m.fence()
	m.become(Draining, Reason{Why: g.why, Node: g.node, Detail: g.detail})
	g.phase, g.by, g.epoch = outTransferring, time.Time{}, m.claim
	m.timer.handedOver(m.now, ev.Message.For)
	m.vacancy.reason = Reason{Why: WhyResumed, Node: g.node}
	m.sendMessage(g.node, g.boot, Message{Kind: MsgTake, Nonce: g.nonce})
	m.send()
	m.do(Drain{For: m.cfg.DrainDeadline + leaseBeyondDrain})
}

// handleRefusal handles a refusal: the other node does not claim, or has given its claim up.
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

// offerFailed ends an offer, which has changed nothing yet. A refused offer may be accepted the next time. If the VIP
// has to move now, or connections may break, it is released first. how is MsgRefuse, MsgUnable, or 0 for no answer.
func (m *Machine) offerFailed(why string, how MessageKind) {
	g := m.outgoing
	m.outgoing = outgoingHandover{}
	m.active.betterSince = time.Time{}
	restarted := !m.peers.find(g.node).is(g.node, g.boot) // its new run has not seen the offer
	switch {
	case (how == MsgRefuse || restarted) && m.scheduleRetry(g.handoverPlan):
	case m.obsolete(g.handoverPlan):
	case g.must || how == MsgUnable:
		m.releaseFirst(g.handoverPlan, g.node, why)
	default:
		m.answer(g.asker, decodeRefusal(why).result())
	}
}

// obsolete reports whether a move is no longer needed that began because this node could not serve. Either it serves again,
// or no peer is fit any more, and poor service beats none.
func (m *Machine) obsolete(w handoverPlan) bool {
	return w.why == WhyNotServing && w.then != Init && m.urgentSuccessor() == nil
}

// advertInHandover handles what a node that takes over means for the handover, beyond what it means for a backup.
func (m *Machine) advertInHandover(p *peer) {
	g := &m.outgoing
	switch {
	case g.phase < outTransferring || !p.active():
	case !p.is(g.node, g.boot):
		if !m.peers.active(m.now).is(g.node, g.boot) {
			m.drainTo(p)
		}
	case g.phase == outTransferring && p.Group.Epoch > g.epoch:
		g.phase, g.since, g.by = outDraining, m.now, m.now.Add(m.cfg.DrainDeadline)
		m.answer(g.asker, HandedOver{To: g.node})
		g.asker = requester{}
		m.do(DrainProxy{For: m.cfg.DrainDeadline})
		m.send()
	}
}

// drainTo handles a third node that has taken the VIP. That one forwards to any node that it hears draining, as after two
// actives have met (E8, epochs), so the drain goes on if it can.
func (m *Machine) drainTo(p *peer) {
	g := &m.outgoing
	if g.phase != outDraining || m.forwarding.lossy(p.Node) != "" {
		m.endDrain()
		return
	}
	g.node, g.boot, g.nonce = p.Node, p.Boot, m.cfg.Boot
	m.refuseLate(m.cfg.Node + " drains to " + p.Node)
}

// endDrain gives the address up: no connection is left, or none can be saved.
func (m *Machine) endDrain() {
	g := m.outgoing
	m.endOutgoing(true)
	if g.phase == outDraining {
		m.sendMessage(g.node, g.boot, Message{Kind: MsgDrained, Nonce: g.nonce, Left: max(0, g.left)})
	}
	m.fence()
	m.forgetRequest()
	m.draining.next, m.draining.finalYield = g.then, false
	m.draining.yieldBy = m.now.Add(activeDown(m.cfg.AdvertInterval))
	m.startRequest(releasing)
}

// endOutgoing forgets the handover in any phase. cut: the remaining connections are given up.
func (m *Machine) endOutgoing(cut bool) {
	g := m.outgoing
	m.outgoing = outgoingHandover{}
	if g.phase == outDraining {
		m.do(ResumeProxy{Cut: cut})
	}
	m.answer(g.asker, HandedOver{Err: fmt.Sprintf("%s did not take over", g.node)})
}

// drainAgain continues the drain after this node has given up a claim for the same VIP. It may have begun to answer
// for it.
func (m *Machine) drainAgain() {
	m.forgetRequest()
	m.fence()
	m.do(Drain{For: m.cfg.DrainDeadline + leaseBeyondDrain})
}

// tickOutgoing ends an offer or a drain that has lasted too long, and a drain without connections.
func (m *Machine) tickOutgoing() {
	g := &m.outgoing
	switch {
	case g.phase == outOffered && m.due(g.by):
		m.offerFailed(fmt.Sprintf("no answer from %s in time", g.node), 0)
	case !m.due(m.outgoingDeadline()):
	case m.due(m.leaveBy):
		m.endDrain()
	case m.drainIsOpen() && g.left > 0, g.held && !m.leaving:
		m.extendDrain()
	default:
		m.endDrain()
	}
}

// drainIsOpen reports whether the drain has no deadline. Nobody has ordered it, and this node is healthy, so there is no
// reason to cut its connections (E8, epochs).
func (m *Machine) drainIsOpen() bool {
	g := &m.outgoing
	forAFault := g.why == WhyNotServing || g.why == WhyFitter
	return g.phase == outDraining && !g.limited && (g.open || forAFault && m.isAsFitAs(g.node))
}

// isAsFitAs reports whether this node could serve, and the other one could not do so clearly better.
func (m *Machine) isAsFitAs(node string) bool {
	p := m.peers.find(node)
	return m.fit() && (p == nil || !m.outrankedBy(p) && m.rank().bucket >= p.rank().bucket)
}

// extendDrain lets the time of the drain begin again.
func (m *Machine) extendDrain() {
	m.outgoing.by = m.now.Add(m.cfg.DrainDeadline)
	if m.pending == noRequest { // a Drain would undo the claim
		m.do(Drain{For: m.cfg.DrainDeadline + leaseBeyondDrain})
	}
}

// limitDrain lets an open drain end like an ordered one that begins now.
func (m *Machine) limitDrain() {
	if m.drainIsOpen() {
		m.extendDrain()
	}
	m.outgoing.limited = true
}

// mustGo reports whether this node must not claim again if the other one does not take over. It releases first and
// then yields.
func (m *Machine) mustGo() bool {
	lastTryOfShutdown := m.outgoing.then == Init && m.outgoing.failed+1 >= handoverTries
	return m.outgoing.phase == outTransferring && (lastTryOfShutdown || !m.fit())
}

// drainEnds returns when the drain ends. It always lasts for a while, since frames still come by old ARP entries.
func (m *Machine) drainEnds() time.Time {
	g := &m.outgoing
	if g.left == 0 && !g.held {
		return earliest(g.by, m.leaveBy, g.since.Add(m.cfg.DrainLinger))
	}
	return earliest(g.by, m.leaveBy)
}

// outgoingDeadline returns when this part wants a Tick, or zero for never.
func (m *Machine) outgoingDeadline() time.Time {
	switch g := &m.outgoing; {
	case g.phase == outOffered:
		return g.by
	case m.pending != noRequest: // the claim decides
	case m.mustGo():
		end := m.timer.notBefore
		for _, p := range m.peers {
			if m.waitsFor(p) {
				end = later(end, p.detector.deadAt)
			}
		}
		return end
	case g.phase == outDraining:
		return m.drainEnds()
	}
	return time.Time{}
}

// connections notes how far the proxy's drain has come.
func (m *Machine) connections(left int) {
	if m.outgoing.phase == outDraining {
		m.outgoing.left = left
	}
	if left == 0 {
		m.endStandIn()
	}
}

// reportMove tells the asker of a move with an early release where the VIP went.
func (m *Machine) reportMove(p *peer) {
	if m.lossyRequest.id != 0 && p.active() {
		m.answer(m.lossyRequest, HandedOver{To: p.Node, Lossy: true})
		m.lossyRequest = requester{}
	}
}

// answerLate answers the requests that got no answer in time, and all of them when this machine ends.
func (m *Machine) answerLate(all bool) {
	if m.lossyRequest.id != 0 && (all || m.state == Active || m.due(m.lossyRequest.by)) {
		m.answer(m.lossyRequest, HandedOver{Err: "no balancer has taken over"})
		m.lossyRequest = requester{}
	}
	if m.forwardedRequest.id != 0 && (all || m.due(m.forwardedRequest.by)) {
		m.do(HandedOver{ID: m.forwardedRequest.id, Err: m.forwardedRequest.node + " did not answer"})
		m.forwardedRequest = requester{}
	}
}

// handoverTries is how often another node may prepare and then not take over before a handover has failed. On a busy
// machine a message is late now and then, and a node that ends, or cannot serve, would break its connections.
const handoverTries = 3

// hurriedOffer is how long a node that cannot serve waits for a fit peer to prepare before it gives its
// connections up. That takes some milliseconds, and a hundred on a busy machine.
const hurriedOffer = 500 * time.Millisecond

// retries reports whether a failed handover will be tried again.
func (m *Machine) retries() bool { return !m.active.retryDue.IsZero() }

// scheduleRetry schedules another attempt, for when all nodes have heard the present state. It returns false after enough
// attempts.
func (m *Machine) scheduleRetry(w handoverPlan) bool {
	if w.failed++; w.failed >= handoverTries || m.state != Active {
		return false
	}
	m.active.retry, m.active.retryDue = w, m.now.Add(activeDown(m.cfg.AdvertInterval))
	return true
}

// tickRetry makes that attempt.
func (m *Machine) tickRetry() {
	if m.due(m.active.retryDue) {
		w := m.active.retry
		m.active.retry, m.active.retryDue = handoverPlan{}, time.Time{}
		if !m.obsolete(w) {
			m.handOver(w)
		}
	}
}

// cancelRetry cancels it.
func (m *Machine) cancelRetry(why string) {
	if m.retries() {
		who := m.active.retry.asker
		m.active.retry, m.active.retryDue = handoverPlan{}, time.Time{}
		m.answer(who, HandedOver{Err: why})
	}
}

// offerTime returns how long this node waits for the answer to an offer.
func (m *Machine) offerTime(w handoverPlan, node string) time.Duration {
	if w.why == WhyNotServing { // no client is served meanwhile
		return min(max(hurriedOffer, m.promiseWith(node)), m.cfg.AnswerTimeout)
	}
	return m.cfg.AnswerTimeout
}

// promiseWith returns T for a handover with a node. It is longer if one of the two was late recently (E13, patience).
func (m *Machine) promiseWith(node string) time.Duration {
	late := m.late.longest(m.now)
	if p := m.peers.find(node); p != nil {
		late = max(late, p.detector.lateness)
	}
	return max(promise(m.cfg.AdvertInterval), deadInterval(m.cfg.AdvertInterval, late))
}
