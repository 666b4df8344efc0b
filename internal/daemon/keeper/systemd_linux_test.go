package keeper

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/forward"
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
	const s = time.Second
	for name, c := range map[string]struct{ interval, started, owned, warm, serving, want time.Duration }{
		"the start is last":          {0, 2 * s, 0, 0, 0, 2 * s},
		"the checks are last":        {0, 0, 0, 9 * s, s, 9 * s},
		"an agent joins":             {0, 0, 0, s, 3 * s, 3 * s},
		"no backend is up":           {0, 0, 0, s, never, 4 * s},
		"agents wait for the start":  {0, 5 * s, 0, 0, never, 8 * s},
		"agents wait for the VIP":    {0, 0, 4 * s, 0, 6 * s, 6 * s},
		"a check does not end":       {0, s, 0, never, 0, 16 * s},
		"the proxy does not start":   {0, never, 0, 0, 0, never},
		"adverts are slow":           {4 * s, 0, 20 * s, 0, 21 * s, 21 * s},
		"no owner comes":             {s / 2, s, never, 0, 0, 9 * s},
		"nothing comes, at the most": {election.MaxAdvertInterval, 0, never, never, never, time.Minute},
	} {
		var n systemdNotifier
		var at time.Duration
		for ; at < never; at += 100 * time.Millisecond {
			f := systemdFacts{
				started: at >= c.started, owned: at >= c.owned, warm: at >= c.warm, serving: at >= c.serving,
				ownerWait: electionTime(c.interval, actionTimeout),
			}
			if slices.Contains(n.next(time.Unix(1000, 0).Add(at), 7, f), "READY=1") {
				break
			}
		}
		if at != c.want {
			t.Errorf("%s: READY after %v, want %v", name, at, c.want)
		}
	}
}

func TestOnlyAKnownOwnerCounts(t *testing.T) {
	fault := func(why election.Why, active string) election.Status {
		return election.Status{State: election.Fault, Reason: election.Reason{Why: why}, Active: active}
	}
	for name, c := range map[string]struct {
		st         election.Status
		held, want bool
	}{
		"active":             {election.Status{State: election.Active, Active: "lb1"}, true, true},
		"active without VIP": {election.Status{State: election.Active, Active: "lb1"}, false, false},
		"backup of a peer":   {election.Status{State: election.Backup, Active: "lb2"}, false, true},
		"backup of nobody":   {election.Status{State: election.Backup}, false, false},
		"deaf":               {fault(election.WhyDeaf, ""), false, false},
		"no majority":        {fault(election.WhyNoMajority, ""), false, false},
		"fault with a peer":  {fault(election.WhyClaimFailed, "lb2"), false, true},
		"a stranger has it":  {fault(election.WhyForeignOwner, ""), false, true},
	} {
		if got := hasOwner(c.st, c.held); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestAPlanIsAppliedWhenItsResultHasCome(t *testing.T) {
	f := forwarding{out: forward.Output{Plan: forward.Plan{Seq: 2}}}
	if f.planner.Applied(forward.Result{Seq: 1}); f.applied() {
		t.Error("the result of an older plan counts")
	}
	if f.planner.Applied(forward.Result{Seq: 2, NATErr: os.ErrPermission}); !f.applied() {
		t.Error("a plan that has failed is still awaited")
	}
}

func TestReadyComesWithThePresentStatus(t *testing.T) {
	var n systemdNotifier
	at := time.Unix(1000, 0)
	n.next(at, 7, systemdFacts{status: "starting"})
	got := n.next(at.Add(statusInterval/2), 7, systemdFacts{status: "active", started: true, owned: true, warm: true, serving: true})
	if want := []string{"READY=1", "STATUS=active"}; !slices.Equal(got, want) {
		t.Errorf("said %q, want %q", got, want)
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
