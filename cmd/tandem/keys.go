package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/setup"
)

func newKeys() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "keys",
		Short:   "list and rotate the cluster's gossip keys",
		GroupID: groupSetup,
		Long: `Rotate the gossip key without downtime. Run these steps on any balancer:

  tandem keygen new.key         create a key
  tandem keys add new.key       accept it on all members
  tandem keys use FINGERPRINT   encrypt with it
  tandem keys remove OLD        stop accepting the old key

Before the last step, replace the old key in the gossip key file on every host, including
offline ones. Keep the line that starts with "balancer". After the last step, run
'tandem apply', or 'tandem reload' on every balancer. Tandem refuses any step that would cut
off a running member.

Balancers and agents with a state directory remember the new keys after a restart.
Other members (KEPT is "no" in 'tandem keys list') read their key file again. A key file that
has changed since the last of these steps takes precedence.`,
		Example: "  tandem keys list\n  tandem keys add new.key",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return usage("say what to do: list, add, use or remove") },
	}
	list := keysCommand("list", "show which keys each member has", cobra.NoArgs,
		func([]string) ([]api.KeyCommand, error) { return []api.KeyCommand{{Do: "list"}}, nil })
	add := keysCommand("add FILE", "add the keys in a file to every member", cobra.ExactArgs(1), func(args []string) ([]api.KeyCommand, error) {
		keys, err := config.ReadKeys("FILE", args[0])
		var commands []api.KeyCommand
		for _, k := range keys {
			commands = append(commands, api.KeyCommand{Do: "add", Key: k})
		}
		return commands, err
	})
	named := func(do string) func([]string) ([]api.KeyCommand, error) {
		return func(args []string) ([]api.KeyCommand, error) {
			return []api.KeyCommand{{Do: do, Fingerprint: args[0]}}, nil
		}
	}
	cmd.AddCommand(list, add,
		keysCommand("use FINGERPRINT", "switch every member to a key that you have added", cobra.ExactArgs(1), named("use")),
		keysCommand("remove FINGERPRINT", "remove a key from every member", cobra.ExactArgs(1), named("remove")))
	return cmd
}

// keysCommand creates a subcommand that sends key commands and prints the result of the last one.
func keysCommand(use, short string, args cobra.PositionalArgs, commands func([]string) ([]api.KeyCommand, error)) *cobra.Command {
	var opts clientFlags
	cmd := &cobra.Command{
		Use: use, Short: short, Args: args,
		Long:    strings.ToUpper(short[:1]) + short[1:] + ". The output lists keys by fingerprint.\nSee 'tandem keys --help' for the steps of a key rotation.",
		Example: "  tandem keys " + strings.NewReplacer("FILE", "new.key", "FINGERPRINT", "0b6c5a8d1e2f3a4b").Replace(use),
		RunE: func(cmd *cobra.Command, args []string) error {
			list, err := commands(args)
			if err != nil {
				return err
			}
			var k api.Keys
			var added []string
			for _, o := range list {
				if k, err = api.NewClient(opts.socket).Keys(cmd.Context(), o); err != nil {
					return err
				}
				if k.Added != "" {
					added = append(added, k.Added)
				}
				if k.Error != "" {
					break
				}
			}
			if opts.json {
				err = display.JSON(cmd.OutOrStdout(), k)
			} else {
				err = display.Keys(cmd.OutOrStdout(), k, added)
			}
			if err == nil && k.Error != "" {
				err = errors.New(k.Error)
			}
			return err
		},
	}
	opts.add(cmd)
	return cmd
}

func newKeygen() *cobra.Command {
	var (
		asJSON bool
		public string

		witness, balancerKeyFile string
	)
	cmd := &cobra.Command{
		Use:     "keygen [FILE…]",
		Short:   "generate keys",
		GroupID: groupSetup,
		Long: `Write a new key to each FILE, readable only by its owner. Existing keys are not overwritten.
Without FILE, create both cluster keys in the current directory:

  gossip.key    encrypts gossip; copy it to every balancer and agent
  balancer.key  authorizes moving the VIP; copy it only to the balancers

For 'tandem logs' to work, the gossip key file must also contain the public half of the
balancer key. keygen adds it if both files are in one directory, with "gossip" and "balancer"
in their names. Otherwise, append the output of --public yourself.

--witness derives a witness's key from the balancer key, and writes it to FILE or witness.key.
Copy it only to that witness.`,
		Example: `  tandem keygen
  tandem keygen new-gossip.key
  tandem keygen --public balancer.key >> gossip.key
  tandem keygen --witness witness --balancer-key-file /etc/tandem/balancer.key`,
		RunE: func(cmd *cobra.Command, args []string) error {
			w := cmd.OutOrStdout()
			if cmd.Flags().Changed("witness") {
				return makeWitnessKey(w, witness, balancerKeyFile, args, asJSON)
			}
			if public != "" {
				if len(args) > 0 {
					return usage("--public prints a line and makes no file; leave %q out", args)
				}
				return printPublic(w, public, asJSON)
			}
			notes, err := setup.MakeKeys(args)
			for _, n := range notes {
				fmt.Fprintln(cmd.ErrOrStderr(), n)
			}
			if err != nil {
				return err
			}
			if len(args) == 0 {
				args = []string{"gossip.key", "balancer.key"}
			}
			if asJSON {
				return display.JSON(w, map[string][]string{"files": args})
			}
			for _, path := range args {
				fmt.Fprintln(w, path)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	cmd.Flags().StringVar(&public, "public", "", "only print the public half of each key in this balancer key file")
	cmd.Flags().StringVar(&witness, "witness", "", "generate a key for the witness with this name")
	cmd.Flags().StringVar(&balancerKeyFile, "balancer-key-file", "balancer.key", "with --witness: file with the balancer key")
	cmd.MarkFlagsMutuallyExclusive("witness", "public")
	return cmd
}

func printPublic(w io.Writer, path string, asJSON bool) error {
	keys, err := config.ReadKeys("--public", path)
	if err != nil {
		return err
	}
	if text, err := os.ReadFile(path); err == nil && setup.IsGossipKey(path, text) {
		return fmt.Errorf("%s is a gossip key, which has no public line; name the balancer key: tandem keygen --public balancer.key", path)
	}
	var lines []string
	for _, key := range keys {
		lines = append(lines, config.PublicLine(key))
	}
	if asJSON {
		return display.JSON(w, map[string]any{"line": lines[0], "lines": lines})
	}
	_, err = fmt.Fprintln(w, strings.Join(lines, "\n"))
	return err
}
