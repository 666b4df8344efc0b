package main

import (
	"errors"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

func newLogs() *cobra.Command {
	var (
		opts   clientFlags
		follow bool
		query  api.LogQuery
	)
	cmd := &cobra.Command{
		Use:     "logs [NODE…]",
		Short:   "show what the apps have printed",
		GroupID: groupShow,
		Long: `Show the newest lines that apps have printed, of the agents that you name or of all. The
balancer on this host fetches them. Each agent keeps the newest 256 KiB (keep_bytes in its
file). With --follow it goes on, until Ctrl-C.

An agent shows its log only if gossip is encrypted, and only to balancers. It knows them by
the public half of the balancer key in its gossip key file (see 'tandem keygen --help').`,
		Example: `  tandem logs web1 --follow
  tandem logs --last 20 --process app`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if query.Last < 0 {
				return usage("--last %d: want 0 or more", query.Last)
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			logs := display.Logs{Client: api.NewClient(opts.socket), Out: cmd.OutOrStdout(), ErrOut: cmd.ErrOrStderr(), JSON: opts.json, Query: query}
			err := logs.Run(ctx, args, follow)
			if errors.Is(err, display.ErrReported) {
				return &exitError{code: exitFailed}
			}
			return err
		},
	}
	opts.add(cmd)
	f := cmd.Flags()
	f.BoolVarP(&follow, "follow", "f", false, "go on with what is printed, until interrupted")
	f.IntVar(&query.Last, "last", 100, "how many of the newest lines to show for each agent")
	f.StringVar(&query.Process, "process", "", "only of this process")
	return cmd
}
