package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
)

func newRenew() *cobra.Command {
	return doneCommand(&cobra.Command{
		Use:     "renew",
		Short:   "repeat failed orders of certificates now",
		GroupID: groupControl,
		Args:    cobra.NoArgs,
		Long: `Repeat failed orders of certificates now, without waiting for the end of their pause. Any
balancer accepts it. Certificates that are not due stay as they are, and the limits on orders
for one name still apply. 'tandem status' shows the result.`,
		Example: "  tandem renew",
	}, func(ctx context.Context, c *api.Client, _ []string) (api.Done, error) {
		return c.RetryCertificates(ctx)
	})
}
