package keeper

import (
	"context"
	"os/exec"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
)

// A host that shuts down waits for the drain, without ssh. If the other balancer is rebooted a little later, both are away
// together. So the drain is short then, unless the file sets drain_time.
const (
	hostShutdownDrain = 15 * time.Second
	// hostShutdownPoll is how often to ask again, since a reboot may follow a stop that takes long.
	hostShutdownPoll = 2 * time.Second
)

// hostShutsDown says that the host waits for this keeper, whose drain has had its time.
type hostShutsDown struct{}

// beginShutdown asks the machines to end.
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

// hurry gives up the connections that are left.
func (l *loop) hurry() {
	l.log.Warn("the host shuts down, so the drain ends now; set drain_time in [proxy] to make the host wait longer")
	l.hurried = true
	l.stepAll(election.Hurry{})
}

// awaitHostShutdown returns true when the host shuts down, but not before hostShutdownDrain. It returns false when ctx ends.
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

// systemdIsStopping reports false also if systemd cannot be asked.
func systemdIsStopping(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, hostShutdownPoll)
	defer cancel()
	var state strings.Builder
	cmd := exec.CommandContext(ctx, "systemctl", "is-system-running")
	cmd.Stdout, cmd.WaitDelay = &state, time.Second
	if cmd.Start() != nil {
		return false
	}
	_ = children.Wait(cmd) // it fails in every state but "running"
	return strings.TrimSpace(state.String()) == "stopping"
}
