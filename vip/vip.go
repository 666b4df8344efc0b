package vip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"
)

// Errors to branch on.
var (
	// ErrNotClaimed: the operation needs claimed addresses.
	ErrNotClaimed = errors.New("the addresses are not claimed")
	// ErrNotOurs: another program has put the address on this node.
	ErrNotOurs = errors.New("the address belongs to something else on this node")
	// ErrNoCarrier: the interface is down or its cable is cut, so nothing can be announced.
	ErrNoCarrier = errors.New("no carrier")
	// ErrNoInterface: the interface does not exist.
	ErrNoInterface = errors.New("no such interface")
	// ErrRenamed: the interface is missing, and one of another name has this node's address.
	ErrRenamed = errors.New("another interface has taken its place; restart to use it")
	// ErrClosed: the Link, Wire or Muter was closed.
	ErrClosed = errors.New("use of a closed link or wire")
	// ErrGateShut: the gate (Config.Gate) does not let this node speak for the addresses now.
	ErrGateShut = errors.New("the gate is shut")
	// ErrLeaseOnly: the kernel itself answers for the addresses, so this cannot be done.
	ErrLeaseOnly = errors.New("the kernel answers for the addresses here (lease only)")
	// ErrMover: Config.Mover routes the addresses here, so only Release makes this node silent.
	ErrMover = errors.New("a program has the addresses routed here")
)

// Interface is an Ethernet interface of this node that can hold VIPs. [Find] returns one.
type Interface struct {
	Name  string
	Index int
	MAC   net.HardwareAddr // six bytes
	Addr  netip.Prefix     // this node's own address on it, with the subnet's length
	// Own lists all of this node's own addresses on it, Addr included, as [Find] saw them.
	Own []netip.Prefix
}

// String returns the name and the node's own address.
func (i Interface) String() string {
	return fmt.Sprintf("%s (%s)", i.Name, i.Addr)
}

// Address is one address of an interface, as the kernel reports it.
type Address struct {
	Prefix netip.Prefix
	Lease  time.Duration // the remaining time in whole seconds; zero: permanent
	// Tentative means that IPv6 has not yet found the address to be unique, so the kernel drops packets to it. That lasts
	// up to two seconds after the link comes up, and for ever if another host has the address.
	Tentative bool
}

// LinkState is the current state of an interface.
type LinkState struct {
	Carrier bool // the interface is up, and its link is connected
	Addrs   []Address
	// Elsewhere lists the addresses of this node's other interfaces.
	Elsewhere []Address
	// Interface has the current name, index and MAC address, or is zero if the Link does not know them. The index
	// changes when the interface is deleted and created again.
	Interface Interface
}

// LinkChange says what a LinkEvent is about.
type LinkChange int

// The changes a Link reports.
const (
	AddrGone LinkChange = iota + 1 // an address was removed, perhaps by ourselves
	CarrierLost
	CarrierFound
	EventsMissed // the kernel's queue overflowed: anything may have happened
)

// LinkEvent is a hint that the interface has changed. It may be late; [Link.State] is reliable.
type LinkEvent struct {
	Change LinkChange
}

// Link changes the addresses of one interface. All methods are safe for concurrent use, and wait only
// for the kernel.
type Link interface {
	// State reads the carrier and all addresses. If there is no such interface, it returns
	// [ErrNoInterface].
	State(ctx context.Context) (LinkState, error)
	// Add adds the address for the time of lease (whole seconds, at least one), or extends the
	// lease of an existing one. The node never chooses the address as a source address by itself.
	Add(ctx context.Context, addr netip.Prefix, lease time.Duration) error
	// Del removes the address. It is no error if the address is not there.
	Del(ctx context.Context, addr netip.Prefix) error
	// Watch reports changes since the Link was opened, until ctx ends or the Link is closed; then
	// it closes the channel. If the receiver is too slow, one EventsMissed replaces the lost
	// events. There is at most one Watch for each Link.
	Watch(ctx context.Context) (<-chan LinkEvent, error)
	// Close closes the sockets. Addresses stay.
	Close() error
}

// Wire exchanges frames with the neighbours: ARP for IPv4, NDP for IPv6. All methods are safe for
// concurrent use.
type Wire interface {
	// Run reads frames. It returns nil when ctx ends, and [ErrClosed] when the Wire is closed. There is at most one Run
	// for each Wire.
	Run(ctx context.Context) error
	// Probe asks the segment which host has addr, without claiming it. It returns the hardware address of the first
	// other host that answers, or nil if none does within ProbeTime. Only Run reads the answers, so Probe blocks until
	// Run has started, and returns [ErrClosed] if Run has ended.
	Probe(ctx context.Context, addr netip.Addr) (owner net.HardwareAddr, err error)
	// Announce sends one announcement that addr is at this interface.
	Announce(ctx context.Context, addr netip.Addr) error
	// Answer replies to an ARP request or a neighbour solicitation. The reply says that the requested address is at
	// this interface.
	Answer(ctx context.Context, question Frame) error
	// Ask asks the host that has addr for its hardware address, with this node's own address as the
	// sender. It does not wait; the answer arrives by Heard.
	Ask(ctx context.Context, addr netip.Addr) error
	// Heard delivers frames of other hosts while Run runs. While HeardQueue frames wait to be read, further frames are
	// dropped. The next frame that is delivered counts them in its Missed field.
	Heard() <-chan Frame
	// Close closes the sockets.
	Close() error
}

// HeardQueue is the number of frames a Wire keeps for a slow reader.
const HeardQueue = 256

// ProbeTime is how long a Probe waits for answers.
const ProbeTime = probeNum * probeInterval

// FrameKind says what a frame is.
type FrameKind int

// The frames a Wire hears.
const (
	ARPRequest    FrameKind = iota + 1
	ARPReply                // includes gratuitous ARP replies
	Solicitation            // NDP, RFC 4861, 4.3
	Advertisement           // NDP, RFC 4861, 4.4
)

// Frame is the content of an ARP or NDP frame from another host.
type Frame struct {
	At     time.Time // when the kernel received it
	Kind   FrameKind
	Source net.HardwareAddr // the source address in the Ethernet header
	Owner  netip.Addr       // the IP address that the sender says it has; invalid for a probe
	MAC    net.HardwareAddr // the hardware address claimed for Owner
	Target netip.Addr       // the address asked for, in requests and solicitations
	Direct bool             // the frame was unicast to this interface
	Other  bool             // the frame was unicast to another host, or belongs to another VLAN
	Missed uint64           // frames dropped just before this one
}

// Muter keeps this node's kernel silent about the addresses of a group. Then only the Claimer answers for them, and
// only while it runs, holds them and has an open gate. A process that is dead, hangs or is frozen has lost the
// addresses, although they are still on its interface.
//
// All methods may be called from any goroutine and take at most a few seconds.
type Muter interface {
	// Mute makes the kernel silent. It takes over the tables of a crashed process in one step, so the kernel never
	// answers in between. If the kernel cannot be muted, or this process lacks the right, Mute returns nil and State
	// has the reason. It returns [ErrNotOurs] if another running process mutes the same group.
	Mute(ctx context.Context) error
	// State returns what is muted, without asking the kernel.
	State() MuteState
	// Run restores the muting within milliseconds if another program removes it. It returns nil when ctx ends, and
	// [ErrClosed] when the Muter is closed. There is at most one Run for each Muter.
	Run(ctx context.Context) error
	// Unmute lets the kernel answer again, at an orderly end. Calling it twice is no error.
	Unmute(ctx context.Context) error
	// Close closes the sockets. The kernel stays muted, as after a crash, and the next process can take the muting
	// over. If a Claimer has used the Muter of [OpenMuter], the muting ends by itself soon after the lease of the
	// addresses has ended.
	Close() error
}

// MuteState is the state of a Muter, for each address family.
type MuteState struct {
	IPv4, IPv6 Muting
}

// of returns the part for the address's family.
func (s MuteState) of(a netip.Addr) Muting {
	if a.Is4() {
		return s.IPv4
	}
	return s.IPv6
}

// Muting is the state of a Muter for one family.
type Muting struct {
	InForce    bool   // the kernel is silent now
	Owned      bool   // no other process can undo the muting, not even by 'nft flush ruleset'
	Persistent bool   // the muting outlives this process
	Restored   uint64 // how often the muting was restored after something else removed it
	Err        error  // why InForce or Owned is false
}

// Mode says whether the kernel or the Claimer answers for the addresses of one family, or neither.
type Mode int

// The modes.
const (
	// ModeNone: the group has no address of this family.
	ModeNone Mode = iota
	// ModeLease: the kernel answers for the addresses on the interface; a dead owner loses them
	// when their short lease ends.
	ModeLease
	// ModeKeeper: the kernel is mute and the Claimer answers; a dead owner loses the addresses at
	// once.
	ModeKeeper
	// ModeHook: Config.Mover routes the addresses here, and no ARP or NDP is needed.
	ModeHook
)

// String returns the mode's word for status and logs.
func (m Mode) String() string {
	switch m {
	case ModeLease:
		return "lease-only"
	case ModeKeeper:
		return "keeper"
	case ModeHook:
		return "hook"
	}
	return "none"
}
