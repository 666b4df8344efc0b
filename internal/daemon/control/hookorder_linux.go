package control

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/membership"
)

// With policy "safety" the hooks for the event active wait until the other balancers have begun their hooks for giving the
// group up. A balancer that does not say so may be dead, so the wait has a bound.

const (
	// steppedDownPrefix begins the question whether a balancer has begun those hooks. The group's name follows.
	steppedDownPrefix = "stepped-down "
	steppedDownYes    = "yes"

	stepDownWait = 2 * time.Second
	// stepDownPause is the time between two questions. It also follows the last answer, since a runner starts a program a
	// moment after it was told to.
	stepDownPause = 50 * time.Millisecond
)

// hasVoters reports whether the policy is "safety".
func hasVoters(k *ipc.KeeperState) bool {
	return k != nil && slices.ContainsFunc(k.Groups, func(g status.Group) bool { return g.Votes != nil })
}

// holdActiveHooks makes the hooks for a takeover wait for the other balancers. Call it before the event is raised.
func (p *Process) holdActiveHooks(t *ipc.Transition) {
	if !slices.ContainsFunc(p.config.Load().Hooks, func(h settings.Hook) bool { return slices.Contains(h.Events, hook.Active) }) {
		return
	}
	release := p.programs.HoldActive(t.Group)
	go func() { // it ends within stepDownWait
		defer release()
		ctx, cancel := context.WithTimeout(context.Background(), stepDownWait)
		defer cancel()
		var questions sync.WaitGroup
		for _, m := range p.otherBalancers() {
			if m.State.Present() || m.Name == t.Peer {
				questions.Go(func() { p.awaitStepDown(ctx, m.Name, t.Group) })
			}
		}
		questions.Wait()
	}()
}

func (p *Process) awaitStepDown(ctx context.Context, node, group string) {
	for ctx.Err() == nil {
		answer, err := p.cluster.Ask(ctx, node, []byte(steppedDownPrefix+group))
		time.Sleep(stepDownPause)
		if err == nil && string(answer) == steppedDownYes {
			return
		}
	}
	p.log.Warn("the hooks for active begin, although a balancer has not confirmed that its own hooks have begun", "node", node, "group", group)
}

// handleSteppedDown answers the request of a new active.
func (p *Process) handleSteppedDown(_ membership.Member, group []byte) ([]byte, error) {
	if p.programs.SteppedDown(string(group)) {
		return []byte(steppedDownYes), nil
	}
	return []byte("no"), nil
}
