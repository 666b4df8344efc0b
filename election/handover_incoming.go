package election

import (
	"fmt"
	"time"
)

// incomingHandover is the state of a handover on the node that takes the VIP over.
type incomingHandover struct {
	phase  incomingPhase
	node   string // from this one
	boot   uint64
	nonce  uint64
	token  uint64    // of Prepare
	by     time.Time // inReady: the promise ends
	told   bool      // inReady: Take has come, and the claim waits for the lease (E17, majority)
	forced bool      // an operator has ordered it although this node is unsuited
	heals  bool      // inForwarding: two actives have met, and the table is being made
}

type incomingPhase uint8

const (
	inIdle       incomingPhase = iota
	inPreparing                // the table is being made
	inReady                    // the table is there; a Take within T means claim
	inClaiming                 // the claim is under way
	inForwarding               // active, with a table towards the draining node; or draining to that node in turn
)

// isFromOther reports whether a handover from another node than p is under way, or its drain.
func (t *incomingHandover) isFromOther(p *peer) bool { return t.phase != inIdle && t.node != p.Node }

// isOfIncoming reports whether a message belongs to this phase of the handover.
func (m *Machine) isOfIncoming(ev Said, phase incomingPhase) bool {
	t := &m.incoming
	return t.phase == phase && ev.belongsTo(t.node, t.boot, t.nonce)
}

// handleOffer handles an Offer of the active to hand over to this node.
func (m *Machine) handleOffer(ev Said) {
	kind, why := m.mayTake(ev)
	if why != "" {
		m.sendMessage(ev.Node, ev.Boot, Message{Kind: kind, Nonce: ev.Message.Nonce, Text: why})
		return
	}
	m.token++
	m.incoming = incomingHandover{
		phase: inPreparing, node: ev.Node, boot: ev.Boot, nonce: ev.Message.Nonce, token: m.token,
		forced: ev.Message.Text == forceText,
	}
	m.do(Prepare{Token: m.token, Node: ev.Node, Boot: ev.Boot, For: ev.Message.For})
}

// mayTake returns why an offer is refused, or "".
func (m *Machine) mayTake(ev Said) (MessageKind, string) {
	p := m.peers.find(ev.Node)
	switch {
	case m.leaving:
		return MsgRefuse, m.cfg.Node + " is ending"
	case m.state == Draining && m.outgoing.node != ev.Node:
		return MsgRefuse, m.cfg.Node + " drains to " + m.outgoing.node
	case !m.standsBy() || m.segment.isolated:
		return MsgRefuse, fmt.Sprintf("%s is %v", m.cfg.Node, m.state)
	case m.pending != noRequest:
		return MsgRefuse, m.cfg.Node + " is claiming"
	case !m.fit():
		return MsgRefuse, Refusal{RefusedUnfit, m.cfg.Node, m.notServing}.encode()
	case !p.is(ev.Node, ev.Boot) || !p.active() || !p.aliveAt(m.now):
		return MsgRefuse, m.cfg.Node + " does not hear that " + ev.Node + " is active"
	case m.peers.otherActive(ev.Node, m.now):
		return MsgRefuse, m.cfg.Node + " hears two actives"
	case m.forwarding.unable != "":
		return MsgUnable, m.forwarding.unable
	}
	return 0, ""
}

// handlePrepared handles the answer to Prepare, and passes the result on to the other node.
func (m *Machine) handlePrepared(ev Prepared) {
	t := &m.incoming
	if t.heals && t.token == ev.Token && m.state == Active {
		m.healed(ev)
		return
	}
	if t.phase != inPreparing || t.token != ev.Token {
		return
	}
	answer := Message{Kind: MsgReady, Nonce: t.nonce, For: m.promiseWith(t.node)}
	switch {
	case ev.Err != nil:
		answer.Kind, answer.Text = MsgUnable, ev.Err.Error()
	case !m.standsBy() || m.pending != noRequest || !m.fit():
		answer.Kind, answer.Text = MsgRefuse, fmt.Sprintf("%s is %v and cannot take over any more", m.cfg.Node, m.state)
	}
	m.sendMessage(t.node, t.boot, answer)
	if answer.Kind != MsgReady {
		m.forgetTable()
		return
	}
	t.phase, t.by = inReady, m.now.Add(answer.For)
}

// handleTake handles Take: the other node no longer answers for the VIP, so this one claims it.
func (m *Machine) handleTake(ev Said) {
	promised := m.isOfIncoming(ev, inReady) && m.now.Before(m.incoming.by)
	able := m.standsBy() && m.available() && !m.leaving
	if !promised || !able || m.peers.otherActive(ev.Node, m.now) {
		m.sendMessage(ev.Node, ev.Boot, Message{Kind: MsgRefuse, Nonce: ev.Message.Nonce, Text: m.cfg.Node + " was told too late"})
		return
	}
	if m.incoming.told = !m.backed(); m.incoming.told {
		return
	}
	m.incoming.phase, m.incoming.by = inClaiming, time.Time{}
	m.vacancy.reason = Reason{Why: WhyHandover, Node: ev.Node}
	m.mustProbe = false
	m.beginClaim()
}

// isPredecessor reports whether p is the node that hands over to this one. Adverts that it sent before it was silent may
// still arrive.
func (m *Machine) isPredecessor(p *peer) bool {
	return m.incoming.phase == inClaiming && p.is(m.incoming.node, m.incoming.boot) && p.Group.Epoch < m.claim
}

// tookOver follows a successful claim. The table of an earlier handover stays only while its drain goes on.
func (m *Machine) tookOver() {
	m.active.forced = m.incoming.phase == inClaiming && m.incoming.forced
	switch t := &m.incoming; t.phase {
	case inClaiming:
		t.phase = inForwarding
		m.voluntary = true
	case inForwarding:
		m.watchDrain()
	default:
		m.forgetTable()
	}
}

// refuseLate withdraws a promise that was not used, or can no longer be kept.
func (m *Machine) refuseLate(why string) {
	if m.incoming.phase == inReady || m.incoming.phase == inClaiming {
		m.sendMessage(m.incoming.node, m.incoming.boot, Message{Kind: MsgRefuse, Nonce: m.incoming.nonce, Text: why})
	}
	m.forgetTable()
}

// forgetTable deletes the table if there is or may be one.
func (m *Machine) forgetTable() {
	if m.incoming.phase != inIdle {
		m.do(Forget{})
	}
	m.incoming = incomingHandover{}
}

// handleDrained handles Drained: the other node has no connections left, so there is nothing to forward.
func (m *Machine) handleDrained(ev Said) {
	if m.isOfIncoming(ev, inForwarding) && m.state == Active {
		m.forgetTable()
	}
}

// watchDrain deletes the table when the other node no longer drains: its connections are gone.
func (m *Machine) watchDrain() {
	t := &m.incoming
	if t.phase != inForwarding || m.state != Active {
		return
	}
	p := m.peers.find(t.node)
	drains := p.is(t.node, t.boot) && p.mayHold() && p.aliveAt(m.now.Add(-drainerSilence))
	if !drains {
		m.forgetTable()
	}
}

// incomingDeadline returns when this part wants a Tick, or zero for never.
func (m *Machine) incomingDeadline() time.Time {
	t := &m.incoming
	switch {
	case t.phase == inReady:
		return t.by
	case t.phase != inForwarding || m.state != Active:
		return time.Time{}
	}
	if p := m.peers.find(t.node); p != nil {
		return p.detector.deadAt.Add(drainerSilence)
	}
	return m.now // it has been forgotten
}

func (m *Machine) tickIncoming() {
	if m.incoming.phase == inReady && m.due(m.incoming.by) {
		m.refuseLate(m.cfg.Node + " was not told to take over in time")
	}
	m.watchDrain()
}
