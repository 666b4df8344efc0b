package main

import (
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

func newMembers() *cobra.Command {
	var (
		opts  clientFlags
		watch bool
		node  string
	)
	cmd := &cobra.Command{
		Use:     "members",
		Short:   "list the cluster members and their versions",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `List the balancers and agents in the cluster. Apps that are not in any pool are listed below
them, with the reason.`,
		Example: "  tandem members\n  tandem members --watch --json\n  tandem members --node lb2",
		RunE: func(cmd *cobra.Command, _ []string) error {
			client := api.NewClient(opts.socket)
			if watch {
				ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
				defer stop()
				return display.WatchMembers(ctx, cmd.OutOrStdout(), client, node, opts.json)
			}
			return display.Members(cmd.Context(), cmd.OutOrStdout(), client, node, opts.json)
		},
	}
	opts.add(cmd)
	cmd.Flags().BoolVar(&watch, "watch", false, "keep printing changes; with --json, one object per line")
	cmd.Flags().StringVar(&node, "node", "", "show the view of this balancer (default the local one)")
	completeFlag(cmd, "node", peerNames)
	return cmd
}
