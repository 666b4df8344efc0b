package simulation

import (
	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/election/quorum"
)

// With policy "safety" the balancers vote, and a pair has a witness. The kernel's fence follows each election.Hold.

// majority returns whose votes a balancer needs; nil: none.
func (w *world) majority() *election.Majority {
	if !w.safety {
		return nil
	}
	third := "lb3"
	if len(w.nodes) == 2 {
		third = "witness"
	}
	return &election.Majority{Voters: []string{"lb1", "lb2", third}}
}

// canvass carries a request to its voter, and the vote back.
func (n *node) canvass(r quorum.Request) {
	voter := n.w.witness
	for _, other := range n.w.nodes {
		if other != nil && other.name == r.Voter {
			voter = other.voter
			if !other.awake() || other != n && other.cut {
				return
			}
		}
	}
	if voter == nil || n.cut && voter != n.voter {
		return
	}
	if vote, ok := voter.Answer(n.w.electionTime(), r); ok {
		n.soon(func() { n.step(election.Voted{Vote: vote}) })
	}
}

// fenced reports whether the kernel drops the VIP's packets.
func (n *node) fenced() bool { return n.w.safety && !n.hold.Until.After(n.w.electionTime()) }

// neverTwoOwners fails if two kernels take the VIP's packets, unless one of them drains after a handover.
func (w *world) neverTwoOwners() {
	if !w.safety {
		return
	}
	var owner *node
	for _, n := range w.nodes {
		if n.off || !n.hasVIP || n.fenced() || n.hold.Drain {
			continue
		}
		if owner != nil {
			w.fail("%s and %s both own the VIP", owner.name, n.name)
		}
		owner = n
	}
}
