package membership

import (
	"net"

	"github.com/tandem-lb/tandem/internal/sys/container"
)

// NetworkIsUp reports whether it is safe to choose the advertised address now: the Config gives the address, or the
// host has a route to a seed. Choosing too early is harmful, because a member keeps the address until it restarts, and
// a host that is still booting may only have the address of a container bridge. NetworkIsUp sends nothing, but it may
// look up the names of seeds.
func (cfg Config) NetworkIsUp() bool {
	if _, given := cfg.givenAddr(); given || len(cfg.Seeds) == 0 {
		return true
	}
	if cfg.Resolve == nil {
		cfg.Resolve = systemResolve
	}
	return hostNetwork{source: sourceFor, resolve: cfg.lookUp}.reaches(cfg.Seeds, hasIPv4Uplink())
}

// reaches reports whether there is a route to one of the seeds. A seed's name may fail to resolve just because its host
// has not started yet, so for a name it is enough that this host has an uplink (see hasIPv4Uplink).
func (s hostNetwork) reaches(seeds []string, uplink bool) bool {
	for _, text := range seeds {
		parsed, err := parseSeed(text)
		isName := !parsed.addr.IsValid()
		if err != nil || isName && uplink { // an invalid seed is no reason to wait: Open reports it
			return true
		}
		addrs, _ := s.resolve(parsed)
		for _, addr := range addrs {
			from, routed := s.source(addr)
			// If the source is link-local but the seed is not, this host probably still waits for DHCP.
			makeshift := from.IsLinkLocalUnicast() && !addr.Addr().IsLinkLocalUnicast()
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
