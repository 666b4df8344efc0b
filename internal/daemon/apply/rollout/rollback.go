package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// Rollback applies an earlier version again, as a new one. Number 0 undoes the version that waits for a confirmation, or
// else means the one before the newest. o has no files.
func (c *Coordinator) Rollback(number int, o Order) (Result, error) {
	t, all, err := c.waiting()
	if err != nil {
		return Result{}, err
	}
	if t != nil && number == 0 {
		return c.giveUp(t, all, o)
	}
	versions := all[c.Self].Line.Versions
	i := slices.IndexFunc(versions, func(v Version) bool { return v.Number == number })
	switch {
	case number == 0 && len(versions) < 2:
		return Result{}, errors.New("there is no earlier version")
	case number == 0:
		i = len(versions) - 2
	case i < 0:
		return Result{}, fmt.Errorf("there is no version %d; 'tandem history' lists those that are kept", number)
	}
	for _, node := range c.Nodes {
		if a, err := c.call(node, Request{Op: OpFetch, Sum: versions[i].Sum}); err == nil {
			o.Bundle, o.Sum, o.Note = a.Bundle, versions[i].Sum, fmt.Sprintf("rollback to %d", versions[i].Number)
			return c.Apply(o)
		}
	}
	return Result{}, fmt.Errorf("the files of version %d are not on %s", versions[i].Number, c.names())
}

// giveUp undoes a version that waits for its confirmation. The way back is checked and shown like any other version.
func (c *Coordinator) giveUp(t *Trial, all answers, o Order) (Result, error) {
	before, checked := answers{}, answers{}
	var failed error
	for _, node := range c.Nodes {
		a := all[node]
		if a.Trial.ID() != t.ID() {
			continue
		}
		files, err := c.call(node, Request{Op: OpFetch, Sum: a.Trial.Before})
		if err == nil {
			checked[node], err = c.call(node, Request{Op: OpCheck, Bundle: files.Bundle})
		}
		before[node], failed = Response{InEffect: a.Trial.Before, Health: a.Health}, errors.Join(failed, err)
	}
	number, r := t.Line.Head().Number, c.show(all, checked, t.Before)
	r.Changed, r.Version = true, all[c.Self].Line.Head().Number
	if failed != nil {
		failed = fmt.Errorf("%w\n--force goes back all the same", failed)
	}
	if err := cmp.Or(failed, c.harm(all, checked, r)); err != nil && !o.Force {
		return r, fmt.Errorf("%w\nnothing has changed, and version %d is still undone when its time to confirm is over", err, number)
	}
	if o.DryRun {
		r.Message = fmt.Sprintf("this would undo version %d, which is not confirmed; nothing has changed", number)
		return r, nil
	}
	if outcome := c.newAttempt(t.ID(), o.Force, before, checked).undo("it was rolled back by " + o.User); outcome != allBack {
		return r, errors.New(outcome)
	}
	r.Message = fmt.Sprintf("version %d is undone: %s", number, allBack)
	return r, nil
}
