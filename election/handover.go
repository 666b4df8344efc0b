package election

import (
	"cmp"
	"time"
)

// A handover moves the VIP without breaking connections. The new active installs a forwarding table (nftables rules in
// Tandem), which sends the packets of existing connections to the old active until they have ended. The two nodes
// negotiate over the state channel. Below, A is the active, B its successor, and T the time for which B's Ready is
// valid: max(50 ms, 4 advert intervals), or more under load (readyTimeout).
//
//  1. A sends Offer. If B can take over, it installs the forwarding table (Prepare), which may be slow.
//  2. B sends Ready, a promise to claim the VIP if Take arrives within T.
//  3. A fences itself, enters Draining, and sends Take. It keeps the VIP configured (Drain).
//  4. B claims the VIP with the next epoch, and announces it.
//  5. A hears that B is active, and lets its proxy finish its connections (DrainProxy).
//  6. A sends Drained, releases the VIP and becomes a backup. B deletes the table (Forget).
//
// Until step 5, the other nodes treat A as the holder of the VIP, so none of them claims. After that, A is the
// preferred candidate (GroupAdvert.Standby), because it still has connections. If A is shutting down, it advertises
// priority 0 instead.
//
// Any step can fail. Recovery never depends on the delivery of a message that reports the failure:
//
//   - Offer or Ready is lost or late: A has stayed active, and abandons the offer after Config.AnswerTimeout. B deletes
//     the table after T.
//   - B is unfit or busy: B sends Refuse. A stays active, and makes three attempts in all. If all fail and the move is
//     mandatory, A releases the VIP and yields, which breaks its connections (releaseFirst).
//   - B cannot forward (it sends Unable), A cannot drain, forwarded packets would not arrive, or the state channel is
//     down: A releases the VIP and yields.
//   - Take is lost or late: after T, B deletes the table and sends Refuse. A takes the VIP back on that message, or at
//     the latest T + 2 × minReadyTimeout after Ready. It makes three attempts in all.
//   - B dies or fails to claim after Take: A takes the VIP back in the same way. If A has already heard B's claim, A
//     first waits for B's dead interval.
//   - A dies before Take: B deletes the table, and takes over as after any failure of the active.
//   - A dies after Take: B is active, and deletes the table once A has been dead for drainerSilence.
//   - B dies during the drain: A claims as a backup would, and the other nodes let it go first.
//   - A third node takes over: it forwards to A if it can. Otherwise A ends its drain.
//   - A proxy dies: without A's proxy, nothing is left to drain. Without B's, B is unfit and hands the VIP back.
//   - A process is paused (rule E14): before step 3, A abandons the offer. Before step 4, B deletes the table. A node
//     that is draining or claiming behaves like a paused backup.
//   - Drained is lost: B deletes the table when A's adverts show that the drain is over.
//   - The drain exceeds Config.DrainDeadline: A releases the VIP, and reports how many connections it has cut.
//
// While A drains, B may hand over only to A. Handovers to other nodes could form a ring of forwarding tables, in which
// a stray packet would circle for ever. When B hands the VIP back, A installs a table that forwards to B, and serves
// its own remaining connections directly again. B keeps its table until its own drain ends, for packets that still
// reach B through stale ARP entries.

// MessageKind is the type of a handover [Message].
type MessageKind uint8

// The kinds of Message. Their numbers are sent to peers, and must never change.
const (
	_          MessageKind = iota
	MsgOffer               // active → successor: prepare to take over
	MsgReady               // successor → active: prepared, and will claim if MsgTake arrives within For
	MsgRefuse              // successor → active: rejects the offer, or withdraws MsgReady
	MsgUnable              // successor → active: cannot forward, so connections would break
	MsgTake                // active → successor: the sender is fenced, so claim the VIP now
	MsgDrained             // old active → new active: the drain has ended, so stop forwarding
	MsgAsk                 // backup → active: an operator wants a handover
	MsgAnswer              // active → backup: the result of MsgAsk; Text is "" on success
	numMessageKinds
)

var messageKinds = [numMessageKinds]string{
	"none", "offer", "ready", "refuse", "unable", "take", "drained", "ask", "answer",
}

// String returns the name of the kind, such as "offer".
func (k MessageKind) String() string {
	if k < numMessageKinds {
		return messageKinds[k]
	}
	return "unknown"
}

// MaxText bounds Message.Text, in bytes.
const MaxText = 200

// Message is a message of the handover protocol. The machines of one group exchange it over the state channel. Except
// for Kind and Nonce, each field is used only by the kinds that its comment names.
type Message struct {
	Kind  MessageKind
	Nonce uint64        // ties together the messages of one handover, or an Ask and its Answer; never 0
	Epoch uint64        // Offer: the epoch of the sender's claim; Drained: the highest one that it knows, or 0
	For   time.Duration // Offer: how long the drain may last; Ready: how long the sender waits for Take
	Left  int           // Drained: the number of connections that were cut
	Lossy bool          // Answer: the move broke existing connections
	To    string        // Ask: the node wanted, "" for any; Answer: the node that has the VIP now
	Text  string        // Refuse, Unable, Answer: the error; Ask, Offer: "force" or ""; at most MaxText bytes
}

// Handover requests a planned move of the VIP to the node To, or to the best candidate if To is "". A node that is not
// active passes the request on to the active. The machine reports the result exactly once, in a [HandedOver] with the
// same ID.
type Handover struct {
	ID uint64 // chosen by the caller; must not be 0 if a result is wanted
	To string
	// Force moves the VIP even to a node that is Unsuited.
	Force bool
}

// LimitDrain applies Config.DrainDeadline to a drain that has no deadline, such as one after a split brain. The caller
// sends it when an operator wants this node free of connections.
type LimitDrain struct{}

// HoldDrain reports whether the network still sends clients to this draining node. While Yes is true, the drain
// continues even without connections. It also continues beyond its deadline, unless the node is shutting down.
type HoldDrain struct{ Yes bool }

// HandoverFailed names a peer that served no clients after a handover. That peer cannot preempt this node (rule E9)
// until another HandoverFailed names a different peer, or "".
type HandoverFailed struct{ To string }

// Said reports a [Message] received over the authenticated state channel. Node and Boot identify the sender.
type Said struct {
	Node    string
	Boot    uint64
	Message Message
}

// belongsTo reports whether the message has this sender and nonce, and so belongs to the same handover or request.
func (s Said) belongsTo(node string, boot, nonce uint64) bool {
	return s.Node == node && s.Boot == boot && s.Message.Nonce == nonce
}

// Linked reports whether the state channel to the peer identified by Node and Boot is up.
type Linked struct {
	Node string
	Boot uint64
	Up   bool
}

// Lossless reports whether handovers can preserve connections. The event has two forms.
//
// If To is "", OK says whether this node can both forward packets and keep the VIP while fenced. A new machine assumes
// false.
//
// If To names a peer, OK says whether packets forwarded by that peer arrive at this node. A new machine assumes true.
type Lossless struct {
	To     string // the peer concerned, or "" for this node's own ability
	OK     bool
	Reason string // a human-readable explanation if OK is false
}

// Prepared is the result of a [Prepare]. If Err is set, no forwarding table is installed.
type Prepared struct {
	Token uint64
	Err   error
}

// Connections says how many client connections the draining proxy still has. A restarted proxy has none. Before the
// first such event of a drain the number is unknown.
type Connections struct{ Left int }

// Tell asks the caller to send a [Message] over the state channel to the peer identified by Node and Boot. The caller
// must not block, and drops a message that it cannot send.
type Tell struct {
	Node    string
	Boot    uint64
	Message Message
}

// Prepare asks the caller to install the forwarding table, in place of any earlier one. If a packet belongs to a
// connection that this host does not know, the table sends it to the draining peer, Node. The caller runs Prepare in
// the background, in order with [Forget], and reports the result with [Prepared].
type Prepare struct {
	Token uint64
	Node  string
	Boot  uint64
	For   time.Duration // the expected limit of the drain; the caller renews the table if the drain lasts longer
}

// Forget asks the caller to delete the forwarding table. It runs in the background, in order with [Prepare], and has no
// result event.
type Forget struct{}

// Drain asks the caller to keep the VIP configured without answering ARP or NDP for it. The field For limits how long
// the VIP stays. A Drain follows a [Fence], and is undone by a later [Claim]. It runs in the background, in order with
// Claim and Release, and has no result event.
type Drain struct{ For time.Duration }

// DrainProxy asks the proxy to close each connection gracefully after its next response. The field For is the time
// limit.
type DrainProxy struct{ For time.Duration }

// ResumeProxy ends a [DrainProxy]. If Cut is true, the drain is over, and the proxy cuts the remaining connections.
// Otherwise the drain was interrupted, usually because this node is active again.
type ResumeProxy struct{ Cut bool }

// HandedOver reports the result of the [Handover] with the same ID.
type HandedOver struct {
	ID    uint64
	To    string // the node that has the VIP now, after a success
	Err   string // why the handover failed; "" after a success
	Lossy bool   // the VIP has moved, but existing connections broke

	Refusal Refusal // Err in structured form, if the target could not take over
}

func (Handover) event()       {}
func (LimitDrain) event()     {}
func (HoldDrain) event()      {}
func (HandoverFailed) event() {}
func (Said) event()           {}
func (Linked) event()         {}
func (Lossless) event()       {}
func (Prepared) event()       {}
func (Connections) event()    {}

func (Tell) action()        {}
func (Prepare) action()     {}
func (Forget) action()      {}
func (Drain) action()       {}
func (DrainProxy) action()  {}
func (ResumeProxy) action() {}
func (HandedOver) action()  {}

// minReadyTimeout returns the minimum time for which a successor waits for MsgTake after sending MsgReady.
func minReadyTimeout(interval time.Duration) time.Duration {
	return max(50*time.Millisecond, missedAdverts*interval)
}

const (
	// addressLifetimeMargin is how much longer than Config.DrainDeadline the VIP may stay on a draining host. The
	// address then expires, so that it disappears even if this process dies during the drain.
	addressLifetimeMargin = 10 * time.Second
	// drainerSilence is how long the active keeps forwarding to a draining peer after that peer's dead interval has
	// expired. It then deletes the forwarding table, so that the peer's clients learn that their connections are gone.
	drainerSilence = 2 * time.Second
)

// handleMessage dispatches a handover message by its kind. A message of an earlier handover does not affect the current
// one.
func (m *Machine) handleMessage(ev Said) {
	switch msg := ev.Message; msg.Kind {
	case MsgOffer:
		m.handleOffer(ev)
	case MsgTake:
		m.handleTake(ev)
	case MsgDrained:
		m.handleDrained(ev)
	case MsgReady:
		m.handleReady(ev)
	case MsgRefuse, MsgUnable:
		m.handleRefusal(ev)
	case MsgAsk:
		m.handOver(handoverPlan{
			why:       WhyHandover,
			to:        msg.To,
			nextState: Backup,
			force:     msg.Text == forceText,
			asker:     requester{id: msg.Nonce, node: ev.Node, boot: ev.Boot},
		})
	case MsgAnswer:
		m.handleAnswer(ev)
	}
}

// sendMessage sends a message, and cuts its text to the allowed length.
func (m *Machine) sendMessage(node string, boot uint64, msg Message) {
	if len(msg.Text) > MaxText {
		msg.Text = msg.Text[:MaxText]
	}
	m.do(Tell{Node: node, Boot: boot, Message: msg})
}

// Valid reports whether all fields of m are within their limits. The caller must check each received Message with it.
func (m *Message) Valid() bool {
	knownKind := m.Kind > 0 && m.Kind < numMessageKinds
	numbersOK := m.Nonce != 0 && m.Epoch <= maxEpoch && m.Left >= 0
	durationOK := m.For >= 0 && m.For <= maxDrainDeadline
	lengthsOK := len(m.To) <= MaxNameLen && len(m.Text) <= MaxText
	return knownKind && numbersOK && durationOK && lengthsOK
}

// forwarding holds the facts that decide whether a handover can preserve connections: this node must be able to drain,
// the peer's forwarded packets must arrive here, and the state channel must be up. Each map has at most MaxPeers
// entries.
type forwarding struct {
	unable   string            // why this node cannot forward or drain at all; "" if it can
	lossyTo  map[string]string // by peer name: why packets forwarded by that peer would not arrive here
	channels map[string]uint64 // by peer name: the boot ID of the process to which the state channel is up
}

func newForwarding() forwarding {
	return forwarding{
		unable:   "this node cannot forward",
		lossyTo:  make(map[string]string),
		channels: make(map[string]uint64),
	}
}

// setLossless records whether this node can forward, or whether packets forwarded by the peer ev.To arrive here.
func (f *forwarding) setLossless(ev Lossless) {
	_, known := f.lossyTo[ev.To]
	switch {
	case ev.To == "" && ev.OK:
		f.unable = ""
	case ev.To == "":
		f.unable = cmp.Or(ev.Reason, "this node cannot forward")
	case ev.OK:
		delete(f.lossyTo, ev.To)
	case known || len(f.lossyTo) < MaxPeers:
		f.lossyTo[ev.To] = cmp.Or(ev.Reason, "what it forwards does not arrive")
	}
}

// linked records that the state channel to a peer has come up or gone down.
func (f *forwarding) linked(ev Linked) {
	switch boot, known := f.channels[ev.Node]; {
	case ev.Up && (known || len(f.channels) < MaxPeers):
		f.channels[ev.Node] = ev.Boot
	case !ev.Up && boot == ev.Boot:
		delete(f.channels, ev.Node)
	}
}

// lossy returns why connections would break if the VIP moved to a node, or "".
func (f *forwarding) lossy(node string) string { return cmp.Or(f.unable, f.lossyTo[node]) }

// links reports whether the state channel to p's current process is up.
func (f *forwarding) links(p *peer) bool { return f.channels[p.Node] == p.Boot }

// lossyBecause returns why a handover involving this node would break connections, or "" if it would not. On an active,
// a missing state channel to its successor is one such reason.
func (m *Machine) lossyBecause() string {
	if m.forwarding.unable != "" || m.state != Active {
		return m.forwarding.unable
	}
	if p, _ := m.target(""); p != nil && !m.forwarding.links(p) {
		return "no state channel to " + p.Node
	}
	return ""
}
