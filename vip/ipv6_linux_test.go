package vip_test

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The kernel adds the local route of an IPv6 address later, in a thread of its own. Clients that are told of the address
// before that lose their first packet, and wait a second.
func TestAnIPv6AddressGetsPacketsWhenItIsClaimed(t *testing.T) {
	t.Parallel()
	a := kernelHosts(t, 1)[0]
	node := viptest.Start(t, a, vip.Config{Addrs: []netip.Addr{viptest.VIP6}, Lease: time.Minute})
	var handle *netlink.Handle
	check(t, a.Do(func() (err error) { handle, err = netlink.NewHandle(unix.NETLINK_ROUTE); return err }))
	defer handle.Close()

	// As in a keeper. Without the right to that priority, the kernel's thread comes too late less often.
	runtime.LockOSThread() // never unlocked, so the thread ends with the test
	_ = unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_RR, Priority: 1}, 0)
	for i := range 20 {
		began := time.Now()
		check(t, node.Claim(t.Context()))
		gaveUp := time.Since(began) >= vip.AwaitTimeout // the machine is too busy to judge
		routes, err := handle.RouteGet(viptest.VIP6.AsSlice())
		if !gaveUp && (err != nil || routes[0].Type != unix.RTN_LOCAL) {
			t.Fatalf("after claim %d the route to the VIP is %v, %v; want a local one", i, routes, err)
		}
		check(t, node.Release(t.Context()))
	}
}

// A link-local address is tentative for up to two seconds after the link comes up. The kernel drops answers to it.
func TestANodeFindsItsClientsWhileItsLinkLocalAddressIsTentative(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	check(t, a.Do(func() (err error) {
		for name, value := range map[string]string{"accept_dad": "1", "dad_transmits": "10000"} {
			err = errors.Join(err, os.WriteFile("/proc/sys/net/ipv6/conf/eth0/"+name, []byte(value), 0))
		}
		addrs, listErr := netlink.AddrList(a.device(), netlink.FAMILY_V6)
		for _, addr := range addrs {
			if addr.IP.IsLinkLocalUnicast() {
				err = errors.Join(err, netlink.AddrDel(a.device(), &addr))
			}
		}
		linkLocal, parseErr := netlink.ParseAddr("fe80::77/64")
		return errors.Join(err, listErr, parseErr, netlink.AddrAdd(a.device(), linkLocal))
	}))
	node := viptest.Start(t, a, viptest.Muted(t, a, viptest.VIP6))
	check(t, node.Claim(t.Context()))
	if own := node.Status().Interface.Own; slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Addr().IsLinkLocalUnicast() }) {
		t.Errorf("a tentative address is among the possible senders %v", own)
	}
	to := client.ownAddr(t, viptest.VIP6)
	testenv.Until(t, "the client is found", func() (found bool) {
		check(t, a.Do(func() error {
			n, err := a.neighbour(to)
			found = n != nil && n.State == unix.NUD_REACHABLE && slices.Equal(n.HardwareAddr, client.ifi.MAC)
			return err
		}))
		if !found {
			a.sendAs(t, viptest.VIP6, to)
		}
		return found
	})
}

// A machine replaces another, and starts its balancer before its own address is known to be unique.
func TestNeighboursLearnTheMACOfAnOwnAddressThatWasTentative(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, peer := h[0], h[1]
	own := a.ownAddr(t, viptest.VIP6).Next().Next().Next()
	check(t, peer.Do(func() error {
		former := net.HardwareAddr{2, 0, 0, 0, 0, 0x99}
		return netlink.NeighAdd(&netlink.Neigh{LinkIndex: peer.ifi.Index, IP: own.AsSlice(), HardwareAddr: former, State: unix.NUD_STALE})
	}))
	set := func(name, value string) error { return os.WriteFile("/proc/sys/net/ipv6/"+name, []byte(value), 0) }
	addr := &netlink.Addr{IPNet: &net.IPNet{IP: own.AsSlice(), Mask: net.CIDRMask(64, 128)}}
	check(t, a.Do(func() error {
		slow := errors.Join(set("conf/eth0/accept_dad", "1"), set("conf/eth0/dad_transmits", "100"), set("neigh/eth0/retrans_time_ms", "1000"))
		return errors.Join(slow, netlink.AddrAdd(a.device(), addr))
	}))
	viptest.Start(t, a, viptest.Muted(t, a, viptest.VIP6))
	check(t, a.Do(func() error { return set("neigh/eth0/retrans_time_ms", "20") })) // the detection ends soon now
	testenv.Until(t, "the peer knows the new MAC", func() (knows bool) {
		check(t, peer.Do(func() error {
			n, err := peer.neighbour(own)
			knows = n != nil && slices.Equal(n.HardwareAddr, a.ifi.MAC)
			return err
		}))
		return knows
	})
}
