package keeper

import (
	"context"
	"io"
	"os/exec"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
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

// release takes a group's VIPs off this host. If the last balancer stops, it first resets its clients' connections, since
// no successor will tell them.
func (l *loop) release(g *group, a election.Release) {
	// With spread, the VIPs stay on the loopback interface, and the connections go on.
	cutsClients := len(g.forwarding.cfg.Ports) > 0 && !g.forwarding.out.Carries
	if !l.stopping || !cutsClients || g.hasSuccessor() {
		g.startAction(a)
		return
	}
	var held io.Closer
	g.enqueue(func(context.Context) event {
		var err error
		if held, err = g.host.holdBackClients(g.iface.current().Name, g.vips); err != nil {
			g.log.Info("a client that reconnects at once may not learn that this balancer has stopped", "err", err)
		}
		return nil
	}, "hold back clients")
	l.abortBeforeRelease(g)
	g.enqueue(func(ctx context.Context) event {
		if held != nil {
			defer held.Close()
		}
		return g.actionFunc(a)(ctx)
	}, "release")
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
func (l *loop) hurry() {
	l.log.Warn("the host shuts down, so the drain ends now; set drain_time in [proxy] to make the host wait longer")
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
