package main

import (
	"cmp"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
	"github.com/tandem-lb/tandem/internal/tools/doctor/collect"
)

// The paths of the configurations in the packages and in the units.
const (
	defaultConfig      = "/etc/tandem/tandem.toml"
	defaultAgentConfig = "/etc/tandem/agent.toml"
)

func newDoctor() *cobra.Command {
	var (
		opts   clientFlags
		file   string
		flags  config.Flags
		listen time.Duration
		docker string
	)
	cluster := clusterFlags(&flags)
	cmd := &cobra.Command{
		Use:     "doctor",
		Short:   "check this host and its network for problems",
		GroupID: groupSetup,
		Args:    cobra.NoArgs,
		Long: `Check this host and its network, and suggest a fix for each problem. Run it as root, whether
or not a balancer is running. It checks:

  - privileges, kernel features, limits, clocks and port conflicts
  - each VIP's interface and subnet, and which hosts answer for it
  - other VRRP routers, and whether [[vrrp]] matches them
  - connectivity and MTU between the balancers
  - mismatched keys and configurations
  - problems that 'tandem status' reports
  - MySQL servers that have only a TCP health check

It changes nothing, but it sends ARP probes, contacts the other balancers and TCP backends,
and tries to log in to MySQL servers. It reads the configuration file, or the same flags as
'tandem lb'. It fails if it finds an error, such as a site that serves nobody, but not for
warnings alone.

On an app server, it checks the apps in agent.toml instead. With --docker, it shows which
containers an agent would register, and why it would skip the others.`,
		Example: `  sudo tandem doctor
  sudo tandem doctor --vip 192.168.42.42 --join 192.168.42.12
  sudo tandem doctor --docker
  sudo tandem doctor --json | jq '.[] | select(.level == "error")'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if docker != "" {
				return printFindings(cmd, collect.DockerFindings(cmd.Context(), docker, flags.Advertise), opts.json)
			}
			cfg, err := doctorConfig(file, flags, cluster)
			if err != nil {
				return err
			}
			running, err := collect.Running(cmd.Context(), cmp.Or(opts.socket, cfg.Control.Socket))
			if err != nil {
				return err
			}
			balancer := running != nil || file != "" || len(flags.VIPs) > 0 || textfile.MayHaveSettings(defaultConfig)
			if !balancer && textfile.MayHaveSettings(defaultAgentConfig) {
				return doctorOfAgent(cmd, opts.json)
			}
			want := collect.Wanted(cmd.Context(), cfg)
			if running != nil && len(want.VIPs) == 0 { // the balancer was started with flags only
				running.Complete(&want)
				want.Routers = running.Routers()
			}
			if !balancer && !anySet(cluster) {
				want.Unwritten = defaultConfig
			}
			want.BareChecks = collect.BareChecks(cfg, running)
			found := doctor.Check(doctor.Collect(cmd.Context(), want, running, listen))
			if opts.json {
				err = display.JSON(cmd.OutOrStdout(), found)
			} else {
				err = display.HostFindings(cmd.OutOrStdout(), found, running != nil)
			}
			if err == nil && doctor.Worst(found) == doctor.Error {
				err = &exitError{code: exitFailed}
			}
			return err
		},
	}
	f := cmd.Flags()
	opts.add(cmd)
	f.Lookup("socket").DefValue, opts.socket = "", ""
	f.Lookup("socket").Usage = "control socket of the balancer (default the configuration's)"
	f.StringVarP(&file, "config", "c", "", "configuration file (default "+defaultConfig+", if it is there)")
	nodeFlags(f, &flags.Overrides)
	f.AddFlagSet(cluster)
	dockerFlag(f, &docker, "check this host's containers instead")
	f.DurationVar(&listen, "wire", 3*time.Second, "how long to listen for network traffic")
	return cmd
}

// doctorConfig reads the configuration that the balancer is started with.
func doctorConfig(file string, flags config.Flags, cluster *pflag.FlagSet) (*config.Config, error) {
	if textfile.MayHaveSettings(defaultConfig) && file == "" && len(flags.VIPs) == 0 {
		if err := noneSet(cluster, defaultConfig, "give --vip, too, to do without the file"); err != nil {
			return nil, err
		}
		file = defaultConfig
	}
	flags.Pool = cmp.Or(flags.Pool, "web")
	return loadConfig(file, flags, cluster)
}

// defaultDocker is the path of the engine's socket in Docker's packages.
const defaultDocker = "/run/docker.sock"

// dockerFlag adds --docker. Without a value it means the default socket.
func dockerFlag(f *pflag.FlagSet, socket *string, usage string) {
	f.StringVar(socket, "docker", "", usage+"; use --docker=PATH for another socket")
	f.Lookup("docker").NoOptDefVal = defaultDocker
}

func doctorOfAgent(cmd *cobra.Command, asJSON bool) error {
	cfg, err := config.CheckAgent(defaultAgentConfig)
	if err != nil {
		return err
	}
	return printFindings(cmd, collect.AgentFindings(cmd.Context(), cfg), asJSON)
}

// printFindings returns the same errors as 'tandem doctor' on a balancer.
func printFindings(cmd *cobra.Command, found []doctor.Finding, asJSON bool) error {
	var err error
	if asJSON {
		err = display.JSON(cmd.OutOrStdout(), found)
	} else {
		err = display.Findings(cmd.OutOrStdout(), found)
	}
	if err == nil && doctor.Worst(found) == doctor.Error {
		err = &exitError{code: exitFailed}
	}
	return err
}
