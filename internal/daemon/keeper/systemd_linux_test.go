package keeper

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

func TestTheWatchdogOfAnotherProcessIsNotOurs(t *testing.T) {
	for pid, want := range map[string]time.Duration{"": 2 * time.Second, fmt.Sprint(os.Getpid()): 2 * time.Second, "1": 0} {
		t.Setenv("WATCHDOG_USEC", "2000000")
		t.Setenv("WATCHDOG_PID", pid)
		if got := watchdogTime(); got != want {
			t.Errorf("WATCHDOG_PID=%q: %v, want %v", pid, got, want)
		}
	}
	for _, usec := range []string{"", "0", "-1", "soon"} {
		t.Setenv("WATCHDOG_USEC", usec)
		t.Setenv("WATCHDOG_PID", "")
		if got := watchdogTime(); got != 0 {
			t.Errorf("WATCHDOG_USEC=%q: %v", usec, got)
		}
	}
}

func TestSystemdHearsEachThingOnceAndInOrder(t *testing.T) {
	n := systemdNotifier{watchdog: 4 * time.Second}
	at := time.Unix(1000, 0)
	for i, step := range []struct {
		after time.Duration
		f     systemdFacts
		want  string
	}{
		{0, systemdFacts{status: "init"}, "STATUS=init"},
		{time.Second, systemdFacts{status: "init", alive: true}, "WATCHDOG=1"},
		{500 * time.Millisecond, systemdFacts{status: "backup", alive: true, serving: true}, "READY=1 STATUS=backup"},
		{100 * time.Millisecond, systemdFacts{status: "active", alive: true, serving: true}, ""},
		{900 * time.Millisecond, systemdFacts{status: "active\nREADY=1", alive: true, serving: true}, "STATUS=active READY=1 WATCHDOG=1"},
		{0, systemdFacts{status: "active\nREADY=1", alive: true, serving: true, reloading: true}, "RELOADING=1 MONOTONIC_USEC=7"},
		{0, systemdFacts{status: "active\nREADY=1", serving: true, reloading: true}, ""},
		{0, systemdFacts{status: "active\nREADY=1", serving: true}, "READY=1"},
		{time.Hour, systemdFacts{status: "active\nREADY=1", serving: true}, ""}, // not alive: no sign of life
		{0, systemdFacts{status: "active\nREADY=1", alive: true, stopping: true, reloading: true}, "STOPPING=1 WATCHDOG=1"},
		{time.Second, systemdFacts{status: "draining", alive: true, stopping: true}, "STATUS=draining WATCHDOG=1"},
	} {
		at = at.Add(step.after)
		if got := strings.Join(n.next(at, 7, step.f), " "); got != step.want {
			t.Errorf("step %d: said %q, want %q", i, got, step.want)
		}
	}
}

func TestWithoutAWatchdogThereIsNoSignOfLife(t *testing.T) {
	var n systemdNotifier
	for i := range 10 {
		if lines := n.next(time.Unix(int64(i*60), 0), 7, systemdFacts{alive: true}); len(lines) > 0 {
			t.Errorf("said %v", lines)
		}
	}
}
