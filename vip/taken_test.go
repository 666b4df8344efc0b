package vip_test

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

var mistyped = theVIP.Next()

func startSkipping(t *testing.T, s *viptest.Station) *viptest.Node {
	cfg := viptest.Muted(t, s, theVIP, mistyped)
	cfg.SkipTaken = true
	return viptest.Start(t, s, cfg)
}

// wantOwner checks who answers for an address, and that only that station has it.
func wantOwner(t *testing.T, seg *viptest.Segment, addr netip.Addr, owner *viptest.Station, others ...*viptest.Station) {
	t.Helper()
	if mac, err := seg.Station().Resolve(addr); err != nil || !slices.Equal(mac, owner.Interface().MAC) {
		t.Errorf("%v is at %v, want %v: %v", addr, mac, owner.Interface().MAC, err)
	}
	for _, s := range others {
		has, _ := s.Addrs()
		spoke := slices.ContainsFunc(seg.Sent(), func(f viptest.Sent) bool { return f.By == s && f.Owner == addr })
		if spoke || slices.Contains(has, netip.PrefixFrom(addr, 32)) {
			t.Errorf("%v has %v; it has spoken for %v: %v", s.Interface().MAC, has, addr, spoke)
		}
	}
}

func TestATakenAddressIsLeftToItsHostUntilThatLetsGo(t *testing.T) {
	inBubble(t, func(t *testing.T, seg *viptest.Segment) {
		a, b, host := seg.Station(), seg.Station(), seg.Station()
		check(t, host.AddAddr(netip.PrefixFrom(mistyped, 24)))
		first := startSkipping(t, a)
		if owner, err := first.Probe(t.Context()); owner != nil || err != nil {
			t.Fatalf("one taken address keeps the group down: %v, %v", owner, err)
		}
		check(t, first.Claim(t.Context()))
		second := startSkipping(t, b)
		wait(time.Minute)
		wantOwner(t, seg, theVIP, a)
		wantOwner(t, seg, mistyped, host, a)
		if taken := first.Status().Taken; len(taken) != 1 || !slices.Equal(taken[mistyped], host.Interface().MAC) {
			t.Errorf("the status has %v", taken)
		}

		second.SetPeers([]net.HardwareAddr{a.Interface().MAC})
		check(t, first.Release(t.Context()))
		check(t, second.Claim(t.Context())) // a backup does not probe
		wantOwner(t, seg, theVIP, b)
		wantOwner(t, seg, mistyped, host, a, b)

		check(t, host.DelAddr(netip.PrefixFrom(mistyped, 24)))
		wait(time.Second + 2*vip.ProbeTime)
		wantOwner(t, seg, mistyped, b, a)
		if taken := second.Status().Taken; len(taken) > 0 {
			t.Errorf("the status still has %v", taken)
		}
	})
}

func TestAGroupThatOthersHaveAsAWholeIsProbedAndClaimedAsAWhole(t *testing.T) {
	inBubble(t, func(t *testing.T, seg *viptest.Segment) {
		a, b := seg.Station(), seg.Station()
		first := startSkipping(t, a)
		check(t, first.Claim(t.Context()))
		second := startSkipping(t, b) // it never learns that the other one is a peer
		if owner, err := second.Probe(t.Context()); !slices.Equal(owner, a.Interface().MAC) {
			t.Errorf("the owner is %v: %v", owner, err)
		}
		wait(time.Minute)
		check(t, first.Release(t.Context()))
		check(t, second.Claim(t.Context()))
		wantOwner(t, seg, theVIP, b)
		wantOwner(t, seg, mistyped, b)
	})
}

func startWithOne(t *testing.T, s, peer *viptest.Station, addr netip.Addr) *viptest.Node {
	cfg := viptest.Muted(t, s, addr)
	cfg.SkipTaken = true
	n := viptest.Start(t, s, cfg)
	n.SetPeers([]net.HardwareAddr{peer.Interface().MAC})
	return n
}

// The active balancer has another VIP, so that this one takes over from it proves nothing about its own.
func TestATakeoverDoesNotTakeTheOnlyAddressFromItsHost(t *testing.T) {
	inBubble(t, func(t *testing.T, seg *viptest.Segment) {
		a, b, host := seg.Station(), seg.Station(), seg.Station()
		check(t, host.AddAddr(netip.PrefixFrom(mistyped, 24)))
		check(t, startWithOne(t, a, b, theVIP).Claim(t.Context()))
		second := startWithOne(t, b, a, mistyped)
		wait(time.Minute)
		if err := second.Claim(t.Context()); err == nil || !strings.Contains(err.Error(), host.Interface().MAC.String()) {
			t.Errorf("the claim does not name the host: %v", err)
		}
		wantOwner(t, seg, mistyped, host, b)
		check(t, host.DelAddr(netip.PrefixFrom(mistyped, 24)))
		check(t, second.Claim(t.Context()))
		wantOwner(t, seg, mistyped, b)
	})
}

func TestAnAddressThatAPeerHasHeldIsTakenOverAtOnce(t *testing.T) {
	for _, intruder := range []bool{false, true} {
		inBubble(t, func(t *testing.T, seg *viptest.Segment) {
			host, a, b := seg.Station(), seg.Station(), seg.Station()
			first := startWithOne(t, a, b, theVIP)
			check(t, first.Claim(t.Context()))
			if wait(time.Minute); intruder {
				check(t, host.AddAddr(netip.PrefixFrom(theVIP, 24)))
			}
			second := startWithOne(t, b, a, theVIP)
			wait(time.Minute)
			check(t, first.Release(t.Context()))
			began := time.Now()
			if err := second.Claim(t.Context()); err != nil || time.Since(began) > 0 {
				t.Errorf("with an intruder %v: %v after %v", intruder, err, time.Since(began))
			}
		})
	}
}

func TestAnAddressThatIsTakenLongAfterTheStartIsWatchedToo(t *testing.T) {
	inBubble(t, func(t *testing.T, seg *viptest.Segment) {
		a, host := seg.Station(), seg.Station()
		node := startSkipping(t, a)
		wait(time.Minute)
		check(t, host.AddAddr(netip.PrefixFrom(mistyped, 24)))
		_, err := node.Probe(t.Context())
		check(t, err)
		check(t, node.Claim(t.Context()))
		wantOwner(t, seg, mistyped, host, a)
		check(t, host.DelAddr(netip.PrefixFrom(mistyped, 24)))
		wait(time.Second + 2*vip.ProbeTime)
		wantOwner(t, seg, mistyped, a)
	})
}
