package iproute

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// timeout limits one request. The kernel answers within a millisecond, unless another process is changing interfaces.
const timeout = 2 * time.Second

// Offsets in struct rtmsg.
const (
	atFamily = iota
	atBits
	_
	_
	_
	atProtocol
	atScope
	atType
	atFlags
)

var kernelTypes = map[string]byte{"": unix.RTN_UNICAST, "blackhole": unix.RTN_BLACKHOLE, "unreachable": unix.RTN_UNREACHABLE, "prohibit": unix.RTN_PROHIBIT}

// Kernel changes the routing tables of a network namespace. That needs CAP_NET_ADMIN. It is not safe for concurrent use.
//
// It uses mdlayher/netlink, because a Handle of vishvananda/netlink cannot ask the kernel to explain its errors. Without
// the explanation, a wrong gateway is only "invalid argument".
type Kernel struct{ conn *netlink.Conn }

// Open opens a socket in the calling thread's network namespace.
func Open() (*Kernel, error) {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return nil, fmt.Errorf("routes: %w", err)
	}
	// Older kernels lack these options. Then errors have no explanation, and lists are not filtered.
	_ = conn.SetOption(netlink.ExtendedAcknowledge, true)
	_ = conn.SetOption(netlink.GetStrictCheck, true)
	return &Kernel{conn}, nil
}

// Close closes the socket. The routes stay.
func (k *Kernel) Close() error { return k.conn.Close() }

// Add adds a route, unless it is there. It replaces none: an IPv4 route of the host with the same destination and metric
// is used again when this one is removed.
func (k *Kernel) Add(r Route) error {
	err := k.change(unix.RTM_NEWROUTE, netlink.Create, r)
	if errors.Is(err, unix.EEXIST) {
		return nil
	}
	return err
}

// Remove removes a route that Add has added. It is no error if the route or its interface is gone.
func (k *Kernel) Remove(r Route) error {
	err := k.change(unix.RTM_DELROUTE, 0, r)
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENODEV) {
		return nil
	}
	return err
}

func (k *Kernel) change(request netlink.HeaderType, flags netlink.HeaderFlags, r Route) error {
	head := make([]byte, unix.SizeofRtMsg)
	head[atFamily], head[atBits], head[atProtocol], head[atType] = unix.AF_INET6, byte(r.To.Bits()), Protocol, kernelTypes[r.Type]
	if r.To.Addr().Is4() {
		head[atFamily] = unix.AF_INET
	}
	if r.Type == "" && !r.Via.IsValid() {
		head[atScope] = unix.RT_SCOPE_LINK
	}
	if r.OnLink {
		binary.NativeEndian.PutUint32(head[atFlags:], unix.RTNH_F_ONLINK)
	}
	attrs := netlink.NewAttributeEncoder()
	attrs.Bytes(unix.RTA_DST, r.To.Addr().AsSlice())
	attrs.Uint32(unix.RTA_TABLE, cmp.Or(r.Table, mainTable))
	if r.Via.IsValid() {
		attrs.Bytes(unix.RTA_GATEWAY, r.Via.AsSlice())
	}
	if r.Source.IsValid() {
		attrs.Bytes(unix.RTA_PREFSRC, r.Source.AsSlice())
	}
	if r.Metric != 0 {
		attrs.Uint32(unix.RTA_PRIORITY, r.Metric)
	}
	if r.Device != "" {
		index, err := k.index(r.Device)
		if err != nil {
			return err
		}
		attrs.Uint32(unix.RTA_OIF, index)
	}
	body, err := attrs.Encode()
	if err == nil {
		_, err = k.ask(request, flags|netlink.Acknowledge, append(head, body...))
	}
	return err
}

// index returns the index of an interface.
func (k *Kernel) index(device string) (uint32, error) {
	request, err := unix.NewIfreq(device)
	if err != nil {
		return 0, err
	}
	raw, err := k.conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	var failed error
	err = raw.Control(func(fd uintptr) { failed = unix.IoctlIfreq(int(fd), unix.SIOCGIFINDEX, request) })
	return request.Uint32(), cmp.Or(err, failed)
}

func (k *Kernel) ask(request netlink.HeaderType, flags netlink.HeaderFlags, data []byte) ([]netlink.Message, error) {
	if err := k.conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}
	answers, err := k.conn.Execute(netlink.Message{Header: netlink.Header{Type: request, Flags: netlink.Request | flags}, Data: data})
	var refused *netlink.OpError
	switch {
	case !errors.As(err, &refused):
		return answers, err
	case refused.Message != "":
		return nil, fmt.Errorf("%w (%s)", refused.Err, refused.Message)
	}
	return nil, refused.Err
}

// RemoveAll removes every route that any process has added with this package, and returns their destinations.
func RemoveAll() (removed []netip.Prefix, err error) {
	k, err := Open()
	if err != nil {
		return nil, err
	}
	defer k.Close()
	for _, all := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		head := make([]byte, unix.SizeofRtMsg)
		if head[atFamily], head[atProtocol] = unix.AF_INET6, Protocol; all.Is4() {
			head[atFamily] = unix.AF_INET
		}
		routes, failed := k.ask(unix.RTM_GETROUTE, netlink.Dump, head)
		err = errors.Join(err, failed)
		for _, m := range routes {
			if len(m.Data) < unix.SizeofRtMsg || m.Data[atFamily] != head[atFamily] || m.Data[atProtocol] != Protocol {
				continue
			}
			to := destination(m.Data, all)
			switch _, failed := k.ask(unix.RTM_DELROUTE, netlink.Acknowledge, m.Data); {
			case failed == nil:
				removed = append(removed, to)
			case !errors.Is(failed, unix.ESRCH):
				err = errors.Join(err, fmt.Errorf("removing the route to %s: %w", to, failed))
			}
		}
	}
	return removed, err
}

// destination returns the destination of a route that the kernel has listed. A default route has no address but all.
func destination(route []byte, all netip.Addr) netip.Prefix {
	attrs, _ := netlink.UnmarshalAttributes(route[unix.SizeofRtMsg:])
	for _, a := range attrs {
		if to, ok := netip.AddrFromSlice(a.Data); ok && a.Type == unix.RTA_DST {
			all = to
		}
	}
	return netip.PrefixFrom(all, int(route[atBits]))
}
