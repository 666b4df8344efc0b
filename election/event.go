package election

import (
	"net/netip"
	"time"
)

// Event is an input to [Machine.Step]. A basic election, which uses adverts alone, needs these events:
//
//   - [Heard] for each advert that it receives.
//   - [Probed], [Claimed] and [Released] with the result and the Token of an action. The machine ignores the result of
//     an action that it no longer waits for.
//   - [SeedsTried] when peer discovery is done. Without it, the first claim waits for Config.SettleTimeout.
//   - [Shutdown] to stop.
//
// The other events are optional, and belong to these features:
//
//   - Health of this node: [Serving], [Fitness], [ProvisionalFitness], [FitnessUnknown].
//   - Safer and faster failure detection: [Answered], [HostAnswered], [Gone], [Paused], [Stalled], [Rehearsal].
//   - Faults on the VIP's segment: [Received], [Stations], [Isolated], [Address], [Hearing], [Complained].
//   - Other owners of the VIP: [Conflict], [Barred], [Adopted].
//   - Handovers: [Handover], [Said], [Linked], [Lossless], [Prepared], [Unsuited], [HandoverFailed].
//   - Drains: [Connections], [LimitDrain], [HoldDrain], [Hurry].
//   - Changes of settings and members: [Configured], [PeerGone].
//   - Voting, which is required with Config.Majority: [Voted].
type Event interface{ event() }

// Heard reports what a received advert says about one group. The advert must have passed [Open] and [Filter.Accept];
// [Advert.Heard] then builds the event. A machine ignores its own adverts, so multicast loopback does no harm.
type Heard struct {
	Node     string
	Boot     uint64
	Addr     netip.Addr
	Interval time.Duration // the sender's advert interval
	Late     time.Duration // how late the sender's adverts have recently been, by its own measurement
	Seq      uint64        // the advert's sequence number, which reveals reordering; 0 if unknown
	Group    GroupAdvert
}

// Answered reports a peer's answer to a [Query]: an advert whose Echo is the query's nonce. [Advert.Answered] builds
// the event. Answers need not pass a [Filter], because the machine accepts only the nonces of its recent queries.
type Answered struct {
	Heard
	Nonce uint64
	Path  Path // the network path over which the answer arrived
}

// Received reports that a frame has arrived on the VIP's segment from a host other than the active, which proves that
// this node can receive (rule E5). The caller sends it for the first such frame after a [Solicit], and may send it at
// any other time. At is the arrival time, on the clock that is passed to Step.
type Received struct{ At time.Time }

// Stations reports whether a third host, neither this node nor the active, was heard on the VIP's segment in the last
// 60 s. Only then can a backup test its own reception before it claims (rule E5). Until the first such event, the
// machine assumes that there is no third host.
type Stations struct{ Third bool }

// Isolated reports whether this node is cut off from the VIP's segment (rule E12). The node is cut off if its ARP or
// NDP requests go unanswered, and it receives nothing else there. Some host other than a balancer must have answered
// before. Two nodes that have always been alone on their segment are never isolated.
type Isolated struct{ Yes bool }

// Address reports a change of this node's own address (Config.Addr). The zero Addr means that the node has no address
// on the VIP's segment, for example during a DHCP change or a network restart. Adverts cannot reach it then, so the
// machine behaves as if it were [Isolated].
type Address struct{ Addr netip.Addr }

// Gone reports that a peer's process has very likely exited: the state channel to it broke, and the reconnect was
// refused. The event never moves the VIP by itself, but shortens the dead interval to one round of queries (rule E7).
type Gone struct {
	Node string
	Boot uint64
}

// Paused reports that this process was frozen, for example by SIGSTOP, a VM pause or CPU throttling (rule E14). After
// each wake-up, and before any other event, the caller checks a clock that keeps running during a pause
// (CLOCK_BOOTTIME). It sends Paused if the pause has exceeded [PauseAfter].
type Paused struct{ For time.Duration }

// SeedsTried reports that peer discovery is done: the caller has tried each seed (a configured address for joining the
// cluster) once, successfully or not. Known lists the other balancers that the membership protocol believes to be up. A
// starting node waits to hear from each of them, for at most Config.SettleTimeout, because one may be active and
// reachable only through a relay. Then the usual wait before a claim begins (rule E11).
type SeedsTried struct{ Known []string }

// Probed is the result of a [Probe]. Owner is the MAC address of the host that answered for the VIP, or "" if none did.
// The caller ignores answers from known balancers. Err is set if the probe could not be carried out.
type Probed struct {
	Token uint64
	Owner string
	Err   error
}

// Claimed is the result of a [Claim]. If Err is set, the caller must already have undone any part of the claim.
type Claimed struct {
	Token uint64
	Err   error

	// Interrupted says that the claim has failed only because the process stood still during it. A node that is starved
	// of CPU then tries again immediately (rule E14).
	Interrupted bool
}

// Released is the result of a [Release]. If Err is set, the VIP may still be on this host.
type Released struct {
	Token uint64
	Err   error
}

// Adopted reports that an earlier process of this node has left the VIP on this host, fenced and with live connections
// (rule E11). The caller sends it at most once, soon after the start.
type Adopted struct{}

// Conflict reports that a host outside the cluster uses the VIP (RFC 5227, 2.4).
type Conflict struct{ MAC string }

// PeerGone reports that the membership protocol has lost a node. It never moves the VIP. It only removes the peer from
// Status, provided that its adverts have stopped too.
type PeerGone struct{ Node string }

// Fitness reports how well this node could serve clients, from 0 (not at all) to 255 (fully). A new machine assumes
// 255.
type Fitness struct{ Value uint8 }

// ProvisionalFitness is a [Fitness] that is reduced by a fault which may soon pass, or soon affect the peers as well.
// An active that drops to Config.LastResort or below normally hands over immediately. With this event, it waits until a
// peer has been fitter without interruption for the Grace period (rule E15). The third fault in quick succession that
// no peer shares gets no grace. With a zero Grace, the event equals Fitness.
type ProvisionalFitness struct {
	Value uint8
	Grace time.Duration
}

func (ProvisionalFitness) event() {}

// FitnessUnknown reports that this node's fitness has not been measured yet. The caller sends it before the first Tick.
// Until the first [Fitness] event, the node leaves the VIP to fit peers; if there are none, it claims after
// [UnknownFor].
type FitnessUnknown struct{}

// Serving reports whether this node's proxy is serving clients. A new machine assumes so; a caller whose proxy is not
// up yet sends Serving{OK: false} before the first Tick. Reason is a human-readable cause. If OK is true, the caller
// may use Reason to explain a very low value in its next [Fitness] event.
type Serving struct {
	OK     bool
	Reason string
	Alive  bool // if OK is false: existing connections may survive, so they are worth draining
}

// Shutdown asks the machine to stop. An active first hands the VIP over, or releases it and yields. The machine has
// stopped when it returns Changed{To: Init}. A second Shutdown abandons any handover or drain in progress.
type Shutdown struct{}

// Hurry ends the drain of a Shutdown as if its deadline had come. Without a Shutdown it does nothing.
type Hurry struct{}

// Configured replaces the settings of [Config] that can change at run time. All fields must be set. If any is out of
// range, the event is ignored. A drain in progress keeps its deadline.
type Configured struct {
	Priority      uint8
	Preempt       bool
	DrainDeadline time.Duration
	RestInterval  time.Duration
	PauseTime     time.Duration
}

func (Configured) event()     {}
func (Hurry) event()          {}
func (Heard) event()          {}
func (SeedsTried) event()     {}
func (Probed) event()         {}
func (Claimed) event()        {}
func (Released) event()       {}
func (Conflict) event()       {}
func (Adopted) event()        {}
func (PeerGone) event()       {}
func (Fitness) event()        {}
func (FitnessUnknown) event() {}
func (Serving) event()        {}
func (Shutdown) event()       {}
func (Received) event()       {}
func (Stations) event()       {}
func (Address) event()        {}
func (Isolated) event()       {}
func (Gone) event()           {}
func (Paused) event()         {}

// Action is an output of [Machine.Step] or [Machine.Tick], which the caller carries out. A minimal caller handles
// these:
//
//   - [Send] sends an advert.
//   - [Probe] checks that no other host uses the VIP.
//   - [Claim] and [Release] add and remove the VIP, and [Announce] updates the neighbours' ARP caches.
//   - [Changed] reports a state transition, including the final one.
//
// The caller may ignore the actions of features that it does not use:
//
//   - Safer failure detection: [Query], [Solicit].
//   - Keeping the VIP without answering ARP for it: [Fence], [Unfence].
//   - Handovers and drains: [Tell], [Prepare], [Forget], [Drain], [DrainProxy], [ResumeProxy], [HandedOver].
//   - Voting, which is required with Config.Majority: [Canvass], [Hold].
//
// The caller starts the actions in the order returned, before it passes the next event to this machine. Probe, Claim,
// Release and Drain may block, so they run in the background, one at a time and in order. Prepare and Forget run in a
// second such queue. All other actions are done immediately. The caller reports the result of each Probe, Claim and
// Release exactly once. If that takes longer than Config.AnswerTimeout, the machine treats the action as failed.
//
// The order matters. The Send that tells the peers of a claim precedes the Claim. Fence precedes Release, and Unfence
// precedes Announce. Announce is returned only while the VIP is held and not fenced. The Send that asks the peers to
// take over follows the Released event. Changed comes last, so that logging and hooks delay nothing else.
type Action interface{ action() }

// Send asks the caller to send an advert now. The caller puts the [Machine.Advert] of all groups into one datagram, and
// sends it to each known balancer. Simultaneous Sends can share a datagram.
type Send struct{}

// Probe asks the caller to check by ARP or NDP whether another host uses the VIP (RFC 5227, 2.1.1). The caller reports
// the result with [Probed].
type Probe struct{ Token uint64 }

// Claim asks the caller to add the VIP to this host, and to report the result with [Claimed]. It is not an error if the
// VIP is already there. A Claim lifts an earlier [Fence].
type Claim struct {
	Token uint64
	Epoch uint64 // the epoch of this claim, which accompanies every announcement
}

// Announce asks the caller to tell the neighbours that the VIP is on this host, by gratuitous ARP or unsolicited
// neighbour advertisements. The caller repeats them on its own schedule. Each Announce restarts that schedule, and
// Release stops it.
type Announce struct{}

// Release asks the caller to stop answering ARP and NDP for the VIP, then to remove it from this host, and to report
// the result with [Released]. It is not an error if the VIP is already gone.
type Release struct{ Token uint64 }

// Query asks the caller to send a [Question] with this Nonce over each path in Via, without waiting for the answer. The
// receiver replies immediately, over the same path, with an advert whose Echo is the nonce. The caller reports that
// reply with [Answered] (rule E4).
//
// If Round is 1 and Addr is set, the caller should also send an ARP or NDP request to Addr, to learn whether the peer's
// kernel is running. See [HostAnswered] (rule E19).
type Query struct {
	// Round numbers the queries since a peer fell silent, starting at 1. It is 0 for routine queries, such as those
	// that measure the round-trip time or test a path.
	Round int
	Nonce uint64     // unique, even across restarts
	Node  string     // the peer to query, or "" for all known balancers
	Addr  netip.Addr // the address of Node; the zero Addr if Node is ""
	Via   Path

	Complaint Complaint // to be copied into the Question; the zero value means no complaint
}

// Solicit asks the caller to send ARP requests or neighbour solicitations to the gateway or other recently heard
// neighbours, without waiting. A reply proves that this node can receive (rule E5). The caller reports it with
// [Received], and counts its sender in [Hearing]. The machine repeats Solicit each advert interval until it has the
// proof; any frame since the first Solicit counts.
type Solicit struct {
	Silent string // the peer that does not answer; its frames are no proof of reception; may be ""
}

// Fence asks the caller to stop all ARP and NDP replies and announcements for the VIP, until [Unfence] or the next
// [Claim]. The VIP stays configured. The caller must do this immediately, before anything else.
//
// A Claim lifts the fence implicitly, without an Unfence before it. Some callers have an on/off switch for ARP and NDP,
// such as the gate of package vip. They should set the switch from [Machine.Fenced] after each Step and Tick, before
// they start the actions. They can then ignore Fence and Unfence.
type Fence struct{}

// Unfence ends a [Fence]: the caller answers ARP and NDP for the VIP again.
type Unfence struct{}

// Changed reports a transition, for log, timeline, metrics and hooks. Changed{To: Init} is the last action of a
// machine.
type Changed struct {
	From, To State
	Reason   Reason
	Epoch    uint64 // highest epoch seen so far
}

func (Send) action()     {}
func (Probe) action()    {}
func (Claim) action()    {}
func (Announce) action() {}
func (Release) action()  {}
func (Query) action()    {}
func (Solicit) action()  {}
func (Fence) action()    {}
func (Unfence) action()  {}
func (Changed) action()  {}

// HostAnswered reports that the kernel of a peer's host has answered an ARP or NDP request. This shows that the host is
// up, even if the peer's process is starved of CPU (rule E19).
//
// No separate action asks for that request. The caller sends the request to Query.Addr for each [Query] that has
// Round 1 and an Addr, and may repeat it in later rounds. The caller must report HostAnswered and [Received] in the
// order in which the frames arrived, or the machine could claim while the kernel's answer is still unread.
type HostAnswered struct{ Node string }

func (HostAnswered) event() {}
