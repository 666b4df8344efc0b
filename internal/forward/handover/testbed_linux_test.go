package handover_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mdlayher/packet"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) {
	if role := os.Getenv(roleVariable); role != "" {
		if err := runRole(role); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(lab.TestMain(m))
}

// roleVariable makes this test binary play a role instead of running tests.
const roleVariable = "HANDOVER_TEST_ROLE"

var (
	vip4   = netip.MustParseAddr("192.168.42.42")
	other4 = netip.MustParseAddr("192.168.42.43")
	vip6   = netip.MustParseAddr("fd42::42")
	web4   = netip.AddrPortFrom(vip4, 80)
	web6   = netip.AddrPortFrom(vip6, 80)
	vips   = []netip.Addr{vip4, other4, vip6}
)

// node is a host of the bed, with its own addresses.
type node struct {
	*lab.Host
	own []netip.Addr
}

// testbed is a client and two nodes on one switch. Both nodes have the VIPs and answer on port 80 with their name.
// The client sends to the node that point has selected.
type testbed struct {
	t            *testing.T
	lab          *lab.Lab
	client, a, b node

	mu   sync.Mutex
	held map[string]*net.TCPConn // a node's name and the client's end → the node's end
}

// accepted returns a node's end of a connection, by the client's end.
func (bed *testbed) accepted(n node, client netip.AddrPort) *net.TCPConn {
	bed.t.Helper()
	bed.mu.Lock()
	defer bed.mu.Unlock()
	c := bed.held[n.Name()+client.String()]
	if c == nil {
		bed.t.Fatalf("%s has no connection from %v", n.Name(), client)
	}
	return c
}

func newTestbed(t *testing.T) *testbed {
	t.Helper()
	t.Parallel()
	labtest.Need(t)
	l, err := lab.New(lab.Config{})
	check(t, err)
	t.Cleanup(func() { l.Close() })
	bed := &testbed{t: t, lab: l, held: make(map[string]*net.TCPConn)}
	for i, n := range []*node{&bed.client, &bed.a, &bed.b} {
		name := []string{"client", "a", "b"}[i]
		n.own = []netip.Addr{
			netip.MustParseAddr(fmt.Sprintf("192.168.42.%d", 10+i)), netip.MustParseAddr(fmt.Sprintf("fd42::%d", 10+i)),
		}
		addrs := []netip.Prefix{netip.PrefixFrom(n.own[0], 24), netip.PrefixFrom(n.own[1], 64)}
		if n != &bed.client {
			addrs = append(addrs, netip.PrefixFrom(vip4, 32), netip.PrefixFrom(other4, 32), netip.PrefixFrom(vip6, 128))
		}
		n.Host, err = l.Host(name, addrs...)
		check(t, err)
	}
	for _, n := range []node{bed.a, bed.b} {
		bed.serve(n)
	}
	bed.point(bed.a)
	bed.learnClientMAC()
	return bed
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serve answers each line that comes in with "NAME: LINE".
func (bed *testbed) serve(n node) {
	bed.t.Helper()
	l, err := n.Listen("tcp", netip.MustParseAddrPort("[::]:80"))
	check(bed.t, err)
	bed.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			bed.t.Cleanup(func() { c.Close() })
			bed.mu.Lock()
			bed.held[n.Name()+addrPort(c.RemoteAddr()).String()] = c.(*net.TCPConn)
			bed.mu.Unlock()
			go func() {
				in := bufio.NewReaderSize(c, 1<<20)
				for {
					line, err := in.ReadString('\n')
					if err != nil {
						c.Close()
						return
					}
					fmt.Fprintf(c, "%s: %s", n.Name(), line)
				}
			}()
		}
	}()
}

// learnClientMAC makes the nodes learn the client's hardware address. Otherwise their kernels would ask for it in the
// VIP's name, since they are not muted as package vip does it. The answer would go to the node that the client
// takes for the VIP's owner.
func (bed *testbed) learnClientMAC() {
	bed.t.Helper()
	for _, n := range []node{bed.a, bed.b} {
		for _, own := range n.own {
			bed.dial(netip.AddrPortFrom(own, 80)).wantServer(n)
		}
	}
}

// point makes the client send its packets for the VIPs to this node.
func (bed *testbed) point(to node) {
	bed.t.Helper()
	check(bed.t, bed.client.Do(func() error {
		link, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		for _, vip := range vips {
			err := netlink.NeighSet(&netlink.Neigh{
				LinkIndex: link.Attrs().Index, State: netlink.NUD_PERMANENT, IP: vip.AsSlice(), HardwareAddr: to.MAC(),
			})
			if err != nil {
				return err
			}
		}
		return nil
	}))
}

// forward opens a table on one node towards another.
func (bed *testbed) forward(on, to node) (t *handover.Table) {
	bed.t.Helper()
	check(bed.t, on.Do(func() (err error) {
		t, err = handover.Open(context.Background(), bed.config(to))
		return err
	}))
	bed.t.Cleanup(func() { t.Close() })
	return t
}

// config returns the config of a table that forwards to a node.
func (bed *testbed) config(to node) handover.Config {
	return handover.Config{
		Group: "web", Device: "eth0", VIPs: vips, Peers: to.own, PeerMACs: []net.HardwareAddr{to.MAC()},
	}
}

// clientConn is a connection of the client.
type clientConn struct {
	*net.TCPConn
	t  *testing.T
	in *bufio.Reader
}

func (bed *testbed) dial(to netip.AddrPort) *clientConn {
	bed.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	c, err := bed.client.Dial(ctx, "tcp", to)
	check(bed.t, err)
	return bed.wrap(c)
}

func (bed *testbed) wrap(c net.Conn) *clientConn {
	bed.t.Cleanup(func() { c.Close() })
	return &clientConn{c.(*net.TCPConn), bed.t, bufio.NewReaderSize(c, 1<<20)}
}

// mustExchange sends a line and returns the name of the node that has answered.
func (k *clientConn) mustExchange(line string) (who string) {
	k.t.Helper()
	who, err := k.exchange(line)
	check(k.t, err)
	return who
}

func (k *clientConn) exchange(line string) (who string, err error) {
	k.SetDeadline(time.Now().Add(testenv.Patience))
	if _, err := fmt.Fprintf(k, "%s\n", line); err != nil {
		return "", err
	}
	answer, err := k.in.ReadString('\n')
	if err != nil {
		return "", err
	}
	who, echo, _ := strings.Cut(strings.TrimSuffix(answer, "\n"), ": ")
	if echo != line {
		return "", errors.New("the answer is not to the question")
	}
	return who, nil
}

// wantServer fails unless this node answers the line.
func (k *clientConn) wantServer(n node) {
	k.t.Helper()
	if who := k.mustExchange("hello"); who != n.Name() {
		k.t.Fatalf("%s answered %v, want %s", who, k.RemoteAddr(), n.Name())
	}
}

// frame puts an IP packet on the client's wire, to a hardware address.
func (bed *testbed) frame(to net.HardwareAddr, ip []byte) {
	bed.t.Helper()
	etherType := unix.ETH_P_IP
	if ip[0]>>4 == 6 {
		etherType = unix.ETH_P_IPV6
	}
	check(bed.t, bed.client.Do(func() error {
		ifi, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		c, err := packet.Listen(ifi, packet.Raw, etherType, nil)
		if err != nil {
			return err
		}
		defer c.Close()
		data := append(append(append([]byte(nil), to...), bed.client.MAC()...), byte(etherType>>8), byte(etherType))
		_, err = c.WriteTo(append(data, ip...), &packet.Addr{HardwareAddr: to})
		return err
	}))
}

// stats returns the table's statistics.
func stats(t *testing.T, table *handover.Table) handover.Stats {
	t.Helper()
	st, err := table.Stats()
	check(t, err)
	return st
}

// counter reads one of the kernel's counters of a node: file is snmp or snmp6.
func counter(t *testing.T, n node, file, group, name string) (value int) {
	t.Helper()
	check(t, n.Do(func() error {
		data, err := os.ReadFile("/proc/thread-self/net/" + file)
		if err != nil {
			return err
		}
		var names []string
		for line := range strings.Lines(string(data)) {
			fields := strings.Fields(line)
			switch {
			case file == "snmp6" && fields[0] == name:
				value, err = strconv.Atoi(fields[1])
				return err
			case fields[0] != group+":":
			case names == nil:
				names = fields
			default:
				value, err = strconv.Atoi(fields[slices.Index(names, name)])
				return err
			}
		}
		return fmt.Errorf("no counter %s in %s", name, file)
	}))
	return value
}

// filterSources drops packets that leave a node with a source address that is not its own, and that meet all further
// conditions.
func filterSources(t *testing.T, n node, conditions ...nft.Part) {
	t.Helper()
	check(t, n.Do(func() error {
		const egress, ipSource, ip6Source = 1, 12, 8
		c, err := nft.Open()
		if err != nil {
			return err
		}
		t.Cleanup(func() { c.Close() })
		var b nft.Batch
		b.Table(nft.Netdev, "guard", 0)
		b.Chain(nft.Netdev, "guard", nft.Chain{Name: "out", Hook: egress, Device: "eth0"})
		drop := func(forged ...nft.Part) {
			b.Rule(nft.Netdev, "guard", "out", slices.Concat(forged, conditions, []nft.Part{nft.Drop})...)
		}
		drop(nft.EtherType(unix.ETH_P_IP), nft.NotEqual(nft.NetworkHeader, ipSource, n.own[0].AsSlice()))
		drop(nft.EtherType(unix.ETH_P_IPV6), nft.Protocol(unix.IPPROTO_TCP), nft.NotEqual(nft.NetworkHeader, ip6Source, n.own[1].AsSlice()))
		return c.Commit(&b)
	}))
}

// runRole opens a table and keeps it until the process is killed. role holds the peer's addresses and its hardware
// address.
func runRole(role string) error {
	fields := strings.Split(role, " ")
	mac, err := net.ParseMAC(fields[2])
	if err != nil {
		return err
	}
	table, err := handover.OpenWith(context.Background(), handover.Config{
		Group: "web", Device: "eth0", VIPs: vips, PeerMACs: []net.HardwareAddr{mac},
		Peers: []netip.Addr{netip.MustParseAddr(fields[0]), netip.MustParseAddr(fields[1])},
	}, handover.Step{Plain: fields[3] == "plain"})
	if err != nil {
		return err
	}
	st, err := table.Stats()
	if err != nil {
		return err
	}
	fmt.Println("ready", st.Owned)
	time.Sleep(time.Hour) // the runtime calls an endless wait a deadlock
	return nil
}

// keepTable starts a process on a node. The process keeps a table towards another node open.
func keepTable(t *testing.T, on, to node, kind string) (p *lab.Process, owned bool) {
	t.Helper()
	out, in, err := os.Pipe()
	check(t, err)
	defer out.Close()
	role := fmt.Sprintf("%s=%v %v %v %s", roleVariable, to.own[0], to.own[1], to.MAC(), kind)
	p, err = on.Start(lab.Command{Env: append(os.Environ(), role), Stdout: in, Stderr: os.Stderr})
	in.Close()
	check(t, err)
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatalf("the child has opened no table: %q, %v", line, err)
	}
	return p, strings.TrimSpace(line) == "ready true"
}

// kill ends a child that this test has started.
func kill(t *testing.T, p *lab.Process) {
	t.Helper()
	check(t, p.Signal(syscall.SIGKILL))
	p.Wait()
}

// tables lists this package's tables on a node.
func tables(t *testing.T, on node) (names []string) {
	t.Helper()
	check(t, on.Do(func() error {
		c, err := nft.Open()
		if err != nil {
			return err
		}
		defer c.Close()
		list, err := c.Tables()
		for _, table := range list {
			if strings.HasPrefix(table.Name, handover.TablePrefix) {
				names = append(names, table.Name)
			}
		}
		return err
	}))
	return names
}

// clean removes the tables of dead processes from a node.
func clean(t *testing.T, on node) (removed []string) {
	t.Helper()
	check(t, on.Do(func() error {
		c, err := nft.Open()
		if err != nil {
			return err
		}
		removed, err = c.Unowned(nft.Netdev, handover.TablePrefix)
		for _, name := range removed {
			err = errors.Join(err, c.Remove(nft.Netdev, name))
		}
		return errors.Join(err, c.Close())
	}))
	return removed
}

func TestTheTableOutlivesItsProcessUntilTheNextOneRemovesIt(t *testing.T) {
	bed := newTestbed(t)
	old := bed.dial(web4)
	p, owned := keepTable(t, bed.b, bed.a, "owned")
	if !owned {
		kill(t, p)
		testenv.Missing(t, "tables with an owner; they need Linux 5.12")
	}
	bed.point(bed.b)
	old.wantServer(bed.a)
	if removed := clean(t, bed.b); len(removed) > 0 {
		t.Errorf("%q were removed, which a living process owns", removed)
	}
	old.wantServer(bed.a)
	kill(t, p)
	old.wantServer(bed.a)
	if removed := clean(t, bed.b); len(removed) != 1 || len(tables(t, bed.b)) > 0 {
		t.Errorf("%q were removed, and %q are left", removed, tables(t, bed.b))
	}
	bed.dial(web4).wantServer(bed.b)
}

func TestAPlainTableIsCleanedAway(t *testing.T) {
	bed := newTestbed(t)
	old := bed.dial(web6)
	p, owned := keepTable(t, bed.b, bed.a, "plain")
	if owned {
		t.Fatal("the table is owned")
	}
	kill(t, p)
	bed.point(bed.b)
	old.wantServer(bed.a)
	if removed := clean(t, bed.b); len(removed) != 1 || len(tables(t, bed.b)) > 0 {
		t.Errorf("%q were removed, and %q are left", removed, tables(t, bed.b))
	}
	check(t, bed.b.Do(func() error {
		table, err := handover.OpenWith(context.Background(), bed.config(bed.a), handover.Step{Plain: true})
		if err == nil {
			err = table.Close()
		}
		return err
	}))
	if got := tables(t, bed.b); len(got) > 0 {
		t.Errorf("tables %q are left by Close", got)
	}
}
