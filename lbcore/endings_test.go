package lbcore

import (
	"context"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestMeanTimesAreThoseOfTheLatestRequestsOfAllLoops(t *testing.T) {
	var one, two endingCounts
	want := func(mean, longest time.Duration) {
		t.Helper()
		var e Endings
		e.add(&one)
		if e.add(&two); e.Mean.Total != mean || e.Max.Total != longest {
			t.Errorf("%+v, want the mean %v and the maximum %v", e, mean, longest)
		}
	}
	one.observe(&Times{Total: time.Second})
	one.observe(&Times{Total: time.Second})
	two.observe(&Times{Total: 4 * time.Second})
	want(2*time.Second, 4*time.Second)
	for range 10 * meanWindow {
		one.observe(&Times{Total: 3 * time.Millisecond})
		two.observe(&Times{Total: 3 * time.Millisecond})
	}
	want(3*time.Millisecond, 4*time.Second)
}

func TestAWeightOfOneStartsSlowly(t *testing.T) {
	p, now := new(Pool), time.Now()
	p.view.Store(&poolView{cfg: &PoolConfig{SlowStart: 4 * time.Second}})
	old, young := newBackend(p, BackendConfig{Weight: 1}, 1, now), newBackend(p, BackendConfig{Weight: 1}, 1, now)
	young.status.Store(&healthStatus{up: true, since: now})
	young.updateWeight(now.Add(time.Second))
	if got, full := young.weight.Load(), old.weight.Load(); 4*got != full {
		t.Errorf("after a quarter of the time it has %d of %d", got, full)
	}
}

type killableApp struct{ killed atomic.Bool }

func (a *killableApp) Check(context.Context, netip.AddrPort) error {
	if a.killed.Load() {
		return syscall.ECONNREFUSED
	}
	return nil
}

func TestAKilledAppFailsAsManyChecksAsFallSays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		app := new(killableApp)
		_, b := checkedBackend(t, app, CheckConfig{Interval: 2 * time.Second, Fall: 3})
		synctest.Wait()
		app.killed.Store(true)
		b.reportFailure(syscall.ECONNREFUSED)
		time.Sleep(time.Minute)
		if got := b.snapshot(); got.State != StateDown || got.BadChecksWhenUp != 3 {
			t.Errorf("it is %s after %d failed checks, want down after 3", got.State, got.BadChecksWhenUp)
		}
	})
}
