package keeper

import (
	"context"
	"io"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestADrainIsCutShortOnlyWhileTheHostShutsDown(t *testing.T) {
	const s, drainTime = time.Second, 5 * time.Minute
	for rebootAfter, want := range map[time.Duration]time.Duration{0: 15 * s, 10 * s: 15 * s, 60 * s: 61 * s, time.Hour: drainTime} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), drainTime)
			defer cancel()
			cut := awaitHostShutdown(ctx, func(context.Context) bool { return time.Since(began) >= rebootAfter })
			if got := time.Since(began); got != want || cut != (want < drainTime) {
				t.Errorf("a reboot %v after the stop: got a drain of %v (cut: %v), want %v", rebootAfter, got, cut, want)
			}
		})
	}
}

// leasedVIPs is a kernel that notes when the VIPs will leave the loopback interface.
type leasedVIPs struct {
	fakeTable
	until atomic.Pointer[time.Time]
}

func (k *leasedVIPs) HoldVIPs(_ context.Context, lease time.Duration) error {
	k.until.Store(new(time.Now().Add(lease)))
	return nil
}

// The proxies end only after the drain of every group, which may take much longer than a lease.
func TestTheLastBalancerKeepsItsVIPsForTheProxiesUntilItEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		running, end := context.WithCancel(t.Context())
		defer end()
		g, kernel := someGroup(), new(leasedVIPs)
		g.forwarding.kernel = kernel
		g.node = &node{goBackground: func(job func(context.Context)) { go job(running) }}
		g.host.holdBackClients = func(string, []netip.Addr, []uint16, []uint16) (io.Closer, error) {
			return anyTable{}, nil
		}
		if err := g.keepVIPsForProxies(t.Context(), []uint16{80}, nil); err != nil {
			t.Fatal(err)
		}
		held := func() bool { return time.Now().Before(*kernel.until.Load()) }
		for began := time.Now(); time.Since(began) < 5*time.Minute; synctest.Sleep(time.Second) {
			if !held() {
				t.Fatalf("the VIPs have gone after %v, although the keeper still runs", time.Since(began))
			}
		}
		end()
		if synctest.Sleep(lastStopLease); held() {
			t.Error("the VIPs are still there a lease after the keeper's end")
		}
	})
}
