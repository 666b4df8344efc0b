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
		Long: `Check this host and its network before you start a balancer, or while it runs. Each finding
says what is there, why it matters and what to do. It checks:

  - rights, kernel, limits, clocks and ports that are taken
  - the interface and subnet of the VIPs, and which hosts answer for them
  - other VRRP routers on the network, and whether [[vrrp]] matches them
  - whether the other balancers answer, hear this one, and get large packets
  - keys and configurations that differ
  - what 'tandem status' reports as trouble, such as voters and backends that are missing
  - MySQL servers whose check only connects

Nothing is changed. It sends an ARP probe for each VIP, and connects to the other balancers
and pings them. It connects to backends of TCP services, and tries to log in to those that
greet like MySQL. The VIPs and balancers are those of the configuration, or of the flags, which
are the same as for 'tandem lb'.

The exit code is 0 if there is no error; warnings do not count. Run it as root: otherwise it
cannot check everything, and says so.

On a host that is set up only for an agent, it checks the apps of agent.toml instead.
With --docker it only shows what 'tandem agent --docker' would announce, and why it would
leave other containers out.`,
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
	dockerFlag(f, &docker, "look at this host's containers instead")
	f.DurationVar(&listen, "wire", 3*time.Second, "how long to listen on the wire")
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
	f.StringVar(socket, "docker", "", usage+"; another socket is --docker=PATH")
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
