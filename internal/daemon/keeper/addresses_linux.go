package keeper

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/vip"
)

// A node may lose the address by which its peers reach it: a DHCP client or a restart of the network removes it for a
// moment, or replaces it. Meanwhile no packets arrive here, as if all peers had died. So the kernel reports each change
// at once, and the machine draws no conclusions until there is an address again (E12, isolation).

// addressesChanged is an event: this node's own addresses have changed.
type addressesChanged struct{}

// watchAddresses reports changes to the loop until ctx ends. Without netlink the loop only knows the address at the
// start.
func watchAddresses(ctx context.Context, groups []*group, n *node, links *backendLinks) {
	news, err := openNetlinkEvents()
	if err != nil {
		n.log.Warn("changes of this node's own address will not be noticed", "err", err)
		return
	}
	defer context.AfterFunc(ctx, func() { news.Close() })()
	var vips []netip.Addr
	for _, g := range groups {
		vips = g.iface.vips
	}
	buf := make([]byte, 64<<10)
	for ctx.Err() == nil {
		size, err := news.Read(buf)
		if errors.Is(err, os.ErrClosed) {
			return
		}
		addrs, link := classifyNetlink(buf[:max(size, 0)], vips)
		if addrs || err != nil { // an error means that news was lost
			n.emit(addressesChanged{})
		}
		if addrs || link || err != nil {
			links.changed()
		}
	}
}

// openNetlinkEvents opens a socket to which the kernel reports changes of addresses and links.
func openNetlinkEvents() (*os.File, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR}); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("netlink: %w", err)
	}
	return os.NewFile(uintptr(fd), "netlink"), nil
}

// classifyNetlink reports whether messages from the kernel are about other addresses than the VIPs, whose leases are renewed all
// the time, and whether they are about links.
func classifyNetlink(b []byte, vips []netip.Addr) (addrs, links bool) {
	messages, err := syscall.ParseNetlinkMessage(b)
	if err != nil {
		return true, true
	}
	for _, m := range messages {
		if m.Header.Type == unix.RTM_NEWLINK || m.Header.Type == unix.RTM_DELLINK {
			links = true
			continue
		}
		attrs, err := syscall.ParseNetlinkRouteAttr(&m)
		addrs = addrs || err != nil || slices.ContainsFunc(attrs, func(a syscall.NetlinkRouteAttr) bool {
			addr, ok := netip.AddrFromSlice(a.Value)
			return ok && a.Attr.Type == unix.IFA_ADDRESS && !slices.Contains(vips, addr.Unmap())
		})
	}
	return addrs, links
}

// reconcileAddresses finds out what this node's addresses on the segment of each VIP are now.
func (l *loop) reconcileAddresses() {
	for _, g := range l.groups {
		g.findLateSecondaries()
		had, was := g.iface.current().Own, g.addr
		if now := g.addressNow(); now != was {
			l.addressChanged(g, now)
		}
		if g.addr.IsValid() && (g.addr != was || !slices.Equal(g.iface.current().Own, had)) { // the change may concern only the other address family
			g.sendPeerAddrs()
			g.selfTester.retest()
			g.planLayer4()
		}
	}
}

// addressChanged records the address by which a group's peers know this node. An invalid address means that there is
// none now.
func (l *loop) addressChanged(g *group, now netip.Addr) {
	if now.IsValid() {
		g.log.Info("this node has an address again", "interface", g.iface.current().Name, "address", now)
	} else {
		g.log.Warn("this node has lost its own address: it cannot be reached, and claims nothing", "interface", g.iface.current().Name, "address", g.addr)
	}
	g.addr = now
	if now.IsValid() && g == l.groups[0] && now != l.peers.Addr() {
		l.moveTo(now)
	}
	l.reportAddresses()
}

// reportAddresses tells each machine whether this node has an address on its group's segment. On whatever segment that is,
// the machine gets the address in the adverts, since the peers rank this node by that one (E9, rank).
func (l *loop) reportAddresses() {
	for _, g := range l.groups {
		var addr netip.Addr
		if g.addr.IsValid() {
			addr = l.peers.Addr()
		}
		l.step(g, election.Address{Addr: addr})
	}
}

// iface is a group's present interface with this node's own addresses. It is safe for concurrent use.
type iface struct {
	ifi  atomic.Pointer[vip.Interface]
	vips []netip.Addr // of all groups
}

// isVIP says whether an address is a VIP of any group.
func (p *iface) isVIP(a netip.Addr) bool { return slices.Contains(p.vips, a) }

// set records the interface, without the VIPs that are on it: peers can reach a node only by an address that never
// moves.
func (p *iface) set(ifi vip.Interface) {
	ifi.Own = slices.DeleteFunc(slices.Clone(ifi.Own), func(own netip.Prefix) bool { return p.isVIP(own.Addr()) })
	p.ifi.Store(&ifi)
}

func (p *iface) current() vip.Interface {
	if ifi := p.ifi.Load(); ifi != nil {
		return *ifi
	}
	return vip.Interface{}
}

// addressNow reads the present state of the interface. It returns this node's previous address if that is still there,
// or else another one by which it can hold the VIP. A VIP of another group does not count. The result is invalid if
// there is none.
func (g *group) addressNow() netip.Addr {
	was, virtual := g.iface.current(), g.claimer.Status().Addrs[0]
	last := was.Addr.Addr()
	if g.addr.IsValid() {
		last = g.addr
	}
	dev, err := net.InterfaceByIndex(was.Index) // the index survives a new name
	if err != nil {
		dev, err = net.InterfaceByName(was.Name) // the name survives if the interface was deleted and created again
	}
	if err != nil {
		return netip.Addr{}
	}
	addrs, err := dev.Addrs()
	if err != nil {
		return g.addr // unknown, so assume that nothing has changed
	}
	now := vip.Interface{Name: dev.Name, Index: dev.Index, MAC: dev.HardwareAddr, Own: ownOf(addrs, g.iface.vips)}
	for _, fits := range []func(netip.Prefix) bool{ // the best first
		func(p netip.Prefix) bool { return p.Addr() == last },
		func(p netip.Prefix) bool { return p.Contains(virtual) },
		func(p netip.Prefix) bool { return p.Addr().Is4() == virtual.Is4() },
	} {
		if i := slices.IndexFunc(now.Own, fits); i >= 0 {
			now.Addr = now.Own[i]
			break
		}
	}
	if !now.Addr.IsValid() {
		return netip.Addr{}
	}
	if now.Name != was.Name {
		g.log.Warn("the interface has another name", "from", was.Name, "to", now.Name)
	}
	g.iface.ifi.Store(&now)
	return now.Addr.Addr()
}

// ownOf returns addrs without the VIPs.
func ownOf(addrs []net.Addr, vips []netip.Addr) (own []netip.Prefix) {
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil && !slices.Contains(vips, p.Addr().Unmap()) {
			own = append(own, netip.PrefixFrom(p.Addr().Unmap(), p.Bits()))
		}
	}
	return own
}

// moveTo announces this node's new address: to peers by adverts, and to the cluster by restarting control with it.
func (l *loop) moveTo(addr netip.Addr) {
	l.log.Warn("this node's own address has changed", "from", l.peers.Addr(), "to", addr)
	l.peers.MoveTo(addr, time.Now())
	l.advertsDue = true
	l.supervisor.Control.Renew()
}

// near returns the addresses of a peer that are on the interface's segment. Link-local ones come last: they are for
// nodes that have no other IPv6 address.
func (p *iface) near(addrs []netip.Addr) []netip.Addr {
	near, local := make([]netip.Addr, 0, usualAddrs), make([]netip.Addr, 0, usualAddrs)
	own := p.current().Own
	for _, a := range addrs {
		switch {
		case p.isVIP(a) || !slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Contains(a) }):
		case a.IsLinkLocalUnicast():
			local = append(local, a)
		default:
			near = append(near, a)
		}
	}
	return slices.Concat(near, local)
}

// peerAddrsMessage returns what a peer needs to know to forward to this node.
func (g *group) peerAddrsMessage() (peers.Message, error) {
	macs, err := g.host.listMACs(g.iface.current().Name)
	if err != nil {
		return peers.Message{}, fmt.Errorf("group %s: %w", g.name, err)
	}
	w := &peers.PeerAddrs{MACs: macs}
	for _, p := range g.iface.current().Own {
		w.Addrs = append(w.Addrs, p.Addr())
	}
	return peers.Message{Group: g.name, Addrs: w}, nil
}

// sendPeerAddrs tells all peers where to forward to from now on.
func (g *group) sendPeerAddrs() {
	where, err := g.peerAddrsMessage()
	if err != nil {
		g.log.Warn("peers cannot forward to this node", "err", err)
		return
	}
	for node, boot := range g.peers.Boots {
		g.peers.Send(peers.ID{Node: node, Boot: boot}, where)
	}
}
