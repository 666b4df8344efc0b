package control

import (
	"net"
	"net/netip"
)

// hostSubnets returns the subnets of this host's interfaces; none if they cannot be read.
func hostSubnets() (all []netip.Prefix) {
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil && !p.Addr().IsLinkLocalUnicast() {
			all = append(all, p.Masked())
		}
	}
	return all
}
