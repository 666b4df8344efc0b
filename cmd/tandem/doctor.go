package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/color"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
)

// defaultConfig is the path of the configuration in packages and in the unit.
const defaultConfig = "/etc/tandem/tandem.toml"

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
  - other VRRP routers on the network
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

With --docker it only shows what 'tandem agent --docker' would announce, and why it would
leave other containers out.`,
		Example: `  sudo tandem doctor
  sudo tandem doctor --vip 192.168.42.42 --join 192.168.42.12
  sudo tandem doctor --docker
  sudo tandem doctor --json | jq '.[] | select(.level == "error")'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if docker != "" {
				return doctorOfDocker(cmd, docker, flags.Advertise, opts.json)
			}
			cfg, err := doctorConfig(file, flags, cluster)
			if err != nil {
				return err
			}
			running, err := runningBalancer(cmd.Context(), cmp.Or(opts.socket, cfg.Control.Socket))
			if err != nil {
				return err
			}
			want := doctorInput(cmd.Context(), cfg)
			if running != nil && len(want.VIPs) == 0 { // the balancer was started with flags only
				running.Complete(&want)
			}
			want.BareChecks = bareChecks(cfg, running)
			found := doctor.Check(doctor.Collect(cmd.Context(), want, running, listen))
			if opts.json {
				err = printJSON(cmd.OutOrStdout(), found)
			} else {
				err = printFindings(cmd.OutOrStdout(), found, running != nil)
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
	if _, err := os.Stat(defaultConfig); err == nil && file == "" && len(flags.VIPs) == 0 {
		if err := noneSet(cluster, defaultConfig, "give --vip, too, to do without the file"); err != nil {
			return nil, err
		}
		file = defaultConfig
	}
	flags.Pool = cmp.Or(flags.Pool, "web")
	return loadConfig(file, flags, cluster)
}

// doctorInput translates the configuration for package doctor.
func doctorInput(ctx context.Context, c *config.Config) doctor.Wanted {
	w := doctor.Wanted{
		Node: c.Node.Name, Misnamed: c.Misnamed(), Interface: c.Node.Interface, GossipPort: c.Cluster.Gossip.Port(), AdvertPort: c.Cluster.AdvertPort, StatusPort: c.Control.Status.Port(),
	}
	w.Voters = len(c.Cluster.Voters) > 0
	for i, v := range c.VIPs {
		w.VIPs = append(w.VIPs, v.Address)
		if v.Interface == "" && v.Hook == nil && slices.ContainsFunc(c.VIPs[:i], func(first config.VIP) bool { return first.Group == v.Group }) {
			w.Following = append(w.Following, v.Address)
		}
		w.Interface, w.Hook = cmp.Or(v.Interface, w.Interface), w.Hook || v.Hook != nil
	}
	for _, f := range c.Frontends {
		if f.Connects() { // other frontends use other kinds of ports
			w.Frontends = append(w.Frontends, f.Addr())
		}
	}
	own := ownAddrs()
	ctx, cancel := context.WithTimeout(ctx, namesTime)
	defer cancel()
	for _, seed := range c.Cluster.Join {
		host, _, err := net.SplitHostPort(seed)
		if err != nil {
			host = seed
		}
		addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // also accepts an address
		if err != nil {
			w.NoAddress = append(w.NoAddress, host)
		}
		if addr := peerOf(addrs, append(own, w.VIPs...)); addr.IsValid() && !slices.Contains(w.Peers, addr) {
			w.Peers = append(w.Peers, addr)
		}
	}
	return w
}

// peerOf returns one address of a seed, since each balancer is tried only once: an IPv4 address if there is one. It is
// invalid if the seed is this host, whose name often leads to 127.0.1.1.
func peerOf(addrs, own []netip.Addr) (peer netip.Addr) {
	for _, a := range addrs {
		a = a.Unmap()
		if a.IsLoopback() || slices.Contains(own, a) {
			return netip.Addr{}
		}
		if !peer.IsValid() || a.Is4() && !peer.Is4() {
			peer = a
		}
	}
	return peer
}

// namesTime limits the lookup of all seeds' addresses.
const namesTime = 3 * time.Second

func ownAddrs() (all []netip.Addr) {
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			all = append(all, p.Addr())
		}
	}
	return all
}

// runningBalancer asks the balancer on this host; nil: there is none.
func runningBalancer(ctx context.Context, socket string) (*doctor.Running, error) {
	client := api.NewClient(socket)
	c, err := client.Cluster(ctx)
	v, _ := c.Find(c.Node)
	if err == nil && v.Status == nil {
		err = fmt.Errorf("the balancer on %s reported no status", socket)
	}
	switch {
	case errors.Is(err, os.ErrPermission):
		return nil, err
	case errors.Is(err, api.ErrUnreachable):
		return nil, nil
	case err != nil:
		return nil, err
	}
	r, s := &doctor.Running{Cluster: c}, v.Status
	if s.Encrypted {
		r.KeysDiffer = keysDiffer(ctx, client, s.Node)
	}
	return r, nil
}

// keysDiffer returns the members with other gossip keys than this node.
func keysDiffer(ctx context.Context, client *api.Client, own string) (names []string) {
	k, err := client.Keys(ctx, api.KeyCommand{Do: "list"})
	if err != nil {
		return nil
	}
	var mine []string
	for _, h := range k.Holders {
		if h.Name == own {
			mine = h.Keys
		}
	}
	for _, h := range k.Holders {
		if h.Error == "" && !slices.Equal(h.Keys, mine) {
			names = append(names, h.Name)
		}
	}
	return names
}

func printFindings(w io.Writer, found []doctor.Finding, running bool) error {
	fmt.Fprintln(w, either(running, "A balancer runs on this host.", "No balancer runs on this host."))
	return listFindings(w, found)
}

func listFindings(w io.Writer, found []doctor.Finding) error {
	ink := color.To(w)
	levels := map[string]alarm{doctor.Error: broken, doctor.Warning: warn, doctor.Good: good}
	counts := map[string]int{}
	for _, f := range found {
		counts[f.Level]++
		fmt.Fprintf(w, "\n%s  %s  [%s]\n", alarmed(ink, levels[f.Level], fmt.Sprintf("%-7s", f.Level)), f.What, ink.Dim(f.ID))
		if f.Why != "" {
			fmt.Fprintf(w, "         why: %s\n", f.Why)
		}
		if f.Fix != "" {
			fmt.Fprintf(w, "         fix: %s\n", f.Fix)
		}
	}
	_, err := fmt.Fprintf(w, "\n%s, %s, %s, %d good\n", plural.Count(counts[doctor.Error], "error"), plural.Count(counts[doctor.Warning], "warning"), plural.Count(counts[doctor.Note], "note"), counts[doctor.Good])
	return err
}

// defaultDocker is the path of the engine's socket in Docker's packages.
const defaultDocker = "/run/docker.sock"

// dockerFlag adds --docker. Without a value it means the default socket.
func dockerFlag(f *pflag.FlagSet, socket *string, usage string) {
	f.StringVar(socket, "docker", "", usage+"; another socket is --docker=PATH")
	f.Lookup("docker").NoOptDefVal = defaultDocker
}

// doctorOfDocker prints its findings, and returns the same errors as 'tandem doctor'.
func doctorOfDocker(cmd *cobra.Command, socket, advertise string, asJSON bool) error {
	found := dockerFindings(cmd.Context(), socket, advertise)
	var err error
	if asJSON {
		err = printJSON(cmd.OutOrStdout(), found)
	} else {
		err = listFindings(cmd.OutOrStdout(), found)
	}
	if err == nil && doctor.Worst(found) == doctor.Error {
		err = &exitError{code: exitFailed}
	}
	return err
}
