package keeper

import (
	"context"
	"time"

	"github.com/tandem-lb/tandem/internal/forward"
)

// The host of a silent balancer may have lost its power, or only stand still. So its connections are given up only after
// proxy.pause_time. That holds for idle ones, too: a request may just have been sent on one, and after a reset both the
// woken proxy and the client's second attempt would run it. The silence is counted in rounds of questions, so a pause of this
// host does not add to it.

const (
	// watchInterval is the pause between questions.
	watchInterval = 600 * time.Millisecond
	// lastChance is how long before the end the host is asked once more. One that is back by then gives no sign by itself.
	lastChance = 80 * time.Millisecond
)

// hostGone is an event: a watched host has not answered for proxy.pause_time.
type hostGone struct {
	g     *group
	watch forward.Watch
}

// watchHost asks the host of a silent balancer for signs of life, until it gives none or there is another watch.
func (g *group) watchHost(w forward.Watch) {
	f := &g.forwarding
	if f.stopWatch != nil {
		f.stopWatch()
		f.stopWatch = nil
	}
	if w.Node == "" {
		return
	}
	if _, fenced := g.machine.Quorum(); fenced { // even if that host runs, its kernel drops the packets of the VIPs
		g.node.goBackground(func(context.Context) { g.node.emit(hostGone{g, w}) })
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	f.stopWatch = stop
	pauseTime := f.cfg.PauseTime
	g.node.goBackground(func(life context.Context) {
		defer context.AfterFunc(life, stop)()
		g.pollHost(ctx, w, pauseTime)
	})
}

func (g *group) pollHost(ctx context.Context, w forward.Watch, pauseTime time.Duration) {
	answered := false
	for left := pauseTime; left > 0; {
		round := left
		if left > lastChance {
			round = min(watchInterval, left-lastChance)
		}
		next := time.After(round) // a round that fails at once must not shorten the wait
		left -= round
		if alive, _ := g.claimer.Ping(ctx, w.Addr, round); alive {
			if !answered {
				g.log.Info("the host of the silent balancer answers; its connections are forwarded to it", "node", w.Node)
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
