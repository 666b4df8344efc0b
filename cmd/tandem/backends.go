package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

func newBackends() *cobra.Command {
	var (
		opts clientFlags
		node string
		more watchFlag
	)
	cmd := &cobra.Command{
		Use:     "backends [POOL…]",
		Short:   "show every backend, and why one gets no requests",
		GroupID: groupShow,
		Long: `Show the backends of all pools, or of the pools that you name: their state as all balancers
see it (or --node alone), their load, and why one gets no requests. Then, for each pool:
retries that were refused because the retry budget was spent, and ejected outliers.

Last come the apps that are in no pool: their member is gone, their check fails, or
the pool does not accept them. 'tandem why BACKEND' explains one backend.`,
		Example: `  tandem backends
  tandem backends web --node lb2
  tandem backends --watch
  tandem backends --json | jq '.backends[] | select(.why)'`,
		RunE: func(cmd *cobra.Command, args []string) error {
			client := api.NewClient(opts.socket)
			return more.run(cmd, opts.json, func(ctx context.Context, w io.Writer) error {
				return display.Backends(ctx, w, client, node, args, opts.json)
			})
		},
	}
	opts.add(cmd)
	nodeFlag(cmd, &node)
	more.add(cmd)
	cmd.ValidArgsFunction = func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return namesFromCluster(cmd, func(s status.Status) (names []string) {
			for _, p := range s.Pools {
				names = append(names, p.Name)
			}
			return names
		})
	}
	return cmd
}
