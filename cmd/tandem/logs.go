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
		Short:   "show the output of apps that agents run",
		GroupID: groupShow,
		Long: `Show recent app output from all agents, or from those that you name. Run this on a balancer.
Each agent keeps the last 256 KiB (keep_bytes).

The agents need a gossip key file that includes the public half of the balancer key. See
'tandem keygen --help'.`,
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
	f.BoolVarP(&follow, "follow", "f", false, "keep printing new lines")
	f.IntVar(&query.Last, "last", 100, "number of lines to show per agent")
	f.StringVar(&query.Process, "process", "", "show only this process")
	return cmd
}
