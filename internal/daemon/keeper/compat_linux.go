package keeper

import (
	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
)

// signsCommands says whether a peer signs its commands. The releases before 1.0 do not, and control needs to know that.
// They are recognized by sending no readiness either.
func (g *group) signsCommands(p election.Peer) bool {
	_, sent := g.readiness.peers[peers.ID{Node: p.Node, Boot: p.Boot}]
	return sent
}

// discountComplaint weakens a complaint from a release before 1.2 in a group that shares its clients, and returns any other
// event as it is. Such a peer has the VIP too, so its questions on the segment never arrive here (E6, usefulness). It also
// asks more hosts than this node's budget allows. Its complaint thus counts only if this node misses the gateway, or every host.
func (g *group) discountComplaint(ev election.Event) election.Event {
	c, ok := ev.(election.Complained)
	if !ok || !g.forwarding.out.Carries {
		return ev
	}
	said := g.readiness.peers[peers.ID{Node: c.Node, Boot: c.Boot}]
	if older := !said.Probes && !said.WatchesClients; older {
		c.Hearing.Stations = min(c.Hearing.Stations, 1)
	}
	return c
}
