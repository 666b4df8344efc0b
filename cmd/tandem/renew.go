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
		Short:   "retry failed certificate orders, or replace certificate keys",
		GroupID: groupControl,
		Args: func(cmd *cobra.Command, names []string) error {
			if newKey {
				return nil
			}
			return cobra.NoArgs(cmd, names)
		},
		Long: `Retry failed ACME orders now. Run this on any balancer, and see the result in
'tandem status --verbose'. Certificates that are not due are skipped, and rate limits still
apply.

With --new-key, order certificates with new private keys for each NAME, or for all names, even
if they are not due. The old certificates are served in the meantime, and are not revoked.`,
		Example: "  tandem renew\n  tandem renew --new-key www.example.com",
	}, func(ctx context.Context, c *api.Client, names []string) (api.Done, error) {
		if newKey {
			return c.ReplaceCertificates(ctx, names)
		}
		return c.RetryCertificates(ctx)
	})
	cmd.Flags().BoolVar(&newKey, "new-key", false, "order certificates with new keys, for example after a leak")
	return cmd
}
