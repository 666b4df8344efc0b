package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Rollback applies an earlier version again, as a new one. Number 0 undoes the version that waits for a confirmation,
// or else the last apply or reload. o has no files.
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
	undoneMeanwhile := moving != nil && !own.Line.Has(moving.ID)
	if t == nil && number == 0 && undoneMeanwhile { // the operator has most likely meant that one
		return Result{}, fmt.Errorf("version %d was being undone already, and that is done now; "+
			"run the command again to undo the change before it, too", moving.Number)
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
	if number == 0 && back.Sum == present && stays.any() {
		return Result{}, c.nothingToUndo(stays, versions[:i], current, present, o)
	}
	c.sayKept(stays)
	return c.Apply(back)
}

// nothingToUndo explains a rollback that would keep all of the last change, and names the version to go back to
// instead.
func (c *Coordinator) nothingToUndo(stays Restored, earlier []Version, current []byte, present string, o Order) error {
	why := fmt.Sprintf("the last change has only %s, which a rollback keeps", stays.kinds())
	if stays.Certificates != nil {
		why += "\n'tandem rollback --old-certificates' brings the former certificates back"
	}
	if stays.Credentials != nil {
		why += "\n'tandem rollback --old-credentials' lets the withdrawn credentials work again"
	}
	for _, v := range slices.Backward(earlier) {
		if back, _, err := c.restore(v, current, o); err == nil && back.Sum != present {
			why += fmt.Sprintf("\n'tandem rollback %d' undoes the change before it", v.Number)
			break
		}
	}
	return errors.New(why + "\nnothing has changed")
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
		return newest >= 0 && a.Line.Head().ID == head.ID && a.atRest() && !a.HasNewest()
	}
	explicit := fmt.Sprintf("'tandem rollback %d' there undoes all edits since that version\nnothing has changed",
		head.Number)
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

// Restored is the files of a rollback.
type Restored struct {
	Bundle []byte
	Sum    string

	// These files keep their current contents.
	Certificates []string // they have been renewed
	Credentials  []string // they have withdrawn somebody's access
	keys         bool
}

func (r Restored) keepsFiles() bool { return r.Certificates != nil || r.Credentials != nil }

func (r Restored) any() bool { return r.keepsFiles() || r.keys }

func (r Restored) kinds() string {
	var kinds []string
	if r.Certificates != nil {
		kinds = append(kinds, "renewed certificates")
	}
	if r.Credentials != nil {
		kinds = append(kinds, "changed credentials")
	}
	if r.keys {
		kinds = append(kinds, "changed keys")
	}
	return strings.Join(kinds, " or ")
}

// restore returns the order that brings a version back.
func (c *Coordinator) restore(v Version, current []byte, o Order) (_ Order, r Restored, err error) {
	if r.Bundle, r.Sum, err = c.fetch(Request{Op: OpFetch, Sum: v.Sum, Keys: true}); err != nil {
		return o, r, fmt.Errorf("the files of version %d cannot be read on %s: %w", v.Number, c.names(), err)
	}
	keys := r.Sum != v.Sum
	if o.Restore != nil {
		r, err = o.Restore(r.Bundle, current)
	}
	r.keys = keys
	o.Bundle, o.Sum, o.Rollback, o.Note = r.Bundle, r.Sum, true, fmt.Sprint("rollback to ", v.Number)
	return o, r, err
}

func (c *Coordinator) sayKept(r Restored) {
	if r.keys {
		c.Note("the keys have changed since, and stay as they are")
	}
	for _, name := range r.Certificates {
		c.Note("the certificate in " + name + " has been renewed since, and stays; " +
			"--old-certificates goes back to the old one")
	}
	for _, name := range r.Credentials {
		c.Note("the credentials in " + name + " have changed since, and stay; --old-credentials goes back to the old ones")
	}
}

// undoTrial undoes a version that waits for its confirmation. The balancers can only go back to the files that they
// had. So certificates and credentials that have come with other changes are applied again afterwards.
func (c *Coordinator) undoTrial(t *Trial, all answers, current []byte, o Order) (Result, error) {
	before := Version{Number: t.Line.Head().Number - 1, Sum: t.Before}
	back, stays, err := c.restore(before, current, o)
	if err != nil || back.Sum == t.Line.Head().Sum { // then they are all that there is to undo
		stays.Certificates, stays.Credentials = nil, nil
	}
	c.sayKept(stays)
	if !stays.keepsFiles() {
		files, _ := c.Files(t.Before) // giveUp reports if they are missing
		_ = o.review(files, all[c.Self].Line)
	}
	r, err := c.giveUp(t, all, o)
	if err != nil || o.DryRun || !stays.keepsFiles() {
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
		return r, fmt.Errorf("%w\nnothing has changed, and version %d is still undone when its time to confirm is over",
			err, number)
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
