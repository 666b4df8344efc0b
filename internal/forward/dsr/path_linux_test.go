package dsr_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/vishvananda/netlink"
)

// remoteClient turns the bed's client into a router, and returns a new client behind it. The router's route to that
// client has the given MTU; 0: that of the interface.
func (b *testbed) remoteClient(mtu int) *lab.Host {
	b.t.Helper()
	p := netip.MustParsePrefix
	router := b.client
	check(b.t, router.Attach("world", p("10.7.0.1/24"), p("fd07::1/64")))
	far, err := b.lab.Host("far", p("169.254.7.2/32"))
	check(b.t, err)
	check(b.t, far.Attach("world", p("10.7.0.2/24"), p("fd07::2/64")))
	route := func(h *lab.Host, to string, r netlink.Route) {
		b.t.Helper()
		_, r.Dst, _ = net.ParseCIDR(to)
		check(b.t, h.Do(func() error { return netlink.RouteAdd(&r) }))
	}
	var world netlink.Link
	check(b.t, router.Do(func() (err error) {
		world, err = netlink.LinkByName("eth1")
		return errors.Join(err, os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0),
			os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0))
	}))
	for i, to := range []string{"10.7.0.2/32", "fd07::2/128"} {
		route(router, to, netlink.Route{LinkIndex: world.Attrs().Index, MTU: mtu, MTULock: mtu != 0})
		for _, app := range b.apps {
			route(app, to, netlink.Route{Gw: own(0)[i].AsSlice()})
		}
	}
	route(far, "192.168.42.0/24", netlink.Route{Gw: net.ParseIP("10.7.0.1")})
	route(far, "fd42::/64", netlink.Route{Gw: net.ParseIP("fd07::1")})
	return far
}

// A router with a small MTU sends "too big" to the VIP. It must reach the backend that has the connection, whether the
// balancer knows the connection or has just taken over.
func TestDownloadsPassARouterWithASmallMTU(t *testing.T) {
	for _, name := range []string{"same balancer", "after a takeover", "draining backend"} {
		t.Run(name, func(t *testing.T) {
			b := newTestbed(t)
			far := b.remoteClient(1300)
			one := b.open(0)
			check(t, one.Set(80, backends(1, 2, 3)))
			check(t, b.open(1).Set(80, backends(1, 2, 3)))
			var conns []net.Conn
			for i := range 16 {
				ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
				c, err := far.Dial(ctx, "tcp", netip.AddrPortFrom(vips[i%2], 80))
				cancel()
				check(t, err)
				defer c.Close()
				conns = append(conns, c)
			}
			switch name {
			case "after a takeover":
				b.point(1)
			case "draining backend":
				drained := backends(1, 2, 3)
				for i := range 4 {
					drained[i].Weight = 0
				}
				check(t, one.Set(80, drained))
			}
			end := time.Now().Add(testenv.Patience)
			for _, c := range conns {
				c.SetDeadline(end)
				_, err := c.Write([]byte{download})
				if err == nil {
					_, err = io.CopyN(io.Discard, c, downloadSize)
				}
				if err != nil {
					t.Errorf("download from %v: %v", c.RemoteAddr(), err)
				}
			}
		})
	}
}

// All fragments of a datagram go to the backend that gets the small datagrams of the same flow.
func TestFragmentedDatagramsReachTheirBackend(t *testing.T) {
	b := newTestbed(t)
	check(t, b.open(0).Set(80, backends(1, 2, 3)))
	end := time.Now().Add(testenv.Patience)
	for _, k := range b.dial(8) {
		if k.RemoteAddr().Network() != "udp" {
			continue
		}
		k.SetDeadline(end)
		name := make([]byte, 8)
		_, err := k.Write(make([]byte, 5000))
		if err == nil {
			_, err = k.Read(name)
		}
		if err != nil || string(name[:len(k.server)]) != k.server {
			t.Errorf("%v: %s answered a small datagram, and a large one gives %q, %v", k.RemoteAddr(), k.server, name, err)
		}
	}
}

// Fragments for a port that is not forwarded stay on the balancer.
func TestFragmentsOfOtherPortsStay(t *testing.T) {
	b := newTestbed(t)
	check(t, b.open(0).Set(80, backends(1, 2, 3)))
	addVIPs(t, b.lbs[0])
	for _, v := range vips {
		in, err := b.lbs[0].ListenPacket("udp", netip.AddrPortFrom(v, 53))
		check(t, err)
		defer in.Close()
		for _, port := range []uint16{80, 53} {
			c, err := b.client.Dial(t.Context(), "udp", netip.AddrPortFrom(v, port))
			check(t, err)
			defer c.Close()
			_, err = c.Write(make([]byte, 5000))
			check(t, err)
		}
		in.SetDeadline(time.Now().Add(testenv.Patience))
		if n, _, err := in.ReadFrom(make([]byte, 6000)); n != 5000 {
			t.Errorf("%v: %d bytes, %v", v, n, err)
		}
	}
}

// The largest table has 64 services on 64 VIPs, each with more backends than there are slots.
func TestTheLargestTableForwards(t *testing.T) {
	b := newTestbed(t)
	cfg := dsr.Config{Group: "web", Device: "eth0"}
	for i := range byte(31) {
		cfg.VIPs = append(cfg.VIPs, netip.AddrFrom4([4]byte{10, 8, 0, i + 1}), netip.AddrFrom16([16]byte{0: 0xfd, 1: 8, 15: i + 1}))
	}
	cfg.VIPs = append(cfg.VIPs, vips...)
	for i := range uint16(64) {
		cfg.Services = append(cfg.Services, dsr.Service{Port: 17 + i, TCP: time.Hour, UDP: time.Minute}) // the last is 80
	}
	var table *dsr.Table
	check(t, b.lbs[0].Do(func() (err error) { table, err = dsr.Open(cfg); return err }))
	defer table.Close()
	var many []dsr.Backend
	for i := range 2048 {
		hi, lo := byte(i>>8), byte(i)
		many = append(many, dsr.Backend{Addr: netip.AddrFrom4([4]byte{10, 9, hi, lo}), Weight: 1},
			dsr.Backend{Addr: netip.AddrFrom16([16]byte{0: 0xfd, 1: 9, 14: hi, 15: lo}), Weight: 1})
	}
	check(t, table.Set(17, many))
	for _, s := range cfg.Services[1:] {
		check(t, table.Set(s.Port, backends(1, 2)))
	}
	if got := served(b.dial(10)); len(got) != 2 {
		t.Errorf("only %v have answered", got)
	}
	_, err := table.Exceptions()
	check(t, err)
}
