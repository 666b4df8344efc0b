package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// Rollback applies an earlier version again, as a new one. Number 0 undoes the version that waits for a confirmation, or
// else the last apply or reload. o has no files.
func (c *Coordinator) Rollback(number int, o Order) (Result, error) {
	t, all, err := c.waiting()
	moving := all.moving()
	if err == nil && number != 0 && all[c.Self].Line.indexOf(number) < 0 {
		err = errNoVersion(number) // before the survey, which may cut connections
	}
	if err == nil && t == nil { // the version that is on its way may become the last one
		all, err = c.survey(o)
	}
	if err != nil {
		return Result{}, err
	}
	own := all[c.Self]
	if t == nil && number == 0 && moving != nil && !own.Line.Has(moving.ID) { // the operator has most likely meant that one
		return Result{}, fmt.Errorf("version %d was being undone already, and that is done now; run the command again to undo the change before it, too", moving.Number)
	}
	current, present, err := c.fetch(Request{Op: OpFetch, Sum: own.InEffect, Keys: true})
	if err != nil {
		return Result{}, err
	}
	if t != nil && number == 0 {
		return c.undoTrial(t, all, current, o)
	}
	versions := own.Line.Versions
	i := own.Line.indexOf(number)
	if number == 0 {
		if i, err = c.beforeLastChange(all); err != nil {
			return Result{}, err
		}
	} else if i < 0 {
		return Result{}, errNoVersion(number)
	}
	back, stays, err := c.restore(versions[i], current, o)
	if err != nil {
		return Result{}, err
	}
	if number == 0 && back.Sum == present && (stays.renewed != nil || stays.keys) {
		why := fmt.Sprintf("the last change has only %v, which a rollback keeps", stays)
		if stays.renewed != nil {
			why += "\n'tandem rollback --old-certificates' brings the former certificates back"
		}
		for _, v := range slices.Backward(versions[:i]) {
			if earlier, _, err := c.restore(v, current, o); err == nil && earlier.Sum != present {
				why += fmt.Sprintf("\n'tandem rollback %d' undoes the change before it", v.Number)
				break
			}
		}
		return Result{}, errors.New(why + "\nnothing has changed")
	}
	c.sayKept(stays)
	return c.Apply(back)
}

// indexOf returns the index of the version with this number, or -1.
func (l Line) indexOf(number int) int {
	return slices.IndexFunc(l.Versions, func(v Version) bool { return v.Number == number })
}

func errNoVersion(number int) error {
	return fmt.Errorf("there is no version %d; 'tandem history' lists those that are kept", number)
}

// moving returns a version that is on its way to the balancers or is being undone, or nil.
func (all answers) moving() *Version {
	for _, a := range all {
		switch {
		case a.Trial != nil && !a.Trial.Follows:
			return new(a.Trial.Line.Head())
		case a.GoesBack():
			return a.Dropped.Version
		}
	}
	return nil
}

// beforeLastChange returns the index of the version that was in effect before the last apply or reload.
func (c *Coordinator) beforeLastChange(all answers) (int, error) {
	own := all[c.Self]
	head, newest := own.Line.Head(), len(own.Line.Versions)-1
	byHand := func(a Response) bool {
		return newest >= 0 && a.Line.Head().ID == head.ID && a.Trial == nil && a.Want == nil && !a.HasNewest()
	}
	explicit := fmt.Sprintf("'tandem rollback %d' there undoes all edits since that version\nnothing has changed", head.Number)
	for _, node := range c.Nodes {
		if a := all[node]; byHand(a) && a.InEffect != own.InEffect {
			return 0, fmt.Errorf("%s was changed by hand after version %d; %s", node, head.Number, explicit)
		}
	}
	switch previous := own.Health.Previous; {
	case byHand(own) && previous != "" && previous != head.Sum:
		return 0, fmt.Errorf("no version has what %s used before its last reload; %s", c.Self, explicit)
	case byHand(own):
		c.Note(fmt.Sprintf("this undoes what was changed by hand on %s after version %d", c.Self, head.Number))
		return newest, nil
	case newest < 1:
		return 0, errors.New("there is no earlier version")
	}
	return newest - 1, nil
}

// kept is what a rollback takes from the current files.
type kept struct {
	renewed []string // certificates
	keys    bool
}

func (k kept) String() string {
	switch {
	case !k.keys:
		return "renewed certificates"
	case k.renewed == nil:
		return "changed keys"
	}
	return "renewed certificates or changed keys"
}

// restore returns the order that brings a version back.
func (c *Coordinator) restore(v Version, current []byte, o Order) (_ Order, stays kept, err error) {
	o.Rollback, o.Note = true, fmt.Sprint("rollback to ", v.Number)
	if o.Bundle, o.Sum, err = c.fetch(Request{Op: OpFetch, Sum: v.Sum, Keys: true}); err != nil {
		return o, stays, fmt.Errorf("the files of version %d cannot be read on %s: %w", v.Number, c.names(), err)
	}
	if stays.keys = o.Sum != v.Sum; o.Renew != nil {
		o.Bundle, o.Sum, stays.renewed, err = o.Renew(o.Bundle, current)
	}
	return o, stays, err
}

func (c *Coordinator) sayKept(k kept) {
	if k.keys {
		c.Note("the keys have changed since, and stay as they are")
	}
	for _, name := range k.renewed {
		c.Note("the certificate in " + name + " has been renewed since, and stays; --old-certificates goes back to the old one")
	}
}

// undoTrial undoes a version that waits for its confirmation. The balancers can only go back to the certificates that they had, so
// those that have come with other changes are applied again afterwards.
func (c *Coordinator) undoTrial(t *Trial, all answers, current []byte, o Order) (Result, error) {
	before := Version{Number: t.Line.Head().Number - 1, Sum: t.Before}
	back, stays, err := c.restore(before, current, o)
	if err != nil || back.Sum == t.Line.Head().Sum { // then the certificates are all that there is to undo
		stays.renewed = nil
	}
	c.sayKept(stays)
	if stays.renewed == nil {
		files, _ := c.Files(t.Before) // giveUp reports if they are missing
		_ = o.review(files, all[c.Self].Line)
	}
	r, err := c.giveUp(t, all, o)
	if err != nil || o.DryRun || stays.renewed == nil {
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
	sum := t.Before
	for _, node := range c.Nodes {
		a := all[node]
		if a.Trial.ID() != t.ID() {
			continue
		}
		files, err := c.call(node, Request{Op: OpFetch, Sum: a.Trial.Before, Keys: true})
		if err == nil {
			sum = cmp.Or(files.Sum, sum)
			checked[node], err = c.call(node, Request{Op: OpCheck, Bundle: files.Bundle})
		}
		before[node], failed = Response{InEffect: a.Trial.Before, Health: a.Health}, errors.Join(failed, err)
	}
	number, r := t.Line.Head().Number, c.show(all, checked, sum)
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
