package loop

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

type timed func()

func (f timed) Expired() { f() }

// If the runtime's poller watches a loop, each event wakes another thread. So it must not watch a busy loop.
func TestOnlyAnIdleLoopIsInTheRuntimesPoller(t *testing.T) {
	l, err := New(nil)
	if err != nil {
		t.Fatal(err)
	}
	idle, busy := false, true
	l.Wheel.Set(new(Timer), timed(func() { // nothing has happened for longer than a nap
		idle = l.polled
		l.Post(func() {
			l.Post(func() { // the round before had an event, too
				busy = l.polled
				l.Stop()
			})
		})
	}), 10*shortSleep*time.Millisecond)
	if err := l.Run(context.Background()); err != nil {
		t.Fatal(err)
	}
	if !idle || busy {
		t.Errorf("the runtime watches the idle loop: %v, want true; the busy one: %v, want false", idle, busy)
	}
}

// If the kernel does not let one poller watch another, a loop sleeps in a system call. Events must still wake
// it.
func TestALoopThatCannotBeWatchedSleepsAllTheSame(t *testing.T) {
	l, err := New(nil)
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
	l, err := New(nil)
	if err != nil {
		t.Fatal(err)
	}
	beaten, left := false, 4*fewSleeps
	var work func()
	work = func() { // one event a round, by another goroutine: each ends a sleep
		beaten = beaten || l.ticker.running
		if left--; left > 0 {
			go l.Post(work)
		}
	}
	l.Post(work)
	idle := true
	l.Wheel.Set(new(Timer), timed(func() { // set for long after the work: without a beat nothing would end the last sleep
		idle = !l.ticker.running
		l.Stop()
	}), 500*time.Millisecond)
	if err := l.Run(context.Background()); err != nil {
		t.Fatal(err)
	}
	if !beaten || left != 0 || !idle {
		t.Errorf("it beat during the work: %v, want true; %d events did not come; it rested when idle: %v, want true", beaten, left, idle)
	}
}

func TestALoopThatNeverRanLeavesNoDescriptorOpen(t *testing.T) {
	l, err := New(nil)
	if err != nil {
		t.Fatal(err)
	}
	timer := l.ticker.fd
	l.Discard()
	if _, err := unix.FcntlInt(uintptr(timer), unix.F_GETFD, 0); err != unix.EBADF {
		t.Errorf("the ticker's timer: %v, want %v", err, unix.EBADF)
	}
}
