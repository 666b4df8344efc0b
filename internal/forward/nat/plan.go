package nat

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/slots"
)

// Plan is what a [Translator] puts in force.
type Plan struct {
	Config
	Backends map[string][]Backend // by the service's name; a service is missing until its backends are known
	Relay    []netip.Addr         // of the active, while this balancer drains: what its host's programs send to the VIPs goes there
	Complete bool                 // a backend that is not in Backends has left its pool
}

// Config is the part of a plan that the rules are made of. A change replaces the table.
type Config struct {
	Interfaces []Interface // that have VIPs; the first one is the group's own
	Networks   []Network
	Services   []Service
	OwnUDP     []uint16 // ports at which programs of this host take datagrams for the VIPs, even from a backend's port
}

// Interface is a network interface. One that is deleted and created again has another index.
type Interface struct {
	Name  string
	Index int
}

// Network is a VIP of the group and the subnet in which it lies.
type Network struct {
	VIP    netip.Addr
	Subnet netip.Prefix // invalid: it is in no subnet of this host
}

// Service is one port of some VIPs, for TCP, UDP or both.
type Service struct {
	Name string
	Pool string // only for the status
	VIPs []netip.Addr
	Port uint16

	NoTCP, NoUDP bool // the packets of that protocol are left to this host

	// Backends see the client's address if KeepClient is set, and else Source if it is of the client's family. Otherwise
	// they see the VIP that the client has asked for, or another one if only that is in their subnet.
	KeepClient bool
	Source     netip.Addr

	ByAddress   bool          // the client's port does not count for the choice of a backend
	Allow, Deny Clients       // without Allow, all are allowed that are not in Deny
	TCP, UDP    time.Duration // how long a silent connection or flow is remembered
	CloseOnDown bool          // the TCP connections of a backend end when it fails
}

// Serves reports whether a packet for this address and port belongs to the service.
func (s *Service) Serves(at netip.AddrPort) bool {
	return s.Port == at.Port() && slices.Contains(s.VIPs, at.Addr())
}

// Carries reports whether the service translates UDP, or else TCP.
func (s *Service) Carries(udp bool) bool { return udp && !s.NoUDP || !udp && !s.NoTCP }

// Backend is a server that connections are translated to.
type Backend struct {
	Addr   netip.AddrPort
	Weight int  // 0: it keeps its connections but gets no new ones
	Vacant int  // the weight that it will have again, while it is down or drains
	Failed bool // its checks have failed

	Spared   bool // it keeps its TCP connections though it has failed, as when another balancer sees it up
	Replaced bool // its connections end, since another backend is to have all
}

// slotsFor returns the address of a backend for each slot. A service that chooses by the client's address gives the client the
// same host as other services with these hosts do.
func (s *Service) slotsFor(backends []Backend) slots.Table {
	if s.ByAddress {
		var servers []slots.Server
		for _, b := range backends {
			servers = append(servers, slots.Server{Addr: b.Addr, Weight: cmp.Or(b.Weight, b.Vacant), Out: b.Weight == 0})
		}
		return slots.ByHost(servers)
	}
	var members []slots.Member
	for _, b := range backends {
		members = append(members, slots.Member{Name: b.Addr.String(), Weight: b.Weight})
	}
	return slots.New(members)
}

// lost reports whether the backend's TCP connections must end.
func (b Backend) lost(s *Service) bool { return b.Replaced || s.CloseOnDown && b.Failed && !b.Spared }

// endsUnlisted reports whether a service's TCP connections must end if the plan does not have their backend.
func (p *Plan) endsUnlisted(s *Service) bool {
	_, known := p.Backends[s.Name]
	return s.CloseOnDown && p.Complete && known
}

// lost returns the sorted backends whose TCP connections must end. former are those that the service had before.
func (p *Plan) lost(s *Service, former []netip.AddrPort) (all []netip.AddrPort) {
	lost := make(map[netip.AddrPort]bool)
	if p.endsUnlisted(s) {
		for _, addr := range former {
			lost[addr] = true
		}
	}
	for _, b := range p.Backends[s.Name] {
		lost[b.Addr] = b.lost(s)
	}
	for addr, is := range lost {
		if is {
			all = append(all, addr)
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return all
}

// serviceAt returns the service of an address, a port and a protocol; nil if there is none.
func (c *Config) serviceAt(at netip.AddrPort, udp bool) *Service {
	for i := range c.Services {
		if c.Services[i].Serves(at) && c.Services[i].Carries(udp) {
			return &c.Services[i]
		}
	}
	return nil
}

// oneSubnet reports whether two addresses are in the subnet of one VIP.
func (c *Config) oneSubnet(a, b netip.Addr) bool {
	return slices.ContainsFunc(c.Networks, func(n Network) bool { return n.Subnet.Contains(a) && n.Subnet.Contains(b) })
}

func (c *Config) isVIP(a netip.Addr) bool {
	return slices.ContainsFunc(c.Networks, func(n Network) bool { return n.VIP == a })
}

func (c *Config) vips() (all []netip.Addr) {
	for _, n := range c.Networks {
		all = append(all, n.VIP)
	}
	return all
}
