package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// The pauses before a balancer tries a peer's version again.
const (
	recheckAfter = 15 * time.Second // after its check has failed
	retryAfter   = 5 * time.Minute  // after it could not be put into effect, which may have cost a restart
)

// judge returns how this balancer stands, and the peer whose version it should fetch now, if there is one.
func (n *Node) judge(peers []Response) (s State, lead *Response) {
	l := n.current()
	s.Version = l.Line.Head().Number
	if i := slices.IndexFunc(peers, func(p Response) bool { return l.Line.Parted(p.Line) }); i >= 0 {
		peer, theirs := peers[i].Node, peers[i].Line.Head().Number
		// Both say it in the same words, so that the status shows it once.
		s.Trouble = fmt.Sprintf("%s and %s were changed apart from each other, to version %d and version %d",
			min(n.name, peer), max(n.name, peer), min(s.Version, theirs), max(s.Version, theirs))
		return s, nil
	}

	s.Busy = !l.atRest()
	switch t := l.Trial; {
	case t != nil && t.Follows:
		s.Outdated = lacks(t.Line.Head())
	case t != nil:
		s.ConfirmBy = t.ConfirmBy
	case l.Want != nil:
		s.Outdated = "it is changing its configuration"
	case n.stuck != "":
		s.Trouble = n.name + " could not change its configuration: " + n.stuck
	}
	if lead = leadOf(l.Line, peers); s.Busy || lead == nil {
		return s, nil
	}

	v := lead.Line.Head()
	s.Outdated = lacks(v)
	if n.changedByHand(l.Line, lead) {
		s.Trouble = fmt.Sprintf("%s lacks version %d of the configuration, "+
			"and does not fetch it since its own was changed by hand",
			n.name, v.Number)
		return s, nil
	}
	pauses := func(d Dropped, pause time.Duration) bool {
		if d.ID != v.ID || !d.Failed {
			return false
		}
		s.Trouble = fmt.Sprintf("%s cannot use version %d of the configuration: %s", n.name, v.Number, phrase.FirstLine(d.Why))
		return n.host.Now().Sub(d.At).Abs() < pause
	}
	if pauses(l.Dropped, retryAfter) || pauses(n.refused, recheckAfter) {
		return s, nil
	}
	return s, lead
}

func lacks(v Version) string {
	return fmt.Sprintf("it does not use version %d of the configuration yet", v.Number)
}

// leadOf returns the peer whose line continues own the furthest, or nil.
func leadOf(own Line, peers []Response) (lead *Response) {
	for i, p := range peers {
		if own.Behind(p.Line) {
			own, lead = p.Line, &peers[i]
		}
	}
	return lead
}

// changedByHand reports whether following a peer would overwrite files in effect that no version has.
func (n *Node) changedByHand(own Line, lead *Response) bool {
	if len(own.Versions) == 0 && lead.HasNewest() {
		return false // the file of a balancer without a history has only got it started
	}
	inEffect := n.host.InEffect()
	return !own.Holds(inEffect) && !lead.Line.Holds(inEffect) && !n.otherKeys(own, inEffect)
}

// catchUp is what a balancer puts into effect for a version that a peer has committed: see [Keys].
type catchUp struct {
	files   []byte
	restart bool
}

// follow makes a peer's newest version the trial.
func (n *Node) follow(lead *Response) {
	v := lead.Line.Head()
	q := Request{ID: n.current().Line.Head().ID, Sum: n.host.InEffect(), Line: lead.Line}
	var peer Response
	for _, a := range n.host.Ask(Request{Op: OpFetch, Sum: lead.InEffect, Health: true}) {
		if a.Node == lead.Node {
			peer = a
		}
	}
	for _, a := range n.host.Ask(Request{Op: OpFetch, Sum: v.Sum}) {
		if a.Bundle != nil {
			q.Bundle = a.Bundle
		}
	}
	if q.Bundle == nil || peer.Bundle == nil {
		return // the peer has gone meanwhile
	}
	files, restart, err := n.host.CatchUp(q.Bundle, peer.Bundle, peer.Health.GossipKeys)
	if err == nil {
		err = n.begin(q, &catchUp{files, restart})
	}
	if err != nil {
		n.refused = Dropped{ID: v.ID, Why: err.Error(), At: n.host.Now(), Failed: true}
	}
}
