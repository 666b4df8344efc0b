package handover

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Connections returns the TCP connections whose end on this host has one of the VIPs. That end is their Server.
func Connections(ctx context.Context, vips []netip.Addr) (all map[Flow]bool, _ error) {
	all = make(map[Flow]bool)
	return all, listFlows(ctx, unmapped(vips), liveStates, func(s socket) error {
		all[s.Flow] = true
		return nil
	})
}

// EachEstablished calls f with those of [Connections] whose handshake is complete, and that this host has not closed.
func EachEstablished(ctx context.Context, vips []netip.Addr, f func(Flow)) error {
	return listFlows(ctx, unmapped(vips), waitingStates, func(s socket) error {
		f(s.Flow)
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
	b = binary.NativeEndian.AppendUint32(b, liveStates)
	b = binary.BigEndian.AppendUint16(b, f.Server.Port())
	b = binary.BigEndian.AppendUint16(b, f.Client.Port())
	own, other := f.Server.Addr().As16(), f.Client.Addr().As16() // the kernel takes mapped addresses for IPv4
	b = append(append(b, own[:]...), other[:]...)
	b = binary.NativeEndian.AppendUint32(b, 0)                 // the interface
	return binary.NativeEndian.AppendUint64(b, math.MaxUint64) // INET_DIAG_NOCOOKIE
}
