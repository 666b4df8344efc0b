package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
)

func newRenew() *cobra.Command {
	var newKey bool
	cmd := doneCommand(&cobra.Command{
		Use:     "renew [--new-key [NAME...]]",
		Short:   "repeat failed orders of certificates now, or replace their keys",
		GroupID: groupControl,
		Args: func(cmd *cobra.Command, names []string) error {
			if newKey {
				return nil
			}
			return cobra.NoArgs(cmd, names)
		},
		Long: `Repeat failed orders of certificates now, without waiting for the end of their pause. Any
balancer accepts it. Certificates that are not due stay as they are, and the limits on orders
for one name still apply. 'tandem status --verbose' shows the result.

With --new-key, the certificates for the NAMEs, or else all, are ordered now with new keys,
although they are not due. The old ones are served until then, and are not revoked.`,
		Example: "  tandem renew\n  tandem renew --new-key www.example.com",
	}, func(ctx context.Context, c *api.Client, names []string) (api.Done, error) {
		if newKey {
			return c.ReplaceCertificates(ctx, names)
		}
		return c.RetryCertificates(ctx)
	})
	cmd.Flags().BoolVar(&newKey, "new-key", false, "order certificates with new keys now, as after a leak")
	return cmd
}
