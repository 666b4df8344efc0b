package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

func newStatus() *cobra.Command {
	var (
		opts    clientFlags
		node    string
		all     bool
		verbose bool
		health  bool
		more    watchFlag
	)
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "show what clients get, who is active, and the backends",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `Show first what is wrong, the worst on top, and what to do about it. On a terminal, a few
lines on the traffic, the balancers and the pools follow.

With --verbose or --node, and in a pipe, it shows instead:

  - which balancer is active, since when and why
  - a line for each balancer, how old its report is (after 3 s it is "unknown"), and
    whether you can reboot it now
  - details of one balancer, the one on this host or --node: its handover test, its
    processes, frontends, pools and backends

--json prints everything, with every counter. --health is for a container's health check.`,
		Example: `  tandem status
  tandem status --verbose
  tandem status --node lb2
  tandem status --cluster --watch
  tandem status --json | jq '.groups[] | {name, state, active}'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client := api.NewClient(opts.socket)
			if health {
				s, err := client.Status(cmd.Context())
				if err != nil {
					return err
				}
				return diagnose.Health(&s)
			}
			details := verbose || all || node != ""
			brief := !details && display.IsTerminal(cmd.OutOrStdout())
			return more.run(cmd, opts.json, func(ctx context.Context, w io.Writer) error {
				columns := display.Columns(cmd.OutOrStdout())
				switch {
				case opts.json:
					return display.Status(ctx, w, client, node, all, true)
				case brief:
					return display.Summary(ctx, w, client, columns)
				}
				return display.Wrapped(w, columns, func(w io.Writer) error { return display.Status(ctx, w, client, node, all, false) })
			})
		},
	}
	opts.add(cmd)
	cmd.Flags().StringVar(&node, "node", "", "balancer to show (default the one that answers)")
	cmd.Flags().BoolVar(&all, "cluster", false, "show only the overview of all balancers")
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "show the details on a terminal, too")
	cmd.Flags().BoolVar(&health, "health", false, "show nothing, but fail if this balancer could not hold a VIP")
	more.add(cmd)
	for _, other := range []string{"json", "node", "cluster", "verbose", "watch"} {
		cmd.MarkFlagsMutuallyExclusive("health", other)
	}
	return cmd
}
