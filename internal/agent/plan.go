package agent

import (
	"slices"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
)

// phase is the state of a process in its life.
//
//	waiting ──► running ──► over
//	              ▲  │
//	              │  ▼
//	             pausing ──► over (only by stop)
type phase int

const (
	waiting phase = iota // for the processes that it depends on
	running
	pausing // before a restart
	exited  // permanently ended
)

// plannedProcess is one process in the plan.
type plannedProcess struct {
	config.Process
	isApp    bool // an app is announced for this process
	phase    phase
	ready    bool // it was ready once, so that processes that depend on it may start
	started  time.Time
	due      time.Time // while pausing: time of the restart
	backoff  backoff.Backoff
	streak   int  // restarts in a row
	code     int  // exit code of its last run
	termSent bool // it was told to end
	stopBy   time.Time
	killed   bool
}

// plan decides when each process is started and stopped. It is pure: its caller reports events and the time.
type plan struct {
	procs    []*plannedProcess // in the order of the file
	draining bool              // apps are no longer started
	stopping bool              // no process is started any more
}

func newPlan(processes []config.Process, apps []config.App) *plan {
	p := &plan{}
	for _, cfg := range processes {
		p.procs = append(p.procs, &plannedProcess{
			Process: cfg, backoff: backoff.Backoff{Min: cfg.MinBackoff, Max: cfg.MaxBackoff},
			isApp: slices.ContainsFunc(apps, func(a config.App) bool { return a.Process == cfg.Name }),
		})
	}
	return p
}

// index returns the index of the process called name, or -1.
func (p *plan) index(name string) int {
	return slices.IndexFunc(p.procs, func(o *plannedProcess) bool { return o.Name == name })
}

// toStart returns the processes to start at now, in order.
func (p *plan) toStart(now time.Time) []int {
	var all []int
	for i, o := range p.procs {
		switch {
		case p.stopping, p.draining && (o.isApp || o.phase == waiting):
		case o.phase == waiting && !slices.ContainsFunc(o.After, func(name string) bool { return !p.procs[p.index(name)].ready }):
			all = append(all, i)
		case o.phase == pausing && !now.Before(o.due):
			all = append(all, i)
		}
	}
	return all
}

// deadline returns when toStart or toKill may next return a process, or the zero Time.
func (p *plan) deadline() time.Time {
	var next time.Time
	for _, o := range p.procs {
		at := o.due
		switch {
		case p.stopping && o.phase == running && o.termSent && !o.killed:
			at = o.stopBy
		case p.stopping || o.phase != pausing || p.draining && o.isApp: // toStart will not return it
			continue
		}
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return next
}

func (p *plan) started(i int, now time.Time) { p.procs[i].phase, p.procs[i].started = running, now }

// isReady records that the process is ready, so that those that depend on it may be started.
func (p *plan) isReady(i int) { p.procs[i].ready = true }

// ended records that a run of the process has ended, or could not start. It returns whether to restart the process, and
// after which pause.
func (p *plan) ended(i, code int, now time.Time) (again bool, pause time.Duration) {
	o := p.procs[i]
	ran := now.Sub(o.started)
	if o.phase != running {
		ran = 0
	}
	o.code = code
	if ran >= o.MaxBackoff {
		o.backoff.Reset()
		o.streak = 0
	}
	o.streak++
	switch {
	case p.stopping, p.draining && o.isApp, o.Restart == config.RestartNever, o.Restart == config.RestartOnFailure && code == 0, o.Limit > 0 && o.streak > o.Limit:
		o.phase, o.ready = exited, true
		return false, 0
	}
	pause = o.backoff.Next()
	o.phase, o.due = pausing, now.Add(pause)
	return true, pause
}

// finished returns the exit code of an app's process that will not be restarted, if there is one. Then the agent has no
// reason to continue.
func (p *plan) finished() (code int, ok bool) {
	for _, o := range p.procs {
		if o.isApp && o.phase == exited {
			return o.code, true
		}
	}
	return 0, false
}

// drain starts draining the apps. An app that ends from now on is not restarted.
func (p *plan) drain() { p.draining = true }

// stop starts stopping all processes. None is started any more.
func (p *plan) stop() {
	p.stopping = true
	for _, o := range p.procs {
		if o.phase == waiting || o.phase == pausing {
			o.phase, o.code = exited, 0 // it does not run, which is the aim
		}
	}
}

// toStop returns the running processes that must get SIGTERM at now: those that no other running process depends on.
func (p *plan) toStop(now time.Time) []int {
	var all []int
	for i, o := range p.procs {
		needed := slices.ContainsFunc(p.procs, func(other *plannedProcess) bool {
			return other.phase == running && slices.Contains(other.After, o.Name)
		})
		if o.phase == running && !o.termSent && !needed {
			o.termSent, o.stopBy = true, now.Add(o.StopTimeout)
			all = append(all, i)
		}
	}
	return all
}

// toKill returns the processes that were told to end and have not done so in time.
func (p *plan) toKill(now time.Time) []int {
	var all []int
	for i, o := range p.procs {
		if o.phase == running && o.termSent && !o.killed && !now.Before(o.stopBy) {
			o.killed = true
			all = append(all, i)
		}
	}
	return all
}

// stopped reports whether all processes have ended.
func (p *plan) stopped() bool {
	return !slices.ContainsFunc(p.procs, func(o *plannedProcess) bool { return o.phase == running })
}

// exitCode returns the agent's own exit code after stop: the code of the first process that is an app. It is 0 if that
// process ended as it was told to, by the signal or because it was killed.
func (p *plan) exitCode() int {
	for _, o := range p.procs {
		switch {
		case !o.isApp:
		case o.termSent && (o.killed || o.code == 128+int(syscall.SIGTERM)):
			return 0
		default:
			return o.code
		}
	}
	return 0
}
