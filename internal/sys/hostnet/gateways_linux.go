package hostnet

import (
	"net/netip"

	"github.com/vishvananda/netlink"
)

// These addresses stand for any distant host. They are set aside for benchmarks (RFC 2544, RFC 5180), so hardly any host has
// a route of their own for them.
var (
	Distant4 = netip.MustParseAddr("198.19.255.254")
	Distant6 = netip.MustParseAddr("2001:2::1")
)

// NextHop is where a route leads.
type NextHop struct {
	Index   int        // of the interface
	Gateway netip.Addr // the zero Addr: the destination is on that interface's segment
}

// NextHops returns those of the best route to an address, and none if there is no route. It considers only the routes
// through the interface with this index, unless that is 0. It sends nothing.
func NextHops(to netip.Addr, index int) (hops []NextHop) {
	routes, _ := netlink.RouteGetWithOptions(to.AsSlice(), &netlink.RouteGetOptions{OifIndex: index, FIBMatch: true})
	for _, r := range routes {
		for _, hop := range append(r.MultiPath, &netlink.NexthopInfo{LinkIndex: r.LinkIndex, Gw: r.Gw}) {
			if hop.LinkIndex != 0 && (index == 0 || hop.LinkIndex == index) {
				hops = append(hops, NextHop{hop.LinkIndex, addrOf(hop.Gw)})
			}
		}
	}
	return hops
}
