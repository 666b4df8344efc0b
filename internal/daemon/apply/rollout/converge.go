package rollout

import (
	"errors"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// way is how far a balancer has come with putting one Want into effect.
type way struct {
	want     *Want // its files are accepted
	restarts bool  // they need a restart

	triedLiveAt time.Time // when Host.ReloadLive was last tried
	live        bool      // it has succeeded
	waitsFrom   time.Time // since when the balancer waits for another one that can take over
}

// converge takes the next step towards the wanted files, and records when they are in effect or have failed.
func (n *Node) converge() error {
	l := n.current()
	if l.Want == nil {
		return nil
	}
	done, failure := n.bring(l)
	if !done && failure == nil || errors.Is(failure, ErrEnding) {
		return nil
	}

	// Files that could not be put into effect stay the accepted ones, so that a restart brings them.
	n.disk.Lock()
	n.adopted = n.host.InEffect()
	n.disk.Unlock()

	return n.update(func(next *Ledger) error {
		if !n.leaving {
			n.turn, n.waits = "", ""
		}
		switch {
		case next.Want != l.Want: // an order has come meanwhile
		case failure != nil && next.Trial != nil:
			next.Drop(n.name+": "+phrase.FirstLine(failure.Error()), true, n.host.Now())
		case failure != nil:
			next.Want, n.stuck = nil, phrase.FirstLine(failure.Error())
		default:
			next.Want, n.stuck = nil, ""
			if next.Trial != nil && next.Trial.Follows {
				next.commit()
			}
		}
		return nil
	})
}

// bring accepts the wanted files, and reloads or restarts with them.
func (n *Node) bring(l Ledger) (done bool, err error) {
	if n.way.want != l.Want {
		if err := n.accept(l); err != nil {
			return false, err
		}
	}
	switch {
	case n.leaving: // the next start reads what is accepted, and goes on from there
		return false, nil
	case n.host.InEffect() == l.Want.Sum:
		return true, nil
	case n.way.restarts:
		if l.Trial == nil {
			n.reloadLive()
		}
		return false, n.restartInTurn(l.Trial)
	}
	if err := n.host.Reload(); err != nil {
		return false, err
	}
	if n.host.InEffect() != l.Want.Sum {
		return false, errors.New("it was reloaded by hand meanwhile")
	}
	return true, nil
}

// accept begins the way to the wanted files.
func (n *Node) accept(l Ledger) error {
	next := way{want: l.Want}
	if inEffect := n.host.InEffect(); inEffect != l.Want.Sum {
		files, err := n.host.Bundle(l.Want.Sum)
		if err != nil {
			return err
		}
		report, err := n.host.Compare(inEffect, files)
		if err != nil {
			return err
		}
		next.restarts = report.Restart || l.Want.Restart
	}
	var failure string
	if l.GoesBack() {
		failure = l.Dropped.Why
	}
	n.disk.Lock()
	defer n.disk.Unlock()
	n.draftUpdated = false
	if err := n.host.Accept(*l.Want, failure); err != nil {
		return err
	}
	n.way = next
	return nil
}

// reloadLive spares clients the wait for a restart, which may take minutes. It is only for the way back: a trial must
// be tried as a whole.
func (n *Node) reloadLive() {
	if now := n.host.Now(); !n.way.live && now.Sub(n.way.triedLiveAt) >= RestPause {
		n.setTurn(Queued) // so that a backup keeps its place before the active balancer
		n.way.live, n.way.triedLiveAt = n.host.ReloadLive() == nil, now
	}
}

// syncDisk brings the disk in line with the files in effect, unless others are wanted. What an operator has loaded by
// hand becomes accepted. The draft follows only a version that is final.
func (n *Node) syncDisk() error {
	if n.current().Want != nil { // without the wait for an Accept that is under way
		return nil
	}
	n.disk.Lock()
	defer n.disk.Unlock()
	l, inEffect := n.current(), n.host.InEffect()
	if l.Want == nil && inEffect != n.adopted {
		if err := n.host.Adopt(); err != nil {
			return err
		}
		n.adopted = inEffect
	}
	if l.atRest() && !n.draftUpdated {
		if err := n.host.UpdateDraft(); err != nil {
			return err
		}
		n.draftUpdated = true
	}
	return nil
}

func (n *Node) setAside(bundle []byte, why string, tried bool) error {
	n.disk.Lock()
	defer n.disk.Unlock()
	return n.host.SetAside(bundle, why, tried)
}
