package keeper

import (
	"context"
	"time"

	"github.com/tandem-lb/tandem/internal/forward"
)

// This file decides when to reset the client connections of a silent peer. The peer's host may have lost power, or may
// only be paused. So the connections are reset only after the host has left ARP or NDP pings unanswered for
// proxy.pause_time.
//
// After an earlier reset, a request could run twice: once when the paused proxy resumes, and once when the client retries.
// Only connections that provably hold no request are reset at once (see idle_linux.go).
//
// The delay is counted in rounds of pings, not by the clock. So a pause of this host does not count against the peer.

const (
	// watchInterval is the time between two pings to the silent peer's host.
	watchInterval = 600 * time.Millisecond
	// lastChance is how long before the end of proxy.pause_time a final ping is sent. Without it, a host that has
	// resumed since the previous ping would go unnoticed.
	lastChance = 80 * time.Millisecond
)

// hostGone is an event: a silent peer's client connections may now be reset. Either the peer's host has not answered
// pings for proxy.pause_time, or the peer has lost its majority lease.
type hostGone struct {
	g     *group
	watch forward.Watch
}

// watchHost starts pinging the host of the silent peer that w names. It emits hostGone once that host has not answered
// for proxy.pause_time. Any previous watch is cancelled. If w is zero, no new watch starts.
func (g *group) watchHost(w forward.Watch) {
	f := &g.forwarding
	if f.stopWatch != nil {
		f.stopWatch()
		f.stopWatch = nil
	}
	if w.Node == "" {
		return
	}
	// With majority voting there is no point in waiting. The peer has lost its lease, so its kernel drops the VIPs'
	// packets even if the host is still running.
	if _, fenced := g.machine.Quorum(); fenced {
		g.node.goBackground(func(context.Context) { g.node.emit(hostGone{g, w}) })
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	f.stopWatch = stop
	pauseTime := f.cfg.PauseTime
	silent, endSilence := context.WithCancel(ctx)
	if w.ResetIdle {
		g.resetIdleSoon(silent, w.Node)
	}
	g.node.goBackground(func(life context.Context) {
		defer context.AfterFunc(life, stop)()
		defer endSilence()
		g.pollHost(ctx, w, pauseTime, endSilence)
	})
}

// pollHost pings until the host has been silent for pauseTime. It calls onAnswer for each answer.
func (g *group) pollHost(ctx context.Context, w forward.Watch, pauseTime time.Duration, onAnswer func()) {
	answered := false
	for left := pauseTime; left > 0; {
		round := left
		if left > lastChance {
			round = min(watchInterval, left-lastChance)
		}
		next := time.After(round) // each round takes its full time, even if Ping fails immediately
		left -= round
		if alive, _ := g.claimer.Ping(ctx, w.Addr, round); alive {
			onAnswer()
			if !answered {
				g.log.Info("the host of the silent balancer answers; its connections are forwarded to it",
					"node", w.Node)
			}
			answered = true
			left = pauseTime
			next = time.After(watchInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-next:
		}
	}
	g.log.Info("the host of the silent balancer does not answer", "node", w.Node, "after", time.Since(w.Since))
	g.node.emit(hostGone{g, w})
}
