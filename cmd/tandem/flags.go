package main

import (
	"context"
	"io"
	"os/signal"
	"syscall"

	"github.com/tandem-lb/tandem/internal/admin/api"

	"github.com/spf13/cobra"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

// clientFlags are shared by the commands that print what a balancer knows.
type clientFlags struct {
	socket string
	json   bool
}

func (l *clientFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&l.socket, "socket", api.DefaultSocket, "control socket of the balancer")
	cmd.Flags().BoolVar(&l.json, "json", false, "print JSON")
}

// nodeFlag adds a flag that selects one balancer's view instead of all.
func nodeFlag(cmd *cobra.Command, node *string) {
	cmd.Flags().StringVar(node, "node", "", "show only the view of this balancer (default all)")
	completeFlag(cmd, "node", peerNames)
}

// watchFlag shows something once, or repeatedly with --watch.
type watchFlag struct{ watch bool }

func (a *watchFlag) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&a.watch, "watch", false, "refresh every second; with --json, print one object per line")
}

// run calls show once, or repeatedly until Ctrl-C or SIGTERM, which is not an error.
func (a *watchFlag) run(cmd *cobra.Command, asJSON bool, show func(ctx context.Context, w io.Writer) error) error {
	out := cmd.OutOrStdout()
	if !a.watch {
		return show(cmd.Context(), out)
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	return display.Watch(ctx, out, asJSON, show)
}
