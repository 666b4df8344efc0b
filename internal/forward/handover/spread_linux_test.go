package handover_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/slots"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// spreading opens a table on one node that gives these clients to the other.
func (bed *testbed) spreading(on, to node, slots []uint32) (t *handover.Table) {
	bed.t.Helper()
	cfg := bed.config(to)
	cfg.Spread = &handover.Spread{Ports: []uint16{80, 443}, Slots: slots}
	check(bed.t, on.Do(func() (err error) {
		t, err = handover.Open(context.Background(), cfg)
		return err
	}))
	bed.t.Cleanup(func() { t.Close() })
	return t
}

func allSlots() (all []uint32) {
	for s := range uint32(slots.Slots) {
		all = append(all, s)
	}
	return all
}

func TestNewConnectionsGoToThePeerAndLiveOnesStay(t *testing.T) {
	bed := newTestbed(t)
	for _, web := range webs {
		bed.point(bed.a)
		atB, atA := bed.spreading(bed.b, bed.a, nil), bed.spreading(bed.a, bed.b, nil)
		first := bed.dial(web)
		first.wantServer(bed.a)
		check(t, atA.AssignSlots(allSlots()))
		second := bed.dial(web)
		second.wantServer(bed.b)
		first.wantServer(bed.a)
		if st := stats(t, atA); st.Assigned != 1 {
			t.Errorf("%v: %+v; one connection was given to the peer", web, st)
		}
		check(t, atA.AssignSlots(nil))
		third := bed.dial(web)
		third.wantServer(bed.a)
		second.wantServer(bed.b)

		// The VIP moves to B without notice. B has noted the connections that it was given, and forwards the
		// others.
		bed.point(bed.b)
		for k, owner := range map[*clientConn]node{first: bed.a, second: bed.b, third: bed.a} {
			k.wantServer(owner)
		}
		bed.dial(web).wantServer(bed.b)
		check(t, atA.Close())
		check(t, atB.Close())
	}
}

// A client may use a port again that had a connection to the other node.
func TestAPortIsUsedAgainForAConnectionToTheOtherNode(t *testing.T) {
	bed := newTestbed(t)
	needEgressHook(t, bed.a) // without it, a port stays with this node for a minute
	bed.spreading(bed.b, bed.a, nil)
	atA := bed.spreading(bed.a, bed.b, nil)
	for i, web := range webs {
		from := netip.AddrPortFrom(bed.client.own[i], 12345)
		for range 3 {
			for _, want := range []node{bed.a, bed.b} {
				var slots []uint32
				if want.Host == bed.b.Host {
					slots = allSlots()
				}
				check(t, atA.AssignSlots(slots))
				k := bed.dialFrom(from, web)
				k.wantServer(want)
				check(t, k.SetLinger(0)) // no TIME_WAIT at either end
				check(t, k.Close())
				testenv.Until(t, want.Name()+" has forgotten the connection", func() bool {
					left := 0
					check(t, want.Do(func() error {
						_, err := handover.ListFlows(vips, func(handover.Flow) { left++ })
						return err
					}))
					return left == 0
				})
			}
		}
	}
}

// The client has many addresses. Both nodes serve, in about the shares that the table says, and each address
// always reaches the same node.
func TestClientsAreSharedByTheirAddress(t *testing.T) {
	testenv.ForCI(t)
	bed := newTestbed(t)
	bed.spreading(bed.b, bed.a, nil)
	table := slots.New([]slots.Member{{Name: "a", Weight: 1}, {Name: "b", Weight: 1}})
	bed.spreading(bed.a, bed.b, table.Of("b"))
	bed.routeManyClients()
	seed := rand.Uint64()
	r := rand.New(rand.NewPCG(seed, 0))
	const clients = 40
	for _, web := range webs {
		served := map[string]int{}
		for range clients {
			from := bed.randomClient(r, web.Addr().Is4())
			first := bed.dialFrom(netip.AddrPortFrom(from, 0), web).mustExchange("hello")
			if again := bed.dialFrom(netip.AddrPortFrom(from, 0), web).mustExchange("hello"); again != first {
				t.Fatalf("seed %d: %v was served by %s and then by %s", seed, from, first, again)
			}
			served[first]++
		}
		if served["a"] < 4 || served["b"] < 4 { // five standard deviations from half
			t.Errorf("seed %d: of %d clients %v served by each, want about half", seed, clients, served)
		}
	}
}

// routeManyClients makes both nodes reach many networks through the client.
func (bed *testbed) routeManyClients() {
	bed.t.Helper()
	for _, n := range []node{bed.a, bed.b} {
		check(bed.t, n.Do(func() error {
			for i, subnet := range []string{"10.0.0.0/8", "fd43::/16"} {
				_, to, err := net.ParseCIDR(subnet)
				if err != nil {
					return err
				}
				if err := netlink.RouteReplace(&netlink.Route{Dst: to, Gw: bed.client.own[i].AsSlice()}); err != nil {
					return err
				}
			}
			return nil
		}))
	}
}

// randomClient gives the client one more address, in one of these networks.
func (bed *testbed) randomClient(r *rand.Rand, four bool) netip.Addr {
	bed.t.Helper()
	addr := netip.AddrFrom4([4]byte{10, byte(r.Uint32()), byte(r.Uint32()), 1})
	if !four {
		addr = netip.AddrFrom16([16]byte{0: 0xfd, 1: 0x43, 2: byte(r.Uint32()), 3: byte(r.Uint32()), 15: 1})
	}
	check(bed.t, bed.client.Do(func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		a, err := netlink.ParseAddr(netip.PrefixFrom(addr, addr.BitLen()).String())
		if err != nil {
			return err
		}
		a.Flags = unix.IFA_F_NODAD
		return netlink.AddrReplace(lo, a)
	}))
	return addr
}

// dialFrom is dial from a given address and port of the client.
func (bed *testbed) dialFrom(from, to netip.AddrPort) *clientConn {
	bed.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	var c net.Conn
	check(bed.t, bed.client.Do(func() (err error) {
		c, err = (&net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(from)}).DialContext(ctx, "tcp", to.String())
		return err
	}))
	return bed.wrap(c)
}

// While a new table replaces an old one, new connections go to the same balancer as at any other time, and stay
// there.
func TestATableIsMadeAnewAndNoConnectionNotices(t *testing.T) {
	bed := newTestbed(t)
	bed.spreading(bed.b, bed.a, nil)
	for _, owner := range []node{bed.a, bed.b} {
		var slots []uint32
		if owner.Host == bed.b.Host {
			slots = allSlots()
		}
		old := bed.spreading(bed.a, bed.b, slots)
		for _, web := range webs {
			talks := []*clientConn{bed.dial(web)}
			dial := func() { talks = append(talks, bed.dial(web)) }
			cfg := bed.config(bed.b)
			cfg.Spread = &handover.Spread{Ports: []uint16{80}, Slots: slots}
			var next *handover.Table
			check(t, bed.a.Do(func() (err error) {
				next, err = handover.OpenWith(context.Background(), cfg, handover.Step{AfterWatch: dial, AfterList: dial})
				return err
			}))
			dial() // both tables are in force
			check(t, old.Close())
			dial()
			for _, k := range talks {
				k.wantServer(owner)
			}
			old = next
		}
		check(t, old.Close())
	}
}

// Each command of nft reads all rules of the host, and ends at a rule that it does not understand.
func TestNftUnderstandsASpreadingTable(t *testing.T) {
	const nft = "/usr/sbin/nft"
	if _, err := os.Stat(nft); err != nil {
		testenv.Missing(t, "%s: apt-get install nftables", nft)
	}
	bed := newTestbed(t)
	bed.spreading(bed.a, bed.b, allSlots())
	var out bytes.Buffer
	p, err := bed.a.Start(lab.Command{Path: nft, Args: []string{"list", "ruleset"}, Stdout: &out, Stderr: &out})
	check(t, err)
	if err := p.Wait(); err != nil || !strings.Contains(out.String(), "@slots") {
		t.Errorf("nft list ruleset: %v: %.2000s", err, out.String())
	}
}

// third adds one more node to the bed, of the same kind as the others.
func (bed *testbed) third() (c node) {
	bed.t.Helper()
	c.own = []netip.Addr{netip.MustParseAddr("192.168.42.13"), netip.MustParseAddr("fd42::13")}
	var err error
	c.Host, err = bed.lab.Host("c", netip.PrefixFrom(c.own[0], 24), netip.PrefixFrom(c.own[1], 64),
		netip.PrefixFrom(vip4, 32), netip.PrefixFrom(other4, 32), netip.PrefixFrom(vip6, 128))
	check(bed.t, err)
	bed.serve(c)
	for _, own := range c.own {
		bed.dial(netip.AddrPortFrom(own, 80)).wantServer(c)
	}
	return c
}

func TestThreeNodesFindTheOwnerOfEachConnection(t *testing.T) {
	bed := newTestbed(t)
	a, b, c := bed.a, bed.b, bed.third()
	all := []node{a, b, c}
	peers := func(of, owner node) (f []handover.SpreadPeer) {
		for _, n := range all {
			if n.Host == of.Host {
				continue
			}
			x := handover.SpreadPeer{Addrs: n.own}
			if n.Host == owner.Host {
				x.Slots = allSlots()
			}
			f = append(f, x)
		}
		return f
	}
	open := func(on, to, owner node, pins ...handover.Pin) (table *handover.Table) {
		cfg := bed.config(to)
		for _, n := range all {
			if n.Host != on.Host && n.Host != to.Host {
				cfg.PeerMACs = append(cfg.PeerMACs, n.MAC())
			}
		}
		cfg.Spread = &handover.Spread{Ports: []uint16{80}, Peers: peers(on, owner), Pins: pins}
		check(t, on.Do(func() (err error) { table, err = handover.Open(context.Background(), cfg); return err }))
		t.Cleanup(func() { table.Close() })
		return table
	}
	for _, web := range webs {
		bed.point(a)
		atA, atB, atC := open(a, b, a), open(b, a, a), open(c, a, a)
		talks := map[*clientConn]node{}
		still := func() {
			t.Helper()
			for k, owner := range talks {
				k.wantServer(owner)
			}
		}
		for _, owner := range []node{a, b, c} {
			check(t, atA.Share(peers(a, owner), nil))
			k := bed.dial(web)
			talks[k] = owner
			still()
		}
		if st := stats(t, atA); st.Assigned != 2 {
			t.Errorf("%+v; two connections were given away", st)
		}

		// The VIP moves to B. B finds C's connections by their slots. The slot of A's connection belongs to C,
		// so B finds that one by its pin.
		var pins []handover.Pin
		for k, owner := range talks {
			if owner.Host == a.Host {
				pins = append(pins, handover.Pin{Flow: handover.Flow{Client: addrPort(k.LocalAddr()), Server: web}, Peer: 0})
			}
		}
		check(t, atB.Share(peers(b, c), pins))
		bed.point(b)
		still()
		bed.dial(web).wantServer(c)

		// From now on B takes all new connections, and the existing ones stay.
		last := bed.dial(web)
		talks[last] = c
		var told handover.FlowTable
		for i, owner := range []node{a, c} {
			told.Note([]string{"a", "c"}[i], func(yield func(handover.Flow) bool) {
				for k, of := range talks {
					if of.Host == owner.Host && !yield(handover.Flow{Client: addrPort(k.LocalAddr()), Server: web}) {
						return
					}
				}
			})
		}
		pinned := told.Pins([]string{"a", "c"}, nil)
		if len(pinned) != 2 {
			t.Errorf("%v: pins %+v, want those of C's two connections", web, pinned)
		}
		for _, some := range [][]handover.Pin{pinned[:1], pinned} { // the second time, the first pin is there already
			check(t, atB.Share(peers(b, b), some))
		}
		still()
		bed.dial(web).wantServer(b)
		check(t, atB.Share(peers(b, c), pins))

		// Another table, towards another node, replaces this one. For a moment both are in force.
		next := open(b, c, c, pins...)
		still()
		check(t, atB.Close())
		still()
		for _, table := range []*handover.Table{atA, next, atC} {
			check(t, table.Close())
		}
	}
}
