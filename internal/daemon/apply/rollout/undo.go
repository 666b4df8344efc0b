package rollout

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

const allBack = "all balancers have the configuration that they had before"

// retreat is what a command knows of one balancer's way back from a trial.
type retreat struct {
	node     string
	heard    time.Time // when it last answered
	restarts bool
	isBack   bool      // its former files are in effect
	readyAt  time.Time // when it first served with them after a restart
}

// undo drops the trial everywhere, waits until the balancers have gone back, and says how that has ended.
func (t *attempt) undo(why string) string {
	var left []*retreat
	end := t.Now()
	for _, node := range t.Nodes {
		if _, takesPart := t.before[node]; takesPart {
			left, end = append(left, &retreat{node: node, heard: t.Now()}), end.Add(stepLimit+t.checked[node].Report.Drain)
		}
	}
	var notes []string
	for {
		left = slices.DeleteFunc(left, func(r *retreat) bool {
			done, note := t.abort(r, why)
			if note != "" {
				notes = append(notes, note)
			}
			return done
		})
		if len(left) == 0 || t.Now().After(end) || t.Sleep(pollInterval) != nil {
			break
		}
	}
	if notes = append(notes, unfinished(left)...); len(notes) == 0 {
		return allBack
	}
	return "the new version is given up; " + strings.Join(notes, "; ")
}

// abort tells one balancer to go back. It returns whether there is no more to wait for, and what has gone wrong.
func (t *attempt) abort(r *retreat, why string) (done bool, note string) {
	a, err := t.Call(r.node, Request{Op: OpAbort, ID: t.id, Why: why, Health: true})
	if err != nil {
		if silent := t.Now().Sub(r.heard); silent > restartSilence || silent > silenceLimit && !r.restarts {
			return true, r.node + " goes back by itself when it returns"
		}
		return false, ""
	}
	was, needsRestart := t.before[r.node], t.checked[r.node].Report.Restart
	r.heard, r.isBack = t.Now(), a.InEffect == was.InEffect || a.Dropped.ID == t.id && a.InEffect == a.Dropped.Back
	switch faults := a.Health.faultsSince(was.Health); {
	case a.Error != "":
		return true, r.node + ": " + a.Error
	case a.Dropped.ID != t.id: // it has never begun
	case a.Want != nil || needsRestart && !a.Health.Ready:
		r.restarts = needsRestart
		t.sayWait(r.node, a.Wait)
		return false, ""
	case !r.isBack:
		return true, r.node + " could not go back; 'tandem status' says why"
	case r.restarts && len(faults) > 0: // it must find its apps again
		if r.readyAt = cmp.Or(r.readyAt, t.Now()); t.Now().Sub(r.readyAt) <= restartWarmup {
			return false, ""
		}
		t.Say(r.node + ": has gone back, but " + strings.Join(faults, "; "))
	}
	return true, ""
}

// unfinished describes the balancers that the command no longer waits for.
func unfinished(left []*retreat) (notes []string) {
	var going, notBack []string
	for _, r := range left {
		if going = append(going, r.node); !r.isBack {
			notBack = append(notBack, r.node)
		}
	}
	if going != nil {
		notes = append(notes, "going back is still under way on "+strings.Join(going, ", "))
	}
	if notBack != nil {
		notes = append(notes, "all or part of it is still in effect on "+strings.Join(notBack, ", ")+
			", and 'tandem status' names the differences")
	}
	return notes
}
