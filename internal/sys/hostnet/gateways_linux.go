package hostnet

import (
	"net/netip"

	"github.com/vishvananda/netlink"
)

// These addresses stand for any distant host. They belong to nobody in particular (AS112, RFC 7534), and nothing is sent to
// them. Addresses for documentation or benchmarks would not do, since routers often have blackhole routes for those.
var (
	Distant4 = netip.MustParseAddr("192.175.48.254")
	Distant6 = netip.MustParseAddr("2620:4f:8000::fe")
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
