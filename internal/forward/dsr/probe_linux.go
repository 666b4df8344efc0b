package dsr

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/mdlayher/packet"
	"github.com/tandem-lb/tandem/internal/forward/segment"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// How often Probe tries, and how long it waits each time.
const (
	probeTries = 3
	probeWait  = 300 * time.Millisecond
)

// Probe returns those VIPs from which a backend does not answer. It sends a bare ACK for each VIP to the backend's
// hardware address. A kernel that has the VIP answers with a reset (RFC 9293, section 3.10.7.1), whether a program
// listens there or not, so the probe leaves no state behind. No answer comes if the backend lacks the VIP, if its
// firewall drops the ACK, or if the network drops its packets from the VIP. own is this node's address on the device,
// and of the same family as the VIPs. Probe needs CAP_NET_RAW.
func Probe(ctx context.Context, device string, own netip.Addr, backend net.HardwareAddr, vips []netip.AddrPort) ([]netip.AddrPort, error) {
	from := netip.AddrPortFrom(own.WithZone(""), uint16(61000+rand.IntN(4000))) // above the ports that Linux gives to clients
	c, err := listenForResets(device, from)
	if err != nil {
		return nil, fmt.Errorf("forwarding: probe a backend: %w", err)
	}
	defer c.Close()
	silent, buf := slices.Clone(vips), make([]byte, 128)
	for try := 0; try < probeTries && len(silent) > 0 && ctx.Err() == nil; try++ {
		for _, vip := range silent {
			if _, err := c.WriteTo(segment.Build(from, vip, segment.ACK, rand.Uint32(), rand.Uint32()), &packet.Addr{HardwareAddr: backend}); err != nil {
				return nil, fmt.Errorf("forwarding: probe a backend: %w", err)
			}
		}
		for err = c.SetReadDeadline(time.Now().Add(probeWait)); err == nil && len(silent) > 0; {
			var n int
			var sender net.Addr
			n, sender, err = c.ReadFrom(buf)
			vip, to, flags, ok := segment.Parse(buf[:max(n, 0)])
			if at, _ := sender.(*packet.Addr); ok && at != nil && bytes.Equal(at.HardwareAddr, backend) && to == from && flags&segment.RST != 0 {
				silent = slices.DeleteFunc(silent, func(v netip.AddrPort) bool { return v == vip })
			}
		}
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, fmt.Errorf("forwarding: probe a backend: %w", err)
		}
	}
	return silent, ctx.Err()
}

// listenForResets opens a socket for the TCP segments to a port. An ordinary socket would not see them: this node may
// have the VIP too, and the IP stack drops packets that come from one of its own addresses.
func listenForResets(device string, to netip.AddrPort) (*packet.Conn, error) {
	ifi, err := hostnet.LinkByName(device)
	if err != nil {
		return nil, err
	}
	etherType, protocol, header := unix.ETH_P_IP, uint32(9), uint32(segment.Header4)
	if to.Addr().Is6() {
		etherType, protocol, header = unix.ETH_P_IPV6, 6, segment.Header6
	}
	filter, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: protocol, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_TCP, SkipTrue: 3},
		bpf.LoadAbsolute{Off: header + 2, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(to.Port()), SkipTrue: 1},
		bpf.RetConstant{Val: 128},
		bpf.RetConstant{Val: 0},
	})
	if err != nil {
		return nil, err
	}
	return packet.Listen(&ifi.Interface, packet.Datagram, etherType, &packet.Config{Filter: filter})
}
