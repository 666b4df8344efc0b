package programs

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// Prepare lets runners try the changed templates of a reload, with data as JSON; nil: it is not known yet. Then it calls
// done once, from another goroutine, unless Abort comes first. An empty text means that the templates are accepted.
func (p *Manager) Prepare(next *ipc.ControlStart, data []byte, done func(failed string)) {
	p.post(&trial{next: next, data: data, answer: done})
}

// Commit puts a new configuration into effect.
func (p *Manager) Commit(next *ipc.ControlStart) { p.post(next) }

// Abort gives up the prepared reload.
func (p *Manager) Abort() { p.post(trialOver{}) }

// trial lets runners try the changed templates of a reload. They must accept them before the reload takes effect.
type trial struct {
	next   *ipc.ControlStart
	data   []byte              // the data that templates will get; nil: not known yet
	answer func(failed string) // called once, by Run; an empty text means that the templates are accepted
	left   []settings.Template // templates without an answer from a runner
	asked  map[string]bool     // by target
}

// trialOver says that the reload was given up.
type trialOver struct{}

// begin finds the templates to try. Templates that were accepted before need no trial while the pools are the same.
func (t *trial) begin(now *ipc.ControlStart) {
	t.asked = make(map[string]bool)
	samePools := slices.EqualFunc(now.Pools, t.next.Pools, func(a, b settings.Members) bool { return a.Name == b.Name })
	for _, n := range t.next.Templates {
		if !samePools || !slices.ContainsFunc(now.Templates, func(o settings.Template) bool { return reflect.DeepEqual(o, n) }) {
			t.left = append(t.left, n)
		}
	}
}

// advanceTrial sends templates to the connected runners. A runner that is started for the reload connects in a moment.
// If it does not, the keeper aborts the reload.
func (p *Manager) advanceTrial() {
	t := p.trial
	if t == nil {
		return
	}
	if len(t.left) == 0 {
		p.endTrial("")
		return
	}
	for _, n := range t.left {
		runner := p.runners[n.User]
		if runner == nil || t.asked[n.Target] {
			continue
		}
		t.asked[n.Target] = true
		if err := runner.Send(&ipc.Render{Programs: t.next.Programs, Target: n.Target, Data: t.data, Trial: true}); err != nil {
			p.endTrial(err.Error())
			return
		}
	}
}

// tried handles a runner's answer about one template.
func (p *Manager) tried(m *ipc.Rendered) {
	t := p.trial
	switch {
	case t == nil || m.Programs != t.next.Programs: // belongs to a reload that was given up
	case m.Error != "":
		p.endTrial(fmt.Sprintf("template for %s: %s", m.Target, m.Error))
	default:
		t.left = slices.DeleteFunc(t.left, func(n settings.Template) bool { return n.Target == m.Target })
	}
}

func (p *Manager) endTrial(failed string) {
	p.trial.answer(failed)
	p.trial = nil
}

// set puts a new configuration into effect.
func (p *Manager) set(next *ipc.ControlStart) {
	p.start, p.prepared = next, nil
	p.minimums = minimums(next.Pools, p.minimums)
	for name, n := range p.sched.Set(hookRules(next.Hooks)) {
		p.log.Warn("events that waited for a hook have no more room after the reload: the oldest are dropped", "hook", name, "events", n)
	}
	p.templates = templates(next.Templates, p.templates)
	for _, t := range p.templates {
		if t.fresh && p.data != nil { // otherwise all templates are due as soon as there is data
			t.when.Changed(time.Now())
		}
	}
	for user, conn := range p.runners {
		if !runs(next, user) {
			delete(p.runners, user)
			p.idle = append(p.idle, conn)
		}
	}
}

// runs says whether a user has anything to run.
func runs(start *ipc.ControlStart, user string) bool {
	return runsChecks(start, user) || slices.ContainsFunc(start.Hooks, func(h settings.Hook) bool { return h.User == user }) ||
		slices.ContainsFunc(start.Templates, func(t settings.Template) bool { return t.User == user })
}

// closeIdleRunners disconnects runners that have nothing more to run, once they have reported on all their commands.
func (p *Manager) closeIdleRunners() {
	p.idle = slices.DeleteFunc(p.idle, func(conn *ipc.Conn) bool {
		for _, at := range p.ran {
			if at == conn {
				return false
			}
		}
		for _, t := range p.templates {
			if t.at == conn {
				return false
			}
		}
		conn.Close()
		return true
	})
}
