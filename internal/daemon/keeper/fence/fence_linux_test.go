package fence_test

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/keeper/fence"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestMain(m *testing.M) { os.Exit(lab.TestMain(m)) }

var (
	own, own6       = netip.MustParseAddr("10.77.0.1"), netip.MustParseAddr("fd77::1")
	vip, vip6       = netip.MustParseAddr("10.77.0.42"), netip.MustParseAddr("fd77::42")
	client, client6 = netip.MustParseAddr("10.77.0.2"), netip.MustParseAddr("fd77::2")
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testbed is a host with two VIPs behind a fence, and a client.
type testbed struct {
	t          *testing.T
	lb, client *lab.Host
	*fence.Fence
}

func newTestbed(t *testing.T, longest time.Duration) *testbed {
	labtest.Need(t)
	t.Parallel()
	l, err := lab.New(lab.Config{})
	check(t, err)
	t.Cleanup(func() { check(t, l.Close()) })
	b := &testbed{t: t}
	b.lb, err = l.Host("lb", netip.PrefixFrom(own, 24), netip.PrefixFrom(vip, 24), netip.PrefixFrom(own6, 64), netip.PrefixFrom(vip6, 64))
	check(t, err)
	b.client, err = l.Host("client", netip.PrefixFrom(client, 24), netip.PrefixFrom(client6, 64))
	check(t, err)
	b.wantAll(true) // and the hosts know each other from now on
	check(t, b.lb.Do(func() (err error) {
		b.Fence, err = fence.Open(fence.Config{VIPs: []netip.Addr{vip, vip6}, Device: "eth0", Longest: longest})
		return err
	}))
	return b
}

// way leads from an address of one host to an address of another.
type way struct{ from, to netip.Addr }

// first sends a datagram on each way in turn, and returns the way of the first one that arrives.
func (b *testbed) first(sender, receiver *lab.Host, ways ...way) way {
	b.t.Helper()
	in, err := receiver.ListenPacket("udp", netip.AddrPortFrom(netip.IPv6Unspecified(), 0))
	check(b.t, err)
	defer in.Close()
	for i, w := range ways {
		out, err := sender.ListenPacket("udp", netip.AddrPortFrom(w.from, 0))
		check(b.t, err)
		defer out.Close()
		out.WriteTo([]byte{byte(i)}, &net.UDPAddr{IP: w.to.AsSlice(), Port: in.LocalAddr().(*net.UDPAddr).Port}) // a drop on the way out is an error
	}
	in.SetReadDeadline(time.Now().Add(testenv.Patience))
	var index [1]byte
	if _, _, err := in.ReadFrom(index[:]); err != nil {
		b.t.Fatalf("no packet passes on %v: %v", ways, err)
	}
	return ways[index[0]]
}

// wantAll checks both VIPs in both directions, and from the balancer itself. A packet was dropped if a later one with the
// balancer's own address comes first. That address is never fenced.
func (b *testbed) wantAll(pass bool) {
	b.t.Helper()
	for _, f := range []struct{ own, vip, client netip.Addr }{{own, vip, client}, {own6, vip6, client6}} {
		for _, c := range []struct {
			sender, receiver *lab.Host
			fenced, free     way
		}{
			{b.client, b.lb, way{f.client, f.vip}, way{f.client, f.own}},
			{b.lb, b.client, way{f.vip, f.client}, way{f.own, f.client}},
			{b.lb, b.lb, way{f.own, f.vip}, way{f.own, f.own}},
		} {
			if pass {
				b.first(c.sender, c.receiver, c.fenced)
			} else if b.first(c.sender, c.receiver, c.fenced, c.free) == c.fenced {
				b.t.Fatalf("packets pass from %v to %v", c.fenced.from, c.fenced.to)
			}
		}
	}
}

func TestPacketsPassOnlyDuringALease(t *testing.T) {
	b := newTestbed(t, time.Minute)
	b.wantAll(false)
	for range 2 {
		check(t, b.OpenUntil(time.Now().Add(time.Hour)))
		b.wantAll(true)
		check(t, b.OpenUntil(time.Time{}))
		b.wantAll(false)
	}
}

func TestALeaseEndsInTimeAfterACrash(t *testing.T) {
	b := newTestbed(t, time.Second)
	check(t, b.OpenUntil(time.Now().Add(time.Second)))
	end := time.Now().Add(300 * time.Millisecond)
	check(t, b.OpenUntil(end)) // a lease can get shorter
	check(t, b.Crash())
	time.Sleep(time.Until(end))
	b.wantAll(false)
	check(t, b.lb.Do(func() error { return fence.RemoveOthers() }))
	b.wantAll(true)
}

func TestAPauseWithinARenewalDoesNotLengthenTheLease(t *testing.T) {
	b := newTestbed(t, time.Minute)
	stale := time.Now().Add(-time.Minute) // what the clock said before the pause
	b.SetClock(func() time.Time {
		b.SetClock(time.Now)
		time.Sleep(100 * time.Millisecond) // longer than a ticket lasts
		return stale
	})
	check(t, b.OpenUntil(time.Now()))
	b.wantAll(false)
}

func TestARemovedTableIsNoticed(t *testing.T) {
	b := newTestbed(t, time.Second)
	check(t, b.lb.Do(func() error { return fence.RemoveOthers(b.Fence) }))
	check(t, b.OpenUntil(time.Now()))
	check(t, b.RemoveTable())
	if err := b.OpenUntil(time.Now()); !errors.Is(err, fence.ErrGone) {
		t.Errorf("got %v, want ErrGone", err)
	}
	check(t, b.Close())
}

// nft reads all tables for each command. One that it cannot read would break the host's firewall tools.
func TestNftListsTheTable(t *testing.T) {
	nft, err := exec.LookPath("nft")
	if err != nil {
		testenv.Missing(t, "nft: apt-get install nftables")
	}
	b := newTestbed(t, time.Minute)
	check(t, b.OpenUntil(time.Now().Add(time.Minute)))
	var out []byte
	check(t, b.lb.Do(func() (err error) { out, err = exec.Command(nft, "list", "ruleset").CombinedOutput(); return err }))
	if text := string(out); strings.Contains(text, "Error") || strings.Count(text, "!= @lease") != 10*(1+strings.Count(text, "-owned")) {
		t.Errorf("nft lists:\n%s", text)
	}
	check(t, b.Close())
	b.wantAll(true)
}
