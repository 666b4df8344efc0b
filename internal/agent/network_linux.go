package agent

import (
	"context"
	"os"
	"syscall"
	"time"
)

// networkPoll is how often the agent looks for a route to its seeds while it has none.
const networkPoll = 250 * time.Millisecond

// awaitNetwork waits until the agent can tell at which address the balancers reach it. It returns false if the agent is
// told to end first.
func awaitNetwork(ctx context.Context, cfg *Config, signals <-chan os.Signal) bool {
	member := cfg.membership()
	if member.NetworkIsUp() {
		return true
	}
	cfg.Log.Warn("waiting for the network: this host has no route to an address of join", "join", cfg.Join,
		"remedy", "to start without a route, name this host's address with --advertise")
	for !member.NetworkIsUp() {
		select {
		case <-ctx.Done():
			return false
		case sig := <-signals:
			if sig == syscall.SIGTERM || sig == syscall.SIGINT {
				return false
			}
		case <-time.After(networkPoll):
		}
	}
	cfg.Log.Info("the network is up")
	return true
}
