package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mdlayher/packet"
	"github.com/tandem-lb/tandem/internal/sys/container"
)

// candidates is how many addresses are tried, one after the other.
const candidates = 16

// Home returns the interface with this name and its IPv4 subnet. An empty name means the interface through which this
// host reaches others.
func Home(name string) (Interface, netip.Prefix, error) {
	var f Facts
	var found []Interface
	var nets []netip.Prefix
	for _, i := range container.BridgesLast(interfacesHere(&f), func(i Interface) string { return i.Name }) {
		at := slices.IndexFunc(i.Addrs, func(p netip.Prefix) bool {
			return p.Addr().Is4() && p.Bits() < 31 && !p.Addr().IsLinkLocalUnicast()
		})
		switch {
		case name != "" && i.Name == name && at < 0:
			return i, netip.Prefix{}, fmt.Errorf("%s has no IPv4 address of a subnet; give it one, or name another interface; %s", name, IPv6ByHand)
		case at < 0 || !i.Up || name != "" && i.Name != name:
			continue
		case i.Default || i.Name == name:
			return i, i.Addrs[at], nil
		}
		found, nets = append(found, i), append(nets, i.Addrs[at])
	}
	switch {
	case name != "":
		return Interface{}, netip.Prefix{}, fmt.Errorf("there is no interface %s that is up; 'ip -brief address' shows those that there are", name)
	case len(found) == 1:
		return found[0], nets[0], nil
	case len(found) == 0:
		return Interface{}, netip.Prefix{}, errors.New("no interface has an IPv4 address of a subnet; see 'ip address'; " + IPv6ByHand)
	}
	names := make([]string, len(found))
	for i := range found {
		names[i] = fmt.Sprintf("%s (%s)", found[i].Name, nets[i].Masked())
	}
	return Interface{}, netip.Prefix{}, fmt.Errorf("this machine is in several networks and has no default route: %s; name the one of the clients, as in --interface %s", strings.Join(names, ", "), found[0].Name)
}

// Free returns the highest free address of a subnet, as far as ARP shows within the given time. It needs the right to
// send ARP.
func Free(ctx context.Context, i Interface, subnet netip.Prefix, wait time.Duration) (netip.Addr, error) {
	gateway := defaultHop().Gateway
	var ask []netip.Addr
	for a := last(subnet).Prev(); len(ask) < candidates && a != subnet.Masked().Addr(); a = a.Prev() {
		if a != gateway && !slices.ContainsFunc(i.Addrs, func(p netip.Prefix) bool { return p.Addr() == a }) {
			ask = append(ask, a)
		}
	}
	for _, a := range ask {
		taken, err := Taken(ctx, i.Name, []netip.Addr{a}, wait)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return netip.Addr{}, err
		}
		if len(taken) == 0 {
			return a, nil
		}
		time.Sleep(probeGap)
	}
	return netip.Addr{}, fmt.Errorf("the highest %d addresses of %s are all taken; name a free one with --vip", len(ask), subnet.Masked())
}

// Unfit says why an address of a subnet cannot be a VIP, even if no host uses it; "" if it can.
func Unfit(i Interface, subnet netip.Prefix, a netip.Addr) string {
	switch {
	case slices.ContainsFunc(i.Addrs, func(p netip.Prefix) bool { return p.Addr() == a }):
		return "is this machine's own address, and the VIP moves between machines"
	case a == subnet.Masked().Addr(), a == last(subnet):
		return fmt.Sprintf("is the first or last address of %s, which no host can have", subnet.Masked())
	}
	return ""
}

// Taken returns the addresses that a host on this interface answers for.
func Taken(ctx context.Context, name string, addrs []netip.Addr, wait time.Duration) (taken []netip.Addr, err error) {
	ifi, err := net.InterfaceByName(name)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	err = capture(ctx, ifi, unix.ETH_P_ARP, nil, func(c *packet.Conn) { probe(ctx, c, ifi, addrs) }, func(b []byte) {
		if _, addr, ok := parseARP(b); ok && slices.Contains(addrs, addr) && !slices.Contains(taken, addr) {
			taken = append(taken, addr)
		}
		if len(taken) == len(addrs) {
			cancel()
		}
	})
	return taken, err
}
