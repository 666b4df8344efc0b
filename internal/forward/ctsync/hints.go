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
		case !r.takeHint(c) || !r.active():
		case len(s.hinted) < stepEvents:
			s.hinted = append(s.hinted, c.Entry)
		default:
			s.hinted = nil
			r.leaveGap()
		}
	}
}

// takeHint applies a change as far as this node knows no better, and says whether it has.
func (r *Replica) takeHint(c conntrack.Event) bool {
	if !r.mine(c.Entry) || c.Gone {
		return false
	}
	e := r.copyOf(c.Entry)
	have, err := r.kernel.Get(c.Flow)
	switch {
	case errors.Is(err, conntrack.ErrNotFound) && !ends(c):
		err = r.kernel.Create(e)
	case err != nil:
	case have.Flow != c.Flow || !have.SameTranslation(e) || have.State >= c.State:
		return false
	case ends(c):
		err = r.kernel.Delete(c.Flow)
	default:
		e.Assured = e.Assured || have.Assured
		err = r.kernel.Update(e)
	}
	return !errors.Is(err, conntrack.ErrNotFound) && !errors.Is(err, conntrack.ErrExists) && r.check(err)
}

// passOnHints tells the followers what has become of the entries that hints have changed, for which the kernel has no
// events. Call it when no older event waits.
func (r *Replica) passOnHints() {
	for _, e := range r.sender.hinted {
		if have, err := r.kernel.Get(e.Flow); errors.Is(err, conntrack.ErrNotFound) {
			r.note(conntrack.Event{Entry: e, Gone: true})
		} else if r.check(err) && r.mine(have) {
			r.note(conntrack.Event{Entry: have})
		}
	}
	r.sender.hinted = nil
}
