package peers

import (
	"net/netip"
	"time"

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
