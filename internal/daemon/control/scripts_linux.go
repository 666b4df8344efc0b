package control

import (
	"context"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

const (
	// effectTimeout bounds the wait for the proxy's report after a script's command.
	effectTimeout = time.Second
	effectPoll    = 2 * time.Millisecond
)

// setBackendForScript is setBackend for tools that were made for HAProxy. They read the statistics right after a command,
// so it returns when the proxy has reported the effect. And they address each balancer in turn, so connections are closed
// only here: the active one may not have been drained yet.
func (p *Process) setBackendForScript(ctx context.Context, o api.BackendCommand) (api.Done, error) {
	_, pool, b, err := p.pools.find(o.Backend)
	if err != nil {
		return api.Done{}, err
	}
	if o.Close {
		return p.audited(ctx, describeCommand(o)+" "+o.Backend, "", func() (api.Done, error) {
			p.overrides.CloseHere(pool, b.ID)
			chans.Wake(p.listsStale)
			return api.Done{Message: "on this balancer"}, nil
		})
	}
	done, err := p.setBackend(ctx, o)
	for end := time.Now().Add(effectTimeout); err == nil && time.Now().Before(end); time.Sleep(effectPoll) {
		if seen := p.observed.snapshot().backend(pool, b.ID); seen == nil || showsEffect(seen, o) {
			break
		}
	}
	return done, err
}

// backend returns what the newest proxy has reported of a backend, or nil.
func (p snapshot) backend(pool, id string) *status.Backend {
	if p.proxy == nil {
		return nil
	}
	i := slices.IndexFunc(p.proxy.Pools, func(s status.Pool) bool { return s.Name == pool })
	if i < 0 {
		return nil
	}
	all := p.proxy.Pools[i].Backends
	if j := slices.IndexFunc(all, func(b status.Backend) bool { return b.ID == id }); j >= 0 {
		return &all[j]
	}
	return nil
}

// showsEffect reports whether b is as a command with one setting wants it.
func showsEffect(b *status.Backend, o api.BackendCommand) bool {
	fails := b.State == status.BackendDown && !b.CheckedAt.IsZero()
	switch want := status.BackendState(o.State); {
	case o.ZeroWeight:
		return b.Weight == 0
	case o.Weight != nil:
		return b.Weight == *o.Weight
	case o.MaxConn != nil:
		return b.MaxConn == *o.MaxConn
	case o.Addr != nil:
		return b.Addr == *o.Addr
	case want == status.BackendMaint:
		return b.State == want
	case want == status.BackendDrain, want == api.StickyDrain:
		return b.State == status.BackendDrain || fails
	}
	return b.State == status.BackendUp || fails
}
