package loop

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The kernel wakes one loop of an idle process, and keeps it busy. No timer of the runtime may be due meanwhile, since that
// would wake the other loop, too.
func TestABusyLoopDoesNotKeepAParkedOneAsleep(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	busy, err := New(NewClock(), nil)
	check(err)
	parked, err := New(NewClock(), nil)
	check(err)
	timer, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	check(err)
	var (
		woke     atomic.Bool
		deadline time.Time
	)
	_, err = busy.Register(timer, handler(func(Events) { // the timer is never read, so it stays ready
		switch {
		case deadline.IsZero():
			deadline = time.Now().Add(20 * time.Second)
			parked.Post(func() { woke.Store(true); parked.Stop() })
		case woke.Load():
			busy.Stop()
		case time.Now().After(deadline):
			t.Error("the parked loop does not get its event")
			busy.Stop()
		}
	}), Level)
	check(err)
	check(unix.TimerfdSettime(timer, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(MaxSleep / 2))}, nil))
	var running sync.WaitGroup
	for _, l := range []*Loop{busy, parked} {
		running.Go(func() {
			if err := l.Run(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	running.Wait()
}
