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
		Short:   "show and rotate the gossip keys of the whole cluster",
		GroupID: groupSetup,
		Long: `Replace the gossip key while the cluster runs. You can ask any balancer; it passes each step
on to all members. The steps are always the same:

  tandem keygen new.key         make a new key
  tandem keys add new.key       every member accepts it, beside the old one
  tandem keys use FINGERPRINT   every member encrypts with it
  tandem keys remove OLD        no member accepts the old one any more

A step that would cut a member off is refused, and names that member. Members that are away
during the change cannot come back with the old key: before the last step, put the new key in
place of the old one in the gossip key file of every machine. Keep its line that begins with
"balancer". After the last step run 'tandem apply', or 'tandem reload' on every balancer.
Keys are named by their fingerprints and never shown.

After a restart a balancer with state_dir, and an agent with --keyring, still use the new
keys. Others (KEPT is "no") read their key file again. If that file has changed since the
last start, it always wins.`,
		Example: "  tandem keys list\n  tandem keys add new.key",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return usage("say what to do: list, add, use or remove") },
	}
	list := keysCommand("list", "show which keys each member has", cobra.NoArgs,
		func([]string) ([]api.KeyCommand, error) { return []api.KeyCommand{{Do: "list"}}, nil })
	add := keysCommand("add FILE", "make every member accept the keys in a file, too", cobra.ExactArgs(1), func(args []string) ([]api.KeyCommand, error) {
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
		keysCommand("use FINGERPRINT", "make every member encrypt with a key that all have", cobra.ExactArgs(1), named("use")),
		keysCommand("remove FINGERPRINT", "make every member reject a key", cobra.ExactArgs(1), named("remove")))
	return cmd
}

// keysCommand creates a subcommand that sends key commands and prints the result of the last one.
func keysCommand(use, short string, args cobra.PositionalArgs, commands func([]string) ([]api.KeyCommand, error)) *cobra.Command {
	var opts clientFlags
	cmd := &cobra.Command{
		Use: use, Short: short, Args: args,
		Long:    "One of the steps that 'tandem keys --help' explains: " + short + ".\nPrint which keys each member has afterwards.",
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
		Short:   "make keys",
		GroupID: groupSetup,
		Long: `Make a key in each FILE, which only its owner can read. Existing files stay as they are.
Without FILE, make both keys of a cluster in the current directory:

  gossip.key    encrypts gossip: copy it to every balancer and every agent
  balancer.key  authorizes moving the VIP: copy it only to the balancers

'tandem lb' takes them as gossip_key_file and balancer_key_file, or with
--gossip-key-file and --balancer-key-file. 'tandem keys' replaces the gossip key while the
cluster runs.

An agent shows its log only to balancers. It knows them by the public half of the balancer key:
a line in the gossip key file that begins with "balancer". keygen adds that line if both files
are in one directory and have "gossip" and "balancer" in their names. Otherwise --public prints
it, and you add it to the gossip key file.

--witness makes the key of a voter of policy "safety" from the balancer key, in FILE or in
witness.key. Copy it only to that witness.`,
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
	cmd.Flags().StringVar(&public, "public", "", "print the public line of each key in this balancer key file, and make nothing")
	cmd.Flags().StringVar(&witness, "witness", "", "make the key of the witness that has this name among the voters")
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
