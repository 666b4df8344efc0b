package membership

import (
	"net"

	"github.com/tandem-lb/tandem/internal/sys/container"
)

// NetworkIsUp reports whether it is safe to choose the advertised address now: it is given, or the host has a route to a
// seed. A member keeps that address for good, and a host that is still booting may only have the address of a bridge for
// its containers. NetworkIsUp sends nothing, but it may look up the names of seeds.
func (cfg Config) NetworkIsUp() bool {
	if _, given := cfg.givenAddr(); given || len(cfg.Seeds) == 0 {
		return true
	}
	if cfg.Resolve == nil {
		cfg.Resolve = systemResolve
	}
	return hostNetwork{source: sourceFor, resolve: cfg.lookUp}.reaches(cfg.Seeds, hasIPv4Uplink())
}

// reaches reports whether there is a route to one of the seeds. A name may be unknown just because its host has not
// started yet, so for a name an uplink is enough.
func (s hostNetwork) reaches(seeds []string, uplink bool) bool {
	for _, text := range seeds {
		parsed, err := parseSeed(text)
		isName := !parsed.addr.IsValid()
		if err != nil || isName && uplink { // Open reports the error
			return true
		}
		addrs, _ := s.resolve(parsed)
		for _, addr := range addrs {
			from, routed := s.source(addr)
			makeshift := from.IsLinkLocalUnicast() && !addr.Addr().IsLinkLocalUnicast() // as while DHCP is late
			if routed && !makeshift {
				return true
			}
		}
	}
	return false
}

// hasIPv4Uplink reports whether an interface that leads to other hosts has an IPv4 address.
func hasIPv4Uplink() bool {
	own, _ := addrsOf(func(i net.Interface) bool { return !container.IsBridge(i.Name) })
	best, _ := bestOf(own)
	return best.Is4()
}
