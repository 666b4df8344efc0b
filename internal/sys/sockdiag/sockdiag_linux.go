package sockdiag

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Listener is a TCP socket that listens, or a UDP socket that is not connected.
type Listener struct {
	Addr      netip.AddrPort
	UDP       bool
	DualStack bool // it is a socket of IPv6 that takes IPv4, too
	Inode     uint32
	Cgroup    uint64
}

// Covers reports whether the socket listens at an address.
func (l Listener) Covers(a netip.Addr) bool {
	at := l.Addr.Addr()
	return at == a || at.IsUnspecified() && (at.Is4() == a.Is4() || l.DualStack)
}

// Of linux/inet_diag.h; golang.org/x/sys lacks them.
const (
	diagRequestLen, diagMessageLen = 56, 72
	diagV6Only, diagCgroup         = 11, 21
)

// Listeners lists those of this host. Unlike /proc/net/tcp, that takes no time for each connection.
func Listeners(withUDP bool) (all []Listener, _ error) {
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	states := map[byte]uint32{unix.IPPROTO_TCP: 1 << unix.BPF_TCP_LISTEN}
	if withUDP {
		states[unix.IPPROTO_UDP] = 1 << unix.BPF_TCP_CLOSE
	}
	for protocol, state := range states {
		for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
			request := make([]byte, diagRequestLen)
			request[0], request[1] = family, protocol
			binary.NativeEndian.PutUint32(request[4:], state)
			messages, err := conn.Execute(netlink.Message{Header: netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request | netlink.Dump}, Data: request})
			if err != nil {
				return nil, fmt.Errorf("list sockets: %w", err)
			}
			for _, m := range messages {
				if len(m.Data) >= diagMessageLen {
					all = append(all, decode(m.Data, protocol == unix.IPPROTO_UDP))
				}
			}
		}
	}
	return all, nil
}

// decode reads a struct inet_diag_msg and its attributes.
func decode(b []byte, udp bool) Listener {
	l := Listener{Addr: endpoint(b, 0), UDP: udp, Inode: binary.NativeEndian.Uint32(b[68:])}
	for ad, err := netlink.NewAttributeDecoder(b[diagMessageLen:]); err == nil && ad.Next(); {
		switch ad.Type() {
		case diagV6Only:
			l.DualStack = ad.Uint8() == 0
		case diagCgroup:
			l.Cgroup = ad.Uint64()
		}
	}
	return l
}
