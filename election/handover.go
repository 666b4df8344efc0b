package election

import (
	"cmp"
	"time"
)

// A planned move of the VIP loses nothing: the new active forwards the packets of old connections to the old active
// until these connections have ended. The two machines agree on it over the state channel between their keepers. A is
// active, B takes over; T = max(50 ms, 4 intervals), or more if one of them was late recently (E13, patience):
//
//	A: Offer ──────────► B: fit? Prepare (the forward table), which may take long
//	A: Fence, Drain ◄─── B: Ready; claims only if told so within T
//	A: Take ───────────► B: Claim, Announce: active, with the next epoch
//	A hears B active: its proxy drains (DrainProxy); A stands by, as a backup would
//	A: Drained ────────► B: Forget (the table); A releases the address: Backup
//
// A is Draining from Fence to the end. Until A hears that B is active, the others treat A as the holder. After that A
// is a candidate (GroupAdvert.Standby), and the first of all, since it has connections. If A was asked to end, it
// says priority 0 and is no candidate.
//
// What happens when a step fails. Nothing depends on a message that reports a failure:
//
//	Offer, or Ready, is lost or late    A is active all the while, and gives the handover up after AnswerTimeout;
//	                                    B's promise ends after T, and with it the table
//	B is not fit, or has something else to do   Refuse: A stays active and tries again, three times in all; then,
//	                                    if it must go, it releases first
//	B cannot forward, or A not drain    Unable: A releases first and then yields; connections break
//	no channel stands                   the same
//	what B forwards would not arrive    the same
//	Take is lost or late                B's promise has ended: it forgets the table, and refuses. A claims again
//	                                    when it hears that, and at the latest T and two of the shortest T after
//	                                    Ready; and tries it again, three times in all
//	B dies, or cannot claim, after Take the same; if B was heard to claim, then after its silence (E4, silence)
//	A dies before Take                  B forgets the table, and claims when silence or a signal says so
//	A dies after Take                   B is active; it forgets the table when A has been silent for a while
//	B dies while A drains               A claims again by the ordinary rule, and the others wait for that
//	another node takes over             that node forwards to A, if it can; otherwise A ends its drain
//	a proxy dies                        A's: nothing is left to drain. B's: it is not fit, and hands back
//	a pause (E14, pauses)               of A before Fence: given up. Of B before its claim: it forgets the table.
//	                                    Later: the rules of a backup, since neither answers before it has claimed
//	Drained is lost                     B forgets the table when A's adverts say anything but Draining
//	the drain lasts too long            A releases after Config.DrainDeadline; what is left is counted
//
// While A drains, B hands over to A alone: three tables in a ring would forward a stray packet for ever. A then makes
// a table of its own towards B, and the connections that it kept are local again. Both tables live until their own
// node's drain ends, for frames that still come by old ARP entries.

// MessageKind says what a Message is.
type MessageKind uint8

// The values go over the wire; they never change their meaning.
const (
	_          MessageKind = iota
	MsgOffer               // active → candidate: prepare to take over; Epoch, For
	MsgReady               // answer: prepared, and For is T
	MsgRefuse              // answer, or its withdrawal: no; Text says why
	MsgUnable              // answer: yes, but connections would break; Text says why
	MsgTake                // this node says nothing about the VIP any more: claim it
	MsgDrained             // this node's drain has ended; Left connections are cut
	MsgAsk                 // backup → active: an operator wants a handover
	MsgAnswer              // to Ask: the result; Text says why it failed, "" if it did not
	numMessageKinds
)

var messageKinds = [numMessageKinds]string{"none", "offer", "ready", "refuse", "unable", "take", "drained", "ask", "answer"}

// String returns the kind's word.
func (k MessageKind) String() string {
	if k < numMessageKinds {
		return messageKinds[k]
	}
	return "unknown"
}

// MaxText bounds Message.Text, in bytes.
const MaxText = 200

// Message is what the machines of one group say to each other over the state channel.
type Message struct {
	Kind  MessageKind
	Nonce uint64        // identifies the handover, or the Ask; never 0
	Epoch uint64        // Offer: of the sender's claim
	For   time.Duration // Offer: how long the drain may last; Ready: how long the promise holds
	Left  int           // Drained: connections that were cut
	Lossy bool          // Answer: connections broke
	To    string        // Ask: the node wanted, "" for any; Answer: the node that has the VIP now
	Text  string        // Refuse, Unable, Answer: why; Ask, Offer: "force" or nothing; at most MaxText bytes
}

// Handover asks for a planned move to the node To, "" for the best one. An active does it; another node asks the
// active. HandedOver with the same ID answers it, exactly once.
type Handover struct {
	ID uint64 // of the shell's choosing
	To string
	// Force moves the VIP even to a node that is Unsuited.
	Force bool
}

// LimitDrain gives a deadline to a drain that has none, since an operator wants this node empty.
type LimitDrain struct{}

// HoldDrain says whether the drain under way must go on, since clients still come here. The deadline then holds only for a node
// that was asked to end.
type HoldDrain struct{ Yes bool }

// HandoverFailed names a node that served no clients after a handover. No voluntary move goes there (E9, rank), until the
// next such event names another one, or none.
type HandoverFailed struct{ To string }

// Said is a Message that came over the authenticated state channel from this node and boot.
type Said struct {
	Node    string
	Boot    uint64
	Message Message
}

// belongsTo reports whether the message is part of the exchange with that node, boot and nonce.
func (s Said) belongsTo(node string, boot, nonce uint64) bool {
	return s.Node == node && s.Boot == boot && s.Message.Nonce == nonce
}

// Linked says whether the state channel to this node and boot is up.
type Linked struct {
	Node string
	Boot uint64
	Up   bool
}

// Lossless says whether this node can take part in a handover that loses nothing: it must be able to keep an address
// without answering for it, and to forward. Until the first such event it cannot. With To it is only about handovers
// to that node: whether packets that this node forwards arrive here. Until the first such event they do.
type Lossless struct {
	To     string // "": to and from any node
	OK     bool
	Reason string // why not, for people
}

// Prepared answers Prepare. After an error there is no table.
type Prepared struct {
	Token uint64
	Err   error
}

// Connections says how many client connections the draining proxy still has. A restarted proxy has none. Before the
// first such event of a drain the number is unknown.
type Connections struct{ Left int }

// Tell sends a Message to this node and boot over the state channel. It is quick; a message that cannot be sent is
// lost.
type Tell struct {
	Node    string
	Boot    uint64
	Message Message
}

// Prepare makes the table that forwards to this node every packet that belongs to none of our own connections. It
// replaces any other table. It may take long and runs beside everything else, but in order with Forget. Answer with
// Prepared.
type Prepare struct {
	Token uint64
	Node  string
	Boot  uint64
	For   time.Duration // how long an ordered drain lasts at most; the shell renews the table if it takes longer
}

// Forget deletes the table. It is slow, like Prepare, and not answered.
type Forget struct{}

// Drain keeps the VIP's addresses for at most this long, but answers no more for them. It comes after a Fence. It is
// slow, in order with Claim and Release, and not answered. Claim undoes it.
type Drain struct{ For time.Duration }

// DrainProxy tells the proxy to end its connections in good order within For: each one with its next response.
type DrainProxy struct{ For time.Duration }

// ResumeProxy ends DrainProxy: either this node is active again, or the remaining connections are cut.
type ResumeProxy struct{ Cut bool }

// HandedOver answers Handover.
type HandedOver struct {
	ID    uint64
	To    string // the node that has the VIP now, after a success
	Err   string // why not; "" after a success
	Lossy bool   // connections broke

	Refusal Refusal // the facts behind Err, if something is wrong with the target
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

// promise returns the shortest T: how long B's Ready holds. A waits for twice that time beyond it before it claims
// again, for B's claim and its first adverts.
func promise(interval time.Duration) time.Duration {
	return max(50*time.Millisecond, missedAdverts*interval)
}

const (
	// leaseBeyondDrain is how long the address outlives the drain's deadline, in case this process dies.
	leaseBeyondDrain = 10 * time.Second
	// drainerSilence is how long a draining node may be silent, beyond its patience, before the table towards it is
	// useless. Then the new active tells its clients that their connections are gone.
	drainerSilence = 2 * time.Second
)

// handleMessage handles a message. One that belongs to another handover is ignored.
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
		m.handOver(handoverPlan{why: WhyHandover, to: msg.To, then: Backup, force: msg.Text == forceText, asker: requester{id: msg.Nonce, node: ev.Node, boot: ev.Boot}})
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

// Valid reports whether a machine could have sent m. Everything that came over a network is checked by it.
func (m *Message) Valid() bool {
	return m.Kind > 0 && m.Kind < numMessageKinds && m.Nonce != 0 && m.Epoch <= maxEpoch && m.For >= 0 &&
		m.For <= maxDrainDeadline && m.Left >= 0 && len(m.To) <= MaxNameLen && len(m.Text) <= MaxText
}

// forwarding is what is known about the ways of a handover that loses nothing. Both maps have at most MaxPeers nodes.
type forwarding struct {
	unable   string            // why this node can take part in none; "" if it can
	lossyTo  map[string]string // why packets that these nodes forward would not arrive here
	channels map[string]uint64 // the boots to which a state channel is up
}

func newForwarding() forwarding {
	return forwarding{unable: "this node cannot forward", lossyTo: make(map[string]string), channels: make(map[string]uint64)}
}

// setLossless notes what was found out about this node, or about the way from a peer.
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

// linked notes whether the channel to a boot is up.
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

// links reports whether p can be told of a handover.
func (f *forwarding) links(p *peer) bool { return f.channels[p.Node] == p.Boot }

// lossyBecause returns why this node could not take part in a handover without loss, or "". An active cannot while it
// has no state channel to its successor.
func (m *Machine) lossyBecause() string {
	if m.forwarding.unable != "" || m.state != Active {
		return m.forwarding.unable
	}
	if p, _ := m.target(""); p != nil && !m.forwarding.links(p) {
		return "no state channel to " + p.Node
	}
	return ""
}
