package rollout

import (
	"fmt"
	"time"
)

// busyWait is how long a command waits for balancers that are still changing their configuration, unless one of them
// restarts.
const busyWait = 30 * time.Second

// survey returns how the balancers stand, once none of them is changing its configuration. It waits for each restart
// to end.
func (c *Coordinator) survey(o Order) (answers, error) {
	start, said, waits := c.Now(), false, c.newAttempt("", false, nil, nil)
	end, restarts := start.Add(busyWait), map[string]*restartWait{}
	for {
		all, err := c.callAll(Request{Op: OpInfo, Health: true})
		if err != nil && len(restarts) == 0 {
			return nil, err
		}
		for _, node := range c.Nodes {
			a, now := all[node], c.Now()
			if a.Trial.Held() {
				return nil, fmt.Errorf("version %d waits for its confirmation; first run 'tandem confirm' or 'tandem rollback'",
					a.Trial.Line.Head().Number)
			}
			if a.atRest() {
				continue
			}
			err = fmt.Errorf("%s is changing its configuration; try again when that is done", node)
			if !said && now.Sub(start) >= sayWaitAfter {
				said = true
				c.Say(node + " is still changing its configuration; this waits for that")
			}
			waits.sayWait(node, a.Wait)
			if a.Restart != Restarting {
				continue
			}
			if restarts[node] == nil {
				restarts[node] = &restartWait{seen: now}
			}
			if r := restarts[node]; now.Sub(r.seen) <= a.Health.Drain {
				end = now.Add(stepLimit)
				c.hurry(node, a.Wait, r, o)
			}
		}
		if err == nil || c.Now().After(end) {
			return all, err
		}
		if err := c.Sleep(pollInterval); err != nil {
			return nil, err
		}
	}
}

// restartWait is a command's wait for a restart that an earlier version needs.
type restartWait struct {
	seen time.Time // when the command first saw it
	told bool      // the operator knows what --force does to it
}

// hurry makes a forced order cut the connections that hold up a restart. Running requests get a moment to end first.
func (c *Coordinator) hurry(node string, w Wait, r *restartWait, o Order) {
	if w.CutIn == 0 || o.DryRun || c.Now().Sub(r.seen) < sayWaitAfter {
		return
	}
	line := "if this cannot wait, run it again with --force, which cuts them"
	if o.Force {
		line = "they are cut now"
		if _, err := c.call(node, Request{Op: OpHurry}); err != nil {
			line = "they cannot be cut: " + err.Error()
		}
	}
	if !r.told {
		r.told = true
		c.Say(fmt.Sprintf("%s: open connections hold up its restart; %s", node, line))
	}
}
