package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reload"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

func newLB() *cobra.Command {
	var (
		file  string
		flags config.Flags
	)
	cluster := clusterFlags(&flags)
	cluster.StringVar(&flags.Socket, "socket", "", "control socket (default /run/tandem/control.sock)")
	cmd := &cobra.Command{
		Use:     "lb",
		Short:   "run a balancer",
		GroupID: groupRun,
		Args:    cobra.NoArgs,
		Long: `Run a balancer in the foreground, logging to standard error.

Configure it with either a file or flags. The default file is ` + defaultConfig + `. Only --name,
--interface, --priority, --advertise and --log-level can be combined with a file.

  SIGTERM  hands over the VIP, drains for up to drain_time, and exits
  SIGHUP   reloads the configuration
  SIGUSR1  reopens the access log

The balancer exits without draining on a second SIGTERM, or if no peer can take over.`,
		Example: `  tandem lb --vip 192.168.42.42 --join 192.168.42.11,192.168.42.12 --listen :80 --pool web
  tandem lb --config /etc/tandem/tandem.toml`,
		RunE: func(*cobra.Command, []string) error {
			if file == "" && !anySet(cluster) && textfile.MayHaveSettings(defaultConfig) {
				file = defaultConfig
			}
			if file != "" { // first, since it may start this program again, and a large file should be read only once
				if err := dropPrivileges(); err != nil {
					return err
				}
			}
			cfg, err := loadConfig(file, flags, cluster)
			if err != nil {
				return err
			}
			return runLB(cfg, file, flags.Overrides)
		},
	}
	f := cmd.Flags()
	f.StringVarP(&file, "config", "c", "", "configuration file, the same on every balancer")
	nodeFlags(f, &flags.Overrides)
	f.AddFlagSet(cluster)
	return cmd
}

// clusterFlags returns the flags that replace a file.
func clusterFlags(flags *config.Flags) *pflag.FlagSet {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.StringSliceVar(&flags.VIPs, "vip", nil, "virtual IP address")
	f.StringSliceVar(&flags.Join, "join", nil, "balancers to join: addresses or names")
	f.StringSliceVar(&flags.Listen, "listen", nil, "where the proxy listens (default :80)")
	f.StringVar(&flags.Pool, "pool", "", "pool that serves the requests")
	f.StringSliceVar(&flags.Backends, "backend", nil, "static backends, as address:port")
	f.StringVar(&flags.Check, "check", "", `how apps are checked: "tcp" or the path of an HTTP check (default tcp)`)
	f.StringVar(&flags.Gossip, "gossip", "", "address:port of gossip (default all addresses, 7946)")
	f.StringVar(&flags.GossipKeyFile, "gossip-key-file", "", "file with the key that encrypts gossip")
	f.StringVar(&flags.BalancerKeyFile, "balancer-key-file", "", "file with the key that signs messages between balancers")
	f.StringVar(&flags.AdvertPort, "advert-port", "", "UDP port of adverts (default 7947)")
	f.StringVar(&flags.AdvertInterval, "advert-interval", "", "time between adverts, 5ms to 10s (default 20ms)")
	f.StringVar(&flags.StateDir, "state", "", "state directory for members, gossip keys and the timeline (default $STATE_DIRECTORY or /var/lib/tandem)")
	f.StringVar(&flags.Status, "status", "", `address:port of the status page and metrics, or "off" (default all addresses, 1936)`)
	return f
}

// nodeFlags adds the flags that may be used with a file.
func nodeFlags(f *pflag.FlagSet, o *config.Overrides) {
	f.StringVar(&o.Name, "name", "", "this node's name (default the host name)")
	f.StringVar(&o.Interface, "interface", "", "interface of the VIP (default: the one with its subnet)")
	f.StringVar(&o.Priority, "priority", "", "1 to 254; higher is preferred (default 100)")
	f.StringVar(&o.Advertise, "advertise", "", "address that the others use for this node (default: detected)")
	f.StringVar(&o.LogLevel, "log-level", "", "debug, info, warn or error (default info)")
}

// loadConfig reads either the file or the flags of the cluster, never a mixture of both.
func loadConfig(file string, flags config.Flags, cluster *pflag.FlagSet) (*config.Config, error) {
	if file == "" {
		cfg, err := config.FromFlags(flags)
		if err != nil {
			return nil, &exitError{exitUsage, err}
		}
		return cfg, nil
	}
	if err := noneSet(cluster, file, "leave --config out"); err != nil {
		return nil, err
	}
	view := accepted.Saved
	if os.Getenv(restartedVariable) != "" {
		view = accepted.Only
		os.Unsetenv(restartedVariable)
	}
	return config.LoadForStart(file, view, flags.Overrides)
}

// restartedVariable is set when a balancer starts itself again. No operator has asked for the draft then.
const restartedVariable = "TANDEM_RESTARTED"

func anySet(flags *pflag.FlagSet) (set bool) {
	flags.VisitAll(func(f *pflag.Flag) { set = set || f.Changed })
	return set
}

// defaultFile returns the file that 'tandem init' has written on this machine, and whether it is an agent's.
func defaultFile(onlyAgent bool) (file string, isAgents bool, err error) {
	switch {
	case onlyAgent:
		return defaultAgentConfig, true, nil
	case textfile.MayHaveSettings(defaultConfig):
		return defaultConfig, false, nil
	case textfile.MayHaveSettings(defaultAgentConfig):
		return defaultAgentConfig, true, nil
	}
	return "", false, usage("there are no settings in %s: name a file, or let 'tandem init' write that one", defaultConfig)
}

// noneSet returns an error if one of these flags was given beside a file. otherwise says how to do without the file.
func noneSet(cluster *pflag.FlagSet, file, otherwise string) (err error) {
	cluster.VisitAll(func(f *pflag.Flag) {
		if f.Changed && err == nil {
			err = usage("--%s cannot be used together with %s: set it in that file, or %s", f.Name, file, otherwise)
		}
	})
	return err
}

func newCheck() *cobra.Command {
	var agents bool
	cmd := &cobra.Command{
		Use:     "check [FILE]",
		Short:   "validate a configuration file",
		GroupID: groupSetup,
		Args:    cobra.MaximumNArgs(1),
		Long: `Report up to 1000 errors in a configuration file and its site files, with lines and suggested
fixes. As root, also check that the balancer's user can read the keys and certificates. The
default is the file that 'tandem init' wrote on this host.`,
		Example: "  tandem check\n  tandem check /etc/tandem/tandem.toml\n  tandem check --agent /etc/tandem/agent.toml",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				file, isAgents, err := defaultFile(agents)
				if err != nil {
					return err
				}
				args, agents = []string{file}, isAgents
			}
			ink := color.To(cmd.OutOrStdout())
			if agents {
				a, err := config.CheckAgent(args[0])
				if err != nil {
					return err
				}
				for _, w := range a.Warnings {
					fmt.Fprintf(cmd.OutOrStdout(), "%s %v\n", ink.Yellow("warning:"), w)
				}
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s is %s: %s, %s\n", args[0], ink.Green("good"), plural.Count(len(a.Apps), "app"), plural.Count(len(a.Processes), "process"))
				return err
			}
			cfg, err := loadAsBalancer(args[0])
			if err == nil {
				err = cfg.Slips() // a balancer would start with them, since this version is stored
			}
			if err != nil {
				return err
			}
			if err := reload.CheckSegments(args[0], cfg); err != nil {
				return err
			}
			for _, w := range cfg.Warnings {
				fmt.Fprintf(cmd.OutOrStdout(), "%s %v\n", ink.Yellow("warning:"), w)
			}
			for _, note := range cfg.Notes() {
				fmt.Fprintln(cmd.OutOrStdout(), "note:", note)
			}
			parts := []string{
				plural.Count(len(cfg.VIPs), "VIP"), plural.Count(len(cfg.Frontends), "frontend"),
				plural.Count(len(cfg.Pools), "pool"),
			}
			if n := len(cfg.SiteFiles()); n > 0 {
				parts = append(parts, plural.Count(n, "site"))
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s is %s: %s\n",
				args[0], ink.Green("good"), strings.Join(parts, ", "))
			return err
		},
	}
	cmd.Flags().BoolVar(&agents, "agent", false, "validate an agent's configuration")
	return cmd
}
