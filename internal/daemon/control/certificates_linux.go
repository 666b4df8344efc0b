package control

import (
	"context"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// retryCertificates has failed orders of certificates repeated now.
func (p *Process) retryCertificates(ctx context.Context) (api.Done, error) {
	return p.renew(ctx, "", ipc.RetryCerts{})
}

// replaceCertificates has certificates ordered now, with new keys.
func (p *Process) replaceCertificates(ctx context.Context, names []string) (api.Done, error) {
	return p.renew(ctx, strings.TrimSpace("--new-key "+strings.Join(names, " ")), ipc.RetryCerts{NewKey: true, Names: names})
}

func (p *Process) renew(ctx context.Context, arguments string, m ipc.RetryCerts) (api.Done, error) {
	return p.audited(ctx, "renew", arguments, func() (api.Done, error) {
		o, err := p.commands.run(ctx, func(id uint64) ipc.Message {
			m.ID = id
			return &m
		})
		if err != nil {
			return api.Done{}, err
		}
		return api.Done{Message: o.Message}, nil
	})
}
