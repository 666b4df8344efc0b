package hostnet

import (
	"maps"
	"net/netip"
	"slices"
)

// OwnAddrs returns the addresses of all interfaces, those of IPv4 first, or none if they cannot be read.
func OwnAddrs() (all []netip.Addr) {
	prefixes, _ := Addrs()
	for _, index := range slices.Sorted(maps.Keys(prefixes)) {
		for _, p := range prefixes[index] {
			all = append(all, p.Addr())
		}
	}
	slices.SortStableFunc(all, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	return all
}
