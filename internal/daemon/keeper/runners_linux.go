package keeper

import (
	"fmt"
	"log/slog"
	"maps"
	"os/user"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
)

const (
	runnerName = "runner"
	// runnerGrace limits the end of a runner. Its programs may continue for half of that time.
	runnerGrace = 3 * time.Second
)

// runner is the process that runs hooks and templates as one user.
type runner struct {
	process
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
		child := newChild(runnerName, moverUID, log)
		child.Identity = who
		made = append(made, &runner{process: process{child: child}, user: name, start: starts[name]})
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

// identityOf looks up a user by name, with its groups. The default user need not exist.
func identityOf(name string) (children.Identity, error) {
	u, err := user.Lookup(name)
	switch {
	case err != nil && name == config.DefaultUser:
		return children.IdentityFor(moverName, moverUID), nil
	case err != nil:
		return children.Identity{}, fmt.Errorf("%w; create it: useradd --system %s", err, name)
	}
	return children.IdentityOf(u, moverUID)
}

func (d *runner) started(conn *ipc.Conn) {
	d.conn = conn
	start := d.start // a copy, since messages are encoded later
	d.send(&start)
}

// runners are the processes that run hooks, tracks and templates for control, one for each user.
//
// During a reload, existing runners learn which programs they may run after it, and a user without a runner gets one. A
// runner with nothing left to run ends by itself when its programs have ended.
type runners struct {
	*node
	control *control
	all     []*runner
	added   []*runner                // started for the present reload, and not in effect yet
	awaited map[*children.Child]bool // runners that are not ready for the reload; nil: none were asked
	reload  uint64                   // number of the reload
}

// of returns the runner of a child, or nil if it is no longer wanted.
func (rs *runners) of(c *children.Child) *runner {
	for _, d := range slices.Concat(rs.all, rs.added) {
		if d.child == c {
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

// prepare tells all runners to prepare for a reload.
func (rs *runners) prepare(cfg *config.Config, reload uint64) {
	rs.awaited, rs.reload = make(map[*children.Child]bool), reload
	starts := runnerStarts(cfg, reload)
	for _, d := range rs.all {
		d.next = starts[d.user]
		d.next.Programs, d.next.LogLevel = reload, int(cfg.Log.Level) // the runner may have nothing to run
		d.prepare(reload)
		if d.conn != nil { // otherwise it is told when it starts
			rs.awaited[d.child] = true
		}
	}
	for _, d := range rs.added {
		rs.awaited[d.child] = true
		rs.keepAlive(d.child, runnerGrace)
	}
}

func (d *runner) prepare(reload uint64) {
	next := d.next // a copy, since messages are encoded later
	d.send(&ipc.Prepare{ID: reload, Runner: &next})
}

// prepared says whether all runners are ready.
func (rs *runners) prepared() bool { return len(rs.awaited) == 0 }

// started tells a new runner which programs it may run, including those of the present reload.
func (rs *runners) started(ev children.Started) {
	d := rs.of(ev.Child)
	if d == nil { // it was started for a reload that has ended since
		ev.Conn.Close()
		return
	}
	d.started(ev.Conn)
	if rs.awaited != nil && slices.Contains(rs.all, d) {
		d.prepare(rs.reload)
	}
	rs.control.link(&d.process, d.user)
}

// message records that a runner is ready for a reload. It returns false for other messages.
func (rs *runners) message(ev children.Message) bool {
	if !rs.awaited[ev.Child] {
		return false
	}
	if m, ok := ev.Message.(*ipc.Prepared); ok && m.ID != rs.reload {
		return false
	}
	delete(rs.awaited, ev.Child)
	return true
}

// ended records the end of a runner, and says whether it took part in a reload that is not in effect yet.
func (rs *runners) ended(d *runner) bool {
	took := d.conn != nil || !slices.Contains(rs.all, d)
	d.ended()
	return rs.awaited != nil && took
}

// commit puts the new configuration of the runners into effect.
func (rs *runners) commit(reload uint64) {
	for _, d := range rs.all {
		d.start = d.next
		d.send(&ipc.Commit{ID: reload})
	}
	gone := func(d *runner) bool { return d.start.Empty() }
	rs.all = append(slices.DeleteFunc(rs.all, gone), rs.added...)
	rs.added, rs.awaited = nil, nil
}

// abort stops the runners that were started for a reload.
func (rs *runners) abort(reload uint64) {
	for _, d := range rs.all {
		d.send(&ipc.Abort{ID: reload})
	}
	for _, d := range rs.added {
		d.disconnect()
	}
	rs.added, rs.awaited = nil, nil
}
