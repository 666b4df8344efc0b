package lbcore

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// script is a check whose results are set by the test.
type script struct {
	calls atomic.Int32
	err   atomic.Pointer[error]
}

func (s *script) Check(context.Context, netip.AddrPort) error {
	s.calls.Add(1)
	if e := s.err.Load(); e != nil {
		return *e
	}
	return nil
}

func (s *script) fail(err error) { s.err.Store(&err) }

// checkedBackend returns a backend whose checker runs in fake time.
func checkedBackend(t *testing.T, s Checker, cfg CheckConfig) (*Proxy, *Backend) {
	p := testProxy(t)
	cfg.Checker = s
	if err := p.SetPools([]PoolConfig{{Name: "web", Check: cfg}}); err != nil {
		t.Fatal(err)
	}
	p.checks.begin()
	if err := p.Pool("web").Set([]BackendConfig{{ID: "s1", Addr: netip.MustParseAddrPort("127.0.0.1:1")}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.checks.stop)
	return p, p.Pool("web").backends[0]
}

func TestNewBackendIsCheckedAtOnceAndOneSuccessMakesItUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{}
		_, b := checkedBackend(t, s, CheckConfig{Rise: 5})
		synctest.Wait()
		if b.State() != StateUp || s.calls.Load() != 1 {
			t.Errorf("state %s after %d checks", b.State(), s.calls.Load())
		}
	})
}

func TestChecksKeepTheirInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{}
		_, b := checkedBackend(t, s, CheckConfig{})
		synctest.Wait()
		s.fail(errors.New("ill"))
		time.Sleep(2500 * time.Millisecond)
		if b.State() != StateUp || s.calls.Load() != 3 {
			t.Errorf("after 2 bad checks: state %s, %d checks", b.State(), s.calls.Load())
		}
		time.Sleep(time.Second)
		if snap := b.snapshot(); snap.State != StateDown || snap.Reason != "ill" || snap.Checks != 4 || snap.BadChecks != 3 {
			t.Errorf("after 3 bad checks: %+v", snap)
		}
		s.err.Store(nil)
		time.Sleep(time.Second)
		if b.State() != StateDown {
			t.Error("one good check brought it back, want 2")
		}
		time.Sleep(time.Second)
		if snap := b.snapshot(); snap.State != StateUp || snap.Reason != "" || time.Since(snap.Since) > time.Second {
			t.Errorf("after 2 good checks: %+v", snap)
		}
	})
}

func TestABackendThatRefusesRequestsHasTheTimeOfItsRegularChecks(t *testing.T) {
	h := health{up: true}
	if h.beginRestart(0, 0, &CheckConfig{Interval: time.Second, Fall: 3}, othersServe); h.outage.restartBy != 3*time.Second {
		t.Errorf("got %v, want 3s", h.outage.restartBy)
	}
}

func TestSessionsThatCannotWaitGetTheBackupWhenRegularChecksSaySo(t *testing.T) {
	for failed, want := range []time.Duration{6 * time.Second, 4 * time.Second, 2 * time.Second} {
		h := health{up: true, streak: failed}
		if h.beginRestart(time.Second, 0, &CheckConfig{Interval: 2 * time.Second, Fall: 3}, urgentBackup); h.outage.restartBy != want {
			t.Errorf("after %d failed checks: got %v, want %v", failed, h.outage.restartBy, want)
		}
	}
}

func TestAWriterHasItsWholeTimeIfItsSessionsCanWait(t *testing.T) {
	for delay, want := range map[time.Duration]stake{0: newWriter, time.Second: urgentBackup, 5 * time.Second: newWriter} {
		cfg := PoolConfig{Retries: new(3), RetryDelay: delay, RestartWait: 3 * time.Second, Check: CheckConfig{Interval: time.Second, Fall: 3}}
		v := poolView{pool: new(Pool), cfg: &cfg, spares: make([]*Backend, 1)}
		v.pool.carriesTCP.Store(true)
		if got := v.stakeIn(nil); got != want {
			t.Errorf("with a retry delay of %v: got stake %d, want %d", delay, got, want)
		}
	}
}

func TestTheOnlyBackendIsSuspectForLonger(t *testing.T) {
	for want, cfg := range map[time.Duration]CheckConfig{
		6 * time.Second:  {},
		2 * time.Second:  {Fall: 1},
		7 * time.Second:  {Interval: 5 * time.Second, FastInterval: time.Second},
		10 * time.Second: {Interval: time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &script{}
			_, b := checkedBackend(t, s, cfg)
			synctest.Wait()
			s.fail(errors.New("refused"))
			for end := time.Now().Add(want); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				b.reportFailure(errors.New("refused"))
			}
			if snap := b.snapshot(); snap.State != StateUp || !snap.Suspect {
				t.Errorf("after %v: got %+v, want a suspect", want, snap)
			}
			time.Sleep(restartInterval)
			if b.State() != StateDown {
				t.Errorf("one check after %v: got %s, want down", want, b.State())
			}
		})
	}
}

func TestABackendThatHasRestartedIsTrustedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{}
		_, b := checkedBackend(t, s, CheckConfig{})
		synctest.Wait()
		for range 3 {
			s.fail(errors.New("refused"))
			b.reportFailure(errors.New("refused"))
			time.Sleep(2800 * time.Millisecond)
			s.err.Store(nil)
			time.Sleep(restartInterval)
			if snap := b.snapshot(); snap.State != StateUp || snap.Suspect {
				t.Fatalf("got %+v, want it up and not suspect", snap)
			}
			b.outsideCounts().bytesIn.Add(1)
		}
	})
}

func TestRemovedBackendIsCheckedNoMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{}
		p, _ := checkedBackend(t, s, CheckConfig{})
		synctest.Wait()
		if err := p.Pool("web").Set(nil); err != nil {
			t.Fatal(err)
		}
		n := s.calls.Load()
		time.Sleep(time.Minute)
		if s.calls.Load() != n {
			t.Errorf("%d checks after it was removed", s.calls.Load()-n)
		}
	})
}

// hanging is a check whose packets are lost while the network is away: they are repeated
// long after it is back.
type hanging struct {
	away  atomic.Bool
	calls atomic.Int32
}

func (h *hanging) Check(ctx context.Context, _ netip.AddrPort) error {
	h.calls.Add(1)
	if !h.away.Load() {
		return nil
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

func TestARecheckTakesThePlaceOfAHangingCheckAndForgivesWhatWasFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := new(hanging)
		p := testProxy(t)
		err := p.SetPools([]PoolConfig{{Name: "web", Check: CheckConfig{
			Checker: h, Interval: 10 * time.Second, Timeout: 5 * time.Second, Rise: 5, Fall: 1,
		}}})
		if err != nil {
			t.Fatal(err)
		}
		p.checks.begin()
		t.Cleanup(p.checks.stop)
		if err := p.Pool("web").Set([]BackendConfig{{ID: "s1", Addr: netip.MustParseAddrPort("127.0.0.1:1")}}); err != nil {
			t.Fatal(err)
		}
		b := p.Pool("web").backends[0]
		synctest.Wait()
		if b.State() != StateUp {
			t.Fatal("not up")
		}
		h.away.Store(true)
		time.Sleep(21 * time.Second) // the backend is down by then, and the next check hangs
		if b.State() != StateDown || h.calls.Load() != 3 {
			t.Fatalf("state %s after %d checks", b.State(), h.calls.Load())
		}
		h.away.Store(false)
		p.Recheck()
		synctest.Wait()
		if b.State() != StateUp || h.calls.Load() != 4 {
			t.Errorf("state %s after %d checks; want up by the fourth, in place of the third", b.State(), h.calls.Load())
		}
		p.Recheck() // while no check is under way
		synctest.Wait()
		if h.calls.Load() != 5 {
			t.Errorf("%d checks, want a fifth at once", h.calls.Load())
		}
	})
}

// silentChecker answers no check before its time is up.
type silentChecker struct{ begun atomic.Int32 }

func (s *silentChecker) Check(ctx context.Context, _ netip.AddrPort) error {
	s.begun.Add(1)
	<-ctx.Done()
	return ctx.Err()
}

func TestNotAllChecksBeginAtOnceAndSilentBackendsHoldUpNobodyForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, s := testProxy(t), &silentChecker{}
		if err := p.SetPools([]PoolConfig{{Name: "web", Check: CheckConfig{Checker: s, Timeout: time.Minute}}}); err != nil {
			t.Fatal(err)
		}
		p.checks.begin()
		t.Cleanup(p.checks.stop)
		var set []BackendConfig
		for i := range 4 * maxNewChecks {
			set = append(set, BackendConfig{ID: fmt.Sprint("s", i), Addr: netip.MustParseAddrPort("127.0.0.1:1")})
		}
		if err := p.Pool("web").Set(set); err != nil {
			t.Fatal(err)
		}
		for turn := range 4 {
			synctest.Wait()
			if got, want := int(s.begun.Load()), (turn+1)*maxNewChecks; got != want {
				t.Errorf("%d checks have begun after %v, want %d", got, time.Duration(turn)*slowCheck, want)
			}
			time.Sleep(slowCheck)
		}
		synctest.Wait()
		if got := int(s.begun.Load()); got != len(set) {
			t.Errorf("%d checks have begun, want all %d", got, len(set))
		}
		if n := p.checks.young; n != 0 {
			t.Errorf("%d turns are not given back", n)
		}
	})
}

func TestChecksThatEndGiveTheirTurnsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{}
		p, _ := checkedBackend(t, s, CheckConfig{})
		for range 5 * maxNewChecks {
			time.Sleep(time.Second)
		}
		synctest.Wait()
		if n := s.calls.Load(); n < 4*maxNewChecks || p.checks.young != 0 {
			t.Errorf("%d checks, and %d turns are still taken", n, p.checks.young)
		}
	})
}

func TestPace(t *testing.T) {
	const second = time.Second
	schedule := func(seed uint64, jitter int) func(took time.Duration) time.Duration {
		p, random := new(checkSchedule), rand.New(rand.NewPCG(seed, 0))
		return func(took time.Duration) time.Duration { return p.next(random, second, jitter, false, took) }
	}
	t.Run("without jitter each pause is the interval, less what the check took", func(t *testing.T) {
		next := schedule(1, 0)
		for range 3 {
			if d := next(100 * time.Millisecond); d != 900*time.Millisecond {
				t.Error(d)
			}
		}
	})
	t.Run("a check that takes longer than the interval is not followed at once", func(t *testing.T) {
		if d := schedule(1, 0)(2 * second); d != recheckGap {
			t.Error(d)
		}
	})
	t.Run("the same seed, the same pauses", func(t *testing.T) {
		a, b, c := schedule(1, 10), schedule(1, 10), schedule(2, 10)
		same, other := true, true
		for range 10 {
			d := a(0)
			same, other = same && d == b(0), other && d == c(0)
		}
		if !same || other {
			t.Errorf("same %v, other %v", same, other)
		}
	})
	t.Run("the second check comes anywhere in the interval, the others within the jitter", func(t *testing.T) {
		var first [4]int
		sum := time.Duration(0)
		for seed := range uint64(1000) {
			next := schedule(seed, 10)
			first[min(3, next(0)*4/second)]++
			d := next(0)
			if d < 900*time.Millisecond || d > 1100*time.Millisecond {
				t.Fatal(d)
			}
			sum += d
		}
		for _, n := range first {
			if n < 180 || n > 320 { // 250 are expected, with a deviation of 14
				t.Errorf("quarters of the interval: %v", first)
			}
		}
		if mean := sum / 1000; mean < 990*time.Millisecond || mean > 1010*time.Millisecond {
			t.Errorf("the mean pause is %v", mean)
		}
	})
}

// Two balancers with the same backends start at the same instant.
func TestBackendsAreNotCheckedAtOneInstant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		atOnce := func(jitter int) (maximum int32) {
			var all []*script
			for range 20 {
				s := &script{}
				checkedBackend(t, s, CheckConfig{Jitter: jitter})
				all = append(all, s)
			}
			synctest.Wait()
			sum := func() (n int32) {
				for _, s := range all {
					n += s.calls.Load()
				}
				return n
			}
			before := sum()
			for range 1000 {
				time.Sleep(10 * time.Millisecond)
				synctest.Wait()
				maximum, before = max(maximum, sum()-before), sum()
			}
			return maximum
		}
		if n := atOnce(0); n != 20 {
			t.Errorf("without jitter at most %d of 20 are checked in the same 10 ms", n)
		}
		if n := atOnce(10); n > 6 {
			t.Errorf("with jitter %d of 20 are checked in the same 10 ms", n)
		}
		t.Log(time.Since(began))
	})
}

// In script, + is a good check, - a bad one and e an excuse; in states, U is up and D down
// after it.
func TestHealth(t *testing.T) {
	for _, tc := range []struct {
		name           string
		rise, fall     int
		script, states string
	}{
		{"a new backend is up after one good check", 5, 3, "+", "U"},
		{"a new backend that is not ready yet needs one good check too", 5, 3, "--+", "DDU"},
		{"fall bad checks in a row take it down", 2, 3, "+---", "UUUD"},
		{"a good check between them starts the count again", 2, 3, "+--+--+---", "UUUUUUUUUD"},
		{"rise good checks in a row bring it back", 2, 3, "+---+-++", "UUUDDDDU"},
		{"with fall 1 the first bad check takes it down", 2, 1, "+-++-", "UDDUD"},
		{"with rise 1 the first good check brings it back", 1, 2, "+--+", "UUDU"},
		{"the count of bad checks does not outlive a return", 2, 2, "+--++-+--", "UUDDUUUUD"},
		{"an excused backend is up after one good check", 5, 2, "+--e+", "UUDDU"},
		{"an excuse is for once: rise counts after the next fall", 2, 1, "+-e+-++", "UDDUDDU"},
		{"an excuse forgives bad checks before a fall", 2, 2, "+-e--", "UUUUD"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			h := health{rise: tc.rise, fall: tc.fall}
			got := ""
			for _, c := range tc.script {
				was := h.up
				var turned bool
				switch c {
				case '+':
					turned = h.observe(passed)
				case '-':
					turned = h.observe(refused)
				default:
					h.resetFailures()
				}
				if turned != (h.up != was) {
					t.Errorf("after %q: turned %v, but up went from %v to %v", got, turned, was, h.up)
				}
				got += map[bool]string{true: "U", false: "D"}[h.up]
			}
			if got != tc.states {
				t.Errorf("%s: states %s, want %s", tc.script, got, tc.states)
			}
		})
	}
}

func TestTheFirstBadCheckIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{}
		p, b := checkedBackend(t, s, CheckConfig{})
		synctest.Wait()
		<-p.Changes()
		s.fail(errors.New("ill"))
		time.Sleep(1500 * time.Millisecond)
		if b.State() != StateUp || len(p.Changes()) != 1 {
			t.Errorf("state %s, %d changes", b.State(), len(p.Changes()))
		}
	})
}

// silence is a check of a host that may stop answering.
type silence struct{ begun atomic.Bool }

func (s *silence) Check(ctx context.Context, _ netip.AddrPort) error {
	if s.begun.Load() {
		<-ctx.Done()
	}
	return ctx.Err()
}

// docs/failover/failures.md says that with the defaults the checks know within 12 s. The worst moment is just after a good one.
func TestTheDefaultChecksFindASilentBackendWithinTwelveSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &silence{}
		_, b := checkedBackend(t, s, CheckConfig{})
		synctest.Wait()
		s.begun.Store(true)
		const known = min(time.Second+3*defaultCheckTimeout+2*recheckGap, 12*time.Second) // an interval, and three timeouts
		time.Sleep(known - time.Nanosecond)
		if synctest.Wait(); b.State() != StateUp {
			t.Fatalf("it is %s before %v", b.State(), known)
		}
		time.Sleep(time.Nanosecond)
		if synctest.Wait(); b.State() != StateDown {
			t.Errorf("it is %s after %v", b.State(), known)
		}
	})
}

func TestAnOpenPortBetweenTwoRefusals(t *testing.T) {
	for name, tc := range map[string]struct {
		closed, open time.Duration // in turn, five times
		want         State
	}{
		"a crash loop goes down":            {700 * time.Millisecond, 300 * time.Millisecond, StateDown},
		"restarts without clients never do": {1200 * time.Millisecond, 6 * time.Second, StateUp},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &script{}
			_, b := checkedBackend(t, s, CheckConfig{Interval: 500 * time.Millisecond, Rise: 100})
			synctest.Wait()
			for i := range 5 {
				if s.fail(syscall.ECONNREFUSED); i > 0 || tc.want == StateDown { // otherwise only checks meet it
					b.reportFailure(syscall.ECONNREFUSED)
				}
				time.Sleep(tc.closed)
				s.err.Store(nil)
				time.Sleep(tc.open)
			}
			if got := b.snapshot(); got.State != tc.want || got.Suspect {
				t.Errorf("%s: got %s and suspect=%v", name, got.State, got.Suspect)
			}
		})
	}
}
