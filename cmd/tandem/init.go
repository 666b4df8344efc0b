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

	"github.com/tandem-lb/tandem/internal/admin/api"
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
		Short:   "set up a pair of balancers, or invite another host",
		GroupID: groupSetup,
		Args:    cobra.NoArgs,
		Long: `Create a configuration and keys, with a free address in this subnet as the VIP. Exclude that
address from your DHCP range.

init then prints a command to run on the second host, which copies the files there. The token
in that command works once, and only while init is waiting. Use --invite to get another token.
Add --app-port to invite an app server, which gets only the gossip key and an agent.toml.

init installs the systemd unit, its users and /usr/bin/tandem if they are missing. It starts
nothing, and never overwrites existing settings. For files that come from a backup,
--invite --wait 0 does only that.`,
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
			s.Socket = api.DefaultSocket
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
	f.StringVar(&s.VIP, "vip", "", "virtual IP address (default a free address in the subnet)")
	f.StringVar(&s.Interface, "interface", "", "client-facing interface (default chosen by --vip or the default route)")
	f.StringVar(&s.Pool, "pool", "web", "pool that the apps join")
	f.BoolVar(&join, "join", false, "get the files from the first machine; the token is read from standard input")
	f.BoolVar(&inviting, "invite", false, "invite another host to the existing cluster")
	f.Uint16Var(&s.AppPort, "app-port", 0, "with --invite or --join: set up an app server whose app uses this port")
	f.DurationVar(&s.Wait, "wait", 15*time.Minute, "how long to wait for the other host; 0 skips the invitation")
	f.Uint16Var(&s.Port, "port", 7946, "TCP port for the invitation; if it is in use, 7948 or any free port")
	cmd.MarkFlagsMutuallyExclusive("join", "invite")
	return cmd
}

// applyInvitation makes the file, which now names a new balancer, the configuration of those that run, unless it
// has other changes.
func applyInvitation(ctx context.Context, out io.Writer, socket, file string) error {
	a := applying{socket: socket, out: out, order: rollout.Order{Note: "init --invite"}}
	return a.coordinate(ctx, true, func(client *apply.Client, c *rollout.Coordinator) (rollout.Result, error) {
		if home := config.Absolute(file); client.File != home {
			return rollout.Result{}, fmt.Errorf("the balancer on this host uses %s, not %s", client.File, home)
		}
		own, err := client.Ledger()
		if err != nil {
			return rollout.Result{}, err
		}
		inEffect, err := c.Files(own.InEffect)
		if err != nil {
			return rollout.Result{}, err
		}
		if err := setup.CheckOnlyJoinDiffers(inEffect, client.File); err != nil {
			return rollout.Result{}, err
		}
		return a.file(c, client.File, client.File)
	})
}
