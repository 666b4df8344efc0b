package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/owners"
)

const (
	windowMin = 1200 * time.Millisecond // 600 requests
	windowMax = 5 * time.Second         // after this time the fault counts as not overcome
	busyMax   = time.Minute             // how long any wait may take on a busy machine
	faultGap  = 20 * time.Millisecond   // between a window's calm end and the next fault
)

// step is one fault: what it does, and when it is overcome.
type step struct {
	does string        // what happens, in words
	hit  func() error  // injects the fault
	over []expectation // all of them must hold at the window's end
}

// expectation is a condition to wait for.
type expectation struct {
	what string
	met  func() bool
}

// stepper prepares a fault. It gets the active balancer, and the host that lost its power earlier.
type stepper func(s *demoSite, active, lost string) (step, error)

var steppers = map[string]stepper{
	PowerLoss:     powerLoss,
	PowerBack:     powerBack,
	AppStop:       appStop,
	AppStart:      appStart,
	CleanShutdown: cleanShutdown,
}

func powerLoss(s *demoSite, active, _ string) (step, error) {
	m := find(s.machines, active)
	if m == nil {
		return step{}, fmt.Errorf("cannot cut the active balancer's power: not exactly one host is active")
	}
	return step{
		does: active + ", the active balancer, loses power",
		hit:  m.PowerOff,
		over: append(s.served(appsWithout()), expectation{
			"another host to be active",
			func() bool { return s.Owner() != active },
		}),
	}, nil
}

func powerBack(s *demoSite, _, lost string) (step, error) {
	m := find(s.machines, lost)
	if m == nil {
		return step{}, fmt.Errorf("no host is without power")
	}
	return step{
		does: lost + " has power again and starts its daemons",
		hit:  m.powerOn,
		over: append(s.served(appsWithout()), s.serves(m)),
	}, nil
}

// theApp is the app that is stopped and started.
var theApp = apps[0].name

func appStop(s *demoSite, _, _ string) (step, error) {
	m := find(s.machines, theApp)
	return step{
		does: "SIGTERM to the agent of " + theApp + ", which leaves in order",
		hit:  m.terminate,
		over: append(s.served(appsWithout(theApp)), expectation{
			"the agent of " + theApp + " to end",
			func() bool { return !m.running() },
		}),
	}, nil
}

func appStart(s *demoSite, _, _ string) (step, error) {
	m := find(s.machines, theApp)
	return step{
		does: "the agent of " + theApp + " is started again",
		hit:  m.start,
		over: s.served(appsWithout()),
	}, nil
}

func cleanShutdown(s *demoSite, active, _ string) (step, error) {
	m := find(s.machines, active)
	if m == nil {
		return step{}, fmt.Errorf("cannot shut down the active balancer: not exactly one host is active")
	}
	return step{
		does: "SIGTERM to " + active + ", the active balancer",
		hit:  m.terminate,
		over: append(s.served(appsWithout()),
			expectation{
				"another host to be active",
				func() bool { return s.Owner() != active },
			},
			expectation{
				"the balancer on " + active + " to end",
				func() bool { return !m.running() },
			}),
	}, nil
}

// served expects exactly one active balancer and good answers from these apps, from now on.
func (s *demoSite) served(names []string) []expectation {
	since := s.Log.Now()
	return []expectation{
		{"exactly one active balancer", func() bool { return s.Owner() != "" }},
		{fmt.Sprintf("good answers only, from %v", names), func() bool { return s.calm(since, names) }},
	}
}

// unmet returns the first expectation that does not hold.
func unmet(list []expectation) string {
	for _, e := range list {
		if !e.met() {
			return e.what
		}
	}
	return ""
}

// window is the time from one fault to the next.
type window struct {
	name   string
	from   time.Duration // when the fault was injected
	calm   time.Duration // when all expectations held
	until  time.Duration // when the next fault was injected
	waited string        // the expectation that did not come true, if any

	before, after string // the active balancer
}

// measure returns the results of a fault.
func (s *demoSite) measure(w window) Fault {
	reqs := s.Log.Requests()
	gap := client.Outage(reqs, client.Window{From: w.from, To: w.calm}, s.Log.Settled())
	own := s.Owners.Report(owners.Window{From: w.from, To: w.until})
	count := s.count(w)
	return Fault{
		Name:         w.name,
		OutageMS:     millis(gap.Length()),
		Requests:     count.Requests,
		Failed:       count.Failed,
		ActiveBefore: w.before,
		ActiveAfter:  w.after,
		MaxOwners:    own.Max,
		waited:       w.waited,
		tally:        count,
		inWindow:     punctualityOf(reqs, client.Window{From: w.from, To: w.until}),
		inOutage:     punctualityOf(reqs, client.Window(gap)),
	}
}

func (s *demoSite) count(w window) client.Tally {
	return client.Count(s.Log.Requests(), client.Window{From: w.from, To: w.until})
}

// wait polls until all expectations hold and atLeast has passed, and calls tick in between. When the machine has kept up
// for atMost, it gives up, and returns the expectation that was still missing. If that takes longer than busyMax, the
// error is tooBusy.
func (s *demoSite) wait(ctx context.Context, list []expectation, atLeast, atMost time.Duration, tick func()) (missing string, err error) {
	begun := s.Log.Now()
	for {
		passed := s.Log.Now() - begun
		if passed >= atLeast {
			if missing = unmet(list); missing == "" {
				return "", nil
			}
		}
		if passed >= atMost {
			p := punctualityOf(s.Log.Since(begun), client.Window{From: begun, To: begun + passed})
			if p.keptUp(passed) >= atMost {
				return missing, nil
			}
			if passed >= busyMax {
				return "", tooBusy{p}
			}
		}
		select {
		case <-ctx.Done():
			return "", context.Cause(ctx)
		case <-s.Watching.Done():
			return "", fmt.Errorf("the observers ended: %w", context.Cause(s.Watching))
		case <-time.After(max(10*time.Millisecond, passed/100)):
			tick()
		}
	}
}
