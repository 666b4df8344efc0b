package vip_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// bridged makes a bridge br0 in the host, with the given MAC address and eth0 as its port, and moves
// the host's own addresses there. From then on the host's VIPs belong on br0.
func (h *kernelHost) bridged(t *testing.T, mac net.HardwareAddr) {
	t.Helper()
	own := slices.DeleteFunc(slices.Clone(h.ifi.Own), func(p netip.Prefix) bool {
		return p.IsSingleIP() || p.Addr().IsLinkLocalUnicast()
	})
	check(t, h.Do(func() error {
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.HardwareAddr = "br0", mac
		br := &netlink.Bridge{LinkAttrs: attrs}
		eth0, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		if err := errors.Join(netlink.LinkAdd(br), netlink.LinkSetMaster(eth0, br), netlink.LinkSetUp(br)); err != nil {
			return err
		}
		for _, p := range own {
			netlink.AddrDel(eth0, kernelAddr(p)) // on the second call it is already gone
			err = errors.Join(err, netlink.AddrAdd(br, kernelAddr(p)))
		}
		ifi, findErr := vip.Find(viptest.VIP4, "br0")
		h.ifi = ifi
		return errors.Join(err, findErr)
	}))
}

func TestAnInterfaceThatIsDeletedAndMadeAgainHoldsItsAddressesAgain(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	a.bridged(t, net.HardwareAddr{2, 'b', 'r', 0, 0, 1})
	node := viptest.Start(t, a, viptest.Muted(t, a, bothVIPs...))
	check(t, node.Claim(t.Context()))
	for _, addr := range bothVIPs {
		testenv.Until(t, "the client sends to the claimant", func() bool { return viptest.PointsAt(t, client, addr, a) })
	}
	check(t, a.Do(func() error { return netlink.LinkDel(a.device()) }))
	node.Await(t, vip.LinkDown)
	if err := node.Claim(t.Context()); !errors.Is(err, vip.ErrNoInterface) || !strings.Contains(err.Error(), "br0") {
		t.Errorf("Claim: %v; want ErrNoInterface and the name", err)
	}
	testenv.Until(t, "status says what is in the way", func() bool { return errors.Is(node.Status().Blocked, vip.ErrNoInterface) })

	a.bridged(t, net.HardwareAddr{2, 'b', 'r', 0, 0, 2})
	node.Await(t, vip.LinkUp)
	testenv.Until(t, "nothing is in the way", func() bool { return node.Status().Blocked == nil })
	check(t, node.Claim(t.Context()))
	for _, addr := range bothVIPs {
		testenv.Until(t, "the client sends to the new MAC for "+addr.String(), func() bool { return viptest.PointsAt(t, client, addr, a) })
	}

	// The same again, but while the addresses are held.
	check(t, a.Do(func() error { return netlink.LinkDel(a.device()) }))
	a.bridged(t, net.HardwareAddr{2, 'b', 'r', 0, 0, 3})
	for _, addr := range bothVIPs {
		testenv.Until(t, addr.String()+" is back", func() bool { return viptest.Has(t, a, addr) && viptest.PointsAt(t, client, addr, a) })
	}
	if st := node.Status(); !st.Held || st.Interface.Index != a.ifi.Index || st.Interface.MAC.String() != a.ifi.MAC.String() {
		t.Errorf("status: %+v; want held on %+v", st, a.ifi)
	}
}

// An interface may come back just while its link looks for it. The link must not take it for an
// interface of another name.
func TestAnInterfaceThatIsMadeAgainIsNotTakenForAnotherOne(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 1)[0]
	mac := net.HardwareAddr{2, 'b', 'r', 0, 0, 1}
	h.bridged(t, mac)
	link, err := h.OpenLink()
	check(t, err)
	defer link.Close()
	ctx, cancel := context.WithCancel(t.Context())
	looked := make(chan error, 1)
	go func() {
		for ctx.Err() == nil {
			if _, err := link.State(ctx); errors.Is(err, vip.ErrRenamed) {
				looked <- err
				return
			}
		}
		looked <- nil
	}()
	for range 50 {
		check(t, h.Do(func() error { return netlink.LinkDel(h.device()) }))
		h.bridged(t, mac)
	}
	cancel()
	if err := <-looked; err != nil {
		t.Error(err)
	}
}

func TestAnAddressStandsOnTheInterfaceInItsForm(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	forms := map[netip.Addr]vip.Form{viptest.VIP4: {Bits: 24, Label: "eth0:web"}, viptest.VIP6: {Bits: 64}}
	cfg := viptest.Muted(t, a, bothVIPs...)
	cfg.Forms = forms
	node := viptest.Start(t, a, cfg)
	check(t, node.Claim(t.Context()))
	for _, addr := range bothVIPs {
		on := a.kernelAddr(t, netip.PrefixFrom(addr, forms[addr].Bits))
		if addr.Is4() && on.Label != forms[addr].Label {
			t.Errorf("%s has label %q, want %q", addr, on.Label, forms[addr].Label)
		}
		testenv.Until(t, "the client sends to the claimant", func() bool { return viptest.PointsAt(t, client, addr, a) })
	}
	node.Crash(t)
	next := viptest.Muted(t, a, bothVIPs...)
	next.Forms, next.Adopt = forms, true
	node = viptest.Start(t, a, next)
	testenv.Until(t, "the next run has adopted them", func() bool { return node.Status().Held })
	check(t, node.Release(t.Context()))
	for _, addr := range bothVIPs {
		if has, err := a.Addrs(); err != nil || slices.Contains(has, netip.PrefixFrom(addr, forms[addr].Bits)) {
			t.Errorf("after Release: %v, %v", has, err)
		}
	}
}

func TestAnotherMACIsAnnounced(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	node := viptest.Start(t, a, viptest.Muted(t, a, bothVIPs...))
	check(t, node.Claim(t.Context()))
	for _, addr := range bothVIPs {
		testenv.Until(t, "the client sends to the claimant", func() bool { return viptest.PointsAt(t, client, addr, a) })
	}
	a.ifi.MAC = net.HardwareAddr{2, 'n', 'e', 'w', 0, 1}
	check(t, a.Do(func() error { return netlink.LinkSetHardwareAddr(a.device(), a.ifi.MAC) }))
	for _, addr := range bothVIPs {
		testenv.Until(t, "the client sends to the new MAC for "+addr.String(), func() bool { return viptest.PointsAt(t, client, addr, a) })
	}
}

func TestStatusSaysBeforeAClaimWhatTheKernelWouldRefuse(t *testing.T) {
	t.Parallel()
	a := kernelHosts(t, 1)[0]
	node := viptest.Start(t, a, viptest.Muted(t, a, bothVIPs...))
	testenv.Until(t, "Run has looked", func() bool { return node.Status().Carrier })
	if err := node.Status().Blocked; err != nil {
		t.Errorf("blocked: %v", err)
	}
	set := func(value string) {
		check(t, a.Do(func() error { return os.WriteFile("/proc/sys/net/ipv6/conf/eth0/disable_ipv6", []byte(value), 0) }))
	}
	set("1")
	testenv.Until(t, "it names the sysctl", func() bool {
		err := node.Status().Blocked
		return err != nil && strings.Contains(err.Error(), "net.ipv6.conf.eth0.disable_ipv6")
	})
	set("0")
	testenv.Until(t, "it is well again", func() bool { return node.Status().Blocked == nil })
}

// Rights belong to a thread. The test takes one away, so its thread must not be used again.
func TestALinkWithoutNetAdminSaysSoInAdvance(t *testing.T) {
	t.Parallel()
	a := kernelHosts(t, 1)[0]
	link, err := a.OpenLink()
	check(t, err)
	defer link.Close()
	asked := make(chan [2]error)
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread ends with the goroutine
		var errs [2]error
		if err := loseNetAdmin(); err != nil {
			errs = [2]error{err, err}
		} else {
			for i, addr := range bothVIPs {
				errs[i] = link.(interface {
					Check(context.Context, netip.Addr) error
				}).Check(t.Context(), addr)
			}
		}
		asked <- errs
	}()
	for i, err := range <-asked {
		if !errors.Is(err, unix.EPERM) || !strings.Contains(err.Error(), "CAP_NET_ADMIN") {
			t.Errorf("%s: %v; want one that names the right", bothVIPs[i], err)
		}
	}
}

// loseNetAdmin takes CAP_NET_ADMIN from the calling thread.
func loseNetAdmin() error {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var caps [2]unix.CapUserData
	if err := unix.Capget(&header, &caps[0]); err != nil {
		return err
	}
	caps[0].Effective &^= 1 << unix.CAP_NET_ADMIN
	return unix.Capset(&header, &caps[0])
}

// IgnoreAnnouncements drops announcements before the kernel sees them, and makes the kernel trust
// its neighbour cache.
func (h *kernelHost) IgnoreAnnouncements() error {
	const arpSender, arpTarget, ip6Destination = 14, 24, 24
	const icmp6, advertisement = 58, 136
	return h.Do(func() error {
		conn, err := nft.Open()
		if err != nil {
			return err
		}
		defer conn.Close()
		b := new(nft.Batch)
		b.Table(nft.ARP, "ignore", 0)
		b.Chain(nft.ARP, "ignore", nft.Chain{Name: "in", Hook: nft.HookARPIn})
		vip4 := viptest.VIP4.AsSlice()
		b.Rule(nft.ARP, "ignore", "in", nft.Equal(nft.NetworkHeader, arpSender, vip4), nft.Equal(nft.NetworkHeader, arpTarget, vip4), nft.Drop)
		b.Table(nft.IPv6, "ignore", 0)
		b.Chain(nft.IPv6, "ignore", nft.Chain{Name: "in", Hook: nft.HookIn})
		b.Rule(nft.IPv6, "ignore", "in", nft.Protocol(icmp6), nft.Equal(nft.TransportHeader, 0, []byte{advertisement}),
			nft.Equal(nft.NetworkHeader, ip6Destination, netip.MustParseAddr("ff02::1").AsSlice()), nft.Drop)
		err = conn.Commit(b)
		for _, family := range []string{"ipv4", "ipv6"} {
			err = errors.Join(err, os.WriteFile("/proc/sys/net/"+family+"/neigh/eth0/base_reachable_time_ms", []byte("3600000"), 0))
		}
		return err
	})
}

// The kernel leaves an error on a packet socket when its interface goes down. The wire does not run here, so no read
// clears that error.
func TestAnInterfaceThatIsUpAgainIsNotReportedAsDown(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 1)[0]
	wire, err := h.OpenWire()
	check(t, err)
	defer wire.Close()
	check(t, h.Do(func() error { return errors.Join(netlink.LinkSetDown(h.device()), netlink.LinkSetUp(h.device())) }))
	if err := wire.Announce(t.Context(), viptest.VIP4); errors.Is(err, unix.ENETDOWN) {
		t.Errorf("up again: %v", err)
	}
	check(t, h.Do(func() error { return netlink.LinkSetDown(h.device()) }))
	if err := wire.Announce(t.Context(), viptest.VIP4); !errors.Is(err, unix.ENETDOWN) {
		t.Errorf("down: %v; want ENETDOWN", err)
	}
}
