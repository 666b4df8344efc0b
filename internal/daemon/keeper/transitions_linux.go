package keeper

import (
	"log/slog"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

// transitionCounts counts how often each state was entered, by reason.
type transitionCounts map[transitionKey]uint64

type transitionKey struct {
	to  election.State
	why election.Why
}

func (e *transitionCounts) count(c election.Changed) {
	if *e == nil {
		*e = make(transitionCounts)
	}
	(*e)[transitionKey{c.To, c.Reason.Why}]++
}

func (e transitionCounts) byState() map[string]map[string]uint64 {
	out := make(map[string]map[string]uint64)
	for w, n := range e {
		to := w.to.String()
		if out[to] == nil {
			out[to] = make(map[string]uint64)
		}
		out[to][w.why.String()] = n
	}
	return out
}

// transitionRecorder sends each change to control once. It keeps the latest changes for a restarted control process, since the
// previous one may not have written them yet.
type transitionRecorder struct {
	control *supervise.Control
	boot    uint64
	last    uint64
	recent  []*ipc.Transition // at most maxRecentTransitions, oldest first
}

// maxRecentTransitions is well below the number of messages that may wait for a process.
const maxRecentTransitions = 64

// add numbers a change.
func (c *transitionRecorder) add(t *ipc.Transition) {
	c.last++
	t.Boot, t.ID = c.boot, c.last
	if len(c.recent) >= maxRecentTransitions {
		c.recent = slices.Delete(c.recent, 0, 1)
	}
	c.recent = append(c.recent, t)
}

// faultLogInterval is how often the log mentions a fault that recurs every second.
const faultLogInterval = time.Minute

// faultCycle recognises a machine that moves between backup and fault again and again for the same reason, such as a deaf
// backup, or one that finds another host with the VIP. The first time is logged, then once a minute. Any other change
// is logged again.
type faultCycle struct {
	why      election.Why // of the fault; 0: none
	loggedAt time.Time
	on       bool // the fault has recurred
}

// level returns the log level for a change.
func (c *faultCycle) level(ch election.Changed, now time.Time) slog.Level {
	switch {
	case ch.To == election.Fault && ch.Reason.Why == c.why && now.Sub(c.loggedAt) < faultLogInterval:
		c.on = true
		return slog.LevelDebug
	case ch.To == election.Fault:
		*c = faultCycle{why: ch.Reason.Why, loggedAt: now}
	case ch.From == election.Fault && ch.To == election.Backup:
		if c.on {
			return slog.LevelDebug
		}
	default:
		*c = faultCycle{}
	}
	return slog.LevelInfo
}

// record reports a change to control. If there is an announcement, the report waits for it.
func (c *transitionRecorder) record(g *group, ch election.Changed, interval time.Duration, now time.Time) {
	c.report(&g.trace)
	g.transitionCounts.count(ch)
	g.trace.waiting = g.trace.changed(ch, g.machine.Status(), interval, now)
	if ch.To != election.Active {
		c.report(&g.trace)
	}
}

// announced handles the announcement that a report waits for.
func (c *transitionRecorder) announced(ev announced) {
	t, began := ev.g.trace.waiting, ev.g.trace.announcing
	switch {
	case ev.at.Before(began): // belongs to an earlier claim
		return
	case t != nil && t.Phases != nil:
		t.Phases.Announce = ev.at.Sub(began)
	}
	c.report(&ev.g.trace)
}

// report sends the waiting report.
func (c *transitionRecorder) report(t *trace) {
	if t.waiting == nil {
		return
	}
	c.add(t.waiting)
	c.control.Send(t.waiting)
	t.waiting = nil
}

// flushOverdue sends a report that has waited long enough.
func (c *transitionRecorder) flushOverdue(t *trace, now time.Time) {
	if t.waiting != nil && now.Sub(t.waiting.At) > announceWait {
		c.report(t)
	}
}

// resend sends the latest changes to a control process that was just started.
func (c *transitionRecorder) resend() {
	for _, t := range c.recent {
		c.control.Send(t)
	}
}
