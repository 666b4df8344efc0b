package control

import (
	"context"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/control/limits"
	"github.com/tandem-lb/tandem/membership"
)

const (
	relayFanout = 3  // members that forward each query of the keeper
	maxQueries  = 64 // queries that may wait; more are dropped
)

// relay passes the keeper's queries on to members of the cluster, and their answers back to the keeper, until ctx ends.
// Losses do not matter: the keeper asks again.
func (p *Process) relay(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case q := <-p.queries:
			back := func(a membership.RelayAnswer) { p.keeper.Send(relayAnswer(q, a)) }
			if err := p.cluster.Relay(q.To, q.Datagram, relayFanout, back); err != nil {
				p.log.Debug("query not relayed", "to", q.To, "err", err)
			}
		}
	}
}

// Balancers find each other on the VIP's segment, but gossip finds only those named in cluster.join. If a DHCP server
// has given them other addresses, each would know only its own apps. So gossip also tries the source addresses of
// adverts.

// joinInterval is the pause between attempts to meet a peer that gossip does not know.
const joinInterval = 5 * time.Second

// joinPeers joins balancers whose adverts arrive but that gossip does not know. It does so until ctx ends.
func (p *Process) joinPeers(ctx context.Context) error {
	again := time.NewTicker(joinInterval)
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-again.C:
		}
		keeper := p.observed.snapshot().keeper
		if keeper == nil {
			continue
		}
		for _, peer := range unknownPeers(keeper.Groups, p.cluster.Members()) {
			at := netip.AddrPortFrom(peer, p.cluster.Self().Port) // the port is the same on all balancers, as in their common file
			if err := p.cluster.Join(ctx, at.String()); err != nil {
				p.log.Debug("gossip cannot join a balancer whose adverts arrive", "addr", at, "err", err)
			}
		}
	}
}

// unknownPeers returns the addresses of peers that are not alive according to gossip.
func unknownPeers(groups []status.Group, members []membership.Member) (all []netip.Addr) {
	known := map[string]bool{}
	for _, m := range members {
		known[m.Name] = known[m.Name] || m.State.Present()
	}
	for _, g := range groups {
		for _, peer := range g.Peers {
			if !known[peer.Node] && peer.HeardAgo < status.StaleAfter && peer.Priority > 0 { // priority 0 means that the peer is about to end
				known[peer.Node] = true
				all = append(all, peer.Addr)
			}
		}
	}
	return all
}

// countingPeers returns the balancers that share limits by source with this one. That needs a balancer key.
func (p *Process) countingPeers() limits.Peers {
	seen := p.observed.snapshot()
	if seen.keeper == nil || len(p.config.Load().ProvenBy) == 0 {
		return limits.Peers{}
	}
	return limits.ChoosePeers(seen.keeper.Groups, presentBalancers(seen.members))
}
