package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/mdlayher/sdnotify"
	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/agent/witness"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/setup"
)

func newWitness() *cobra.Command {
	var keyFile, listen string
	cmd := &cobra.Command{
		Use:     "witness --key-file FILE [flags]",
		Short:   `run a third voter for a pair with policy "safety"`,
		GroupID: groupRun,
		Long: `Run a witness. With policy = "safety", a balancer needs a majority of votes to hold the VIP,
so a pair needs a third voter. A witness needs no privileges, stores nothing, and can be in
another subnet. It starts voting after 2 s.

Add its name and address to cluster.voters, and create its key on a balancer with
'tandem keygen --witness NAME'. That key can only vote. An agent can also be a witness: see
[witness] in its configuration.`,
		Example: "  tandem witness --key-file /etc/tandem/witness.key",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if keyFile == "" {
				return usage("--key-file is required; make the file on a balancer: tandem keygen --witness NAME")
			}
			cfg, err := config.LoadWitness(keyFile, listen)
			if err != nil {
				return &exitError{exitUsage, err}
			}
			runtime.GOMAXPROCS(1) // as for an agent
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			log := newLog("witness", slog.LevelInfo)
			w, err := witness.Open(cfg.Listen, cfg.Keys, log)
			if err != nil {
				return err
			}
			systemdNotifier(log)(sdnotify.Ready)
			w.Run(ctx)
			return nil
		},
	}
	cmd.Flags().StringVar(&keyFile, "key-file", "", "file with this witness's key")
	cmd.Flags().StringVar(&listen, "listen", fmt.Sprint(":", config.WitnessPort), "UDP address and port for the balancers' requests")
	return cmd
}

// startWitness lets an agent vote until ctx ends, if its configuration says so.
func startWitness(ctx context.Context, cfg config.Witness, log *slog.Logger) error {
	if cfg.Keys == nil {
		return nil
	}
	w, err := witness.Open(cfg.Listen, cfg.Keys, log)
	if err == nil {
		go w.Run(ctx)
	}
	return err
}

// makeWitnessKey makes the key of the witness with this name, in the file that args names or in witness.key.
func makeWitnessKey(w io.Writer, name, balancerKeyFile string, args []string, asJSON bool) error {
	path := "witness.key"
	switch {
	case len(args) > 1:
		return usage("--witness makes one file; leave %q out", args[1:])
	case len(args) == 1:
		path = args[0]
	}
	if text, err := os.ReadFile(balancerKeyFile); err != nil {
		return fmt.Errorf("a witness's key is made from the balancer key: %w; name that file with --balancer-key-file", err)
	} else if setup.HoldsPublic(text) {
		return fmt.Errorf("%s is a gossip key; name the balancer key with --balancer-key-file", balancerKeyFile)
	}
	keys, err := config.ReadKeys("--balancer-key-file", balancerKeyFile)
	if err != nil {
		return err
	}
	if err := config.WriteWitnessKey(path, name, keys); err != nil {
		return err
	}
	if asJSON {
		return display.JSON(w, map[string][]string{"files": {path}})
	}
	_, err = fmt.Fprintln(w, path)
	return err
}
