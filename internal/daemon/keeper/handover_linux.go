package keeper

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/vip"
)

// The machines decide on a planned move of VIPs (election/handover.go). This file applies it with the state
// channel, the claimer and the proxies; package forward plans the table.

// drainDelay is when a draining proxy begins to end connections. By then new ones reach the node that took the VIP.
const drainDelay = time.Second

// applyHandoverAction starts an action that belongs to a handover. It returns false for other actions.
func (l *loop) applyHandoverAction(g *group, a election.Action) bool {
	switch a := a.(type) {
	case election.Tell:
		g.log.Debug("handover: says", "peer", a.Node, "message", a.Message.Kind.String(), "text", a.Message.Text)
		l.peers.Send(peers.ID{Node: a.Node, Boot: a.Boot}, peers.Message{Group: g.name, Election: &a.Message})
	case election.Prepare, election.Forget: // the next plan of forwarding follows them, and DrainProxy
	case election.DrainProxy:
		g.beginJudging(time.Now())
	case election.Drain:
		g.enqueue(func(ctx context.Context) event {
			if err := g.claimer.Drain(ctx, a.For); err != nil && !errors.Is(err, vip.ErrNotClaimed) {
				g.log.Error("draining", "err", err)
			}
			return nil
		}, "drain")
	case election.ResumeProxy:
		g.endJudging()
		left := l.supervisor.Proxies.Status().Connections
		g.log.Info("the drain has ended", "connections_left", left)
		if a.Cut && left > 0 && g.forwarding.out.Expire {
			g.abortBeforeRelease()
		}
	case election.HandedOver:
		l.handedOver(g, a)
	default:
		return false
	}
	return true
}

// reconcileProxyDrain tells the proxies to end their connections while a group drains. If another group is active here, its
// connections go on, though the same proxies serve them.
func (l *loop) reconcileProxyDrain(now time.Time) {
	var vips []netip.Addr
	for _, g := range l.groups {
		if g.forwarding.out.Drain || l.standsIn(g) {
			vips = append(vips, g.vips...)
		}
	}
	if len(vips) == 0 {
		l.supervisor.Proxies.Resume()
		return
	}
	if !l.anyInState(election.Active) {
		vips = nil // all connections end
	}
	l.supervisor.Proxies.Drain(now, drainDelay, vips...)
}

// standsIn reports whether this node has the VIPs although it stops. Its drain goes on, so that it ends no later for that.
func (l *loop) standsIn(g *group) bool { return l.stopping && g.machine.State() == election.Active }

// reportConnectionsLeft tells the draining groups how many connections are left.
func (l *loop) reportConnectionsLeft(now time.Time) {
	for _, g := range l.groups {
		drains := g.forwarding.out.Drain && g.machine.State() == election.Draining
		if !drains && !l.standsIn(g) {
			continue
		}
		if left, known := l.connectionsLeft(g, now); known {
			l.step(g, election.Connections{Left: left})
		}
	}
}

// connectionsLeft returns how many connections a drain still waits for. Without a proxy there is nothing to wait for.
func (l *loop) connectionsLeft(g *group, now time.Time) (left int, known bool) {
	switch p := l.supervisor.Proxies.Status(); {
	case !p.Counted(now):
		return 0, false
	case p.Connections > 0 && len(p.DrainVIPs) > 0 && g.noneOfItsOwn(p.DrainAt, now):
		return 0, true
	case p.Connections > 0 || !p.Runs:
		g.closing = closingSockets{}
		return p.Connections, true
	}
	return g.closing.count(l.host, now, g.vips), true
}
