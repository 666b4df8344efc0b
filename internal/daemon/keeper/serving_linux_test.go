package keeper

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

func TestE3ServingIsWhatEachPartHasShownOfLate(t *testing.T) {
	s := newServingState(20 * time.Millisecond)
	beat := time.Time{}
	s.beats = append(s.beats, func() time.Time { return beat })
	at := s.start.Add(time.Minute)
	s.markAlive(at)
	if why := s.check(at); why != "" {
		t.Errorf("before the first sign of life of the claimer: %q", why)
	}
	beat = at
	for _, tc := range []struct {
		what string
		do   func()
		want string
	}{
		{"all is well", func() {}, ""},
		{"the loop hangs", func() { at = at.Add(loopLimit + time.Millisecond); beat = at }, "loop"},
		{"it goes on", func() { s.markAlive(at) }, ""},
		{"the whole process has paused", func() { at = at.Add(loopLimit + time.Millisecond); s.markAlive(at) }, ""},
		{"what answers has woken up, too", func() { beat, at = at, at.Add(beatAfter); s.markAlive(at) }, ""},
		{"what answers hangs", func() { at = at.Add(loopLimit - beatAfter + time.Millisecond); s.markAlive(at) }, "on the wire"},
		{"it goes on, too", func() { beat = at }, ""},
		{"the lease ran out", func() { s.setLease(at.Add(-time.Millisecond)) }, "lease"},
		{"nothing is held", func() { s.setLease(time.Time{}) }, ""},
	} {
		tc.do()
		if why := s.check(at); why != "" && tc.want == "" || !strings.Contains(why, tc.want) {
			t.Errorf("%s: %q, want %q", tc.what, why, tc.want)
		}
	}
	if slow := newServingState(10 * time.Second); slow.limit < 20*time.Second {
		t.Errorf("with adverts every 10 s a sign of life may be %v old; it is asked for no more often", slow.limit)
	}
}

// stuckHost is a station whose wire does not accept answers until it is told to.
type stuckHost struct {
	*viptest.Station
	release chan struct{}
}

type stuckWire struct {
	vip.Wire
	release chan struct{}
}

func (h stuckHost) OpenWire() (vip.Wire, error) { return stuckWire{h.Station.Wire(), h.release}, nil }

func (w stuckWire) Answer(ctx context.Context, q vip.Frame) error {
	<-w.release
	return w.Wire.Answer(ctx, q)
}

// A claimer that hangs in the middle of an answer is noticed within the limit, and so is its recovery.
func TestE3AnActiveThatCannotAnswerDoesNotServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seg := viptest.NewSegment()
		h, asker := stuckHost{seg.Station(), make(chan struct{})}, seg.Station().Wire()
		addr := netip.MustParseAddr("10.77.0.100")
		node := viptest.Start(t, h, viptest.Muted(t, h, addr))
		if err := node.Claim(t.Context()); err != nil {
			t.Fatal(err)
		}
		s := newServingState(20 * time.Millisecond)
		s.beats = append(s.beats, node.Beat)
		look := func(span time.Duration) (why string) { // as the sender does
			for end := time.Now().Add(span); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
				s.markAlive(time.Now())
				why = s.check(time.Now())
			}
			return why
		}
		if why := look(3 * time.Second); why != "" {
			t.Fatalf("all is well, but %q", why)
		}
		if err := asker.Ask(t.Context(), addr); err != nil {
			t.Fatal(err)
		}
		if why := look(loopLimit / 2); why != "" {
			t.Errorf("after half the limit: %q", why)
		}
		if why := look(loopLimit); why == "" {
			t.Error("it hangs, and nobody has noticed")
		}
		close(h.release)
		if why := look(100 * time.Millisecond); why != "" {
			t.Errorf("it goes on, but %q", why)
		}
	})
}

func TestE3AProxyThatStandsStillIsGivenUpAfterAnotherTimeout(t *testing.T) {
	const round = 50 * time.Millisecond
	var s stuckProxy
	now := time.Unix(0, 0)
	for looks := 1; ; looks++ {
		if s.shouldKill(now, true, time.Second) {
			if looks != 21 {
				t.Errorf("given up at look %d, want the one after a second", looks)
			}
			break
		}
		if now = now.Add(round); looks > 100 {
			t.Fatal("never given up")
		}
	}
}

func TestE3AfterAPauseOfTheNodeTheProxyHasTimeToMove(t *testing.T) {
	var s stuckProxy
	now := time.Unix(0, 0)
	for range 5 { // a keeper that is stopped again and again sees a proxy that was stopped as well
		if s.shouldKill(now, true, time.Second) {
			t.Fatal("given up after a few looks")
		}
		now = now.Add(time.Minute)
	}
	s.shouldKill(now, false, time.Second)
	for range stuckObservations {
		if s.shouldKill(now, true, time.Second) {
			t.Fatal("given up at once: what was seen before it moved counts")
		}
	}
}

func TestALoopThatWentOnMayStandStillLongerForAWhile(t *testing.T) {
	var r stallBackoff
	now := time.Unix(1000, 0)
	want := func(want time.Duration) {
		t.Helper()
		if got := r.limit(now, time.Second); got != want {
			t.Fatalf("at %v the limit is %v, want %v", now.Unix(), got, want)
		}
	}
	want(time.Second)
	for _, grown := range []time.Duration{2, 4, 8, 8} {
		r.observe(now, true)
		now = now.Add(time.Second)
		r.observe(now, true)
		now = now.Add(time.Second)
		r.observe(now, false)
		want(grown * time.Second)
	}
	now = now.Add(calmAfter - 1)
	want(8 * time.Second)
	now = now.Add(1)
	want(4 * time.Second)
	now = now.Add(10 * calmAfter)
	want(time.Second)
}

func TestALoopThatNeverWentOnIsJudgedAsTheFirst(t *testing.T) {
	var r stallBackoff
	now := time.Unix(1000, 0)
	for range 100 {
		r.observe(now, true)
		now = now.Add(time.Second)
	}
	if got := r.limit(now, time.Second); got != time.Second {
		t.Errorf("the limit is %v before the loop went on", got)
	}
}

// servingProxy returns proxies with one ready proxy that has one loop.
func servingProxy(t *testing.T) (d *proxies, now time.Time, ended func() bool) {
	t.Helper()
	p, err := newProgress(1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.close() })
	p.words = make([]uint64, 1) // the proxy's own memory is read-only here
	now = time.Unix(1000, 0)
	killed := false
	d = &proxies{start: ipc.ProxyStart{Pools: make([]settings.Pool, 1)}, timeout: time.Second, node: &node{log: slog.New(slog.DiscardHandler)}, current: &proxy{progress: p, ready: true}}
	d.current.child = &children.Child{}
	d.current.child.PID.Store(1)
	d.kill = func(*proxy) { killed = true }
	d.cpuShortage = cpuShortage{log: d.log, threads: func(int) (map[string]schedStat, error) { return map[string]schedStat{"1": {}}, nil }}
	p.restart(now)
	d.checkHealth(now)
	return d, now, func() bool { return killed }
}

// This was seen on two balancers of a host with too little processor time: each killed its own proxy, and no clients
// were served for 4 s.
func TestE3AProxyThatWaitsForAProcessorIsNotKilled(t *testing.T) {
	for _, tc := range []struct {
		what   string
		turns  func(since time.Duration) schedStat
		killed bool
	}{
		{"it has processors and does nothing", func(time.Duration) schedStat { return schedStat{} }, true},
		{"it goes round in circles", func(d time.Duration) schedStat { return schedStat{ran: d, runnable: true} }, true},
		{"it waits for one again and again", func(d time.Duration) schedStat { return schedStat{waited: d * 9 / 10, ran: d / 10} }, false},
		{"it has waited for one all the time", func(time.Duration) schedStat { return schedStat{runnable: true} }, false},
	} {
		d, now, killed := servingProxy(t)
		began := now
		d.cpuShortage.threads = func(int) (map[string]schedStat, error) {
			return map[string]schedStat{"1": tc.turns(now.Sub(began))}, nil
		}
		var notServing time.Duration
		for ; now.Sub(began) < 20*time.Second && !killed(); now = now.Add(50 * time.Millisecond) {
			if reason, _ := d.checkHealth(now); reason != "" && notServing == 0 {
				notServing = now.Sub(began)
			}
		}
		if killed() != tc.killed {
			t.Errorf("%s: killed is %v after %v", tc.what, killed(), now.Sub(began))
		}
		if late := notServing > 5*time.Second; late == tc.killed {
			t.Errorf("%s: the VIP moves after %v", tc.what, notServing)
		}
	}
}

// Only a proxy that goes on by itself was slow. One that was killed says nothing about the next.
func TestE3EachHungProxyIsNoticedAsSoonAsTheFirst(t *testing.T) {
	d, now, _ := servingProxy(t)
	d.kill = func(p *proxy) { p.ended() }
	for i := range 4 {
		began := now
		for reason := ""; reason == ""; reason, _ = d.checkHealth(now) {
			now = now.Add(50 * time.Millisecond)
		}
		if took := now.Sub(began); took != 1050*time.Millisecond {
			t.Errorf("proxy %d was noticed after %v", i+1, took)
		}
		for ; d.current.ready; now = now.Add(50 * time.Millisecond) {
			d.checkHealth(now)
		}
		d.becomeReady(d.current, now)
	}
}

// After a stall that the proxy survived, the next one may last longer before the VIP moves. The proxy must not be
// killed before that.
func TestE3AProxyIsNotKilledBeforeItsGrownLimit(t *testing.T) {
	d, now, killed := servingProxy(t)
	word := &d.current.progress.words[0]
	stall := func(span time.Duration) {
		for end := now.Add(span); now.Before(end); now = now.Add(50 * time.Millisecond) {
			d.checkHealth(now)
		}
	}
	for range maxDoublings {
		stall(d.stallBackoff.limit(now, d.timeout) + 500*time.Millisecond)
		atomic.AddUint64(word, 1) // the loop continues
		stall(100 * time.Millisecond)
	}
	stall(15 * time.Second)
	if killed() {
		t.Error("killed 7 s after it was seen to stand still, with a limit of 8 s")
	}
	stall(2 * time.Second)
	if !killed() {
		t.Error("never killed")
	}
}

func TestTheKernelTellsOfAProcessesTurns(t *testing.T) {
	all, err := threadSchedStats(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	running := 0
	for _, is := range all {
		if is.runnable && is.ran > 0 {
			running++
		}
	}
	if running == 0 {
		t.Errorf("this thread runs, and none of %v does", all)
	}
}
