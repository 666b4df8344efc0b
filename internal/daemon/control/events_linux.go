package control

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/hook/template"
	"github.com/tandem-lb/tandem/membership"
)

// The events of each source, and the data, for hooks and templates.

func (p *Process) raise(e hook.Event) {
	if e.Time.IsZero() {
		e.Time = time.Now()
	}
	if raisesEvents(p.observed.snapshot().keeper) {
		e.Active = true
	}
	p.programs.Raise(e)
}

func (p *Process) raiseMember(ev membership.Event) {
	e := hook.Event{Name: memberEvents[ev.Kind], Time: ev.At, Members: []hook.Member{hookMember(ev.Member)}}
	if ev.Other.IsValid() {
		e.Detail = "one of the same name is at " + ev.Other.String()
	}
	p.raise(e)
}

// raiseState raises the event of a group's new state, and another one if two balancers claimed its VIPs.
func (p *Process) raiseState(t *ipc.Transition) {
	vips := vipsOf(p.observed.snapshot().keeper, t.Group)
	e := hook.Event{
		Name: t.To, Time: t.At, Group: t.Group, VIPs: vips, From: t.From, Reason: t.Reason, Peer: t.Peer, Epoch: t.Epoch, Detail: t.Detail,
		Active: t.To == hook.Active, // the keeper reports its state only after its transitions
	}
	safety := hasVoters(p.observed.snapshot().keeper)
	if safety && t.To == hook.Active {
		p.holdActiveHooks(t)
	}
	if cleanup := p.cleanups.includes(t); slices.Contains(hook.States, t.To) && !(safety && cleanup) {
		p.raise(e)
	}
	if t.To == string(status.GroupInit) { // only a shutdown leads there
		e.Name = hook.Stop
		p.raise(e)
	}
	if slices.Contains(conflictReasons, t.Reason) {
		e.Name = hook.Conflict
		p.raise(e)
	}
}

// awaitHooks waits for the hooks of all that the keeper has reported, which passes through the timeline's queue.
func (p *Process) awaitHooks(ctx context.Context) {
	raised := make(chan struct{})
	p.timeline.Enqueue(func() { close(raised) })
	select {
	case <-raised:
		p.programs.AwaitHooks(ctx)
	case <-ctx.Done():
	}
}

// raiseBackends raises events for backends that changed between two reports of the serving proxy. A backend that was up
// and has left its pool counts as down.
func (p *Process) raiseBackends(was, is []poolBackends) {
	nameOf := p.backendNames()
	for _, e := range backendEvents(was, is, time.Now()) {
		e.BackendName = nameOf(e.Pool, e.Backend)
		p.raise(e)
	}
}

// raisesEvents reports whether this node is the active one of the first group, or the only balancer.
func raisesEvents(k *ipc.KeeperState) bool {
	return k != nil && (len(k.Groups) == 0 || k.Groups[0].State == hook.Active)
}

// upNow counts the backends that are up for new clients in each pool.
// active says whether this node raises the events. known is false until the seeds have been tried and the proxy has its lists.
func (p *Process) upNow() (up map[string]int, active, known bool) {
	seen := p.observed.snapshot()
	active, proxy := raisesEvents(seen.keeper), seen.proxy
	if proxy == nil || !seen.seedsTried || !proxy.Listed {
		return nil, active, false
	}
	up = make(map[string]int)
	for _, pool := range proxy.Pools {
		for _, b := range pool.Backends {
			if b.State == status.BackendUp && b.Weight > 0 {
				up[pool.Name]++
			}
		}
	}
	return up, active, true
}

// templateData returns the data for templates. ok is false until the seeds have been tried: a file without backends
// would be worse than an old one.
func (p *Process) templateData() (data template.Data, ok bool) {
	pools, seen := p.pools.state(), p.observed.snapshot()
	if !pools.complete {
		return data, false
	}
	return templateData(p.initial.Node, seen, pools.listed), true
}

// dataAfter returns the data for templates after the prepared reload, as JSON; nil: it is not known yet.
func (p *Process) dataAfter() []byte {
	if !p.pools.state().complete {
		return nil
	}
	b, _ := json.Marshal(templateData(p.initial.Node, p.observed.snapshot(), p.pools.preview())) // cannot fail: there are only plain values
	return b
}

func (p *Process) serveTemplateData(context.Context) (any, error) {
	data, known := p.templateData()
	if !known {
		return nil, &api.Error{Message: "this balancer does not know the members yet", Remedy: "try again in a moment"}
	}
	return data, nil
}
