package loop

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

// If the runtime's poller watches a loop, each event wakes another thread. So it must not watch a busy loop.
func TestOnlyAnIdleLoopIsInTheRuntimesPoller(t *testing.T) {
	l, do, _ := runningOn(t, NewManualClock(), nil)
	testenv.Until(t, "the runtime watches the idle loop", func() (polled bool) {
		testenv.Until(t, "the loop sleeps", l.Sleeps)
		do(func() { polled = l.polled })
		return polled
	})
	polled := make(chan bool)
	l.Post(func() {
		l.Post(func() { polled <- l.polled }) // the round before had an event, too
	})
	if <-polled {
		t.Error("the runtime watches the busy loop")
	}
}

// If the kernel does not let one poller watch another, a loop sleeps in a system call. Events must still wake
// it.
func TestALoopThatCannotBeWatchedSleepsAllTheSame(t *testing.T) {
	l, err := New(NewClock(), nil)
	if err != nil {
		t.Fatal(err)
	}
	door := l.pollFD
	l.pollFD = l.wake // which is no epoll descriptor
	l.Post(l.Stop)
	if n, err := l.park(60_000); n != 1 || err != nil {
		t.Errorf("%d events, %v; want the one that was posted", n, err)
	}
	l.pollFD = door
	l.Discard()
}

// The pulse beats while the loop is busy, wakes it from sleeps without a limit, and ends with the work.
func TestThePulseBeatsWhileTheLoopIsBusy(t *testing.T) {
	l, do, _ := runningOn(t, NewManualClock(), nil)
	beats := make(chan bool)
	var work func(left int)
	work = func(left int) { // one event in each round
		if left == 0 {
			beats <- l.ticker.running
			return
		}
		l.Post(func() { work(left - 1) })
	}
	l.Post(func() { work(4 * fewSleeps) })
	if !<-beats {
		t.Error("it does not beat during the work")
	}
	testenv.Until(t, "a beat ends the last short sleep", l.Sleeps)
	do(func() {
		if l.ticker.running {
			t.Error("it beats in an idle loop")
		}
	})
}

func TestALoopThatNeverRanLeavesNoDescriptorOpen(t *testing.T) {
	l, err := New(NewClock(), nil)
	if err != nil {
		t.Fatal(err)
	}
	timer := l.ticker.fd
	l.Discard()
	if _, err := unix.FcntlInt(uintptr(timer), unix.F_GETFD, 0); err != unix.EBADF {
		t.Errorf("the ticker's timer: %v, want %v", err, unix.EBADF)
	}
}
