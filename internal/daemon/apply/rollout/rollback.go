package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// Rollback applies an earlier version again, as a new one. Number 0 undoes the version that waits for a confirmation, or
// else the newest one that did more than renew certificates. o has no files.
func (c *Coordinator) Rollback(number int, o Order) (Result, error) {
	t, all, err := c.waiting()
	if err != nil {
		return Result{}, err
	}
	own := all[c.Self]
	current, err := c.Files(own.InEffect)
	if err != nil {
		return Result{}, err
	}
	if t != nil && number == 0 {
		return c.undoTrial(t, all, current, o)
	}
	versions := own.Line.Versions
	i := slices.IndexFunc(versions, func(v Version) bool { return v.Number == number })
	switch {
	case number == 0 && len(versions) < 2:
		return Result{}, errors.New("there is no earlier version")
	case number == 0:
		i = len(versions) - 2
	case i < 0:
		return Result{}, fmt.Errorf("there is no version %d; 'tandem history' lists those that are kept", number)
	}
	for ; i >= 0; i-- {
		back, renewed, err := c.restore(versions[i], current, o)
		if err != nil {
			return Result{}, err
		}
		if number != 0 || back.Sum != own.InEffect || renewed == nil {
			c.sayRenewed(renewed)
			return c.Apply(back)
		}
		c.Say(fmt.Sprintf("%sversion %d has only renewed certificates, and is passed over", NotePrefix, versions[i+1].Number))
	}
	return Result{}, errors.New("the earlier versions differ only by older certificates; --old-certificates brings those back")
}

// restore returns the order that brings a version back, and the certificates that it takes from the current files.
func (c *Coordinator) restore(v Version, current []byte, o Order) (_ Order, renewed []string, err error) {
	o.Sum, o.Note = v.Sum, fmt.Sprint(rollbackNote, v.Number)
	if o.Bundle, err = c.Files(v.Sum); err != nil {
		return o, nil, fmt.Errorf("the files of version %d are not on %s", v.Number, c.names())
	}
	if o.Renew != nil {
		o.Bundle, o.Sum, renewed, err = o.Renew(o.Bundle, current)
	}
	return o, renewed, err
}

func (c *Coordinator) sayRenewed(names []string) {
	for _, name := range names {
		c.Say(NotePrefix + "the certificate in " + name + " has been renewed since, and stays; --old-certificates goes back to the old one")
	}
}

// undoTrial undoes a version that waits for its confirmation. The balancers can only go back to exactly what they had, so
// certificates that have come with other changes are applied again afterwards.
func (c *Coordinator) undoTrial(t *Trial, all answers, current []byte, o Order) (Result, error) {
	before := Version{Number: t.Line.Head().Number - 1, Sum: t.Before}
	back, renewed, err := c.restore(before, current, o)
	if err != nil || back.Sum == t.Line.Head().Sum { // then the certificates are all that there is to undo
		renewed = nil
	}
	c.sayRenewed(renewed)
	if renewed == nil {
		files, _ := c.Files(t.Before) // giveUp reports if they are missing
		_ = o.review(files, all[c.Self].Line)
	}
	r, err := c.giveUp(t, all, o)
	if err != nil || o.DryRun || renewed == nil {
		return r, err
	}
	c.Say(r.Message)
	back.Confirm = 0
	return c.Apply(back)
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
	if c.sayEdits(checked); o.DryRun {
		r.Message = fmt.Sprintf("this would undo version %d, which is not confirmed; nothing has changed", number)
		return r, nil
	}
	if outcome := c.newAttempt(t.ID(), o.Force, before, checked).undo("it was rolled back by " + o.User); outcome != allBack {
		return r, errors.New(outcome)
	}
	r.Message = fmt.Sprintf("version %d is undone: %s", number, allBack)
	return r, nil
}
