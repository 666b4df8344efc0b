package control

import (
	"cmp"
	"context"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/profile"
)

// profile returns a profile of one of this balancer's processes; by default, of the serving proxy.
func (p *Process) profile(ctx context.Context, process string, r profile.Request) ([]byte, error) {
	process = cmp.Or(process, "proxy")
	o, err := p.commands.run(ctx, func(id uint64) ipc.Message { return &ipc.ProfileOf{ID: id, Process: process, Request: r} })
	if err != nil {
		return nil, err
	}
	p.log.Info("a profile was requested", "kind", r.Kind, "of", process, "by", api.Caller(ctx))
	return profile.Receive(ctx, o.Socket)
}
