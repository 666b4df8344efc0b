package keeper

import (
	"context"
	"time"

	"github.com/tandem-lb/tandem/internal/forward"
)

// The host of a silent balancer may have lost its power, or only stand still. Its connections are given up in two steps, by
// what a mistake costs. An idle HTTP connection has little to lose, and a browser would wait on it. All others get
// proxy.pause_time. The silence is counted in rounds of questions, so a pause of this host does not add to it.

const (
	// idlePauseTime is the silence after which idle connections are given up, and the length of the later rounds.
	idlePauseTime = 600 * time.Millisecond
	// lastChance is how long before that the host is asked again. One that is back by then gives no sign by itself.
	lastChance = 80 * time.Millisecond
	// watchInterval is the pause between questions to a host that answers.
	watchInterval = 500 * time.Millisecond
)

// Events of a watch.
type (
	// hostSilent says that the host has not answered for idlePauseTime.
	hostSilent struct {
		g     *group
		watch forward.Watch
	}
	// hostGone says the same for proxy.pause_time.
	hostGone hostSilent
)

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
	for silent := time.Duration(0); silent < pauseTime; {
		if silent == idlePauseTime {
			g.node.emit(hostSilent{g, w})
		}
		round := idlePauseTime
		if silent == 0 {
			round = idlePauseTime - lastChance
		} else if silent < idlePauseTime {
			round = lastChance
		}
		next := time.After(round) // a round that fails at once must not shorten the wait
		silent += round
		if alive, _ := g.claimer.Ping(ctx, w.Addr, round); alive {
			if !answered {
				g.log.Info("the host of the silent balancer answers; its connections are forwarded to it", "node", w.Node)
			}
			answered = true
			silent = 0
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

// disownIdle tells the idle clients of a watched host to reconnect.
func (g *group) disownIdle(w forward.Watch) {
	if w == g.forwarding.out.Watch {
		g.forwarding.applier.Disown(g.clients.idle.Take(w.Node, g.vips))
	}
}
