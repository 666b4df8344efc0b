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
		Short:   "show the members of the cluster, and their versions",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `Show the members of the cluster as the balancer on this host sees them, or --node. Below
are the apps that are in no pool, with the reason. With --watch print a line for each
member, and then one for each change, until Ctrl-C; with --json each line is an object.`,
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
	cmd.Flags().BoolVar(&watch, "watch", false, "go on, and print each change")
	cmd.Flags().StringVar(&node, "node", "", "as this balancer sees them (default the one that answers)")
	completeFlag(cmd, "node", peerNames)
	return cmd
}
