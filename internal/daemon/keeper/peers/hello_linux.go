package peers

import (
	"errors"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// Peers find each other without lists. Once a second, each keeper also sends a datagram to a multicast group on the
// VIP's segment (E1, adverts). Without keys it is the keeper's advert. With keys it is a call for an exchange, since a
// session cannot cover a group (E2, trust). A keeper that gets an advert from a new address, or agrees on a session
// with it, starts to send its own adverts there.
const (
	helloInterval = time.Second
	// learnedFor is how long an address that is known only from adverts is kept after the last one.
	learnedFor = time.Minute
)

// helloGroup is in the range that RFC 2365 reserves for local use. TTL 1 keeps it on the segment. VRRP's own group,
// 224.0.0.18, must not be used for this.
var helloGroup = netip.AddrFrom4([4]byte{239, 255, 79, 47})

// helloGroup6 is for a segment on which this node has no IPv4 address, and only for balancers with keys. Its scope is
// larger than the link, so that the kernel sends from an address that gossip can use, too. Hop limit 1 keeps it on the
// segment.
var helloGroup6 = netip.MustParseAddr("ff14::7947")

// joinHello6 is joinHello for helloGroup6.
func (s *advertSocket) joinHello6(ifi *net.Interface) error {
	return s.option(func(fd int) error {
		return errors.Join(
			unix.SetsockoptIPv6Mreq(fd, unix.IPPROTO_IPV6, unix.IPV6_JOIN_GROUP, &unix.IPv6Mreq{Multiaddr: helloGroup6.As16(), Interface: uint32(ifi.Index)}),
			unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_IF, ifi.Index),
			unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP, 0),
			unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 1))
	})
}

// joinHello makes the socket receive from helloGroup on an interface, and send to it there.
func (s *advertSocket) joinHello(ifi *net.Interface) error {
	there := &unix.IPMreqn{Multiaddr: helloGroup.As4(), Ifindex: int32(ifi.Index)}
	return s.option(func(fd int) error {
		// This node need not hear itself. For a dual-stack socket, Linux applies IPv6's option to IPv4 as well. A host
		// without IPv6 does not have that option.
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP, 0)
		return errors.Join(
			unix.SetsockoptIPMreqn(fd, unix.IPPROTO_IP, unix.IP_ADD_MEMBERSHIP, there),
			unix.SetsockoptIPMreqn(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_IF, &unix.IPMreqn{Ifindex: there.Ifindex}),
			unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_LOOP, 0),
			unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL, 1))
	})
}

// leaveHello undoes joinHello and joinHello6 for an interface that is gone. A socket can be in only 20 groups.
func (s *advertSocket) leaveHello(index int) {
	_ = s.option(func(fd int) error {
		_ = unix.SetsockoptIPv6Mreq(fd, unix.IPPROTO_IPV6, unix.IPV6_LEAVE_GROUP, &unix.IPv6Mreq{Multiaddr: helloGroup6.As16(), Interface: uint32(index)})
		return unix.SetsockoptIPMreqn(fd, unix.IPPROTO_IP, unix.IP_DROP_MEMBERSHIP, &unix.IPMreqn{Multiaddr: helloGroup.As4(), Ifindex: int32(index)})
	})
}

// option sets options of the socket.
func (s *advertSocket) option(set func(fd int) error) error {
	var failed error
	err := s.raw.Control(func(fd uintptr) { failed = set(int(fd)) })
	return errors.Join(err, failed)
}

// contact is the node last heard from an address, and the time.
type contact struct {
	node string
	at   time.Time
}

// advertTargets returns the addresses for adverts, with their node if it is known. Addresses proven by the balancer key, if
// there is one, come before those from gossip. Any member with the gossip key can announce false balancers, and these
// must not crowd out the real peer.
func advertTargets(seeds []netip.AddrPort, learned map[netip.AddrPort]contact, gossiped []ipc.Balancer, self netip.Addr) map[netip.AddrPort]string {
	peers := make(map[netip.AddrPort]string)
	for _, p := range seeds {
		peers[p] = ""
	}
	for p, c := range learned {
		if _, known := peers[p]; known || len(peers) < Max {
			peers[p] = c.node
		}
	}
	for _, b := range gossiped {
		node, known := peers[b.Addr]
		if b.Addr.IsValid() && b.Addr.Addr() != self && (known && node == "" || !known && len(peers) < Max) {
			peers[b.Addr] = b.Node
		}
	}
	return peers
}

// seedAdverts returns the addresses for adverts before gossip knows any balancer: those seeds that are addresses.
func seedAdverts(join []string, port uint16, own netip.Addr) []netip.AddrPort {
	var out []netip.AddrPort
	for _, seed := range join {
		addr, err := netip.ParseAddr(seed)
		if err != nil {
			ap, err := netip.ParseAddrPort(seed)
			if err != nil {
				continue // a name, which gossip resolves
			}
			addr = ap.Addr()
		}
		if addr != own && len(out) < Max {
			out = append(out, netip.AddrPortFrom(addr.Unmap(), port))
		}
	}
	return out
}
