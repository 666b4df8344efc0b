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
		Short:   "show the state and load of each backend",
		GroupID: groupShow,
		Long: `Show the state and load of the backends in all pools, or in the pools that you name. If a
backend gets no requests, the last column says why.

The output also lists ejected outliers, retries denied by the retry budget, and apps that are
not in any pool. For details of one backend, run 'tandem why BACKEND'.`,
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
