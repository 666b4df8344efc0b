package handover_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// selfTest runs Lossless on one node. The peer runs Reflect, as if it was asked over the network.
func selfTest(ctx context.Context, t *testing.T, on, peer node, reflect func(context.Context, handover.ProbeRequest) (handover.ProbeReply, error)) (r handover.Report) {
	t.Helper()
	if reflect == nil {
		reflect = reflectOn(t, peer)
	}
	check(t, on.Do(func() error {
		r = handover.Lossless(ctx, handover.LosslessConfig{Device: "eth0", Own: on.own, Peers: peer.own}, reflect)
		return nil
	}))
	for _, n := range []node{on, peer} {
		if left := tables(t, n); len(left) > 0 {
			t.Errorf("tables %q are left on %s", left, n.Name())
		}
	}
	return r
}

// reflectTime is shorter than Reflect's own limit, for tests in which no probe arrives.
const reflectTime = 500 * time.Millisecond

func reflectOn(t *testing.T, peer node) func(context.Context, handover.ProbeRequest) (handover.ProbeReply, error) {
	return func(ctx context.Context, req handover.ProbeRequest) (reply handover.ProbeReply, err error) {
		ctx, cancel := context.WithTimeout(ctx, reflectTime)
		defer cancel()
		data, err := req.MarshalBinary()
		if err == nil {
			err = req.UnmarshalBinary(data)
		}
		if err != nil {
			return reply, err
		}
		err = peer.Do(func() error {
			reply, err = handover.Reflect(ctx, "eth0", peer.own, req)
			return err
		})
		return reply, err
	}
}

// untilLossless repeats a self-test until it passes. Its time limits are short, so a busy machine may fail one.
func untilLossless(t *testing.T, on, peer node) (r handover.Report) {
	t.Helper()
	testenv.Until(t, "a self-test passes", func() (bool, string) {
		r = selfTest(t.Context(), t, on, peer, nil)
		return r.Err() == nil, fmt.Sprint(r.Why)
	})
	return r
}

func TestTwoNodesOnASwitchAreLossless(t *testing.T) {
	bed := newTestbed(t)
	for _, pair := range [][2]node{{bed.a, bed.b}, {bed.b, bed.a}} {
		r := untilLossless(t, pair[0], pair[1])
		if r.RTT["IPv4"] <= 0 || r.RTT["IPv6"] <= 0 {
			t.Errorf("%+v: %v", r, r.Err())
		}
	}
}

// wants repeats a self-test of A with B, which must never pass, until its report has exactly this one reason for each
// address family. On a busy machine the reason may be that its time was over.
func (bed *testbed) wants(ctx context.Context, reflect func(context.Context, handover.ProbeRequest) (handover.ProbeReply, error), why string) {
	bed.t.Helper()
	testenv.Until(bed.t, "the reason for each family is "+why, func() (bool, string) {
		r := selfTest(ctx, bed.t, bed.a, bed.b, reflect)
		if r.Err() == nil {
			bed.t.Fatalf("the self-test passes; want %q", why)
		}
		names := func(i int, family string) bool {
			return strings.HasPrefix(r.Why[i], family) && strings.Contains(r.Why[i], why)
		}
		explained := len(r.Why) == 2 && names(0, "IPv4: ") && names(1, "IPv6: ")
		return explained && r.Unanswered == (ctx.Err() != nil), fmt.Sprintf("%+v", r)
	})
}

func TestASelfTestExplainsLostPackets(t *testing.T) {
	bed := newTestbed(t)
	untilLossless(t, bed.a, bed.b) // the test also makes the nodes learn each other's hardware addresses
	check(t, bed.b.Drop(bed.a.Host))
	bed.wants(t.Context(), nil, "none came back")
	check(t, bed.b.Undrop(bed.a.Host))
	check(t, bed.a.Drop(bed.b.Host))
	bed.wants(t.Context(), nil, "has seen no probe")
	check(t, bed.a.Undrop(bed.b.Host))
	refused := func(context.Context, handover.ProbeRequest) (handover.ProbeReply, error) {
		return handover.ProbeReply{}, errors.New("not today")
	}
	bed.wants(t.Context(), refused, "the peer cannot forward: not today")
	silent := func(ctx context.Context, _ handover.ProbeRequest) (handover.ProbeReply, error) {
		<-ctx.Done()
		return handover.ProbeReply{}, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	bed.wants(ctx, silent, "deadline exceeded")
	lying := func(context.Context, handover.ProbeRequest) (handover.ProbeReply, error) {
		return handover.ProbeReply{Forwarded: 1}, nil
	}
	bed.wants(t.Context(), lying, "none came back")
	busy := func(ctx context.Context, req handover.ProbeRequest) (handover.ProbeReply, error) {
		reply, err := reflectOn(t, bed.b)(ctx, req)
		reply.Obstacles = append(reply.Obstacles, "LRO is on at eth0")
		return reply, err
	}
	testenv.Until(t, "the only reason is the peer's obstacle, once", func() (bool, string) {
		why := selfTest(t.Context(), t, bed.a, bed.b, busy).Why
		return slices.Equal(why, []string{"the peer says: LRO is on at eth0"}), fmt.Sprintf("%q", why)
	})
}

// This is what a hypervisor or a switch with source guard does: only frames with the port's own address as
// source may leave it.
func TestAFilterOfSourceAddressesIsFound(t *testing.T) {
	bed := newTestbed(t)
	filterSources(t, bed.b)
	bed.wants(t.Context(), nil, "filter source addresses")
}

// Three of four probes are lost on their way back.
func TestLostFramesAreNotTakenForAFilter(t *testing.T) {
	bed := newTestbed(t)
	const numberEnd = 11 // a probe's number stands in its acknowledgement field
	filterSources(t, bed.b, nft.NotMasked(nft.TransportHeader, numberEnd, []byte{3}, []byte{3}))
	for range 5 {
		testenv.Until(t, "a self-test passes", func() (bool, string) {
			began := time.Now()
			r := selfTest(t.Context(), t, bed.a, bed.b, nil)
			if r.Err() != nil && time.Since(began) < reflectTime { // on a busy machine, the peer may run out of time
				t.Fatal(r.Err())
			}
			return r.Err() == nil, fmt.Sprint(r.Why)
		})
	}
}

func TestObstaclesAreNamed(t *testing.T) {
	bed := newTestbed(t)
	far := netip.MustParseAddr("10.9.9.9")
	check(t, bed.a.Do(func() error {
		if why := handover.Obstacles("eth0", append(bed.b.own, netip.MustParseAddr("fe80::1%eth0"))...); len(why) > 0 {
			t.Errorf("obstacles on a plain switch: %q", why)
		}
		if why := handover.Obstacles("eth0", far); len(why) != 1 || !strings.Contains(why[0], "10.9.9.9 is in no subnet of eth0") {
			t.Errorf("a peer elsewhere: %q", why)
		}
		if why := handover.Obstacles("no-such"); len(why) != 1 || !strings.Contains(why[0], "no-such") {
			t.Errorf("no interface: %q", why)
		}
		return nil
	}))
	check(t, bed.a.Do(func() error {
		bond := netlink.NewLinkBond(netlink.LinkAttrs{Name: "bond0"})
		bond.Mode = netlink.BOND_MODE_BALANCE_ALB
		if err := netlink.LinkAdd(bond); err != nil {
			t.Logf("this kernel makes no bonds (%v): the kernel's description of one is tested alone", err)
			return nil
		}
		if why := handover.Obstacles("bond0"); len(why) != 1 || !strings.Contains(why[0], "bond of mode 6") {
			t.Errorf("a bond that balances: %q", why)
		}
		return nil
	}))
}

func TestReflectRefusesProbesForOtherHosts(t *testing.T) {
	bed := newTestbed(t)
	own := append(bed.b.own, vip4)
	for _, req := range []handover.ProbeRequest{
		{From: vip4, To: bed.b.own[0], Port: 9},
		{From: bed.a.own[0], To: bed.client.own[0], Port: 9},
		{From: bed.b.own[0], To: bed.b.own[0], Port: 9},
		{From: bed.a.own[0], To: bed.b.own[0]},
	} {
		check(t, bed.b.Do(func() error {
			if _, err := handover.Reflect(context.Background(), "eth0", own, req); err == nil {
				t.Errorf("%+v was let through", req)
			}
			return nil
		}))
	}
}

func TestATableIsOnlyGoneOnceItIs(t *testing.T) {
	bed := newTestbed(t)
	table := bed.forward(bed.b, bed.a)
	check(t, bed.b.Do(func() error {
		if err := handover.Gone(table); err == nil {
			t.Error("a table in force is said to be gone")
		}
		check(t, table.Close())
		return handover.Gone(table)
	}))
}

func TestTheNodesHardwareAddressesAreFound(t *testing.T) {
	bed := newTestbed(t)
	check(t, bed.a.Do(func() error {
		macs, err := handover.MACs("eth0")
		if err != nil || len(macs) != 1 || macs[0].String() != bed.a.MAC().String() {
			t.Errorf("%v (%v), want %v", macs, err, bed.a.MAC())
		}
		if macs, err := handover.MACs("no-such"); err == nil {
			t.Errorf("of no interface: %v", macs)
		}
		bridge := &netlink.Bridge{Name: "br0", HardwareAddr: net.HardwareAddr{2, 0, 0, 0, 0, 7}}
		if err := netlink.LinkAdd(bridge); err != nil {
			return err
		}
		eth0, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		if err := netlink.LinkSetMaster(eth0, bridge); err != nil {
			return err
		}
		if macs, err = handover.MACs("br0"); err != nil || len(macs) != 1 || macs[0].String() != bridge.HardwareAddr.String() {
			t.Errorf("%v (%v), want the bridge's alone", macs, err)
		}
		return nil
	}))
}

// No virtual interface has LRO, so this shows only that a real driver understands the calls.
func TestAnInterfaceWithoutLROIsLeftAlone(t *testing.T) {
	bed := newTestbed(t)
	check(t, bed.a.Do(func() error {
		if flags, err := handover.RewriteOffloadFlags("eth0"); err != nil || flags == 0 {
			t.Errorf("flags %#x, %v; a veth has those for VLAN tags", flags, err)
		}
		changed, err := handover.DisableLRO("eth0")
		if len(changed) > 0 {
			t.Errorf("changed %v", changed)
		}
		return err
	}))
}
