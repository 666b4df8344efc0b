package simulation

import (
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// This file holds the property that a fault of the backup never costs the active's clients anything.

// maxGuess is how long the active may forward to a backup that has gone, since that might have taken over unheard.
const maxGuess = 6 * time.Second

// noteSpared records whether all steps of the round have only harmed a backup. One that splits the network or hands over is
// more than that.
func (w *world) noteSpared(s step, victim *node) {
	active := w.nodeAt(w.arp[0])
	ofBackup := stepKinds[s.what].harms && victim != active && !slices.Contains([]string{"split", "deadport", "slowcopies"}, s.what)
	switch {
	case !ofBackup || w.round.wild:
		w.round.spared = nil
	case w.round.steps == 1:
		w.round.spared = active
	}
}

// route opens a connection that the host with the VIP translates by rules of its own, as a gateway does. It has no socket there.
func (w *world) route() {
	c := &connection{since: w.now, silent: len(w.routed) < maxSilent}
	if c.at = w.firstHop(&c.client); c.at == nil || c.at.off || !c.at.hasVIP || w.config.ECMP {
		return
	}
	for _, t := range append(slices.Clone(c.at.kernel.leftovers), c.at.kernel.table) {
		if t != nil {
			t.note(c)
		}
	}
	w.routed = append(w.routed, c)
	if i := surplus(w.routed); i >= 0 {
		w.routed = slices.Delete(w.routed, i, i+1)
	}
}

// checkActivesClients fails if a balancer gives the packets of its own clients away, or forwards to a peer without a reason.
func (w *world) checkActivesClients() {
	w.routed = slices.DeleteFunc(w.routed, func(c *connection) bool { return c.at.off || !c.at.hasVIP })
	for _, c := range w.routed {
		if to := c.at.kernel.next(c, false, nil); to != nil && !w.round.wild {
			w.fail("%s forwards a connection that it translates to %s", c.at.name, to.name)
		}
	}
	if active := w.round.spared; active != nil && !w.config.ECMP { // routers choose for themselves
		for _, c := range slices.Concat(w.connections, w.routed) {
			if c.at == active && w.deliver(c, false) != active {
				w.fail("a fault of a backup keeps a client from %s", active.name)
			}
		}
	}
	for _, n := range w.running() {
		if !n.forwardsInVain() {
			n.guessedAt = w.now
		} else if w.now.Sub(n.guessedAt) > maxGuess {
			w.fail("%s forwards to %s, which can have no connections", n.name, n.out.Watch.Node)
		}
	}
}

// forwardsInVain reports whether an active balancer forwards to a peer that has said that it has no connections, and whose
// keeper has gone since.
func (n *node) forwardsInVain() bool {
	if !n.awake() || n.machine.State() != election.Active || n.out.Watch.Node == "" {
		return false
	}
	peer := n.w.nodeAt(n.out.Watch.Addr)
	return !peer.runs() && !peer.hasVIP && n.emptyPeers[peer.boot] && !n.peerMayHaveVIP(peer.name)
}

func (n *node) peerMayHaveVIP(name string) bool {
	return slices.ContainsFunc(n.machine.Status().Peers, func(p election.Peer) bool { return p.Node == name && p.HasVIP })
}
