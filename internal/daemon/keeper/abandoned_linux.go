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

// resetAbandoned tells the clients of the connections that were open when this node released the VIPs to reconnect. No
// response reaches them any more, so those that only wait would hang. Each gets a bare ACK, as after a crash. The reset
// comes from the active balancer's kernel, so this waits until there is one.
func (g *group) resetAbandoned(active string) {
	c := g.clients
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
		if err == nil && len(flows) > 0 {
			done, err = c.tickle(ctx, slices.Collect(maps.Keys(flows)), func() bool { return !c.holds.Load() })
		}
		switch {
		case ctx.Err() != nil, c.holds.Load(): // with the VIPs back, the remaining connections go on
		case err != nil:
			c.log.Warn("clients whose connections were cut may wait for their own timeout", "err", err)
		case len(flows) > 0:
			c.log.Info("the clients whose connections were cut were told to reconnect", "told", done.Sent, "of", len(flows))
		}
	})
}
