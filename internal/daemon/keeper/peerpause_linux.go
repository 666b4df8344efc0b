package keeper

import (
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// This file finds out, after a takeover, whether the former active node was only paused. A suspended VM may not notice
// its own pause, because its clock may have stopped too. But the sequence numbers in its adverts reveal the pause to
// the peers. A node that is cut off from the network keeps incrementing them, whereas a paused node does not.

// activeAdvert records the last advert that was received from an active peer.
type activeAdvert struct {
	node      string
	boot, seq uint64
	at        time.Time
	givenUp   bool // this node has reset the peer's client connections since that advert
	interval  time.Duration

	backAt  time.Time     // when the peer's next advert arrived; zero if none has
	ran     time.Duration // how long the peer had run between the two
	delayed time.Duration // how long it took to send the adverts that arrived together with that one
}

// giveUp records that the named node's client connections are being reset. It ignores any node other than a.node.
func (a *activeAdvert) giveUp(node string) { a.givenUp = a.givenUp || node == a.node }

// observe returns how long the sender of advert h was paused, or 0 if no pause is evident. It compares h with the
// recorded advert, if both have the same sender. The sequence numbers show how long the sender ran between the two. If
// far more time has passed, the rest was a pause. If the sender is active, h becomes the recorded advert.
//
// The verdict waits for one advert interval, since a stalled network delivers the missing adverts all at once.
func (a *activeAdvert) observe(now time.Time, h election.Heard) (pause time.Duration) {
	if h.Boot == a.boot && h.Seq > a.seq {
		if a.backAt.IsZero() {
			a.backAt = now
			a.ran = time.Duration(h.Seq-a.seq) * h.Interval
		}
		silence := a.backAt.Sub(a.at)
		if silence > 2*(a.ran+a.delayed+a.interval) {
			if now.Sub(a.backAt) < a.interval {
				a.delayed += a.interval
				return 0
			}
			pause = silence - a.ran
		}
		*a = activeAdvert{}
	}
	if h.Group.State == election.Active {
		*a = activeAdvert{node: h.Node, boot: h.Boot, seq: h.Seq, at: now, interval: h.Interval}
	}
	return pause
}

// reportPause checks whether an advert shows that the former active node was only paused. If so, and this node is now
// active, it adds an entry to the log and the timeline.
func (l *loop) reportPause(g *group, ev election.Event) {
	h, periodic := ev.(election.Heard)
	if answer, ok := ev.(election.Answered); ok && g.activeAdvert.backAt.IsZero() {
		h = answer.Heard
	} else if !periodic { // a peer that resumes answers many old queries at once, which says nothing about the network
		return
	}
	now := time.Now()
	lost := g.activeAdvert.givenUp
	pause := g.activeAdvert.observe(now, h).Round(10 * time.Millisecond)
	if pause > 0 && g.machine.State() == election.Active {
		g.log.Warn("the former active balancer had only stood still",
			"node", h.Node, "for", pause, "connections_lost", lost)
		l.supervisor.Control.Send(&ipc.PeerPaused{At: now, Group: g.name, Node: h.Node, For: pause, Lost: lost})
	}
}
