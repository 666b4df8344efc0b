package rollout

import (
	"errors"
	"slices"
	"time"
)

// Lease is how long a trial lasts without a word from its coordinator.
const Lease = 20 * time.Second

// begin stores a version as the trial. With c, the balancer follows a peer, and waits for no order.
func (n *Node) begin(q Request, c *catchUp) error {
	if err := n.syncDisk(); err != nil { // the way back leads to the accepted files
		return err
	}
	// The draft may have the version already. A crash must not bring it into effect before its turn, or after its failure.
	if err := n.setAside(q.Bundle, "'tandem apply' did not finish", false); err != nil {
		return err
	}
	return n.update(func(l *Ledger) error {
		before := n.host.InEffect()
		switch {
		case l.Trial != nil || l.Want != nil || n.leaving:
			return errors.New("another version is being applied")
		case l.Line.Head().ID != q.ID || before != q.Sum || !l.Line.Behind(q.Line):
			return errors.New("its configuration has changed meanwhile")
		}
		if err := n.keepBoth(before, q); err != nil {
			return err
		}
		l.Trial, n.heard = &Trial{Line: q.Line, Before: before, Force: q.Force, Follows: c != nil}, n.host.Now()
		if c == nil {
			return nil
		}
		sum, err := n.host.Keep(c.files)
		l.activate()
		l.Want = &Want{Sum: sum, Restart: c.restart}
		return err
	})
}

// keepBoth stores the files in effect, which have the sum before, and those of an OpBegin.
func (n *Node) keepBoth(before string, q Request) error {
	files, err := n.host.Bundle(before)
	if err != nil {
		return err
	}
	if _, err := n.host.Keep(files); err != nil {
		return err
	}
	sum, err := n.host.Keep(q.Bundle)
	if err == nil && sum != q.Line.Head().Sum {
		return errors.New("the files are not those of the version")
	}
	return err
}

// order carries out a coordinator's order about the trial. Each may be repeated.
func (n *Node) order(l *Ledger, q Request) error {
	if l.Trial == nil || l.Trial.ID() != q.ID || l.Trial.Follows {
		return lateOrder(l, q)
	}
	switch {
	case q.Op == OpAbort:
		l.Drop(q.Why, false, n.host.Now())
	case q.Op == OpCommit:
		l.commit()
	case q.Op == OpHold:
		t := *l.Trial
		t.ConfirmBy = n.host.Now().Add(q.For)
		l.Trial = &t
	case !l.Trial.Active:
		l.activate()
	}
	return nil
}

// lateOrder answers an order about a version that is decided, or that the balancer has never begun.
func lateOrder(l *Ledger, q Request) error {
	committed := l.Line.Has(q.ID) || l.Trial.ID() == q.ID // in the second case, by the peer that it follows
	switch {
	case committed && q.Op == OpAbort:
		return errors.New("the version is confirmed already")
	case committed || q.Op == OpAbort:
		return nil
	case l.Dropped.ID == q.ID:
		return errors.New(l.Dropped.Why)
	}
	return errors.New("it does not know the version")
}

// reconcile ends the trial if it is decided. Without a trial, it takes over the line of a peer that uses the same
// files.
func (n *Node) reconcile(l *Ledger, peers []Response) {
	t := l.Trial
	switch {
	case t == nil:
		same := slices.IndexFunc(peers, func(p Response) bool {
			return p.atRest() && l.Line.Behind(p.Line) && p.InEffect == n.host.InEffect()
		})
		if same >= 0 && l.Want == nil {
			l.Line = peers[same].Line
		}
	case t.Follows:
		if l.Want == nil {
			l.commit()
		}
	case slices.ContainsFunc(peers, func(p Response) bool { return p.Line.Has(t.ID()) }):
		l.commit()
	default:
		if why, ends := n.whyDropped(l, peers); ends {
			l.Drop(why, false, n.host.Now())
		}
	}
}

// whyDropped says whether a trial that nobody has committed must end, and why.
func (n *Node) whyDropped(l *Ledger, peers []Response) (why string, ends bool) {
	now, t := n.host.Now(), l.Trial
	if i := slices.IndexFunc(peers, func(p Response) bool { return p.Dropped.ID == t.ID() }); i >= 0 {
		return peers[i].Dropped.Why, true
	}
	wentOn := func(p Response) bool { return l.Line.Behind(p.Line) && !t.Line.Has(p.Line.Head().ID) }
	switch {
	case slices.ContainsFunc(peers, wentOn):
		return "the other balancers have gone on without it", true
	case t.Held():
		return "it was not confirmed in time", now.After(t.ConfirmBy)
	}
	return "'tandem apply' ended before it was done", now.Sub(n.heard) > Lease
}
