package control

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/control/overrides"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

// setBackend runs an operator's command about one backend.
func (p *Process) setBackend(ctx context.Context, o api.BackendCommand) (api.Done, error) {
	return p.audited(ctx, describeCommand(o)+" "+o.Backend, "", func() (api.Done, error) {
		if o.Dismiss {
			return p.dismiss(ctx, o.Backend)
		}
		change, err := p.changeBackend(o, api.Caller(ctx))
		if err != nil {
			return api.Done{}, err
		}
		return api.Done{Message: p.syncer.Push(ctx, change)}, nil
	})
}

// changeBackend runs the command on this balancer.
func (p *Process) changeBackend(o api.BackendCommand, who string) (overrides.Change, error) {
	seen := p.observed.snapshot()
	known, pool, b, err := p.pools.find(o.Backend)
	if err != nil {
		return overrides.Change{}, err
	}
	change, err := p.overrides.Change(o, who, overrides.Target{Lists: known, Pool: pool, Backend: b, Present: seen.isPresent(pool, b.ID)})
	if err == nil {
		chans.Wake(p.listsStale)
	}
	return change, err
}

// describeCommand names a command for the timeline.
func describeCommand(o api.BackendCommand) string {
	if o.Dismiss {
		return "dismiss"
	}
	var words []string
	if o.Weight != nil {
		words = append(words, fmt.Sprintf("weight %d", *o.Weight))
	}
	if o.MaxConn != nil {
		words = append(words, fmt.Sprintf("maxconn %d", *o.MaxConn))
	}
	if o.Addr != nil {
		words = append(words, "move to "+o.Addr.String())
	}
	if o.State != "" {
		words = append(words, o.State)
	}
	if o.Close {
		words = append(words, "close the connections to")
	}
	return cmp.Or(strings.Join(words, ", "), "weight")
}

// newSyncer returns what exchanges the overrides with the other balancers. The cluster must be open.
func (p *Process) newSyncer() *overrides.Syncer {
	return overrides.NewSyncer(p.overrides, overrides.SyncConfig{
		Cluster: p.cluster, Balancers: p.otherBalancers, Changed: func() { chans.Wake(p.listsStale) },
	})
}
