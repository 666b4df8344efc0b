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

// This file carries out a handover, the planned move of VIPs that the state machines negotiate (election/handover.go).
// It sends their messages over the state channel, and makes the claimer and the proxies drain. Package forward plans
// the nftables table with which the new active node forwards existing connections to the draining one.

// drainDelay is how long after the start of a drain the proxy begins to close connections. The delay lets the network
// learn the VIP's new location, so that clients which reconnect reach the new active node.
const drainDelay = time.Second

// applyHandoverAction starts an action that belongs to a handover. It returns false for other actions.
func (l *loop) applyHandoverAction(g *group, a election.Action) bool {
	switch a := a.(type) {
	case election.Tell:
		g.log.Debug("handover: says", "peer", a.Node, "message", a.Message.Kind.String(), "text", a.Message.Text)
		l.peers.Send(peers.ID{Node: a.Node, Boot: a.Boot}, peers.Message{Group: g.name, Election: &a.Message})
	case election.Prepare, election.Forget:
		// Nothing to do here. reconcileForwarding passes these actions, and DrainProxy too, to the forwarding planner.
	case election.DrainProxy:
		g.beginArrivalCheck(time.Now())
	case election.Drain:
		g.enqueue(func(ctx context.Context) event {
			if err := g.claimer.Drain(ctx, a.For); err != nil && !errors.Is(err, vip.ErrNotClaimed) {
				g.log.Error("draining", "err", err)
			}
			return nil
		}, "drain")
	case election.ResumeProxy:
		g.endArrivalCheck()
		left := l.supervisor.Proxies.Status().Connections
		g.log.Info("the drain has ended", "connections_left", left)
		if a.Cut && left > 0 && g.forwarding.out.Expire {
			l.abortBeforeRelease(g)
		}
	case election.Release:
		l.release(g, a)
	case election.HandedOver:
		l.handedOver(g, a)
	default:
		return false
	}
	return true
}

// reconcileProxyDrain tells the proxies to close connections gracefully while any group drains, and to resume normal
// service when none does. All groups share the same proxies, so if any group is active on this node, the drain is
// limited to the VIPs of the draining groups.
func (l *loop) reconcileProxyDrain(now time.Time) {
	var vips []netip.Addr
	for _, g := range l.groups {
		if g.forwarding.out.Drain || l.activeWhileStopping(g) {
			vips = append(vips, g.vips...)
		}
	}
	if len(vips) == 0 {
		l.supervisor.Proxies.Resume()
		return
	}
	if !l.anyInState(election.Active) {
		vips = nil // an empty list drains every connection
	}
	l.supervisor.Proxies.Drain(now, drainDelay, vips...)
}

// activeWhileStopping reports whether this node is active for g although it is shutting down, as happens if its
// successor failed during the drain. The proxies keep draining in that case, so that the shutdown is not prolonged.
func (l *loop) activeWhileStopping(g *group) bool {
	return l.stopping && g.machine.State() == election.Active
}

// reportConnectionsLeft tells the state machine of each draining group how many connections are still open.
func (l *loop) reportConnectionsLeft(now time.Time) {
	for _, g := range l.groups {
		drains := g.forwarding.out.Drain && g.machine.State() == election.Draining
		if !drains && !l.activeWhileStopping(g) {
			continue
		}
		if left, known := l.connectionsLeft(g, now); known {
			l.step(g, election.Connections{Left: left})
		}
	}
}

// connectionsLeft returns how many connections a group's drain is still waiting for. Once a running proxy has closed
// all of them, it counts the sockets that the kernel is still closing. known is false if the proxies' count is not yet
// recent enough to rely on.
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
