package supervise

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
)

// runnerGrace limits the end of a runner. Its programs may continue for half of that time.
const runnerGrace = 3 * time.Second

// runner is the process that runs hooks and templates as one user.
type runner struct {
	children.Process
	user  string
	start ipc.RunnerStart
	next  ipc.RunnerStart // of the reload that it was prepared for
}

// runnerStarts returns the first message to the runner of each user of hooks, templates and check commands.
func runnerStarts(c *config.Config, number uint64) map[string]ipc.RunnerStart {
	starts := make(map[string]ipc.RunnerStart)
	of := func(user string) ipc.RunnerStart {
		if s, known := starts[user]; known {
			return s
		}
		return ipc.RunnerStart{Programs: number, LogLevel: int(c.Log.Level)}
	}
	for _, h := range c.Hooks {
		s := of(h.User)
		s.Hooks = append(s.Hooks, h)
		starts[h.User] = s
	}
	for _, t := range c.Templates {
		s := of(t.User)
		s.Templates = append(s.Templates, t)
		starts[t.User] = s
	}
	for pool, check := range c.CheckCommands {
		s := of(check.User)
		if s.Checks == nil {
			s.Checks = map[string]settings.CheckCommand{}
		}
		s.Checks[pool] = check
		starts[check.User] = s
	}
	return starts
}

// newRunners creates a runner for each user, in order. A user that does not exist is an error.
func newRunners(starts map[string]ipc.RunnerStart, c *config.Config, log *slog.Logger) (made []*runner, err error) {
	for _, name := range slices.Sorted(maps.Keys(starts)) {
		who, err := identityOf(name)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", firstOf(c, name), err)
		}
		made = append(made, &runner{Child: children.New(RunnerName, who, log), user: name, start: starts[name]})
	}
	return made, nil
}

// firstOf names the first hook or template of a user.
func firstOf(c *config.Config, user string) string {
	for _, h := range c.Hooks {
		if h.User == user {
			return "hook " + h.Name
		}
	}
	for _, t := range c.Templates {
		if t.User == user {
			return "template " + t.Source
		}
	}
	return "user " + user
}

func (d *runner) started(conn children.Conn) {
	d.Conn = conn
	start := d.start // a copy, since messages are encoded later
	d.Send(&start)
}

// runners are the processes that run hooks, tracks and templates for control, one for each user.
//
// During a reload, existing runners learn which programs they may run after it, and a user without a runner gets one. A
// runner with nothing left to run ends by itself when its programs have ended.
type runners struct {
	host        Host
	control     *Control
	all         []*runner
	added       []*runner                // started for the present reload, and not in effect yet
	awaited     map[*children.Child]bool // runners that are not ready for the reload; nil: none were asked
	reload      uint64                   // number of the reload
	controlNext *ipc.Encoded             // what control must prepare when the runners are ready
}

// of returns the runner of a child, or nil if it is no longer wanted.
func (rs *runners) of(c *children.Child) *runner {
	for _, d := range slices.Concat(rs.all, rs.added) {
		if d.Child == c {
			return d
		}
	}
	return nil
}

// newUsers returns the configuration of the runners that a reload must start.
func (rs *runners) newUsers(cfg *config.Config, reload uint64) map[string]ipc.RunnerStart {
	starts := runnerStarts(cfg, reload)
	for _, d := range rs.all {
		delete(starts, d.user)
	}
	return starts
}

// prepare starts the added runners, and tells all others to prepare for a reload.
func (rs *runners) prepare(cfg *config.Config, reload uint64, added []*runner, controlNext *ipc.Encoded) {
	rs.awaited, rs.reload, rs.added, rs.controlNext = make(map[*children.Child]bool), reload, added, controlNext
	starts := runnerStarts(cfg, reload)
	for _, d := range rs.all {
		d.next = starts[d.user]
		d.next.Programs, d.next.LogLevel = reload, int(cfg.Log.Level) // the runner may have nothing to run
		d.prepare(reload)
		if d.Conn != nil { // otherwise it is told when it starts
			rs.awaited[d.Child] = true
		}
	}
	for _, d := range rs.added {
		rs.awaited[d.Child] = true
		rs.host.KeepAlive(d.Child, runnerGrace)
	}
	rs.prepareControl()
}

// prepareControl asks control last, since control needs the runners to try templates.
func (rs *runners) prepareControl() {
	if len(rs.awaited) == 0 {
		rs.control.Send(rs.controlNext.Preparing(rs.reload))
	}
}

func (d *runner) prepare(reload uint64) {
	next := d.next // a copy, since messages are encoded later
	d.Send(&ipc.Prepare{ID: reload, Runner: &next})
}

// started tells a new runner which programs it may run, including those of the present reload.
func (rs *runners) started(ev children.Started) (wanted bool) {
	d := rs.of(ev.Child)
	if d == nil { // it was started for a reload that has ended since
		ev.Conn.Close()
		return false
	}
	d.started(ev.Conn)
	if rs.awaited != nil && slices.Contains(rs.all, d) {
		d.prepare(rs.reload)
	}
	return true
}

// message records that a runner is ready for a reload.
func (rs *runners) message(ev children.Message) {
	if m, ok := ev.Message.(*ipc.Prepared); !rs.awaited[ev.Child] || ok && m.ID != rs.reload {
		return
	}
	delete(rs.awaited, ev.Child)
	rs.prepareControl()
}

// ended restarts a runner that is in effect. It returns a loss if the runner took part in a reload, which then fails.
func (rs *runners) ended(ev children.Ended) (loss Loss) {
	d := rs.of(ev.Child)
	inEffect := slices.Contains(rs.all, d)
	if d != nil {
		if rs.awaited != nil && (d.Conn != nil || !inEffect) {
			loss = Loss{Name: RunnerName, User: d.user}
		}
		d.Conn = nil
	}
	ev.Child.SetRestart(inEffect)
	return loss
}

// commit puts the new configuration of the runners into effect.
func (rs *runners) commit(reload uint64) {
	for _, d := range rs.all {
		d.start = d.next
		d.Send(&ipc.Commit{ID: reload})
	}
	gone := func(d *runner) bool { return d.start.Empty() }
	rs.all = append(slices.DeleteFunc(rs.all, gone), rs.added...)
	rs.added, rs.awaited, rs.controlNext = nil, nil, nil
}

// abort stops the runners that were started for a reload.
func (rs *runners) abort(reload uint64) {
	for _, d := range rs.all {
		d.Send(&ipc.Abort{ID: reload})
	}
	for _, d := range rs.added {
		d.Disconnect()
	}
	rs.added, rs.awaited, rs.controlNext = nil, nil, nil
}
