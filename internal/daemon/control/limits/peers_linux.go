package limits

import (
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/membership"
)

// maxPeers limits the balancers that get counts. It is the number that the election knows at most.
const maxPeers = 32

// Peers are the balancers with which counts are shared. The zero value has none.
type Peers struct {
	all    []string
	beside []string // those whose connections count here
}

// ChoosePeers chooses among the other balancers that are present. The counts name clients, so a member must also be known
// to the keeper if there are VIPs.
func ChoosePeers(groups []status.Group, balancers []membership.Member) (peers Peers) {
	for _, m := range balancers {
		heard := slices.ContainsFunc(groups, func(g status.Group) bool {
			return slices.ContainsFunc(g.Peers, func(p status.Peer) bool { return p.Node == m.Name })
		})
		if len(peers.all) == maxPeers || !heard && len(groups) > 0 {
			continue
		}
		if peers.all = append(peers.all, m.Name); carriesBeside(groups, m.Name) {
			peers.beside = append(peers.beside, m.Name)
		}
	}
	return peers
}

// carriesBeside reports whether a peer gets new clients while this balancer does, and goes on doing so. Only then do its
// connections count here. Those of a balancer that fails or drains do not: its clients are about to replace them.
func carriesBeside(groups []status.Group, peer string) bool {
	if len(groups) == 0 { // something else shares the clients out
		return true
	}
	var activeHere, activeThere, shared bool
	for _, g := range groups {
		i := slices.IndexFunc(g.Peers, func(p status.Peer) bool { return p.Node == peer })
		if i < 0 {
			continue
		}
		p := g.Peers[i]
		if p.HeardAgo > time.Second || p.Priority == 0 || p.State == status.GroupDraining || p.CannotServe != "" {
			return false
		}
		activeHere, activeThere = activeHere || g.State == status.GroupActive, activeThere || p.State == status.GroupActive && g.State != status.GroupActive
		shared = shared || g.Routed() || g.Spread != nil && g.Spread.On &&
			slices.ContainsFunc(g.Spread.Carriers, func(c status.Carrier) bool { return c.Node == peer && c.Percent > 0 })
	}
	return shared || activeHere && activeThere
}
