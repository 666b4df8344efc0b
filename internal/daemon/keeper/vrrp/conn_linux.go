package vrrp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

const (
	// hops is the TTL of adverts. One that arrives with it has passed no router.
	hops = 255
	// networkControl is the traffic class that keepalived uses, too.
	networkControl = 0xc0
	// sendTimeout bounds a send, which waits only if the socket's buffer is full.
	sendTimeout = 5 * time.Millisecond
	// maxPacket holds an advert with 255 addresses of IPv6.
	maxPacket = 4 << 10
)

// Endpoint says how a balancer's adverts travel.
type Endpoint struct {
	Interface net.Interface
	Source    netip.Addr
	Peers     []netip.Addr // without this host; empty: multicast
}

// FindEndpoint chooses an address of the interface that is none of the VIPs. hosts are the addresses of all routers, and
// may include this host's; if there are none, adverts are multicast.
func FindEndpoint(iface string, is6 bool, hosts, vips []netip.Addr) (Endpoint, error) {
	ifi, err := hostnet.LinkByName(iface)
	if err != nil {
		return Endpoint{}, fmt.Errorf("there is no interface %s", iface)
	}
	addrs, err := ifi.Addrs()
	if err != nil {
		return Endpoint{}, err
	}
	e := Endpoint{Interface: ifi.Interface, Peers: slices.Clone(hosts)}
	linkLocal := is6 && (len(hosts) == 0 || hosts[0].IsLinkLocalUnicast())
	for _, prefix := range addrs {
		addr := prefix.Addr()
		if addr.Is6() != is6 || slices.Contains(vips, addr) {
			continue
		}
		if i := slices.Index(e.Peers, addr); i >= 0 {
			e.Source, e.Peers = addr, slices.Delete(e.Peers, i, i+1)
		} else if !e.Source.IsValid() && (!is6 || addr.IsLinkLocalUnicast() == linkLocal) {
			e.Source = addr
		}
	}
	switch {
	case !e.Source.IsValid():
		return e, fmt.Errorf("%s has no address to send adverts from", iface)
	case len(hosts) > 0 && len(e.Peers) == 0:
		return e, errors.New("peers names only this host")
	}
	return e, nil
}

// Equal reports whether a Conn for e also serves other.
func (e Endpoint) Equal(other Endpoint) bool {
	return e.Interface.Index == other.Interface.Index && e.Source == other.Source && slices.Equal(e.Peers, other.Peers)
}

// Conn sends and receives the adverts of one address family on one interface. It needs CAP_NET_RAW.
type Conn struct {
	Endpoint
	socket net.PacketConn
	v4     *ipv4.PacketConn // one of these is nil
	v6     *ipv6.PacketConn
}

// Open opens the socket. It hears multicast adverts even if it sends to peers, so that a partner that uses them is noticed.
func Open(e Endpoint) (*Conn, error) {
	lc := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (bound error) {
		err := raw.Control(func(fd uintptr) { bound = unix.BindToDevice(int(fd), e.Interface.Name) })
		return errors.Join(err, bound)
	}}
	family := "ip4"
	if e.Source.Is6() {
		family = "ip6"
	}
	socket, err := lc.ListenPacket(context.Background(), fmt.Sprint(family, ":", Protocol), "")
	if err != nil {
		return nil, err
	}
	c := &Conn{Endpoint: e, socket: socket}
	if e.Source.Is4() {
		p := ipv4.NewPacketConn(socket)
		c.v4, err = p, errors.Join(p.JoinGroup(&e.Interface, ipAddr(Group4)), p.SetMulticastLoopback(false),
			p.SetTTL(hops), p.SetMulticastTTL(hops), p.SetTOS(networkControl), p.SetControlMessage(ipv4.FlagTTL|ipv4.FlagDst, true))
	} else {
		p := ipv6.NewPacketConn(socket)
		c.v6, err = p, errors.Join(p.JoinGroup(&e.Interface, ipAddr(Group6)), p.SetMulticastLoopback(false),
			p.SetHopLimit(hops), p.SetMulticastHopLimit(hops), p.SetTrafficClass(networkControl), p.SetControlMessage(ipv6.FlagHopLimit|ipv6.FlagDst, true))
	}
	if err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	return c, nil
}

func ipAddr(a netip.Addr) *net.IPAddr { return &net.IPAddr{IP: a.AsSlice()} }

// Send sends an advert to each peer, or to the multicast group.
func (c *Conn) Send(a Advert) error {
	to := c.Peers
	if len(to) == 0 && c.v4 != nil {
		to = []netip.Addr{Group4}
	} else if len(to) == 0 {
		to = []netip.Addr{Group6}
	}
	all := c.socket.SetWriteDeadline(time.Now().Add(sendTimeout))
	for _, dst := range to {
		var err error
		if b := a.Marshal(c.Source, dst); c.v4 != nil {
			_, err = c.v4.WriteTo(b, &ipv4.ControlMessage{Src: c.Source.AsSlice(), IfIndex: c.Interface.Index}, ipAddr(dst))
		} else {
			_, err = c.v6.WriteTo(b, &ipv6.ControlMessage{Src: c.Source.AsSlice(), IfIndex: c.Interface.Index}, ipAddr(dst))
		}
		all = errors.Join(all, err)
	}
	return all
}

// Receive calls handle for each valid advert of another host that is on the segment or among the peers, until the Conn is closed.
func (c *Conn) Receive(handle func(from netip.Addr, a Advert)) {
	b := make([]byte, maxPacket)
	for {
		n, src, dst, ttl, err := c.read(b)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil || src == c.Source || ttl != hops && !slices.Contains(c.Peers, src) {
			continue
		}
		if a, err := Parse(b[:n], src, dst); err == nil {
			handle(src, a)
		}
	}
}

func (c *Conn) read(b []byte) (n int, src, dst netip.Addr, ttl int, err error) {
	var from net.Addr
	var to net.IP
	if c.v4 != nil {
		var cm *ipv4.ControlMessage
		if n, cm, from, err = c.v4.ReadFrom(b); cm != nil {
			to, ttl = cm.Dst, cm.TTL
		}
	} else {
		var cm *ipv6.ControlMessage
		if n, cm, from, err = c.v6.ReadFrom(b); cm != nil {
			to, ttl = cm.Dst, cm.HopLimit
		}
	}
	if ip, ok := from.(*net.IPAddr); ok && ip != nil {
		src, _ = netip.AddrFromSlice(ip.IP)
	}
	dst, _ = netip.AddrFromSlice(to)
	return n, src.Unmap(), dst.Unmap(), ttl, err
}

// Close closes the socket.
func (c *Conn) Close() error { return c.socket.Close() }
