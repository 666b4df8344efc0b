package election

import (
	"fmt"
	"time"
)

// incomingHandover is the state of a handover on the node that takes the VIP over.
type incomingHandover struct {
	phase           incomingPhase
	node            string // the peer that gives up the VIP
	boot            uint64
	nonce           uint64
	token           uint64    // the Token of the Prepare action
	deadline        time.Time // in phase inReady: when this node stops waiting for MsgTake
	awaitsLease     bool      // in phase inReady: MsgTake has arrived, but the voters' lease is still missing
	forced          bool      // an operator has forced the handover although this node is Unsuited
	afterSplitBrain bool      // the table that forwards to a split brain's loser is still being installed
}

type incomingPhase uint8

const (
	inIdle       incomingPhase = iota
	inPreparing                // the caller is installing the forwarding table
	inReady                    // MsgReady has been sent, and this node waits for MsgTake
	inClaiming                 // MsgTake has arrived, and this node is claiming the VIP
	inForwarding               // this node forwards to the peer, even after handing the VIP back
)

// isFromOther reports whether this node is taking over from, or forwarding to, a peer other than p.
func (in *incomingHandover) isFromOther(p *peer) bool { return in.phase != inIdle && in.node != p.Node }

// isOfIncoming reports whether the message belongs to the incoming handover, and that handover is in the given phase.
func (m *Machine) isOfIncoming(ev Said, phase incomingPhase) bool {
	in := &m.incoming
	return in.phase == phase && ev.belongsTo(in.node, in.boot, in.nonce)
}

// handleOffer handles the active's offer of the VIP. This node either refuses, or starts to install the forwarding
// table.
func (m *Machine) handleOffer(ev Said) {
	kind, why := m.offerRefusal(ev)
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

// offerRefusal returns the kind and text of the message with which this node must reject an offer. The text is "" if it
// can accept.
func (m *Machine) offerRefusal(ev Said) (MessageKind, string) {
	p := m.peers.find(ev.Node)
	switch {
	case m.shuttingDown:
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

// handlePrepared handles the result of installing the forwarding table. In a handover, it tells the active whether this
// node is ready to take over.
func (m *Machine) handlePrepared(ev Prepared) {
	in := &m.incoming
	if in.afterSplitBrain && in.token == ev.Token && m.state == Active {
		m.preparedForLoser(ev)
		return
	}
	if in.phase != inPreparing || in.token != ev.Token {
		return
	}
	answer := Message{Kind: MsgReady, Nonce: in.nonce, For: m.readyTimeout(in.node)}
	switch {
	case ev.Err != nil:
		answer.Kind = MsgUnable
		answer.Text = ev.Err.Error()
	case !m.standsBy() || m.pending != noRequest || !m.fit():
		answer.Kind = MsgRefuse
		answer.Text = fmt.Sprintf("%s is %v and cannot take over any more", m.cfg.Node, m.state)
	}
	m.sendMessage(in.node, in.boot, answer)
	if answer.Kind != MsgReady {
		m.forgetTable()
		return
	}
	in.phase = inReady
	in.deadline = m.now.Add(answer.For)
}

// handleTake handles MsgTake, which says that the old active has fenced itself. This node claims the VIP, unless its
// MsgReady has expired or it can no longer take over. If the voters' lease is still missing, Machine.voted calls
// handleTake again when the lease is granted.
func (m *Machine) handleTake(ev Said) {
	promised := m.isOfIncoming(ev, inReady) && m.now.Before(m.incoming.deadline)
	able := m.standsBy() && m.available() && !m.shuttingDown
	if !promised || !able || m.peers.otherActive(ev.Node, m.now) {
		refusal := Message{Kind: MsgRefuse, Nonce: ev.Message.Nonce, Text: m.cfg.Node + " was told too late"}
		m.sendMessage(ev.Node, ev.Boot, refusal)
		return
	}
	m.incoming.awaitsLease = !m.leaseOK()
	if m.incoming.awaitsLease {
		return
	}
	m.incoming.phase = inClaiming
	m.incoming.deadline = time.Time{}
	m.vacancy.reason = Reason{Why: WhyHandover, Node: ev.Node}
	m.mustProbe = false
	m.beginClaim()
}

// isPredecessor reports whether this node is claiming the VIP in a handover from p. Delayed adverts in which p is still
// active may arrive during that claim, and must not cancel it.
func (m *Machine) isPredecessor(p *peer) bool {
	return m.incoming.phase == inClaiming && p.is(m.incoming.node, m.incoming.boot) && p.Group.Epoch < m.claimEpoch
}

// tookOver updates the incoming handover after a successful claim. A forwarding table from an earlier handover is kept
// only if its peer is still draining.
func (m *Machine) tookOver() {
	m.active.forced = m.incoming.phase == inClaiming && m.incoming.forced
	switch in := &m.incoming; in.phase {
	case inClaiming:
		in.phase = inForwarding
		m.voluntary = true
	case inForwarding:
		m.watchDrain()
	default:
		m.forgetTable()
	}
}

// abortIncoming cancels any incoming handover, and deletes the forwarding table. If the peer is expecting this node to
// take over, the peer gets a MsgRefuse with the given reason.
func (m *Machine) abortIncoming(why string) {
	if m.incoming.phase == inReady || m.incoming.phase == inClaiming {
		m.sendMessage(m.incoming.node, m.incoming.boot, Message{Kind: MsgRefuse, Nonce: m.incoming.nonce, Text: why})
	}
	m.forgetTable()
}

// forgetTable clears the incoming handover, and deletes the forwarding table if one was requested.
func (m *Machine) forgetTable() {
	if m.incoming.phase != inIdle {
		m.do(Forget{})
	}
	m.incoming = incomingHandover{}
}

// handleDrained handles MsgDrained: the old active has ended its drain, so this node stops forwarding.
func (m *Machine) handleDrained(ev Said) {
	outdated := ev.Message.Epoch < m.claimEpoch // the sender may be draining again by now
	if m.isOfIncoming(ev, inForwarding) && m.state == Active && !outdated {
		m.forgetTable()
	}
}

// watchDrain deletes the forwarding table once the draining peer has released the VIP, restarted, or been dead for
// drainerSilence.
func (m *Machine) watchDrain() {
	in := &m.incoming
	if in.phase != inForwarding || m.state != Active {
		return
	}
	p := m.peers.find(in.node)
	drains := p.is(in.node, in.boot) && p.mayHold() && p.aliveAt(m.now.Add(-drainerSilence))
	if !drains {
		m.forgetTable()
	}
}

// incomingDeadline returns when the incoming handover next needs a Tick, or zero for never.
func (m *Machine) incomingDeadline() time.Time {
	in := &m.incoming
	switch {
	case in.phase == inReady:
		return in.deadline
	case in.phase != inForwarding || m.state != Active:
		return time.Time{}
	}
	if p := m.peers.find(in.node); p != nil {
		return p.detector.deadAt.Add(drainerSilence)
	}
	return m.now // the draining peer is no longer known, so delete the forwarding table now
}

func (m *Machine) tickIncoming() {
	if m.incoming.phase == inReady && m.due(m.incoming.deadline) {
		m.abortIncoming(m.cfg.Node + " was not told to take over in time")
	}
	m.watchDrain()
}
