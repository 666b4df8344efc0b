package docker

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Place returns the address at which others reach a port of the container. If network is not empty, it is an address on
// that network. self is the address of this host, or of the container that this process runs in, as others know it. The
// error says what to do.
func Place(c Container, port uint16, network string, self netip.Addr) (netip.AddrPort, error) {
	own := func(choose func(Network) bool) netip.AddrPort {
		i := slices.IndexFunc(c.Networks, choose)
		if i < 0 {
			return netip.AddrPort{}
		}
		return netip.AddrPortFrom(c.Networks[i].Subnet.Addr(), port)
	}
	sameFamily := func(n Network) bool { return n.Subnet.Addr().Is4() == self.Is4() }
	if network != "" {
		is := func(n Network) bool { return n.is(network) }
		at := own(func(n Network) bool { return is(n) && sameFamily(n) })
		if !at.IsValid() {
			at = own(is)
		}
		if !at.IsValid() {
			return at, fmt.Errorf("it is not on the network %s", network)
		}
		return at, nil
	}
	if c.HostNetwork {
		return netip.AddrPortFrom(self, port), nil
	}
	if at := own(func(n Network) bool { return n.Subnet.Contains(self) }); at.IsValid() {
		return at, nil
	}
	for _, p := range c.Published {
		switch ip := p.Host.Addr(); {
		case p.Port != port || ip.IsLoopback():
		case ip.IsUnspecified() && ip.Is4() == self.Is4(), ip == self:
			return netip.AddrPortFrom(self, p.Host.Port()), nil
		case !ip.IsUnspecified():
			return p.Host, nil
		}
	}
	return netip.AddrPort{}, fmt.Errorf("port %d of it is not published, and it is on no network with %v; publish the port, or name the network (tandem.network)", port, self)
}

// is reports whether the network has that name. Compose adds the project's name in front.
func (n Network) is(name string) bool { return n.Name == name || strings.HasSuffix(n.Name, "_"+name) }

// PlaceAsTraefik is [Place] for a container without tandem.network. network is traefik.docker.network, and own are the
// addresses of this host or container. That label was written for a proxy beside the container, so a published port goes
// first, unless this process is on that network itself: then the balancers are beside it, too.
func PlaceAsTraefik(c Container, port uint16, network string, self netip.Addr, own []netip.Addr) (netip.AddrPort, error) {
	attached := func(n Network) bool {
		return slices.ContainsFunc(own, func(a netip.Addr) bool { return n.Subnet.Contains(a) && (a != n.Gateway || a == self) })
	}
	if network != "" && slices.ContainsFunc(c.Networks, func(n Network) bool { return n.is(network) && attached(n) }) {
		return Place(c, port, network, self)
	}
	at, err := Place(c, port, "", self)
	switch i := slices.IndexFunc(c.Networks, attached); {
	case err == nil:
	case network != "" && (i < 0 || slices.ContainsFunc(c.Networks, func(n Network) bool { return n.is(network) })):
		return Place(c, port, network, self)
	case i >= 0:
		return Place(c, port, c.Networks[i].Name, self)
	}
	return at, err
}
