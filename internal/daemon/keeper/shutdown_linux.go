package keeper

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

// When the host shuts down, the keeper's drain is limited to hostShutdownDrain, unless the configuration sets
// drain_time. A long drain is risky then, because systemd waits for it after ssh has already stopped. An operator may
// believe that the reboot has happened, and reboot the other balancer too. Both would then be down at once.
const (
	hostShutdownDrain = 15 * time.Second
	// hostShutdownPoll is how often a stopping keeper asks systemd whether the host is shutting down. Asking once is
	// not enough, because a reboot may be ordered in the middle of a long drain.
	hostShutdownPoll = 2 * time.Second
)

// hostShutsDown is an event: the host is shutting down, and the keeper has been draining for at least
// hostShutdownDrain.
type hostShutsDown struct{}

// beginShutdown tells the state machines to give up their VIPs and stop. Unless drain_time is configured, it also
// starts watching for a shutdown of the host, which cuts the drain short.
func (l *loop) beginShutdown() {
	l.stopping = true
	l.stepAll(election.Shutdown{})
	if l.drainTimeSet {
		return
	}
	l.goBackground(func(ctx context.Context) {
		if awaitHostShutdown(ctx, l.host.isShuttingDown) {
			l.emit(hostShutsDown{})
		}
	})
}

// lastStopLease is how long the VIPs stay on the loopback interface if the keeper is killed. It is renewed until the proxies
// are told to end, which may wait for the drain of another group.
const lastStopLease = 2 * supervise.ProxyGrace

// release takes a group's VIPs off the network. If the last balancer stops, no successor will tell its clients. So the VIPs
// stay on the loopback interface while the proxies finish their requests, and close the other connections.
func (l *loop) release(g *group, a election.Release) {
	ports := g.forwarding.cfg.Ports
	if l.stopping && len(ports) > 0 && !g.forwarding.out.Carries && !g.hasSuccessor() { // with spread they are there already
		stopped := portsStoppedByRelease(l.reloads.InEffect().Config.Frontends)
		g.enqueue(func(ctx context.Context) event {
			if err := g.keepVIPsForProxies(ctx, ports, stopped); err != nil {
				g.log.Info("clients that only listen may not learn that this balancer has stopped", "err", err)
			}
			return nil
		}, "keep the VIPs for the proxies")
	}
	g.startAction(a)
}

// portsStoppedByRelease returns the ports of modes forward and udp. Those of mode nat work as long as packets arrive.
func portsStoppedByRelease(frontends []settings.Frontend) []uint16 {
	ports := otherPortsOf(slices.DeleteFunc(slices.Clone(frontends), func(f settings.Frontend) bool { return f.NAT() }))
	return slices.Compact(slices.Sorted(slices.Values(ports)))
}

// keepVIPsForProxies lets the connections to the finishing ports go on, until the group is closed. It runs in the group's queue.
func (g *group) keepVIPsForProxies(ctx context.Context, finishing, stopped []uint16) error {
	if g.heldBack != nil {
		return nil
	}
	table, err := g.host.holdBackClients(g.iface.current().Name, g.vips, finishing, stopped)
	if err != nil {
		return err
	}
	g.heldBack = table
	g.node.goBackground(func(ctx context.Context) {
		for renew := time.Tick(lastStopLease / 4); ; {
			select {
			case <-ctx.Done():
				return
			case <-renew:
				_ = g.forwarding.kernel.HoldVIPs(ctx, lastStopLease) // the first call has reported what may fail
			}
		}
	})
	return g.forwarding.kernel.HoldVIPs(ctx, lastStopLease)
}

// hasSuccessor reports whether a peer has the VIPs or may take them.
func (g *group) hasSuccessor() bool {
	for p := range g.machine.Peers() {
		if !p.Silent && p.Priority > 0 && p.Fitness > 0 {
			return true
		}
	}
	return false
}

// hurry ends the drain of a stopping keeper at once, abandoning the connections that are still open.
func (l *loop) hurry(why string) {
	l.log.Warn(why)
	l.hurried = true
	l.stepAll(election.Hurry{})
}

// awaitHostShutdown waits for hostShutdownDrain, and then polls isStopping. It returns true once the host is shutting
// down, or false if ctx is cancelled first.
func awaitHostShutdown(ctx context.Context, isStopping func(context.Context) bool) bool {
	for wait := hostShutdownDrain; ; wait = hostShutdownPoll {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(wait):
		}
		if isStopping(ctx) {
			return true
		}
	}
}

// systemdIsStopping reports whether systemd is shutting the host down. It returns false if systemctl cannot be run.
func systemdIsStopping(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, hostShutdownPoll)
	defer cancel()
	var state strings.Builder
	cmd := exec.CommandContext(ctx, "systemctl", "is-system-running")
	cmd.Stdout = &state
	cmd.WaitDelay = time.Second
	if cmd.Start() != nil {
		return false
	}
	_ = children.Wait(cmd) // systemctl exits with an error in every state but "running", so only its output counts
	return strings.TrimSpace(state.String()) == "stopping"
}
