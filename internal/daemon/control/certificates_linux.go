package control

import (
	"context"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// retryCertificates has failed orders of certificates repeated now.
func (p *Process) retryCertificates(ctx context.Context) (api.Done, error) {
	return p.audited(ctx, "renew", "", func() (api.Done, error) {
		o, err := p.commands.run(ctx, func(id uint64) ipc.Message { return &ipc.RetryCerts{ID: id} })
		if err != nil {
			return api.Done{}, err
		}
		return api.Done{Message: o.Message}, nil
	})
}
