package reach

import (
	"math/rand/v2"
	"net/netip"
)

// Each probe has a new source, so that no limit by source adds probes up, and no ban of an address lasts into the next one.

// These networks are reserved for tests of network devices (RFC 2544, RFC 5180), so no client is in them.
var outside4, outside6 = netip.MustParsePrefix("198.18.0.0/16"), netip.MustParsePrefix("2001:2::/49")

// decoy returns another address of those ranges, of the family of a VIP.
func decoy(vip netip.Addr) netip.Addr {
	if vip.Is4() {
		return netip.MustParseAddr("198.19.0.1")
	}
	return netip.MustParseAddr("2001:2:0:8000::1")
}

// Source ports lie above those that Linux gives to clients.
const firstPort, portCount = 61000, 4500

// sources draws the sources of probes.
type sources struct {
	rand *rand.Rand
	port int
}

func (s *sources) nextPort() uint16 {
	s.port = (s.port + 1) % portCount
	return uint16(firstPort + s.port)
}

func (s *sources) outside(vip netip.Addr) netip.Addr {
	if vip.Is4() {
		return s.within(outside4)
	}
	return s.within(outside6)
}

// unused returns an address of a subnet that is not taken; invalid if it finds none.
func (s *sources) unused(subnet netip.Prefix, taken func(netip.Addr) bool) netip.Addr {
	const tries = 64
	for i := 0; i < tries && subnet.IsValid() && !subnet.Addr().IsLinkLocalUnicast(); i++ {
		// The first and the last address are for broadcasts.
		if a := s.within(subnet); subnet.Contains(a.Prev()) && subnet.Contains(a.Next()) && !taken(a) {
			return a
		}
	}
	return netip.Addr{}
}

func (s *sources) within(network netip.Prefix) netip.Addr {
	b := network.Masked().Addr().AsSlice()
	for bit := network.Bits(); bit < 8*len(b); bit++ {
		b[bit/8] |= byte(s.rand.IntN(2)) << (7 - bit%8)
	}
	a, _ := netip.AddrFromSlice(b)
	return a
}
