package keeper

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/forward"
)

const speakerGrace = 3 * time.Second

// speaker tells the process that speaks BGP which VIPs are here.
type speaker struct {
	children.Process
	start      ipc.SpeakerStart
	sent       []ipc.Route
	neighbours []status.Neighbour
}

// newSpeaker returns nil if there are no routers to inform.
func (k *Keeper) newSpeaker() *speaker {
	if len(k.cfg.BGP.Neighbours) == 0 {
		return nil
	}
	start := ipc.SpeakerStart{BGP: k.cfg.BGP, LogLevel: int(k.cfg.Log.Level)}
	start.Node = k.cfg.Node.Name
	return &speaker{Process: newProcess(supervise.SpeakerName, k.log), start: start}
}

// started sends a new process everything it needs.
func (d *speaker) started(conn children.Conn) {
	d.Conn = conn
	d.Send(&d.start)
	d.Send(&ipc.Routes{Routes: d.sent})
}

// up says whether there is a session with a router.
func (d *speaker) up() bool {
	return slices.ContainsFunc(d.neighbours, func(n status.Neighbour) bool { return n.Up })
}

// announces says whether a router can learn of this VIP. A session carries only its own address family.
func (d *speaker) announces(vip netip.Addr) bool {
	return slices.ContainsFunc(d.neighbours, func(n status.Neighbour) bool { return n.Up && n.Addr.Is4() == vip.Is4() })
}

func (d *speaker) ended() {
	d.Conn = nil
	d.neighbours = nil
}

// reconcile gives the process the routes that the groups have planned.
func (d *speaker) reconcile(groups []*group) {
	if d == nil {
		return
	}
	var routes []ipc.Route
	for _, g := range groups {
		planned := g.forwarding.out.Routes
		if planned.State == forward.Withdrawn {
			continue
		}
		for _, vip := range g.vips {
			routes = append(routes, ipc.Route{VIP: vip, Epoch: planned.Metric, Leave: planned.State == forward.Leaving})
		}
	}
	if !slices.Equal(routes, d.sent) {
		d.sent = routes
		d.Send(&ipc.Routes{Routes: routes})
	}
}

// finished says whether this process may end without waiting for routers.
func (d *speaker) finished(g *group) bool {
	planned := g.forwarding.out.Routes
	return !planned.All || !d.up() || planned.State == forward.Withdrawn
}
