package handover

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
	"golang.org/x/sys/unix"
)

const (
	// waitingStates are those in which a client may wait for an answer.
	waitingStates = sockdiag.Established | sockdiag.CloseWait
	// liveStates are the states in which a connection breaks if its packets reach a kernel that does not know
	// it. A listening socket is no connection. One in TIME_WAIT is over, and its client may since have opened
	// another one from the same port, to the other node.
	liveStates = waitingStates | sockdiag.ClosedHere | sockdiag.SynSent | sockdiag.SynReceived | sockdiag.FinWait2
)

func flowOf(s sockdiag.Socket) Flow { return Flow{Server: s.Local, Client: s.Remote} }

func listFlows(ctx context.Context, vips []netip.Addr, states sockdiag.State, each func(sockdiag.Socket) error) error {
	return explainDiag(sockdiag.Each(ctx, vips, states, each))
}

// explainDiag completes an error of the kernel, and leaves others as they are.
func explainDiag(err error) error {
	switch errno, _ := errors.AsType[unix.Errno](err); errno {
	case 0:
		return err
	case unix.ENOENT, unix.EPROTONOSUPPORT, unix.EOPNOTSUPP:
		err = fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	return fmt.Errorf("handover: list sockets: %w", err)
}

// Closing counts the connections to the VIPs that a program has closed, and whose data the client has not all
// acknowledged. They break if the VIPs are removed, or if their packets are no longer forwarded to this node. It looks
// in the calling thread's network namespace, needs no rights, and takes the kernel 2 to 10 ms.
func Closing(ctx context.Context, vips []netip.Addr) (n int, err error) {
	err = listFlows(ctx, unmapped(vips), sockdiag.ClosedHere, func(s sockdiag.Socket) error {
		if s.Undelivered() {
			n++
		}
		return nil
	})
	return n, err
}

// Unfinished counts the connections to these ports of the VIPs that have not ended, including those that [Closing] counts.
func Unfinished(ctx context.Context, vips []netip.Addr, ports []uint16) (n int, err error) {
	err = listFlows(ctx, unmapped(vips), liveStates, func(s sockdiag.Socket) error {
		if slices.Contains(ports, s.Local.Port()) && (s.State&sockdiag.ClosedHere == 0 || s.Undelivered()) {
			n++
		}
		return nil
	})
	return n, err
}

// Connections returns the TCP connections whose end on this host has one of the VIPs. That end is their Server.
func Connections(ctx context.Context, vips []netip.Addr) (all map[Flow]bool, _ error) {
	all = make(map[Flow]bool)
	return all, listFlows(ctx, unmapped(vips), liveStates, func(s sockdiag.Socket) error {
		all[flowOf(s)] = true
		return nil
	})
}

// Abort ends those of [Connections] that unwanted selects, and returns how many. Their programs get ECONNABORTED at once,
// also if the VIP has left this host. It needs CAP_NET_ADMIN, and a kernel with CONFIG_INET_DIAG_DESTROY.
func Abort(ctx context.Context, vips []netip.Addr, unwanted func(Flow) bool) (n int, failed error) {
	all, err := Connections(ctx, vips)
	if err != nil {
		return 0, err
	}
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	for f := range all {
		if !unwanted(f) {
			continue
		}
		header := netlink.Header{Type: unix.SOCK_DESTROY, Flags: netlink.Request | netlink.Acknowledge}
		if _, err := conn.Execute(netlink.Message{Header: header, Data: requestFor(f)}); err == nil {
			n++
		} else if !errors.Is(err, unix.ENOENT) {
			failed = err // the kernel may refuse only those that are closing
		}
	}
	return n, failed
}

// requestFor returns the struct inet_diag_req_v2 that names one socket.
func requestFor(f Flow) []byte {
	b := []byte{unix.AF_INET6, unix.IPPROTO_TCP, 0, 0}
	b = binary.NativeEndian.AppendUint32(b, uint32(liveStates))
	b = binary.BigEndian.AppendUint16(b, f.Server.Port())
	b = binary.BigEndian.AppendUint16(b, f.Client.Port())
	own, other := f.Server.Addr().As16(), f.Client.Addr().As16() // the kernel takes mapped addresses for IPv4
	b = append(append(b, own[:]...), other[:]...)
	b = binary.NativeEndian.AppendUint32(b, 0)                 // the interface
	return binary.NativeEndian.AppendUint64(b, math.MaxUint64) // INET_DIAG_NOCOOKIE
}
