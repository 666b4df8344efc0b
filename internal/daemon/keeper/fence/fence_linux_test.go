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

// arrives says whether a datagram from one address arrives at another one in time.
func (b *testbed) arrives(sender *lab.Host, from netip.Addr, receiver *lab.Host, to netip.Addr, within time.Duration) bool {
	b.t.Helper()
	in, err := receiver.ListenPacket("udp", netip.AddrPortFrom(to, 0))
	check(b.t, err)
	defer in.Close()
	out, err := sender.ListenPacket("udp", netip.AddrPortFrom(from, 0))
	check(b.t, err)
	defer out.Close()
	out.WriteTo([]byte("hello"), in.LocalAddr().(*net.UDPAddr)) // a drop on the way out is an error
	in.SetReadDeadline(time.Now().Add(within))
	_, _, err = in.ReadFrom(make([]byte, 16))
	return err == nil
}

// wantAll checks both VIPs in both directions, and from the balancer itself.
func (b *testbed) wantAll(pass bool) {
	b.t.Helper()
	within := 50 * time.Millisecond
	if pass {
		within = 20 * time.Second
	}
	for _, f := range []struct{ own, vip, client netip.Addr }{{own, vip, client}, {own6, vip6, client6}} {
		to, from := b.arrives(b.client, f.client, b.lb, f.vip, within), b.arrives(b.lb, f.vip, b.client, f.client, within)
		local := b.arrives(b.lb, f.own, b.lb, f.vip, within)
		if to != pass || from != pass || local != pass {
			b.t.Fatalf("packets pass to %s: %v, from it: %v, to it on its host: %v; want %v", f.vip, to, from, local, pass)
		}
	}
}

func TestPacketsPassOnlyDuringALease(t *testing.T) {
	b := newTestbed(t, time.Minute)
	b.wantAll(false)
	if !b.arrives(b.client, client, b.lb, own, 20*time.Second) || !b.arrives(b.lb, own, b.client, client, 20*time.Second) {
		t.Error("the host's own address is fenced")
	}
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
	if text := string(out); strings.Contains(text, "Error") || strings.Count(text, "!= @lease") != 8 {
		t.Errorf("nft lists:\n%s", text)
	}
	check(t, b.Close())
	b.wantAll(true)
}
