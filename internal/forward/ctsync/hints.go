package ctsync

import (
	"errors"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

// takeHints handles the changes of a node that is not the active. A follower leaves them to the active, unless they say
// that the node which it follows is no longer that.
func (r *Replica) takeHints(from string, changes []conntrack.Event) {
	if !r.active() && r.settings.Active != from && r.settings.Active != "" {
		return
	}
	r.follower.fallBehind()
	for _, c := range changes {
		switch s := &r.sender; {
		case !r.mine(c.Entry) || c.Gone:
		case !r.takeHint(from, c) || !r.active():
		case len(s.hinted) < stepEvents:
			s.hinted = append(s.hinted, c.Entry)
		default:
			s.hinted = nil
			r.leaveGap()
		}
	}
}

// takeHint applies a change as far as this node knows no better. It says whether the peers must be told what this node
// has now: the sender keeps its entry until then.
func (r *Replica) takeHint(from string, c conntrack.Event) bool {
	e := r.copyOf(c.Entry)
	have, err := r.kernel.Get(c.Flow)
	switch {
	case errors.Is(err, conntrack.ErrNotFound) && ends(c):
		return false
	case errors.Is(err, conntrack.ErrNotFound) && r.ended.missedBy(from, c.Flow):
		return true
	case errors.Is(err, conntrack.ErrNotFound):
		if err = r.kernel.Create(e); errors.Is(err, conntrack.ErrExists) {
			if have, err = r.kernel.Get(answers(e)); err == nil && proven(c.Entry) && (!have.Assured || have.State.Closed()) {
				err = r.put(c.Entry)
			}
		}
	case err != nil:
	case proven(c.Entry) && !have.Assured && !have.SameTranslation(e): // this node has guessed the backend
		err = r.put(c.Entry)
	case have.Flow != c.Flow || !have.SameTranslation(e) || have.State >= c.State:
	case ends(c):
		r.ended.note(r.now, c)
		err = r.kernel.Delete(c.Flow)
	default:
		e.Assured = e.Assured || have.Assured
		err = r.kernel.Update(e)
	}
	return !errors.Is(err, conntrack.ErrNotFound) && !errors.Is(err, conntrack.ErrExists) && r.check(err)
}

// passOnHints tells the followers what has become of the entries that hints have named, for which the kernel has no
// events. Call it when no older event waits.
func (r *Replica) passOnHints() {
	for _, e := range r.sender.hinted {
		delete(r.uncopied, e.Flow)
		if have, err := r.kernel.Get(e.Flow); errors.Is(err, conntrack.ErrNotFound) {
			r.note(conntrack.Event{Entry: e, Gone: true})
		} else if r.check(err) && r.mine(have) && have.State != conntrack.SynSent {
			r.note(conntrack.Event{Entry: have})
		}
	}
	r.sender.hinted = nil
}
