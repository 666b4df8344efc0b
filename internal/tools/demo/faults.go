package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/lab/owners"
)

const (
	windowMin = 1200 * time.Millisecond // 600 requests
	windowMax = 5 * time.Second         // after this time the fault counts as not overcome
	busyMax   = time.Minute             // how long any wait may take on a busy machine
	faultGap  = 20 * time.Millisecond   // between a window's calm end and the next fault
)

// step is one fault, or the end of the one before it.
type step struct {
	does  string      // what happens, in words; %s is the victim
	fault fault.Fault // nil: the last fault is undone
	toApp bool        // the victim is the first app, and not the active balancer
	ends  string      // the daemon that must end, if any
}

var steps = map[string]step{
	PowerLoss:     {does: "%s, the active balancer, loses power", fault: fault.PowerLoss},
	PowerBack:     {does: "%s has power again and starts its daemons"},
	AppStop:       {does: "SIGTERM to the agent of %s, which leaves in order", fault: fault.Stop, toApp: true, ends: "the agent of"},
	AppStart:      {does: "the agent of %s is started again", toApp: true},
	CleanShutdown: {does: "SIGTERM to %s, the active balancer", fault: fault.Stop, ends: "the balancer on"},
}

// expectation is a condition to wait for.
type expectation struct {
	what string
	met  func() bool
}

// overcome returns what must hold at the end of a step's window.
func (s *demoSite) overcome(st step, victim *machine) []expectation {
	all := s.served(appsWithout())
	switch {
	case st.fault != nil && st.toApp:
		all = s.served(appsWithout(victim.name))
	case st.fault != nil:
		all = append(all, expectation{"another host to be active", func() bool { return s.Owner() != victim.name }})
	case !st.toApp:
		all = append(all, s.serves(victim))
	}
	if st.ends != "" {
		all = append(all, expectation{st.ends + " " + victim.name + " to end", func() bool { return !victim.running() }})
	}
	return all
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
