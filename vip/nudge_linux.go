package vip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/mdlayher/arp"
	"github.com/mdlayher/ethernet"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// Nudges are frames by which one balancer wakes another one.
//
// The kernel keeps a timer on the processor that set it. A hypervisor may stop that virtual processor, for 0.1 s at a
// time if it enforces a CPU quota. Then the timers of the loop that sends adverts do not fire, although the other
// processors run. The peers notice the missing adverts, and can send a nudge to wake the loop before they take over.
//
// A nudge is an ARP request for the balancer's address, so it passes every network that passes the VIPs' announcements.
// It is marked by the bytes "tandem" in the target hardware address, a field that requests do not use. The kernel
// answers a nudge like any other request, which shows that the host is up.
type Nudges struct{ socket *os.File }

var nudged = net.HardwareAddr("tandem")

// arpTargetMAC is where the target's hardware address begins, in a frame with ARP for IPv4.
const arpTargetMAC = ethLen + 18

// ListenForNudges receives nudges on all interfaces of the calling thread's network namespace. It needs
// CAP_NET_RAW.
func ListenForNudges() (*Nudges, error) {
	filter, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: arpTargetMAC, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(nudged), SkipTrue: 3},
		bpf.LoadAbsolute{Off: arpTargetMAC + 4, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(binary.BigEndian.Uint16(nudged[4:])), SkipTrue: 1},
		bpf.RetConstant{Val: 64},
		bpf.RetConstant{Val: 0},
	})
	if err != nil {
		return nil, fmt.Errorf("nudges: %w", err)
	}
	program := make([]unix.SockFilter, len(filter))
	for i, f := range filter {
		program[i] = unix.SockFilter{Code: f.Op, Jt: f.Jt, Jf: f.Jf, K: f.K}
	}
	// With protocol 0 the socket receives nothing until Bind, so no frame arrives before the filter is attached.
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("nudges: %w", err)
	}
	err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
	if err == nil {
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: networkOrder(unix.ETH_P_ARP)})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("nudges: %w", err), unix.Close(fd))
	}
	return &Nudges{os.NewFile(uintptr(fd), "nudges")}, nil
}

// File returns the socket, or nil if n is nil. It becomes readable when a nudge has arrived, and reading blocks.
func (n *Nudges) File() *os.File {
	if n == nil {
		return nil
	}
	return n.socket
}

// Send nudges the balancer that has this address on the interface's segment. It never waits. To an IPv6 address it
// sends a neighbour solicitation, which the kernel answers, but which does not wake the balancer.
func (n *Nudges) Send(ifi Interface, to netip.Addr) error {
	own := ifi.ownFor(to)
	if !own.IsValid() {
		return nil
	}
	frame, err := nudgeFrame(ifi.MAC, own, to)
	if err != nil {
		return err
	}
	if err := unix.Sendto(int(n.socket.Fd()), frame, unix.MSG_DONTWAIT, &unix.SockaddrLinklayer{Ifindex: ifi.Index}); err != nil {
		return wireError(ifi, "nudging "+to.String(), err)
	}
	return nil
}

func nudgeFrame(mac net.HardwareAddr, own, to netip.Addr) ([]byte, error) {
	if to.Is6() {
		return nsRequest(mac, own, to), nil
	}
	return arpFrame(arp.OperationRequest, mac, own, ethernet.Broadcast, nudged, to)
}

// Close implements [io.Closer].
func (n *Nudges) Close() error { return n.socket.Close() }
