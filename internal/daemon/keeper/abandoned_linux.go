package keeper

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/handover"
)

// announceTime is how long clients may take to learn that another balancer has become active.
const announceTime = 250 * time.Millisecond

// resetAbandoned tells the clients that were connected to the proxy when this node released the VIPs to reconnect. No
// response reaches them any more, so those that only wait would hang. Each gets a bare ACK, as after a crash. The reset
// comes from the active balancer's kernel, so this waits until there is one.
func (g *group) resetAbandoned(active string) {
	c, ports := g.clients, g.forwarding.cfg.Ports
	if c.holds.Load() {
		g.hadClients = true
		return
	}
	if !g.hadClients || !g.empty() || active == "" {
		return
	}
	g.hadClients = false
	g.node.goBackground(func(ctx context.Context) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(announceTime):
		}
		var done handover.Tickled
		flows, err := handover.Connections(ctx, c.vips)
		maps.DeleteFunc(flows, func(f handover.Flow, _ bool) bool { return !slices.Contains(ports, f.Server.Port()) })
		if err == nil && len(flows) > 0 {
			done, err = c.tickle(ctx, slices.Collect(maps.Keys(flows)), func() bool { return !c.holds.Load() })
		}
		switch {
		case ctx.Err() != nil, c.holds.Load(): // with the VIPs back, the remaining connections go on
		case err != nil:
			c.log.Warn("clients whose connections were cut may wait for their own timeout", "err", err)
		case done.Sent < len(flows):
			c.log.Warn("not all clients whose connections were cut could be told to reconnect; the fence of policy safety or a firewall may prevent it",
				"told", done.Sent, "of", len(flows))
		case done.Sent > 0:
			c.log.Info("the clients whose connections were cut were told to reconnect", "told", done.Sent)
		}
	})
}
