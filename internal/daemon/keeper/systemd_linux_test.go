package keeper

import (
	"fmt"
	"os"
	"slices"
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
		{500 * time.Millisecond, systemdFacts{status: "backup", alive: true, started: true, warm: true, serving: true}, "READY=1 STATUS=backup"},
		{100 * time.Millisecond, systemdFacts{status: "active", alive: true, started: true, warm: true, serving: true}, ""},
		{900 * time.Millisecond, systemdFacts{status: "active\nREADY=1", alive: true, started: true, warm: true, serving: true}, "STATUS=active READY=1 WATCHDOG=1"},
		{0, systemdFacts{status: "active\nREADY=1", alive: true, started: true, warm: true, serving: true, reloading: true}, "RELOADING=1 MONOTONIC_USEC=7"},
		{0, systemdFacts{status: "active\nREADY=1", started: true, warm: true, serving: true, reloading: true}, ""},
		{0, systemdFacts{status: "active\nREADY=1", started: true, warm: true, serving: true}, "READY=1"},
		{time.Hour, systemdFacts{status: "active\nREADY=1", started: true, warm: true, serving: true}, ""}, // not alive: no sign of life
		{0, systemdFacts{status: "active\nREADY=1", alive: true, stopping: true, reloading: true}, "STOPPING=1 WATCHDOG=1"},
		{time.Second, systemdFacts{status: "draining", alive: true, stopping: true}, "STATUS=draining WATCHDOG=1"},
	} {
		at = at.Add(step.after)
		if got := strings.Join(n.next(at, 7, step.f), " "); got != step.want {
			t.Errorf("step %d: said %q, want %q", i, got, step.want)
		}
	}
}

func TestReadyWaitsUntilClientsAreServedButNotForEver(t *testing.T) {
	const never = time.Hour
	for name, c := range map[string]struct{ started, warm, serving, want time.Duration }{
		"the election is last":     {2 * time.Second, 0, 0, 2 * time.Second},
		"the checks are last":      {0, 9 * time.Second, time.Second, 9 * time.Second},
		"an agent joins":           {0, time.Second, 3 * time.Second, 3 * time.Second},
		"no backend is up":         {0, time.Second, never, 4 * time.Second},
		"agents wait for the VIP":  {5 * time.Second, 0, never, 8 * time.Second},
		"a check does not end":     {time.Second, never, 0, 16 * time.Second},
		"the proxy does not start": {never, 0, 0, never},
	} {
		var n systemdNotifier
		var at time.Duration
		for ; at < never; at += 100 * time.Millisecond {
			f := systemdFacts{started: at >= c.started, warm: at >= c.warm, serving: at >= c.serving}
			if slices.Contains(n.next(time.Unix(1000, 0).Add(at), 7, f), "READY=1") {
				break
			}
		}
		if at != c.want {
			t.Errorf("%s: READY after %v, want %v", name, at, c.want)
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
