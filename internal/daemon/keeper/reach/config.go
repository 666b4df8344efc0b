package reach

import (
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
)

// Config describes a group on this host. With the zero value it takes no part.
type Config struct {
	Interfaces  []Interface
	Services    []Service // a later one replaces an earlier one at the same port
	StatePort   uint16
	MovesRoutes bool // routes come and go with the VIPs
}

// Interface is a network interface with some of the group's VIPs.
type Interface struct {
	Name  string
	Index int
	Own   []netip.Prefix
	VIPs  []netip.Addr
}

// Service is a frontend for one protocol.
type Service struct {
	Listen     netip.AddrPort // without an address it is on all VIPs, and with an unspecified one on those of that family
	UDP        bool
	Mode       Mode
	HasBackend bool // see Endpoint
}

// site is a Config in the form in which it is looked up.
type site struct {
	Config
	ports    []status.Port
	services map[status.Port]*Service // of the first maxPorts
}

func newSite(cfg Config) *site {
	s := &site{Config: cfg, services: make(map[status.Port]*Service)}
	for i := range cfg.Services {
		service := &cfg.Services[i]
		for _, ifi := range cfg.Interfaces {
			for _, vip := range ifi.VIPs {
				if settings.Covers(service.Listen.Addr(), vip) {
					s.add(status.Port{Addr: netip.AddrPortFrom(vip, service.Listen.Port()), UDP: service.UDP}, service)
				}
			}
		}
	}
	return s
}

func (s *site) add(p status.Port, service *Service) {
	_, known := s.services[p]
	if !known {
		s.ports = append(s.ports, p)
	}
	if known || len(s.ports) <= maxPorts {
		s.services[p] = service
	}
}

// portsWith returns the ports of one mode.
func (s *site) portsWith(mode Mode) (all []status.Port) {
	for _, p := range s.ports[:len(s.services)] {
		if s.services[p].Mode == mode {
			all = append(all, p)
		}
	}
	return all
}

func (c *Config) translates() bool {
	return slices.ContainsFunc(c.Services, func(s Service) bool { return s.Mode == NAT })
}

// interfaceOf returns the interface of a VIP; nil if the group has no such VIP.
func (c *Config) interfaceOf(vip netip.Addr) *Interface {
	if i := slices.IndexFunc(c.Interfaces, func(ifi Interface) bool { return slices.Contains(ifi.VIPs, vip) }); i >= 0 {
		return &c.Interfaces[i]
	}
	return nil
}

// mayProbe reports whether a probe for a VIP may have this destination.
func (ifi *Interface) mayProbe(vip, to netip.Addr) bool {
	return to == vip || to == decoy(vip) || ifi.ownFor(vip).Contains(to)
}

// ownFor returns the address of the interface that is nearest to a VIP; invalid if it has none of that family.
func (ifi *Interface) ownFor(vip netip.Addr) (best netip.Prefix) {
	for _, p := range ifi.Own {
		switch {
		case p.Contains(vip):
			return p
		case p.Addr().Is4() == vip.Is4() && (!best.IsValid() || best.Addr().IsLinkLocalUnicast()):
			best = p
		}
	}
	return best
}
