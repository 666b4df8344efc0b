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
		Short:   "show problems, the active balancer and the backends",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `List any problems, the most serious first, with what to do about each. Then summarize the
traffic, balancers and pools.

With --verbose or --node, or in a pipe, the output also shows:

  - why the active balancer is active
  - why each balancer is or is not safe to reboot
  - the age of each balancer's report; after 3 s, its state is "unknown"
  - one balancer's handover test, processes, frontends and backends

Of more than 8 pools or frontends, only the unhealthy and the busiest are shown. --verbose
shows all of them, and all problems.

--json includes every counter, and the problems as "troubles". Use --health as a container's
health check.`,
		Example: `  tandem status
  tandem status --verbose
  tandem status --node lb2
  tandem status --cluster --watch
  tandem status --json | jq '.groups[] | {name, state, active}'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client := api.NewClient(opts.socket)
			if health {
				s, err := client.BriefStatus(cmd.Context())
				if err != nil {
					return err
				}
				return diagnose.Health(&s)
			}
			details := verbose || all || node != ""
			brief := !details && display.IsTerminal(cmd.OutOrStdout())
			return more.run(cmd, opts.json, func(ctx context.Context, w io.Writer) error {
				columns := display.Columns(cmd.OutOrStdout())
				show := display.StatusOptions{Node: node, Cluster: all, Verbose: verbose, JSON: opts.json}
				switch {
				case opts.json:
					return display.Status(ctx, w, client, show)
				case brief:
					return display.Summary(ctx, w, client, columns)
				}
				return display.Wrapped(w, columns, func(w io.Writer) error {
					return display.Status(ctx, w, client, show)
				})
			})
		},
	}
	opts.add(cmd)
	cmd.Flags().StringVar(&node, "node", "", "balancer to show (default the local one)")
	cmd.Flags().BoolVar(&all, "cluster", false, "show only the overview of all balancers")
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "show all details")
	cmd.Flags().BoolVar(&health, "health", false, "print nothing; fail if this balancer is unreachable or unable to add a VIP")
	more.add(cmd)
	for _, other := range []string{"json", "node", "cluster", "verbose", "watch"} {
		cmd.MarkFlagsMutuallyExclusive("health", other)
	}
	return cmd
}
