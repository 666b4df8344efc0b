package keeper

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/vip"
)

// This file tracks the node's own IP addresses. A DHCP client or a network restart may remove or replace the address at
// which the peers reach this node. No adverts arrive in the meantime, which looks as if all peers had died. To avoid a
// false takeover, the keeper learns of each change through netlink, and the state machine claims nothing until the node
// has an address again (E12, isolation).

// addressesChanged is an event: this node's own addresses have changed.
type addressesChanged struct{}

// watchAddresses reads netlink notifications until ctx is cancelled. It tells the loop when an address changes, and
// calls links.changed when an address or an interface changes. If the netlink socket cannot be opened, it logs a
// warning, and the loop keeps using the address found at startup.
func watchAddresses(ctx context.Context, groups []*group, n *node, links *backendLinks) {
	events, err := openNetlinkEvents()
	if err != nil {
		n.log.Warn("changes of this node's own address will not be noticed", "err", err)
		return
	}
	defer context.AfterFunc(ctx, func() { events.Close() })()
	var vips []netip.Addr
	for _, g := range groups {
		vips = g.iface.vips
	}
	buf := make([]byte, 64<<10)
	for ctx.Err() == nil {
		size, err := events.Read(buf)
		if errors.Is(err, os.ErrClosed) {
			return
		}
		addrs, link := classifyNetlink(buf[:max(size, 0)], vips)
		if addrs || err != nil { // after a read error, notifications may have been lost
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
	const groups = unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups}); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("netlink: %w", err)
	}
	return os.NewFile(uintptr(fd), "netlink"), nil
}

// classifyNetlink reports whether the netlink messages in b include an address change, and whether they include a link
// change. Messages about the VIPs are ignored, because every renewal of a VIP's lifetime causes one.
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

// reconcileAddresses reads this node's addresses on each group's interface again. If they have changed, it informs the
// state machines and the peers, and repeats the forwarding self-test.
func (l *loop) reconcileAddresses() {
	for _, g := range l.groups {
		g.findLateSecondaries()
		had := g.iface.current().Own
		was := g.addr
		if now := g.addressNow(); now != was {
			l.addressChanged(g, now)
		}
		// g.addr covers only one address family, so also look for changes in the interface's full address list.
		if g.addr.IsValid() && (g.addr != was || !slices.Equal(g.iface.current().Own, had)) {
			g.sendPeerAddrs()
			g.selfTester.retest()
			g.planLayer4()
		}
	}
}

// addressChanged records this node's new address on a group's interface and informs the state machines. now is the zero
// Addr if the interface has no usable address left.
func (l *loop) addressChanged(g *group, now netip.Addr) {
	if now.IsValid() {
		g.log.Info("this node has an address again", "interface", g.iface.current().Name, "address", now)
	} else {
		g.log.Warn("this node has lost its own address: it cannot be reached, and claims nothing",
			"interface", g.iface.current().Name, "address", g.addr)
	}
	g.addr = now
	if now.IsValid() && g == l.groups[0] && now != l.peers.Addr() {
		l.moveTo(now)
	}
	l.reportAddresses()
}

// reportAddresses tells each group's state machine this node's address. A group whose interface has no address gets the
// zero Addr. All other groups get the address in this node's adverts, even if it belongs to another segment. The peers
// use the advertised address to break ties in rank, and all nodes must compute the same ranking (E9, rank).
func (l *loop) reportAddresses() {
	for _, g := range l.groups {
		var addr netip.Addr
		if g.addr.IsValid() {
			addr = l.peers.Addr()
		}
		l.step(g, election.Address{Addr: addr})
	}
}

// iface holds the current state of a group's network interface, including this node's own addresses on it. It is safe
// for concurrent use.
type iface struct {
	ifi  atomic.Pointer[vip.Interface]
	vips []netip.Addr // the VIPs of all groups
}

// isVIP reports whether a is a VIP of any group.
func (p *iface) isVIP(a netip.Addr) bool { return slices.Contains(p.vips, a) }

// set stores ifi, after removing any VIPs from ifi.Own. Peers use the addresses in Own to reach this particular node,
// and a VIP may move to another node.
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

// addressNow reads the group's interface from the kernel, updates g.iface, and returns this node's own address on it.
// It prefers the address used so far, then one in the first VIP's subnet, then any of that VIP's address family. It
// never returns a VIP. If no address qualifies, it returns the zero Addr and leaves g.iface unchanged.
func (g *group) addressNow() netip.Addr {
	was := g.iface.current()
	virtual := g.claimer.Status().Addrs[0]
	last := was.Addr.Addr()
	if g.addr.IsValid() {
		last = g.addr
	}
	dev, err := hostnet.LinkByIndex(was.Index) // finds the interface even if it was renamed
	if err != nil {
		dev, err = hostnet.LinkByName(was.Name) // finds an interface that was deleted and created again
	}
	if err != nil {
		return netip.Addr{}
	}
	addrs, err := dev.Addrs()
	if err != nil {
		return g.addr // the addresses cannot be read, so assume that they have not changed
	}
	own := slices.DeleteFunc(addrs, func(p netip.Prefix) bool { return slices.Contains(g.iface.vips, p.Addr()) })
	now := vip.Interface{Name: dev.Name, Index: dev.Index, MAC: dev.HardwareAddr, Own: own}
	for _, fits := range []func(netip.Prefix) bool{ // in order of preference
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

// moveTo switches this node to a new address of its own. The peers learn it from the next advert. The control process
// is restarted, so that it joins the gossip cluster with the new address.
func (l *loop) moveTo(addr netip.Addr) {
	l.log.Warn("this node's own address has changed", "from", l.peers.Addr(), "to", addr)
	l.peers.MoveTo(addr, time.Now())
	l.advertsDue = true
	l.supervisor.Control.Renew()
}

// near returns the addresses in addrs that lie in a subnet of this interface and are not VIPs. Link-local addresses
// come last, as a fallback for peers that have no other IPv6 address.
func (p *iface) near(addrs []netip.Addr) []netip.Addr {
	near := make([]netip.Addr, 0, usualAddrs)
	local := make([]netip.Addr, 0, usualAddrs)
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

// peerAddrsMessage returns a message with this node's IP and MAC addresses on the group's interface. A peer needs them
// to forward packets to this node.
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

// sendPeerAddrs sends this node's current IP and MAC addresses on the group's interface to all peers.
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
