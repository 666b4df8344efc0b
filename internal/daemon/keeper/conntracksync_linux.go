package keeper

import (
	"context"
	"net/netip"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/forward/ctsync"
)

// conntrackSync connects a group with package ctsync, which copies the connections of its frontends with mode = "nat" between
// the balancers.
type conntrackSync struct {
	runner  *ctsync.Runner
	joining bool // this node waits for the active's connections
}

// run copies over the state channel until ctx ends.
func (c *conntrackSync) run(ctx context.Context, group string, ch *peers.Channel) {
	c.runner.Run(ctx, func(message []byte) { ch.Broadcast(peers.Message{Group: group, Copies: message}) })
}

// reconcileConntrackSync tells the runner what to copy, and from whom.
func (g *group) reconcileConntrackSync() {
	c, s := &g.conntrackSync, ctsync.Settings{Node: g.node.name}
	for _, service := range g.layer4.nat {
		for _, vip := range service.VIPs {
			s.Services = append(s.Services, ctsync.Service{Addr: netip.AddrPortFrom(vip, service.Port), TCP: service.TCP, UDP: service.UDP})
		}
	}
	if len(s.Services) > 0 {
		s.Active = g.machine.Active()
	}
	c.runner.Configure(s)
	// At a cold start there is nothing to wait for. But if the active dies while this node waits, a third balancer that has
	// the connections must come first.
	_, lacks, _ := c.runner.Status()
	c.joining = lacks && (c.joining || s.Active != "") && s.Active != s.Node
}

// state returns nil if nothing is to be copied.
func (c *conntrackSync) state() *status.Copies {
	if state, _, ok := c.runner.Status(); ok {
		return &state
	}
	return nil
}
