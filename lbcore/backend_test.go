package lbcore

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAWeightGrowsEvenly(t *testing.T) {
	for _, tc := range []struct {
		up   time.Duration
		want int
	}{{-time.Second, 1}, {0, 1}, {time.Second, 10}, {5 * time.Second, 50}, {9999 * time.Millisecond, 99}, {10 * time.Second, 100}, {time.Hour, 100}} {
		if got := rampWeight(100, tc.up, 10*time.Second); got != tc.want {
			t.Errorf("after %v: %d, want %d", tc.up, got, tc.want)
		}
	}
	for _, up := range []time.Duration{-time.Second, 0, time.Second} {
		if got := rampWeight(7, up, 0); got != 7 {
			t.Errorf("without a slow start, after %v: %d", up, got)
		}
	}
}

func TestWhoComesUpStartsSlowlyAndSoAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{}
		p := testProxy(t)
		if err := p.SetPools([]PoolConfig{{Name: "web", Check: CheckConfig{Checker: s}, SlowStart: 10 * time.Second}}); err != nil {
			t.Fatal(err)
		}
		p.checks.begin()
		t.Cleanup(p.checks.stop)
		if err := p.Pool("web").Set([]BackendConfig{{ID: "s1", Addr: netip.MustParseAddrPort("127.0.0.1:1")}}); err != nil {
			t.Fatal(err)
		}
		b := p.Pool("web").backends[0]
		share := func(want int) {
			t.Helper()
			if got := b.snapshot().Share; got < want-2 || got > want+2 {
				t.Errorf("a share of %d, want about %d", got, want)
			}
		}
		synctest.Wait()
		share(1)
		time.Sleep(5*time.Second + 50*time.Millisecond) // from now on, never at the same instant as a check
		share(50)
		if err := p.Pool("web").Set([]BackendConfig{{ID: "s1", Addr: b.Addr(), Weight: 200}}); err != nil {
			t.Fatal(err)
		}
		share(100) // half of it still
		time.Sleep(6 * time.Second)
		share(200)
		s.fail(errors.New("ill"))
		time.Sleep(4 * time.Second)
		s.err.Store(nil)
		time.Sleep(2 * time.Second)
		if b.State() != StateUp {
			t.Fatal("not up again")
		}
		if got := b.snapshot(); got.Share > 50 || got.Weight != 200 {
			t.Errorf("a share of %d of %d just after it came up again", got.Share, got.Weight)
		}
	})
}

func TestEjectionsGrowAndAreForgiven(t *testing.T) {
	c := &OutlierConfig{EjectionTime: 30 * time.Second, MaxEjectionTime: 100 * time.Second}
	var e ejectionHistory
	now := time.Unix(1000, 0)
	for i, step := range []struct{ well, want time.Duration }{
		{0, 30 * time.Second},
		{time.Second, 60 * time.Second},
		{29 * time.Second, 90 * time.Second},
		{0, 100 * time.Second},
		{0, 100 * time.Second},
		{90 * time.Second, 90 * time.Second}, // the fifth in a row, three of which are forgiven: 2 + 1
		{time.Hour, 30 * time.Second},
	} {
		now = now.Add(step.well)
		until := e.eject(now, c)
		if got := until.Sub(now); got != step.want {
			t.Errorf("ejection %d, after %v spent well: %v, want %v", i, step.well, got, step.want)
		}
		now = until
	}
}

func TestNotTooManyAreEjectedAndNeverTheOnlyOne(t *testing.T) {
	for _, tc := range []struct {
		ejected, n, percent int
		may                 bool
	}{{0, 1, 100, false}, {0, 2, 10, true}, {1, 2, 10, false}, {0, 3, 10, true}, {1, 10, 10, false}, {1, 20, 10, true}, {2, 20, 10, false}, {4, 10, 50, true}} {
		if got := mayEject(tc.ejected, tc.n, tc.percent); got != tc.may {
			t.Errorf("%d of %d ejected, at most %d %%: one more %v", tc.ejected, tc.n, tc.percent, got)
		}
	}
}

// outlierPool returns a pool of n healthy backends, in fake time.
func outlierPool(t *testing.T, n int, c OutlierConfig) *Pool {
	p := testProxy(t)
	if err := p.SetPools([]PoolConfig{{Name: "web", Check: CheckConfig{Checker: &script{}}, Outlier: c}}); err != nil {
		t.Fatal(err)
	}
	p.checks.begin()
	t.Cleanup(p.checks.stop)
	if err := p.Pool("web").Set(manyConfigs(n)); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	return p.Pool("web")
}

func TestWhoFailsRequestsIsEjectedForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := outlierPool(t, 3, OutlierConfig{Consecutive5xx: 3, ConsecutiveErrors: 2})
		c, b := &p.view.Load().cfg.Outlier, p.backends[0]
		for _, class := range []int{5, 5, 2, 5, 5, 4, 5, 5} { // never three in a row
			b.observeResponse(class, c)
		}
		b.observeResponse(2, c)
		b.observeError(c)
		b.observeResponse(5, c) // a response does not count as an error
		b.observeError(c)
		synctest.Wait()
		if b.State() == StateDown {
			t.Fatalf("ejected: %s", b.snapshot().Reason)
		}
		b.observeResponse(2, c)
		for range 3 {
			b.observeResponse(5, c)
		}
		synctest.Wait()
		s := b.snapshot()
		if s.State != StateDown || !strings.Contains(s.Reason, "ejected for 30s: 3 responses of 5xx in a row") || time.Until(s.EjectedUntil) != 30*time.Second {
			t.Fatalf("%+v", s)
		}
		if n := len(p.view.Load().avail); n != 2 {
			t.Errorf("%d are given requests", n)
		}
		other := p.backends[1]
		other.observeError(c)
		other.observeError(c)
		synctest.Wait()
		if other.State() != StateUp || p.snapshot().Counters.EjectionsRefused != 1 {
			t.Errorf("a second one of three was ejected, or not counted: %+v", p.snapshot().Counters)
		}
		time.Sleep(31 * time.Second)
		if s := b.snapshot(); s.State != StateUp || !s.EjectedUntil.IsZero() || s.Ejections != 1 {
			t.Errorf("after its time: %+v", s)
		}
		other.observeError(c)
		other.observeError(c)
		synctest.Wait()
		if s := other.snapshot(); s.State != StateDown || !strings.Contains(s.Reason, "2 errors in a row") {
			t.Errorf("then the other: %+v", s)
		}
	})
}

func TestAnEjectedBackendThatLeavesMakesRoomForTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := outlierPool(t, 3, OutlierConfig{ConsecutiveErrors: 1})
		c := &p.view.Load().cfg.Outlier
		p.backends[0].observeError(c)
		synctest.Wait()
		if p.backends[0].State() != StateDown {
			t.Fatal("not ejected")
		}
		if err := p.Set(manyConfigs(3)[1:]); err != nil {
			t.Fatal(err)
		}
		p.backends[0].observeError(c)
		synctest.Wait()
		if p.backends[0].State() != StateDown {
			t.Error("the next was not ejected, as if the one that left still were")
		}
	})
}

// A checker may be about to eject its backend while that leaves the pool.
func TestAnEjectionThatComesTooLateTakesNobodysPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := outlierPool(t, 3, OutlierConfig{ConsecutiveErrors: 1})
		gone := p.backends[0]
		if err := p.Set(manyConfigs(3)[1:]); err != nil {
			t.Fatal(err)
		}
		gone.eject(new(ejectionHistory), "too late", time.Now())
		p.backends[0].observeError(&p.view.Load().cfg.Outlier)
		synctest.Wait()
		if p.backends[0].State() != StateDown {
			t.Error("no other backend can be ejected")
		}
	})
}
