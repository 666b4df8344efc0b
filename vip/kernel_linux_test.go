package vip_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestClaimerOnTheRealKernel(t *testing.T) {
	t.Parallel()
	labtest.Need(t)
	viptest.Run(t, func(t *testing.T, body func(*testing.T, viptest.Net)) {
		t.Parallel()
		body(t, newKernelNet(t))
	})
}

// kernelNet is a lab: namespaces joined by a bridge.
type kernelNet struct {
	t     testing.TB
	lab   *lab.Lab
	hosts int
}

func newKernelNet(t testing.TB) *kernelNet {
	t.Helper()
	l, err := lab.New(lab.Config{})
	check(t, err)
	t.Cleanup(func() { check(t, l.Close()) })
	return &kernelNet{t: t, lab: l}
}

// Host implements viptest.Net: 10.77.0.n/24 and fd77::n/64.
func (n *kernelNet) Host() viptest.Host { return n.host() }

func (n *kernelNet) host() *kernelHost {
	n.t.Helper()
	n.hosts++
	h, err := n.lab.Host(fmt.Sprintf("h%d", n.hosts),
		netip.MustParsePrefix(fmt.Sprintf("10.77.0.%d/24", n.hosts)),
		netip.MustParsePrefix(fmt.Sprintf("fd77::%d/64", n.hosts)))
	check(n.t, err)
	k := &kernelHost{Host: h}
	check(n.t, h.Do(func() (err error) {
		// A host gives up after three requests without an answer. Shorten the wait from 3 s for the
		// tests.
		for _, family := range []string{"ipv4", "ipv6"} {
			err = errors.Join(err, os.WriteFile("/proc/sys/net/"+family+"/neigh/eth0/retrans_time_ms", []byte("100"), 0))
		}
		var findErr error
		k.ifi, findErr = vip.Find(viptest.VIP4, "")
		return errors.Join(err, findErr)
	}))
	return k
}

// kernelHost is one namespace of a lab, seen by the table.
type kernelHost struct {
	*lab.Host
	ifi vip.Interface
}

var _ viptest.Host = (*kernelHost)(nil)

func (h *kernelHost) Interface() vip.Interface { return h.ifi }

func (h *kernelHost) OpenLink() (link vip.Link, err error) {
	err = h.Do(func() error { link, err = vip.OpenLink(h.ifi); return err })
	return link, err
}

func (h *kernelHost) OpenWire() (wire vip.Wire, err error) {
	if err := h.awaitFrames(); err != nil {
		return nil, err
	}
	err = h.Do(func() error { wire, err = vip.OpenWire(h.ifi); return err })
	return wire, err
}

func (h *kernelHost) OpenMuter(group string, addrs ...netip.Addr) (m vip.Muter, err error) {
	err = h.Do(func() error { m, err = vip.OpenMuter(h.ifi, group, addrs...); return err })
	return m, err
}

func (h *kernelHost) AddAddr(p netip.Prefix) error {
	return h.Do(func() error { return netlink.AddrAdd(h.device(), kernelAddr(p)) })
}

func (h *kernelHost) DelAddr(p netip.Prefix) error {
	return h.Do(func() error { return netlink.AddrDel(h.device(), kernelAddr(p)) })
}

func (h *kernelHost) SetCarrier(up bool) error {
	if up {
		return h.PortUp()
	}
	return h.PortDown()
}

// Resolve sends a datagram to the discard port and reads the neighbour cache.
func (h *kernelHost) Resolve(addr netip.Addr) (mac net.HardwareAddr, err error) {
	err = h.Do(func() error {
		conn, err := net.Dial("udp", netip.AddrPortFrom(addr, 9).String())
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := conn.Write([]byte("hello")); err != nil {
			return err
		}
		testenv.Poll(context.Background(), func() bool { // the kernel gives up after three requests
			var n *netlink.Neigh
			if n, err = h.neighbour(addr); err != nil || n == nil || n.State == unix.NUD_FAILED {
				return true
			}
			if n.State != unix.NUD_INCOMPLETE {
				mac = n.HardwareAddr
			}
			return n.State != unix.NUD_INCOMPLETE
		})
		return err
	})
	return mac, err
}

// neighbour returns the cache's entry for addr, or nil.
func (h *kernelHost) neighbour(addr netip.Addr) (*netlink.Neigh, error) {
	list, err := netlink.NeighList(h.ifi.Index, netlink.FAMILY_ALL)
	for _, n := range list {
		if ip, _ := netip.AddrFromSlice(n.IP); ip.Unmap() == addr {
			return &n, err
		}
	}
	return nil, err
}

// awaitFrames lets earlier frames pass the switch. A late announcement would look like the answer to the next question.
func (h *kernelHost) awaitFrames() error {
	return h.Do(testenv.AwaitPackets)
}

func (h *kernelHost) Forget(addr netip.Addr) error {
	if err := h.awaitFrames(); err != nil {
		return err
	}
	return h.Do(func() error {
		n, err := h.neighbour(addr)
		if err != nil || n == nil {
			return err
		}
		return netlink.NeighDel(n)
	})
}

func (h *kernelHost) device() netlink.Link {
	return &netlink.Device{Index: h.ifi.Index}
}

func kernelAddr(p netip.Prefix) *netlink.Addr {
	a := &netlink.Addr{IPNet: &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}}
	if p.Addr().Is6() {
		a.Flags = unix.IFA_F_NODAD
	}
	return a
}

// What only the real kernel can show.

func kernelHosts(t testing.TB, n int) []*kernelHost {
	t.Helper()
	labtest.Need(t)
	kn := newKernelNet(t)
	var hosts []*kernelHost
	for range n {
		hosts = append(hosts, kn.host())
	}
	return hosts
}

func TestAnOverflowOfTheNetlinkSocketIsReported(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 1)[0]
	link, err := h.OpenLink()
	check(t, err)
	defer link.Close()
	for range 2000 { // the socket's buffer holds a few hundred notifications
		check(t, link.Add(t.Context(), onIface, time.Minute))
		check(t, link.Del(t.Context(), onIface))
	}
	ctx, cancel := context.WithCancel(t.Context())
	changes, err := link.Watch(ctx)
	check(t, err)
	await := func(change vip.LinkChange) {
		t.Helper()
		for ev := range changes {
			if ev.Change == change {
				return
			}
		}
		t.Fatalf("the watch ended without change %d", change)
	}
	await(vip.EventsMissed)
	check(t, link.Add(ctx, onIface, time.Minute)) // it goes on after that
	check(t, link.Del(ctx, onIface))
	await(vip.AddrGone)
	cancel()
	for range changes { // ends
	}
	if _, err := link.Watch(t.Context()); err == nil {
		t.Error("a second Watch is no error")
	}
}

func TestTheNodeDoesNotChooseAVIPAsItsSource(t *testing.T) {
	t.Parallel()
	a := kernelHosts(t, 2)[0] // the second is the destination
	node := viptest.Start(t, a, vip.Config{Addrs: []netip.Addr{viptest.VIP4, viptest.VIP6}, Lease: time.Minute})
	check(t, node.Claim(t.Context()))
	for _, to := range []string{"10.77.0.2", "fd77::2"} {
		check(t, a.Do(func() error {
			conn, err := net.Dial("udp", net.JoinHostPort(to, "9"))
			if err != nil {
				return err
			}
			defer conn.Close()
			src := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
			if src == viptest.VIP4 || src == viptest.VIP6 {
				t.Errorf("to %s the node speaks as %s", to, src)
			}
			return nil
		}))
	}
}

func TestTheKernelHoldsAVIPDeprecatedAndAloneInItsSubnet(t *testing.T) {
	t.Parallel()
	a := kernelHosts(t, 1)[0]
	link, err := a.OpenLink()
	check(t, err)
	defer link.Close()
	for _, addr := range []netip.Addr{viptest.VIP4, viptest.VIP6} {
		p := netip.PrefixFrom(addr, addr.BitLen())
		for range 2 { // also after a renewal
			check(t, link.Add(t.Context(), p, time.Minute))
			on := a.kernelAddr(t, p)
			if on.PreferedLft != 0 || on.ValidLft < 1 || on.ValidLft > 60 || on.Flags&unix.IFA_F_DEPRECATED == 0 {
				t.Errorf("%s: preferred_lft %d, valid_lft %d, flags %#x", p, on.PreferedLft, on.ValidLft, on.Flags)
			}
			if on.Flags&unix.IFA_F_TENTATIVE != 0 {
				t.Errorf("%s is not usable at once: flags %#x", p, on.Flags)
			}
		}
	}
}

// kernelAddr returns the address as the kernel describes it.
func (h *kernelHost) kernelAddr(t *testing.T, p netip.Prefix) (found netlink.Addr) {
	t.Helper()
	check(t, h.Do(func() error {
		list, err := netlink.AddrList(h.device(), netlink.FAMILY_ALL)
		for _, a := range list {
			if a.Equal(*kernelAddr(p)) {
				found = a
				return err
			}
		}
		return errors.Join(err, errors.New(p.String()+" is not there"))
	}))
	return found
}

func TestAnInterfaceTakenDownAndUpHoldsItsAddressesAgain(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	all := []netip.Addr{viptest.VIP4, viptest.VIP6}
	node := viptest.Start(t, a, vip.Config{Addrs: all, Lease: time.Minute})
	check(t, node.Claim(t.Context()))
	check(t, a.Do(func() error { return netlink.LinkSetDown(a.device()) })) // the kernel forgets IPv6
	node.Await(t, vip.LinkDown)
	check(t, a.Do(func() error { return netlink.LinkSetUp(a.device()) }))
	node.Await(t, vip.LinkUp)
	for _, addr := range all {
		testenv.Until(t, addr.String()+" is there and found", func() bool {
			return viptest.Has(t, a, addr) && viptest.PointsAt(t, client, addr, a)
		})
	}
}

func TestIPv6SwitchedOffIsAnErrorThatNamesTheSysctl(t *testing.T) {
	t.Parallel()
	a := kernelHosts(t, 1)[0]
	check(t, a.Do(func() error {
		return os.WriteFile("/proc/sys/net/ipv6/conf/eth0/disable_ipv6", []byte("1"), 0)
	}))
	node := viptest.Start(t, a, vip.Config{Addrs: []netip.Addr{theVIP, viptest.VIP6}, Lease: time.Minute})
	err := node.Claim(t.Context())
	if err == nil || !strings.Contains(err.Error(), "net.ipv6.conf.eth0.disable_ipv6") {
		t.Errorf("Claim: %v; want one that names the sysctl", err)
	}
	if viptest.Has(t, a, theVIP) {
		t.Error("half of the group is left")
	}
}

func TestAFrameTellsWhenItArrivedHoweverLongItWaited(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, b := h[0], h[1]
	from, err := b.OpenWire()
	check(t, err)
	defer from.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	early := running(t, ctx, a)
	// The kernel begins to stamp frames a moment after the first socket has asked for it.
	testenv.Until(t, "a frame says when it arrived, though it was read later", func() bool {
		late, err := a.OpenWire()
		check(t, err)
		defer late.Close()
		before := time.Now()
		check(t, from.Announce(ctx, theVIP))
		awaitFrame(t, early)
		arrived := time.Now()
		go late.Run(ctx) // ends with Close
		f := awaitFrame(t, late)
		return !f.At.Before(before) && !f.At.After(arrived)
	})
}

// running opens a wire on the host and runs it until ctx ends.
func running(t *testing.T, ctx context.Context, h *kernelHost) vip.Wire {
	t.Helper()
	w, err := h.OpenWire()
	check(t, err)
	ended := make(chan error)
	go func() { ended <- w.Run(ctx) }()
	t.Cleanup(func() {
		check(t, <-ended)
		if err := w.Run(t.Context()); err == nil {
			t.Error("a second Run is no error")
		}
		check(t, w.Close())
	})
	return w
}

// awaitFrame returns the next frame that claims theVIP.
func awaitFrame(t *testing.T, w vip.Wire) vip.Frame {
	t.Helper()
	for f := range w.Heard() {
		if f.Owner == theVIP {
			return f
		}
	}
	panic("unreachable: Heard is never closed")
}

func TestAProbeBeforeRunWaits(t *testing.T) {
	t.Parallel()
	a := kernelHosts(t, 1)[0]
	w, err := a.OpenWire()
	check(t, err)
	defer w.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if owner, err := w.Probe(ctx, theVIP); owner != nil || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Probe: %v, %v; want an error", owner, err)
	}
}

// BenchmarkClaimAndRelease measures how long Claim, for which a takeover waits, and Release take.
func BenchmarkClaimAndRelease(b *testing.B) {
	h := kernelHosts(b, 1)[0]
	link, err := h.OpenLink()
	check(b, err)
	defer link.Close()
	wire, err := h.OpenWire()
	check(b, err)
	defer wire.Close()
	c, err := vip.NewClaimer(vip.Config{Addrs: []netip.Addr{theVIP}}, link, wire, nil)
	check(b, err)
	var claims time.Duration
	for b.Loop() {
		start := time.Now()
		check(b, c.Claim(b.Context()))
		claims += time.Since(start)
		check(b, c.Release(b.Context()))
	}
	b.ReportMetric(float64(claims.Nanoseconds())/float64(b.N), "ns/claim")
}

// That a Claimer then puts it back at once is tested in fake time.
func TestTheKernelReportsADeletedAddress(t *testing.T) {
	t.Parallel()
	a := kernelHosts(t, 1)[0]
	link, err := a.OpenLink()
	check(t, err)
	defer link.Close()
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	changes, err := link.Watch(ctx)
	check(t, err)
	for _, addr := range bothVIPs {
		p := netip.PrefixFrom(addr, addr.BitLen())
		check(t, link.Add(ctx, p, time.Hour))
		check(t, a.DelAddr(p))
		for ev := range changes {
			if ev.Change == vip.AddrGone {
				break
			}
		}
		if ctx.Err() != nil {
			t.Fatalf("the loss of %s is not reported", addr)
		}
	}
}

// Hosts of both families: some have answered, some have not, and some are gateways.
func TestTheKernelsHostsOfASegment(t *testing.T) {
	t.Parallel()
	hosts := kernelHosts(t, 2)
	a, b := hosts[0], hosts[1]
	for _, family := range []netip.Addr{viptest.VIP4, viptest.VIP6} {
		answers := b.ownAddr(t, family)
		silent := answers.Next().Next().Next().Next().Next()
		a.ask(t, answers)
		a.ask(t, silent)
		check(t, a.Do(func() error {
			return netlink.RouteAdd(&netlink.Route{LinkIndex: a.ifi.Index, Gw: answers.AsSlice()})
		}))
		testenv.Until(t, "one has answered, one is asked in vain, and the first is the gateway", func() bool {
			got := a.segmentHosts(t)
			return slices.Contains(got.Answered, answers) && slices.Contains(got.Unanswered, silent) &&
				!slices.Contains(got.Answered, silent) && !slices.Contains(got.Unanswered, answers) &&
				slices.Contains(got.Gateways, answers)
		})
	}
	if got := a.segmentHosts(t); len(got.Gateways) != 2 {
		t.Errorf("gateways are %v, want one of each family", got.Gateways)
	}
	if got := b.segmentHosts(t); len(got.Gateways) != 0 {
		t.Errorf("gateways are %v where no route leads elsewhere", got.Gateways)
	}
}

func (h *kernelHost) segmentHosts(t *testing.T) (got vip.Hosts) {
	t.Helper()
	check(t, h.Do(func() (err error) {
		got, err = vip.SegmentHosts(h.ifi)
		return err
	}))
	return got
}

// ask sends a datagram to addr, so that the kernel looks for its hardware address.
func (h *kernelHost) ask(t *testing.T, addr netip.Addr) {
	t.Helper()
	check(t, h.Do(func() error {
		c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, 9)))
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte("?"))
		return err
	}))
}

// recorder is a Mover that notes what it is asked for, and whether the addresses were on
// the interface then.
type recorder struct {
	t     *testing.T
	on    *kernelHost
	mu    sync.Mutex // protects what follows
	err   error
	calls []string
}

func (r *recorder) note(what string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, addr := range bothVIPs {
		if !viptest.Has(r.t, r.on, addr) {
			what += " without " + addr.String()
		}
	}
	r.calls = append(r.calls, what)
	return r.err
}

func (r *recorder) Claim(context.Context) error   { return r.note("claim") }
func (r *recorder) Release(context.Context) error { return r.note("release") }

func (r *recorder) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

// asked returns the calls since it was last called.
func (r *recorder) asked() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	calls := r.calls
	r.calls = nil
	return calls
}

func (r *recorder) want(when string, calls ...string) {
	r.t.Helper()
	if got := r.asked(); !slices.Equal(got, calls) {
		r.t.Errorf("%s the mover was asked %q, want %q", when, got, calls)
	}
}

func TestAMoverTakesThePlaceOfARPAndNDP(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, b := h[0], h[1]
	r := &recorder{t: t, on: a}
	cfg := viptest.Muted(t, a, bothVIPs...)
	cfg.Mover = r
	node := viptest.Start(t, a, cfg)
	e := listenFor(t, b, a)
	if owner, err := node.Probe(t.Context()); owner != nil || err != nil {
		t.Errorf("Probe: %v, %v; want nobody, unasked", owner, err)
	}
	check(t, node.Claim(t.Context()))
	r.want("on Claim", "claim")
	if st := node.Status(); !st.Held || st.IPv4.Mode != vip.ModeHook || st.IPv6.Mode != vip.ModeHook {
		t.Errorf("status: %+v; want both held, by hook", st)
	}
	kernelSilent(t, b)
	for _, addr := range bothVIPs {
		sendClaimAs(t, b, addr)
	}
	check(t, node.Announce(t.Context()))
	check(t, a.DelAddr(netip.PrefixFrom(theVIP, theVIP.BitLen())))
	node.Await(t, vip.Lost) // comes after the shouts; without a Mover, the restored address would be announced
	if got := node.Events(vip.Conflict); len(got) > 0 {
		t.Errorf("conflicts on a network that does not heed ARP: %+v", got)
	}
	if err := node.Mute(t.Context()); !errors.Is(err, vip.ErrMover) {
		t.Errorf("Mute: %v, want ErrMover", err)
	}
	check(t, node.Release(t.Context()))
	r.want("on Release", "release without 10.77.0.100 without fd77::100")
	check(t, node.Release(t.Context()))
	r.want("on Release of nothing")
	wire, err := b.OpenWire()
	check(t, err)
	defer wire.Close()
	for _, addr := range bothVIPs {
		check(t, wire.Ask(t.Context(), a.ownAddr(t, addr))) // the answer comes after all earlier frames
		testenv.Until(t, "a answers for itself", func() bool {
			return len(e.heard(func(f vip.Frame) bool { return f.Owner == a.ownAddr(t, addr) })) > 0
		})
	}
	if said := e.heard(func(f vip.Frame) bool {
		return slices.Contains(bothVIPs, f.Owner) || slices.Contains(bothVIPs, f.Target)
	}); len(said) > 0 {
		t.Errorf("frames about the VIPs went out: %+v", said)
	}
	if st := node.Status(); st.Announced != 0 || st.Answered != 0 {
		t.Errorf("%d announcements and %d answers are counted", st.Announced, st.Answered)
	}
}

// sendClaimAs claims addr from a host that does not have it.
func sendClaimAs(t *testing.T, h *kernelHost, addr netip.Addr) {
	t.Helper()
	wire, err := h.OpenWire()
	check(t, err)
	defer wire.Close()
	check(t, wire.Announce(t.Context(), addr))
}

func TestWhatAMoverRefusesIsTakenBackAndAShutGateComesBeforeIt(t *testing.T) {
	t.Parallel()
	a := kernelHosts(t, 1)[0]
	r := &recorder{t: t, on: a}
	cfg := viptest.Muted(t, a, bothVIPs...)
	gate := vip.NewGate(time.Hour, time.Hour)
	cfg.Mover, cfg.Gate = r, gate.Allow
	node := viptest.Start(t, a, cfg)
	nothing := func(when string) {
		t.Helper()
		if node.Status().Held || viptest.Has(t, a, bothVIPs[0]) || viptest.Has(t, a, bothVIPs[1]) {
			t.Errorf("%s something is held or on the interface", when)
		}
	}
	if err := node.Claim(t.Context()); !errors.Is(err, vip.ErrGateShut) {
		t.Errorf("Claim behind a closed gate: %v, want ErrGateShut", err)
	}
	r.want("behind a closed gate")
	nothing("behind a closed gate")
	gate.Stamp()
	refused := errors.New("the API is down")
	r.fail(refused)
	if err := node.Claim(t.Context()); !errors.Is(err, refused) {
		t.Errorf("Claim: %v, want the mover's error", err)
	}
	r.want("on Claim", "claim")
	nothing("after a refusal")
	r.fail(nil)
	check(t, node.Claim(t.Context()))
	r.want("again", "claim")
	r.fail(refused)
	if err := node.Release(t.Context()); !errors.Is(err, refused) {
		t.Errorf("Release: %v, want the mover's error", err)
	}
	nothing("after a release that the mover refused")
}

// A host that hears of its gateway as no router drops its default route.
func TestAnInterfaceThatForwardsIsAdvertisedAsARouter(t *testing.T) {
	t.Parallel()
	labtest.Need(t)
	n := newKernelNet(t)
	gateway, host := n.host(), n.host()
	wire, err := gateway.OpenWire()
	check(t, err)
	defer wire.Close()
	check(t, host.awaitFrames())
	entry := &netlink.Neigh{LinkIndex: host.ifi.Index, IP: viptest.VIP6.AsSlice(), HardwareAddr: gateway.ifi.MAC, State: unix.NUD_STALE}
	check(t, host.Do(func() error { return netlink.NeighSet(entry) }))
	question := vip.Frame{Kind: vip.Solicitation, MAC: host.ifi.MAC, Owner: netip.MustParseAddr("fd77::2"), Target: viptest.VIP6}
	for name, send := range map[string]func() error{
		"announcement": func() error { return wire.Announce(t.Context(), viptest.VIP6) },
		"answer":       func() error { return wire.Answer(t.Context(), question) },
	} {
		for _, forwarding := range []string{"1", "0"} {
			check(t, gateway.Do(func() error { return os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte(forwarding), 0) }))
			testenv.Until(t, "the host has the flag of the "+name+" with forwarding="+forwarding, func() (bool, string) {
				check(t, send())
				var all []netlink.Neigh
				check(t, host.Do(func() (err error) { all, err = netlink.NeighList(host.ifi.Index, netlink.FAMILY_V6); return err }))
				i := slices.IndexFunc(all, func(n netlink.Neigh) bool { return n.IP.Equal(entry.IP) })
				return i >= 0 && (all[i].Flags&unix.NTF_ROUTER != 0) == (forwarding == "1"), fmt.Sprint(all)
			})
		}
	}
}

func TestANudgeIsHeardAndAnotherARPRequestIsNot(t *testing.T) {
	labtest.Need(t)
	t.Parallel()
	net := newKernelNet(t)
	asker, peer := net.host(), net.host()
	listen := func(h *kernelHost) (n *vip.Nudges) {
		t.Helper()
		check(t, h.Do(func() (err error) { n, err = vip.ListenForNudges(); return err }))
		t.Cleanup(func() { n.Close() })
		return n
	}
	from, to := listen(asker), listen(peer)
	wire, err := asker.OpenWire()
	check(t, err)
	defer wire.Close()
	check(t, wire.Ask(t.Context(), peer.ifi.Addr.Addr()))
	check(t, from.Send(asker.ifi, peer.ifi.Addr.Addr()))
	fd := int(to.File().Fd())
	frame := make([]byte, 64)
	testenv.Until(t, "a nudge arrives", func() bool {
		_, _, err := unix.Recvfrom(fd, frame, unix.MSG_DONTWAIT)
		return err == nil
	})
	if !bytes.Contains(frame, []byte("tandem")) {
		t.Errorf("the first frame that was heard is %x, want a nudge", frame)
	}
}

func TestTheKernelAnswersANudgeOfEitherFamily(t *testing.T) {
	labtest.Need(t)
	t.Parallel()
	net := newKernelNet(t)
	asker, _ := net.host(), net.host()
	var nudges *vip.Nudges
	check(t, asker.Do(func() (err error) { nudges, err = vip.ListenForNudges(); return err }))
	defer nudges.Close()
	wire, err := asker.OpenWire()
	check(t, err)
	defer wire.Close()
	go wire.Run(t.Context())
	for _, peer := range []string{"10.77.0.2", "fd77::2"} {
		check(t, nudges.Send(asker.ifi, netip.MustParseAddr(peer)))
		testenv.Until(t, peer+" answers", func() bool {
			select {
			case f := <-wire.Heard():
				return f.Direct && f.Owner.String() == peer
			default:
				return false
			}
		})
	}
}
