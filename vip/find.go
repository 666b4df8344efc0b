package vip

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
)

// Find returns the interface for addr: it is up, is not a loopback, and has an address in addr's subnet. If there are
// several, the one with the longest prefix wins. If name is not empty, the interface of that name is used even if its
// addresses are in other subnets. The error lists the interfaces that were considered, and a remedy.
func Find(addr netip.Addr, name string) (Interface, error) {
	all, err := interfaces()
	if err != nil {
		return Interface{}, fmt.Errorf("vip: listing interfaces: %w", err)
	}
	ifi, err := choose(all, addr.Unmap(), name)
	if err != nil {
		return Interface{}, fmt.Errorf("vip: no interface for %s: %w", addr, err)
	}
	return ifi, nil
}

// candidate is an interface as the search sees it.
type candidate struct {
	net.Interface
	addrs []netip.Prefix
}

func interfaces() ([]candidate, error) {
	ifis, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	addrs, err := hostnet.Addrs()
	var all []candidate
	for _, ifi := range ifis {
		all = append(all, candidate{ifi, addrs[ifi.Index]})
	}
	return all, err
}

// choose selects the interface for Find from a given list. It makes no system calls.
func choose(all []candidate, addr netip.Addr, name string) (Interface, error) {
	var best candidate
	var own netip.Prefix
	rivals := 0
	for _, c := range all {
		if name != "" && c.Name != name {
			continue
		}
		p, err := c.ownAddr(addr, name != "")
		switch {
		case errors.Is(err, errIsOwn):
			return Interface{}, err
		case err != nil || c.unusable() != "":
		case !own.IsValid() || p.Bits() > own.Bits():
			best, own, rivals = c, p, 1
		case p.Bits() == own.Bits():
			rivals++
		}
	}
	switch {
	case rivals == 0:
		return Interface{}, errors.New(describeCandidates(all, addr, name))
	case rivals > 1:
		return Interface{}, fmt.Errorf("%d interfaces are in %s; name one of them (%s)", rivals, own.Masked(), describeCandidates(all, addr, name))
	}
	return Interface{Name: best.Name, Index: best.Index, MAC: best.HardwareAddr, Addr: own, Own: best.addrs}, nil
}

var errIsOwn = errors.New("it is this node's only address there; choose another VIP, or give the interface an address of its own")

// ownAddr returns this node's address in addr's subnet. If there is none and the argument any is true, it returns
// another address of the same family. addr itself does not count: an earlier process or another program may have added
// it, which Run handles.
func (c candidate) ownAddr(addr netip.Addr, any bool) (netip.Prefix, error) {
	var other, itself netip.Prefix
	for _, p := range c.addrs {
		switch {
		case p.Addr() == addr:
			if !p.IsSingleIP() {
				itself = p
			}
		case p.Contains(addr):
			return p, nil
		case p.Addr().Is4() == addr.Is4() && (!other.IsValid() || other.IsSingleIP()):
			other = p // this replaces a /32 or /128 address, which may be another VIP
		}
	}
	hasAlternative := any && other.IsValid() && !other.IsSingleIP()
	if itself.IsValid() && !hasAlternative {
		return netip.Prefix{}, fmt.Errorf("%s has %s: %w", c.Name, itself, errIsOwn)
	}
	if any && other.IsValid() {
		return other, nil
	}
	return netip.Prefix{}, errors.New("not in the subnet")
}

// unusable returns why the interface cannot hold a VIP, or "" if it can.
func (c candidate) unusable() string {
	switch {
	case c.Flags&net.FlagLoopback != 0:
		return "loopback"
	case c.Flags&net.FlagUp == 0:
		return "down"
	case len(c.HardwareAddr) != 6:
		return "not Ethernet"
	}
	return ""
}

// describeCandidates lists the interfaces that were considered, and says what to do.
func describeCandidates(all []candidate, addr netip.Addr, name string) string {
	var seen []string
	for _, c := range all {
		var parts []string
		for _, p := range c.addrs {
			parts = append(parts, p.String())
		}
		if why := c.unusable(); why != "" {
			parts = append(parts, why)
		}
		if len(parts) == 0 {
			parts = []string{"no address"}
		}
		seen = append(seen, c.Name+": "+strings.Join(parts, " "))
	}
	remedy := fmt.Sprintf("give one an address in the subnet of %s, or name an interface", addr)
	if name != "" {
		remedy = fmt.Sprintf("%s must exist, be up and have an IPv4 or IPv6 address like %s", name, addr)
	}
	return fmt.Sprintf("looked at %s; %s", strings.Join(seen, ", "), remedy)
}

// ownFor returns the address that this node uses as the sender when it asks for addr's hardware address; it is invalid
// if the node has none of that family. For IPv6 it is the link-local address, which stays when the prefix or the
// privacy extensions change. For IPv4 it is one in addr's subnet. A /32 address is the last choice and a /128 address
// is not used, since either may be another VIP.
func (i Interface) ownFor(addr netip.Addr) netip.Addr {
	var best netip.Addr
	rank := 0
	for _, p := range append([]netip.Prefix{i.Addr}, i.Own...) {
		a := p.Addr()
		r := 0
		switch {
		case !p.IsValid() || a.Is4() != addr.Is4() || a == addr:
		case a.Is6() && a.IsLinkLocalUnicast():
			r = 4
		case !p.IsSingleIP() && p.Contains(addr):
			r = 3
		case !p.IsSingleIP():
			r = 2
		case a.Is4():
			r = 1
		}
		if r > rank {
			best, rank = a, r
		}
	}
	return best
}
