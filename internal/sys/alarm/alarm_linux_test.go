package alarm

import (
	"context"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

func TestAnAlarmRingsOnceAtItsTimeAndEndsWhenClosed(t *testing.T) {
	a, err := New()
	if err != nil {
		t.Fatal(err)
	}
	a.Reset(time.Hour)
	began := time.Now()
	a.Reset(20 * time.Millisecond) // replaces the hour
	if err := a.Wait(); err != nil {
		t.Fatal(err)
	}
	if early := time.Since(began); early < 20*time.Millisecond {
		t.Errorf("it rang after %v, want 20 ms or more", early)
	}
	a.Reset(time.Hour)
	a.waits.Control(func(fd uintptr) {
		if a.peek(fd) {
			t.Error("it still rings after a Reset")
		}
	})
	ended := make(chan error)
	go func() { ended <- a.Wait() }()
	a.Close()
	select {
	case err := <-ended:
		if err == nil {
			t.Error("a closed alarm rang a second time")
		}
	case <-time.After(testenv.Patience):
		t.Error("a wait outlives its alarm")
	}
}

// The alarm itself is not set, as if the kernel did not wake its thread.
func TestAGuardWakesWhoOversleeps(t *testing.T) {
	a, err := New()
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	ctx, stop := context.WithCancel(t.Context())
	var called atomic.Int64
	guarded := make(chan struct{})
	go func() {
		defer close(guarded)
		a.Guard(ctx, nil, func() time.Duration { called.Add(1); return time.Hour })
	}()
	woken := make(chan error)
	for range 3 {
		go func() { woken <- a.Wait() }()
		a.setGuard(time.Millisecond)
		select {
		case err := <-woken:
			if err != nil {
				t.Fatal(err)
			}
		case <-time.After(testenv.Patience):
			t.Fatal("no guard has woken the goroutine")
		}
	}
	if called.Load() == 0 {
		t.Error("what cannot wait was not done")
	}
	stop()
	select {
	case <-guarded:
	case <-time.After(testenv.Patience):
		t.Error("the guards do not end")
	}
}

func TestAPauseIsADelayThatMatters(t *testing.T) {
	p := Pauses{Limit: testenv.Patience}
	for _, c := range []struct{ until, want time.Duration }{
		{time.Hour, 0}, {0, 0}, {-time.Hour, time.Hour},
	} {
		p.Waiting(c.until)
		if late := p.Overslept(); late < c.want || c.want == 0 && late != 0 {
			t.Errorf("to be back in %v: %v late, want %v", c.until, late, c.want)
		}
	}
}

func TestANudgeWakesTheGuards(t *testing.T) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	nudges, nudger := os.NewFile(uintptr(pair[0]), "nudges"), os.NewFile(uintptr(pair[1]), "nudger")
	defer nudges.Close()
	defer nudger.Close()
	a, err := New()
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	ctx, stop := context.WithCancel(t.Context())
	calls, guarded := make(chan struct{}, 100), make(chan struct{})
	go func() {
		defer close(guarded)
		a.Guard(ctx, nudges, func() time.Duration { calls <- struct{}{}; return time.Hour })
	}()
	if _, err := nudger.WriteString("wake up"); err != nil {
		t.Fatal(err)
	}
	select {
	case <-calls:
	case <-time.After(testenv.Patience):
		t.Error("no guard has noticed the nudge")
	}
	stop()
	select {
	case <-guarded:
	case <-time.After(testenv.Patience):
		t.Error("the guards do not end")
	}
}

func TestADescriptorWakesOnceForEachWatchOnce(t *testing.T) {
	a, err := New()
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	readable, err := unix.Eventfd(1, unix.EFD_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(readable)
	rings := func() (yes bool) {
		a.waits.Control(func(fd uintptr) { yes = a.peek(fd) })
		return yes
	}
	for range 2 {
		if err := a.WatchOnce(readable); err != nil {
			t.Fatal(err)
		}
		if first, second := rings(), rings(); !first || second {
			t.Errorf("it rings: %v, and again: %v", first, second)
		}
	}
}
