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
		Short:   "watch requests, errors and latencies as they come",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `Show what is wrong, which balancer is active, and then for each frontend, pool and backend:
requests and errors a second, requests refused by limits, latency (half of the requests
took no longer than p50, one in a hundred longer than p99) and connections. Figures are
over the last 5 s, of all balancers together or of --node.

In a terminal it goes on until Ctrl-C. Elsewhere it prints once. With -n it prints so many
times. With --json each time is one line, an object as 'tandem status --cluster --json'
prints it.`,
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
