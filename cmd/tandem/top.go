package main

import (
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

func newTop() *cobra.Command {
	var (
		opts     clientFlags
		interval time.Duration
		times    int
		node     string
	)
	cmd := &cobra.Command{
		Use:     "top",
		Short:   "show live requests, errors and latency",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `Show request and error rates, requests rejected by limits, latency and connections for each
frontend, pool and backend. The figures cover the last 5 s on all balancers.

In a terminal, the display updates until Ctrl-C. In a pipe, it prints once. With --json, each
update is one line in the format of 'tandem status --cluster --json'.`,
		Example: `  tandem top
  tandem top -n 60 --json >> load.json`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if interval < 100*time.Millisecond || interval > time.Hour {
				return usage("--interval %v: want 100ms to 1h", interval)
			}
			if times < 0 {
				return usage("-n %d: want a number of times, or 0 to go on", times)
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			top := display.Top{Client: api.NewClient(opts.socket), Out: cmd.OutOrStdout(), Interval: interval, Times: times, Node: node}
			return top.Run(ctx, opts.json)
		},
	}
	opts.add(cmd)
	cmd.Flags().DurationVar(&interval, "interval", time.Second, "time between two updates")
	cmd.Flags().IntVarP(&times, "times", "n", 0, "number of updates (default: until Ctrl-C in a terminal, else once)")
	nodeFlag(cmd, &node)
	return cmd
}
