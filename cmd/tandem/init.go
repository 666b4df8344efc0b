package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/tools/setup"
)

func newInit() *cobra.Command {
	var (
		s              setup.Setup
		join, inviting bool
	)
	cmd := &cobra.Command{
		Use:     "init",
		Short:   "set up a pair of balancers: configuration, keys, and the second machine",
		GroupID: groupSetup,
		Args:    cobra.NoArgs,
		Long: `Write a small configuration for this network, and both keys. The VIP is a free address of
the subnet, which is checked on the wire; --vip names another. Keep your DHCP server from
giving it to others.

Then init prints a command for the second machine, and waits for it. With the token in that
command the second machine gets the same files. The token works once, and only while init
waits. 'tandem init --invite' prints another one, also for a third machine.

The second machine also gets the certificates and pages that the configuration names. A
configuration that exists is not overwritten, unless it has only comments, as the package's
has. If systemd lacks the unit or its users, they are installed. Nothing is started.

With --app-port the invited machine has an app. It gets only the gossip key, and an
agent.toml that announces this port.`,
		Example: `  sudo tandem init
  echo TOKEN | sudo tandem init --join
  sudo tandem init --invite
  sudo tandem init --invite --app-port 3000`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("app-port") && (s.AppPort == 0 || !join && !inviting) {
				return usage("--app-port needs a port from 1 to 65535, and --invite on a balancer or --join on the app's machine")
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			s.Out, s.UnitDir = cmd.OutOrStdout(), filepath.Dir(defaultConfig)
			s.Apply = func(ctx context.Context, socket, file string) error { return applyInvitation(ctx, s.Out, socket, file) }
			var err error
			if join {
				err = s.Join(ctx, cmd.InOrStdin())
			} else if !inviting {
				err = s.Write(ctx)
			}
			if !join && err == nil {
				err = s.Invite(ctx)
			}
			if errors.As(err, new(setup.UsageError)) {
				return &exitError{exitUsage, err}
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&s.Dir, "dir", "/etc/tandem", "directory of the configuration and the keys")
	f.StringVar(&s.VIP, "vip", "", "address that clients use (default a free one of the subnet)")
	f.StringVar(&s.Interface, "interface", "", "interface of the clients' network (default the one of --vip, or of the default route)")
	f.StringVar(&s.Pool, "pool", "web", "pool that the apps join")
	f.BoolVar(&join, "join", false, "get the files from the first machine; the token is read from standard input")
	f.BoolVar(&inviting, "invite", false, "write no new configuration, and wait for a further machine")
	f.Uint16Var(&s.AppPort, "app-port", 0, "with --invite or --join: the new machine is no balancer, but has an app on this port")
	f.DurationVar(&s.Wait, "wait", 15*time.Minute, "how long to wait for the second machine; 0: not at all")
	f.Uint16Var(&s.Port, "port", 7946, "TCP port on which to wait; 7948 if that is taken, or else a free one")
	cmd.MarkFlagsMutuallyExclusive("join", "invite")
	return cmd
}

// applyInvitation makes the file, which now names a new balancer, the configuration of those that run.
func applyInvitation(ctx context.Context, out io.Writer, socket, file string) error {
	a := applying{clientFlags: clientFlags{socket: socket}, out: out, order: rollout.Order{Note: "init --invite"}}
	return a.coordinate(ctx, true, func(client *apply.Client, c *rollout.Coordinator) (rollout.Result, error) {
		if home := config.Resolve(file, filepath.Base(file)); client.File != home {
			return rollout.Result{}, fmt.Errorf("the balancer on this host uses %s, not %s", client.File, home)
		}
		return a.file(c, client.File, client.File)
	})
}
