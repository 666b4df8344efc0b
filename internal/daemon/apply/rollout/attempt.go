package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// attempt is one version on its way.
type attempt struct {
	*Coordinator
	id      string
	force   bool
	before  answers
	checked answers
	heard   map[string]time.Time // when each balancer last answered
	sayAt   map[string]time.Time // when to show next what each balancer waits for
	noted   []FailedCheck

	activated bool // some balancer may have put the version into effect
}

func (c *Coordinator) newAttempt(id string, force bool, before, checked answers) *attempt {
	return &attempt{
		Coordinator: c, id: id, force: force, before: before, checked: checked, heard: map[string]time.Time{},
		sayAt: map[string]time.Time{},
	}
}

// sayWait tells the operator from time to time what holds up the restart of a balancer.
func (t *attempt) sayWait(node string, w Wait) {
	switch now := t.Now(); {
	case w.For == "":
		delete(t.sayAt, node)
	case t.sayAt[node].IsZero():
		t.sayAt[node] = now.Add(sayWaitAfter)
	case !now.Before(t.sayAt[node]):
		t.sayAt[node] = now.Add(sayWaitEvery)
		line := node + ": waits for " + w.For
		if w.CutIn > 0 {
			line += fmt.Sprintf(", for %v more at most (proxy.drain_time)", w.CutIn.Round(time.Second))
		}
		t.Say(line)
	}
}

// run does everything before the commit.
func (t *attempt) run(o Order, line Line) error {
	for _, node := range t.Nodes { // always in the same order, so that one of two commands wins
		was := t.before[node]
		begin := Request{Op: OpBegin, ID: was.Line.Head().ID, Sum: was.InEffect, Bundle: o.Bundle, Line: line, Force: o.Force}
		if _, err := t.call(node, begin); err != nil {
			return err
		}
		t.heard[node] = t.Now()
	}
	t.activated = true
	for left := slices.Clone(t.Nodes); len(left) > 0; {
		i := max(0, slices.IndexFunc(left, func(node string) bool { // a VIP may have moved since the last step
			a, err := t.Call(node, Request{Op: OpInfo, ID: t.id, Health: true})
			return err == nil && !a.Health.Active
		}))
		if err := t.activate(left[i], o.Sum, len(left) == 1); err != nil {
			return err
		}
		left = slices.Delete(left, i, i+1)
	}
	if o.Confirm > 0 {
		_, err := t.callAll(Request{Op: OpHold, ID: t.id, For: o.Confirm})
		return err
	}
	return nil
}

// activate puts the version into effect on one balancer, and waits until it serves with it.
func (t *attempt) activate(node, sum string, last bool) error {
	report, was := t.checked[node].Report, t.before[node]
	limit, warmup := stepLimit, reloadWarmup
	if report.Restart {
		limit, warmup = limit+report.Drain, restartWarmup
		t.Say(node + ": restarts, after it has handed over its clients")
	}
	if _, err := t.call(node, Request{Op: OpActivate, ID: t.id}); err != nil {
		return err
	}
	expected := was.Health.withEmptyPools(report.harmlessPools(was.Health))
	settle := report.Settle
	// Clients wait for a repair, and the last balancer shows whether it works.
	if !last && t.onlyRepairs(report.Awaited) {
		settle = 0
	}
	var loaded, since time.Time // in effect; and ready, too
	for end := t.Now().Add(limit); ; {
		a, err := t.poll(node, report.Restart)
		if err != nil {
			return err
		}
		t.sayWait(node, a.Wait)
		now := t.Now()
		inEffect := a.InEffect == sum && a.Want == nil
		if inEffect && loaded.IsZero() { // its connections no longer hold it up
			loaded, end = now, now.Add(report.Settle+2*restartWarmup)
		}
		if inEffect && a.Health.Ready {
			since = cmp.Or(since, now)
			faults := a.Health.faultsSince(expected)
			if len(faults) == 0 {
				faults = a.Health.worseRoutes(was.Health, report, nil)
			}
			switch late := now.Sub(since) > report.Settle+warmup; {
			case len(faults) == 0 && now.Sub(since) >= settle:
				t.Say(node + ": in effect")
				if settle == report.Settle {
					t.noteFailing(node, a.Health)
				}
				if node == t.Self {
					t.noteEmptyPools(report.NewPools, a.Health)
				}
				return nil
			case late && t.force:
				t.Say(node + ": in effect, although " + strings.Join(faults, "; "))
				t.noteFailing(node, a.Health)
				return nil
			case late:
				return &UnhealthyError{node, faults, a.Health.failingSince(was.Health)}
			}
		} else if now.After(end) {
			return fmt.Errorf("%s does not come to serve with the new version; its log may say why", node)
		}
		if err := t.Sleep(pollInterval); err != nil {
			return err
		}
	}
}

// onlyRepairs says whether all balancers have each of these faults already, so that the changed checks can break
// nothing.
func (t *attempt) onlyRepairs(awaited []string) bool {
	for _, a := range t.before {
		if slices.ContainsFunc(awaited, func(fault string) bool { return !slices.Contains(a.Health.Faults, fault) }) {
			return false
		}
	}
	return len(awaited) > 0
}

// UnhealthyError says that a balancer serves worse with the new version. Order.Force accepts that.
type UnhealthyError struct {
	Node    string
	Faults  []string
	Failing []FailedCheck
}

func (e *UnhealthyError) Error() string {
	text := e.Node + ": " + strings.Join(e.Faults, "; ")
	for _, c := range e.Failing {
		text += "\n" + c.String()
	}
	return text
}

func (t *attempt) noteEmptyPools(pools []string, h Health) {
	for _, name := range pools {
		if h.isEmpty(name) {
			t.Note(fmt.Sprintf("requests for the new pool %s fail until an app joins it: "+
				"sudo tandem init --invite --pool %[1]s --app-port PORT", name))
		}
	}
}

// poll tells all balancers that the coordinator is still there, and returns the answer of one. The error says that
// one of them has given up, or is gone.
func (t *attempt) poll(of string, restarts bool) (wanted Response, _ error) {
	for _, node := range t.Nodes {
		limit := silenceLimit
		if node == of && restarts {
			limit = restartSilence
		}
		switch a, err := t.call(node, Request{Op: OpInfo, ID: t.id, Health: node == of}); {
		case err != nil && t.Now().Sub(t.heard[node]) > limit:
			return wanted, err
		case err != nil:
		case a.Dropped.ID == t.id:
			return wanted, errors.New(a.Dropped.Why)
		case a.Trial.ID() != t.id:
			return wanted, fmt.Errorf("%s has forgotten the new version", node)
		default:
			if t.heard[node] = t.Now(); node == of {
				wanted = a
			}
		}
	}
	return wanted, nil
}
