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
