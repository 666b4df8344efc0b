package dsr_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) { os.Exit(lab.TestMain(m)) }

var (
	vip4 = netip.MustParseAddr("192.168.42.42")
	vip6 = netip.MustParseAddr("fd42::42")
	vips = []netip.Addr{vip4, vip6}
)

// testbed is a client, two balancers and three backends on one switch. The backends have the VIPs, and answer
// with their name.
type testbed struct {
	t      *testing.T
	lab    *lab.Lab
	client *lab.Host
	lbs    [2]*lab.Host
	apps   []*lab.Host
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func own(i int) [2]netip.Addr {
	return [2]netip.Addr{netip.MustParseAddr(fmt.Sprintf("192.168.42.%d", 10+i)), netip.MustParseAddr(fmt.Sprintf("fd42::%x", 10+i))}
}

func newTestbed(t *testing.T) *testbed {
	t.Helper()
	t.Parallel()
	labtest.Need(t)
	l, err := lab.New(lab.Config{Segments: []string{"lan", "world"}})
	check(t, err)
	t.Cleanup(func() { l.Close() })
	b := &testbed{t: t, lab: l}
	host := func(i int, name string) *lab.Host {
		h, err := l.Host(name, netip.PrefixFrom(own(i)[0], 24), netip.PrefixFrom(own(i)[1], 64))
		check(t, err)
		return h
	}
	b.client, b.lbs = host(0, "client"), [2]*lab.Host{host(1, "lb1"), host(2, "lb2")}
	for i := range 3 {
		h := host(3+i, fmt.Sprint("app", i+1))
		b.apps = append(b.apps, h)
		addVIPs(t, h)
		setNeighbour(t, h, own(0), b.client.MAC()) // without it, the backend would send ARP requests with the VIP as their source
		b.serve(h)
	}
	b.point(0)
	return b
}

func addVIPs(t *testing.T, h *lab.Host) {
	t.Helper()
	check(t, h.Do(func() error {
		lo, err := netlink.LinkByName("lo")
		for _, v := range vips {
			a, _ := netlink.ParseAddr(netip.PrefixFrom(v, v.BitLen()).String())
			a.Flags = unix.IFA_F_NODAD
			if err == nil {
				err = netlink.AddrReplace(lo, a)
			}
		}
		return err
	}))
	testenv.Until(t, "the kernel takes packets for the IPv6 VIP", func() (ok bool) { // it adds that route in the background
		h.Do(func() error {
			routes, err := netlink.RouteGet(vip6.AsSlice())
			ok = err == nil && routes[0].Type == unix.RTN_LOCAL
			return nil
		})
		return ok
	})
}

// A backend answers the byte download with downloadSize bytes, before its name.
const (
	download     = 'D'
	downloadSize = 64 << 10
)

// setNeighbour gives a host the hardware address for two IP addresses.
func setNeighbour(t *testing.T, h *lab.Host, addrs [2]netip.Addr, mac net.HardwareAddr) {
	t.Helper()
	check(t, h.Do(func() error {
		link, err := netlink.LinkByName("eth0")
		for _, a := range addrs {
			if err == nil {
				err = netlink.NeighSet(&netlink.Neigh{LinkIndex: link.Attrs().Index, State: netlink.NUD_PERMANENT, IP: a.AsSlice(), HardwareAddr: mac})
			}
		}
		return err
	}))
}

// point makes the client send its packets for the VIPs to this balancer.
func (b *testbed) point(lb int) {
	setNeighbour(b.t, b.client, [2]netip.Addr{vip4, vip6}, b.lbs[lb].MAC())
}

func (b *testbed) serve(h *lab.Host) {
	l, err := h.Listen("tcp", netip.MustParseAddrPort("[::]:80"))
	check(b.t, err)
	b.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				for buf := make([]byte, 1); ; fmt.Fprintf(c, "%-8s", h.Name()) {
					if _, err := io.ReadFull(c, buf); err != nil {
						return
					}
					if buf[0] == download {
						c.Write(make([]byte, downloadSize))
					}
				}
			}()
		}
	}()
	for _, v := range vips { // bound to the VIP, so that the answer comes from there
		u, err := h.ListenPacket("udp", netip.AddrPortFrom(v, 80))
		check(b.t, err)
		b.t.Cleanup(func() { u.Close() })
		go func() {
			for buf := make([]byte, 1); ; {
				_, from, err := u.ReadFrom(buf)
				if err != nil {
					return
				}
				u.WriteTo(fmt.Appendf(nil, "%-8s", h.Name()), from)
			}
		}()
	}
}

func (b *testbed) open(lb int) (t *dsr.Table) {
	b.t.Helper()
	check(b.t, b.lbs[lb].Do(func() (err error) {
		t, err = dsr.Open(dsr.Config{
			Group: "web", Device: "eth0", VIPs: vips, Services: []dsr.Service{{Port: 80, TCP: time.Hour, UDP: time.Minute}},
		})
		return err
	}))
	b.t.Cleanup(func() { t.Close() })
	return t
}

// backends returns these apps as backends, with their addresses of both families.
func backends(apps ...int) (all []dsr.Backend) {
	for _, i := range apps {
		for _, a := range own(2 + i) {
			all = append(all, dsr.Backend{Addr: a, Weight: 100})
		}
	}
	return all
}

type clientConn struct {
	net.Conn
	t      *testing.T
	server string
}

// dial opens a few connections and flows of each kind, and notes which backend answers.
func (b *testbed) dial(n int) (all []*clientConn) {
	b.t.Helper()
	for range n {
		for _, v := range vips {
			for _, network := range []string{"tcp", "udp"} {
				ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
				c, err := b.client.Dial(ctx, network, netip.AddrPortFrom(v, 80))
				cancel()
				check(b.t, err)
				b.t.Cleanup(func() { c.Close() })
				k := &clientConn{Conn: c, t: b.t}
				k.server, err = k.exchange()
				check(b.t, err)
				all = append(all, k)
			}
		}
	}
	return all
}

func (k *clientConn) exchange() (who string, err error) {
	k.SetDeadline(time.Now().Add(testenv.Patience))
	if _, err := k.Write([]byte("?")); err != nil {
		return "", err
	}
	buf := make([]byte, 8)
	_, err = io.ReadFull(k, buf)
	return strings.TrimSpace(string(buf)), err
}

// wantSameBackends fails if a connection or flow is now answered by another backend than before.
func wantSameBackends(t *testing.T, all []*clientConn) {
	t.Helper()
	for _, k := range all {
		if who, err := k.exchange(); err != nil || who != k.server {
			t.Errorf("%v → %v: %s has answered before, and then %q, %v", k.LocalAddr(), k.RemoteAddr(), k.server, who, err)
		}
	}
}

func served(all []*clientConn) (names []string) {
	for _, k := range all {
		if !slices.Contains(names, k.server) {
			names = append(names, k.server)
		}
	}
	slices.Sort(names)
	return names
}

func TestABalancerThatKnowsTheSameBackendsGoesOn(t *testing.T) {
	b := newTestbed(t)
	one, two := b.open(0), b.open(1)
	check(t, one.Set(80, backends(1, 2)))
	check(t, two.Set(80, backends(2, 1)))
	all := b.dial(10)
	if got := served(all); len(got) != 2 {
		t.Fatalf("only %v have answered", got)
	}
	wantSameBackends(t, all)
	b.point(1) // as if the first balancer were dead
	wantSameBackends(t, all)
	if x, err := one.Exceptions(); err != nil || len(x) != 0 {
		t.Errorf("exceptions %v, %v; want none: the hash in Go is not the kernel's", x, err)
	}
	traffic, err := one.Traffic()
	check(t, err)
	var sum dsr.Traffic
	for _, n := range traffic {
		sum.SYNs, sum.Others = sum.SYNs+n.SYNs, sum.Others+n.Others
	}
	if sum.SYNs < 20 || sum.Others < sum.SYNs {
		t.Errorf("20 connections are counted as %v", traffic)
	}
	if n, err := two.Forwarded(); err != nil || n == 0 {
		t.Errorf("%d packets, %v", n, err)
	}
}

func TestFlowsSurviveBackendChangesAndATakeover(t *testing.T) {
	b := newTestbed(t)
	one, two := b.open(0), b.open(1)
	check(t, one.Set(80, backends(1, 2)))
	before := b.dial(10)
	drained := append(backends(2, 3), backends(1)...)
	drained[4].Weight, drained[5].Weight = 0, 0
	check(t, one.Set(80, drained))
	wantSameBackends(t, before)
	after := b.dial(10)
	if got := served(after); !slices.Equal(got, []string{"app2", "app3"}) {
		t.Errorf("new ones are answered by %v, want app2 and app3", got)
	}
	x, err := one.Exceptions()
	check(t, err)
	if len(x) < 10 {
		t.Errorf("%d exceptions of 40 flows of before", len(x))
	}
	check(t, two.Set(80, drained))
	check(t, imports(two, x))
	check(t, imports(two, x)) // balancers repeat this for as long as the flows last
	b.point(1)
	wantSameBackends(t, before)
	wantSameBackends(t, after)

	// app1 is no longer a backend. Its packets go to another backend, whose kernel resets the connections.
	check(t, two.Set(80, backends(2, 3)))
	for _, k := range before {
		if who, err := k.exchange(); k.server == "app1" && k.RemoteAddr().Network() == "tcp" && err == nil {
			t.Errorf("%s answers for app1, which has gone", who)
		}
	}
}

func imports(table *dsr.Table, flows []dsr.Flow) error {
	_, err := table.Import(flows)
	return err
}

func TestAnImportNamesTheConnectionsThatHaveHadAPacketSinceTheLast(t *testing.T) {
	b := newTestbed(t)
	table := b.open(0)
	check(t, table.Set(80, backends(1, 2)))
	all := tcpOnly(b.dial(5))
	open, err := table.Connections()
	check(t, err)
	want := func(when string, conns []*clientConn) {
		t.Helper()
		carried, err := table.Import(open)
		check(t, err)
		for _, k := range conns {
			port := k.LocalAddr().(*net.TCPAddr).AddrPort().Port()
			if !slices.ContainsFunc(carried, func(x dsr.Flow) bool { return x.Client.Port() == port }) {
				t.Errorf("%s, %v is not among %v", when, k.LocalAddr(), carried)
			}
		}
	}
	want("at first", all)
	testenv.Until(t, "the silent connections are not named", func() (bool, string) { // a delayed ACK may still pass
		carried, err := table.Import(open)
		return err == nil && len(carried) == 0, fmt.Sprint(carried, err)
	})
	wantSameBackends(t, all[:3])
	want("after their packets", all[:3])
}

// tcpOnly leaves out the flows of datagrams.
func tcpOnly(all []*clientConn) []*clientConn {
	return slices.DeleteFunc(all, func(k *clientConn) bool { return k.RemoteAddr().Network() != "tcp" })
}

// withoutApp1 returns two backends, of which the first drains.
func withoutApp1() []dsr.Backend {
	all := backends(1, 2)
	all[0].Weight, all[1].Weight = 0, 0
	return all
}

func TestSilentConnectionsKeepTheirBackendAfterATakeover(t *testing.T) {
	for name, learn := range map[string]func(one, two *dsr.Table) error{
		"by their copies": func(one, two *dsr.Table) error {
			open, err := one.Connections()
			return errors.Join(err, two.Merge(open))
		},
		"without a copy": func(_, two *dsr.Table) error { return two.SnapshotBackends() },
	} {
		t.Run(name, func(t *testing.T) {
			b := newTestbed(t)
			one, two := b.open(0), b.open(1)
			check(t, errors.Join(one.Set(80, backends(1, 2)), two.Set(80, backends(1, 2))))
			silent := tcpOnly(b.dial(15))
			check(t, learn(one, two))
			b.point(1)
			check(t, two.Set(80, withoutApp1()))
			wantSameBackends(t, silent)
			if got := served(b.dial(10)); !slices.Equal(got, []string{"app2"}) {
				t.Errorf("new ones are answered by %v, want app2", got)
			}
		})
	}
}

func TestAClosedConnectionIsNotListedButKeepsItsBackend(t *testing.T) {
	b := newTestbed(t)
	table := b.open(0)
	check(t, table.Set(80, backends(1)))
	all := tcpOnly(b.dial(5))
	check(t, table.Set(80, withoutApp1()))
	for _, k := range all[:4] {
		k.Close()
	}
	testenv.Until(t, "only the open connections are listed", func() (bool, string) {
		open, err := table.Connections()
		return len(open) == len(all)-4, fmt.Sprint(open, err)
	})
	testenv.Until(t, "all connections have app1", func() (bool, string) {
		x, err := table.Exceptions()
		x = slices.DeleteFunc(x, func(x dsr.Flow) bool { return x.UDP })
		return len(x) == len(all), fmt.Sprint(x, err)
	})
}

func TestConnectionsBeyondTheListKeepTheirBackend(t *testing.T) {
	testenv.ForCI(t)
	b := newTestbed(t)
	table, other := b.open(0), b.open(1)
	check(t, table.Set(80, backends(1)))
	flows := make([]dsr.Flow, dsr.MaxOpen)
	for i := range flows {
		client := netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})
		flows[i] = dsr.Flow{Port: 80, Client: netip.AddrPortFrom(client, 4000), VIP: vip4, Backend: own(3)[0]}
	}
	check(t, errors.Join(imports(table, flows), imports(other, flows)))
	// While the kernel enlarges its hash table, a list may have an entry twice and lack another.
	testenv.Until(t, "all connections are listed", func() (bool, string) {
		began := time.Now()
		open, err := table.Connections()
		t.Logf("%d connections are listed in %v", len(open), time.Since(began))
		slices.SortFunc(open, func(a, b dsr.Flow) int { return a.Client.Compare(b.Client) })
		return slices.Equal(open, flows), fmt.Sprint(len(open), err)
	})
	beyond := tcpOnly(b.dial(5))
	check(t, table.Set(80, withoutApp1()))
	wantSameBackends(t, beyond)

	var exceptions []dsr.Flow
	for _, k := range beyond {
		if client := k.LocalAddr().(*net.TCPAddr).AddrPort(); client.Addr().Unmap().Is4() {
			exceptions = append(exceptions, dsr.Flow{Port: 80, Client: netip.AddrPortFrom(client.Addr().Unmap(), client.Port()), VIP: vip4, Backend: own(3)[0]})
		} else {
			exceptions = append(exceptions, dsr.Flow{Port: 80, Client: client, VIP: vip6, Backend: own(3)[1]})
		}
	}
	check(t, errors.Join(other.Set(80, withoutApp1()), imports(other, exceptions), imports(other, exceptions)))
	b.point(1)
	wantSameBackends(t, beyond)
}

// A balancer that is cut off from its backends takes one after the other for down. The other balancer knows better.
func TestAGuessedBackendIsNotCopied(t *testing.T) {
	b := newTestbed(t)
	table := b.open(0)
	check(t, table.Set(80, backends(1)))
	all := tcpOnly(b.dial(3))
	check(t, b.apps[1].Isolate())
	check(t, table.Set(80, backends(2)))
	for _, k := range all {
		_, err := k.Write([]byte("?"))
		check(t, err)
	}
	testenv.Until(t, "the segments have gone to app2", func() (bool, string) {
		traffic, err := table.Traffic()
		return traffic[own(4)[0]].Others > 0 && traffic[own(4)[1]].Others > 0, fmt.Sprint(traffic, err)
	})
	open, err := table.Connections()
	exceptions, err2 := table.Exceptions()
	if check(t, errors.Join(err, err2)); len(open)+len(exceptions) > 0 {
		t.Errorf("the other balancers are told of %v and %v", open, exceptions)
	}
}

func TestOnlyAnImportReplacesWhatIsKnown(t *testing.T) {
	table := newTestbed(t).open(0)
	first := dsr.Flow{Port: 80, Client: netip.MustParseAddrPort("10.9.0.1:4000"), VIP: vips[0], Backend: own(3)[0]}
	second := first
	second.Backend = own(4)[0]
	for i, step := range []struct {
		do         func([]dsr.Flow) error
		with, want []dsr.Flow
	}{
		{table.Merge, []dsr.Flow{first}, []dsr.Flow{first}},
		{table.Merge, []dsr.Flow{second}, []dsr.Flow{first}},
		{func(flows []dsr.Flow) error { return imports(table, flows) }, []dsr.Flow{first, second}, []dsr.Flow{second}},
		{table.Forget, []dsr.Flow{first}, []dsr.Flow{second}},
		{table.Forget, []dsr.Flow{second}, nil},
	} {
		check(t, step.do(step.with))
		if got, err := table.Connections(); err != nil || !slices.Equal(got, step.want) {
			t.Errorf("after step %d it has %v, %v; want %v", i+1, got, err, step.want)
		}
	}
}

func TestATableBeginsWithTheFlowsOfAKilledProcess(t *testing.T) {
	b := newTestbed(t)
	old := b.open(0)
	check(t, old.Set(80, backends(1)))
	all := b.dial(5)
	check(t, old.Set(80, withoutApp1()))
	check(t, dsr.Abandon(old))
	var left []string
	check(t, b.lbs[0].Do(func() error {
		c, err := nft.Open()
		if err != nil {
			return err
		}
		defer c.Close()
		var tables []nft.Table
		// A process that another test is just starting may have the socket for a moment.
		testenv.Poll(t.Context(), func() bool {
			tables, err = c.Tables()
			return !slices.ContainsFunc(tables, func(x nft.Table) bool { return x.Owner != 0 })
		})
		if err == nil {
			left, err = c.Unowned(nft.Netdev, dsr.TablePrefix)
		}
		return err
	}))
	if len(left) == 0 {
		t.Fatal("the table has gone with its owner")
	}
	wantSameBackends(t, all)
	table := b.open(0)
	check(t, table.Set(80, withoutApp1()))
	wantSameBackends(t, all)
	if n, err := table.Forwarded(); err != nil || n < uint64(len(all)) {
		t.Errorf("the new table has forwarded %d packets, %v", n, err)
	}
}

// A busy backend has more flows than fit into one batch for the kernel.
func TestABackendWithManyFlowsCanGo(t *testing.T) {
	b := newTestbed(t)
	table := b.open(0)
	check(t, table.Set(80, backends(1, 2)))
	var flows []dsr.Flow
	for i := range 3000 {
		for n, v := range vips {
			client := netip.AddrFrom4([4]byte{10, 9, byte(i >> 8), byte(i)})
			if v.Is6() {
				client = netip.AddrFrom16([16]byte{0: 0xfd, 14: byte(i >> 8), 15: byte(i)})
			}
			flows = append(flows, dsr.Flow{UDP: v.Is6(), Port: 80, Client: netip.AddrPortFrom(client, 4000), VIP: v, Backend: own(3)[n]})
		}
	}
	check(t, imports(table, flows))
	check(t, imports(table, flows)) // balancers repeat this for as long as the flows last
	ofApp1 := func() (n int) {
		all, err := table.Exceptions()
		check(t, err)
		for _, x := range all {
			if x.Backend == own(3)[0] || x.Backend == own(3)[1] {
				n++
			}
		}
		return n
	}
	if n := ofApp1(); n < len(flows)/4 {
		t.Fatalf("the table has %d exceptions for app1, of %d flows", n, len(flows))
	}
	check(t, table.Set(80, backends(2, 3)))
	if n := ofApp1(); n != 0 {
		t.Errorf("app1 has gone, and keeps %d flows", n)
	}
	if got := served(b.dial(10)); !slices.Equal(got, []string{"app2", "app3"}) {
		t.Errorf("new ones are answered by %v, want app2 and app3", got)
	}
}

// Each command of nft reads all rules of the host. A rule that nft does not understand can end the command, and
// with it the start of the host's firewall.
func TestNftUnderstandsTheTable(t *testing.T) {
	const nft = "/usr/sbin/nft"
	if _, err := os.Stat(nft); err != nil {
		testenv.Missing(t, "%s: apt-get install nftables", nft)
	}
	b := newTestbed(t)
	table := b.open(0)
	check(t, table.Set(80, backends(1, 2)))
	b.dial(1)
	var out bytes.Buffer
	p, err := b.lbs[0].Start(lab.Command{Path: nft, Args: []string{"list", "ruleset"}, Stdout: &out, Stderr: &out})
	check(t, err)
	if err := p.Wait(); err != nil || !strings.Contains(out.String(), "fwd ip to meta mark map @backends_4") {
		t.Errorf("nft list ruleset: %v: %.2000s", err, out.String())
	}
}

func TestProbeFindsTheVIPsThatABackendLacks(t *testing.T) {
	b := newTestbed(t)
	for i, lacks := range []string{"192.168.42.77:80", "[fd42::77]:80"} {
		want := []netip.AddrPort{netip.MustParseAddrPort(lacks)}
		probed := append([]netip.AddrPort{netip.AddrPortFrom(vips[i], 80), netip.AddrPortFrom(vips[i], 9999)}, want...)
		testenv.Until(t, "only "+lacks+" gives no answer", func() (bool, string) { // on a busy machine an answer may come too late
			var silent []netip.AddrPort
			check(t, b.lbs[0].Do(func() (err error) {
				silent, err = dsr.Probe(t.Context(), "eth0", own(1)[i], b.apps[0].MAC(), probed)
				return err
			}))
			return slices.Equal(silent, want), fmt.Sprint(silent)
		})
	}
}
