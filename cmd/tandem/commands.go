package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/shortname"
)

// completeTime limits how long a shell waits for names from the cluster.
var completeTime = 2 * time.Second

const backendHelp = `

BACKEND is a name or an address as in 'tandem status --verbose'. The host is enough (web1 for web1-3000)
if only one backend fits; write POOL/BACKEND if it is in two pools. It applies on all
balancers, also on those that join later, until you undo it; with a state directory also after
a restart. 'tandem status --verbose' shows who did it and when.`

func newDrain() *cobra.Command {
	return stateCommand("drain", "give a backend no new requests",
		"Give a backend no new requests, and let those under way finish. It is still checked.\n'tandem ready' undoes it."+presentNote)
}

const presentNote = "\nIn a pool with failback \"all\" or \"never\", the present server's sessions end when another one takes over."

func backendMaint() *cobra.Command {
	return stateCommand("maint", "take a backend, a pool, or this balancer (on, off) out of service",
		"Give a backend no new requests, let those under way finish, and stop checking it.\n'tandem ready' undoes it; the backend is checked before it gets requests again.\nWith a pool's name, all its clients get the page for 503. Write 'POOL/*' if a backend has that name too.\n'tandem maint on' and 'off' are about this balancer itself."+presentNote)
}

func newReady() *cobra.Command {
	return stateCommand("ready", "undo drain and maint of a backend, or maint of a pool",
		"Give a backend requests again as soon as it is up. A weight set by hand stays.")
}

func newDismiss() *cobra.Command {
	cmd := doneCommand(&cobra.Command{
		Use:     "dismiss APP|BALANCER…",
		Short:   "stop reporting an app or a balancer that will not return",
		GroupID: groupControl,
		Args:    cobra.MinimumNArgs(1),
		Long: `An app whose agent has vanished without leaving is trouble until it returns or is replaced.
Dismiss it if it is gone for good. This applies on all balancers. If the app does return, it
serves as before.

APP is a name or an address as in 'tandem backends', or a host (web1 for web1-3000). Write
POOL/APP for the app in one pool, and 'POOL/*' for all failed apps of a pool.

BALANCER is the name of one that has failed or was stopped. Take it out of cluster.join, too.
A voter is refused until it has left cluster.voters.`,
		Example: "  tandem dismiss web1-3000\n  tandem dismiss 'web/*'\n  tandem dismiss lb1",
	}, func(ctx context.Context, c *api.Client, args []string) (api.Done, error) {
		return eachBackend(args, func(name string) (api.Done, error) {
			return c.SetBackend(ctx, api.BackendCommand{Backend: name, Dismiss: true})
		})
	})
	cmd.ValidArgsFunction = func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return namesFromCluster(cmd, func(s status.Status) (names []string) {
			for _, a := range s.Failed {
				names = append(names, cobra.CompletionWithDesc(a.App, "failed, pool "+a.Pool))
			}
			for _, m := range s.Members {
				if m.Role == "balancer" && (m.State == status.MemberFailed || m.State == status.MemberLeft) {
					names = append(names, cobra.CompletionWithDesc(m.Name, string(m.State)+", balancer"))
				}
			}
			return names
		})
	}
	return cmd
}

// eachBackend runs a command for each name, until one fails.
func eachBackend(names []string, run func(name string) (api.Done, error)) (api.Done, error) {
	var did []string
	for _, name := range names {
		done, err := run(name)
		if err != nil {
			if len(did) > 0 {
				err = fmt.Errorf("%w (before that: %s)", err, strings.Join(did, "; "))
			}
			return api.Done{}, err
		}
		did = append(did, done.Message)
	}
	return api.Done{Message: strings.Join(did, "\n")}, nil
}

// stateCommand creates a command that sets a state of the named backends.
func stateCommand(state, short, long string) *cobra.Command {
	return backendCommand(&cobra.Command{
		Use:     state + " BACKEND…",
		Short:   short,
		Args:    cobra.MinimumNArgs(1),
		Long:    long + backendHelp,
		Example: fmt.Sprintf("  tandem %s web1\n  tandem %s web/10.0.0.21:3000", state, state),
	}, func(ctx context.Context, c *api.Client, args []string) (api.Done, error) {
		return eachBackend(args, func(typed string) (api.Done, error) {
			name, err := shortname.ResolveBackend(ctx, c, typed)
			if err != nil {
				return api.Done{}, err
			}
			return c.SetBackend(ctx, api.BackendCommand{Backend: name, State: state})
		})
	})
}

func newWeight() *cobra.Command {
	return backendCommand(&cobra.Command{
		Use:   "weight BACKEND WEIGHT|own",
		Short: "change a backend's share of the requests",
		Args: func(cmd *cobra.Command, args []string) error {
			if err := cobra.ExactArgs(2)(cmd, args); err != nil {
				return err
			}
			_, err := parseWeight(args[1])
			return err
		},
		Long:    "Set the weight of a backend, 1 to 256: its share of the requests beside the others, which\nhave 100 by default. \"own\" goes back to the weight that the backend itself announces." + backendHelp,
		Example: "  tandem weight web1 50\n  tandem weight web1 own",
	}, func(ctx context.Context, c *api.Client, args []string) (api.Done, error) {
		n, err := parseWeight(args[1])
		if err != nil {
			return api.Done{}, err
		}
		name, err := shortname.ResolveBackend(ctx, c, args[0])
		if err != nil {
			return api.Done{}, err
		}
		return c.SetBackend(ctx, api.BackendCommand{Backend: name, Weight: &n})
	})
}

func parseWeight(s string) (int, error) {
	if s == "own" {
		return 0, nil
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 || n > 256 {
		return 0, usage("weight %q: want 1 to 256, or own", s)
	}
	return n, nil
}

// backendCommand completes a command about backends.
func backendCommand(cmd *cobra.Command, command func(context.Context, *api.Client, []string) (api.Done, error)) *cobra.Command {
	cmd.GroupID = groupControl
	cmd = doneCommand(cmd, command)
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 && strings.HasPrefix(cmd.Use, "weight") {
			return []string{"own"}, cobra.ShellCompDirectiveNoFileComp
		}
		return namesFromCluster(cmd, backendNames)
	}
	return cmd
}

func backendNames(s status.Status) (names []string) {
	for _, p := range s.Pools {
		for _, b := range p.Backends {
			names = append(names, cobra.CompletionWithDesc(strings.TrimPrefix(b.ID, "static "), string(b.State)+", pool "+p.Name))
		}
	}
	return names
}

// namesFromCluster completes an argument with names from the balancer. Without a balancer there are no suggestions,
// which is not an error.
func namesFromCluster(cmd *cobra.Command, of func(status.Status) []string) ([]string, cobra.ShellCompDirective) {
	socket, err := cmd.Flags().GetString("socket")
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completeTime)
	defer cancel()
	s, err := api.NewClient(socket).Status(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return of(s), cobra.ShellCompDirectiveNoFileComp
}

// completeFlag completes the value of a flag with names from the balancer.
func completeFlag(cmd *cobra.Command, flag string, of func(status.Status) []string) {
	cmd.RegisterFlagCompletionFunc(flag, func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return namesFromCluster(cmd, of)
	})
}

func peerNames(s status.Status) (names []string) {
	for _, m := range s.Members {
		if m.Role == "balancer" {
			names = append(names, cobra.CompletionWithDesc(m.Name, string(m.State)))
		}
	}
	return names
}

// handoverTargets are the balancers, and the VRRP partner if one is configured.
func handoverTargets(s status.Status) []string {
	names := peerNames(s)
	if slices.ContainsFunc(s.Groups, func(g status.Group) bool { return len(g.VRRP) > 0 }) {
		names = append(names, cobra.CompletionWithDesc(status.VRRPTarget, "the VRRP partner"))
	}
	return names
}

func groupNames(s status.Status) (names []string) {
	for _, g := range s.Groups {
		names = append(names, cobra.CompletionWithDesc(g.Name, string(g.State)))
	}
	return names
}

func newHandover() *cobra.Command {
	var (
		opts      clientFlags
		group, to string
		force     bool
	)
	cmd := &cobra.Command{
		Use:     "handover",
		Short:   "move the VIP to another balancer, losing no connection",
		GroupID: groupControl,
		Args:    cobra.NoArgs,
		Long: `Move the VIPs to another balancer. New connections go there at once. The old balancer keeps
its connections, which the new one forwards to it, and closes each after its next answer.

Without --to, each VIP group leaves the balancer that has it, so groups on different balancers
may swap places. With --to, a group that is there already stays, which is no error. To take
all groups off one balancer and keep them off, use 'tandem maint on'.

You can ask any balancer. The command ends when the new one is active. While the old one
still has connections, the VIP can only go back to it.

If the VIPs cannot move without breaking connections, they move all the same, and the answer
says so. But they stay if the other balancer lacks a VIP, a frontend, a certificate or a pool
that the clients use, unless you add --force.

With [[vrrp]], this also takes the VIPs from keepalived, to the balancer that you ask. On the
active balancer it gives them to keepalived if no other balancer is heard, or with --to
keepalived. Connections do not survive a move to or from keepalived.`,
		Example: `  tandem handover
  tandem handover --to lb2
  tandem handover --to lb2 --group mail
  tandem handover --to keepalived`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			handOver := (*api.Client).HandOver
			if force {
				handOver = (*api.Client).ForceHandOver
			}
			done, err := handOver(api.NewClient(opts.socket), cmd.Context(), group, to)
			if err != nil {
				return err
			}
			return printDone(cmd.OutOrStdout(), done, opts.json)
		},
	}
	opts.add(cmd)
	cmd.Flags().StringVar(&to, "to", "", "the balancer that is to be active, or keepalived (default the best one)")
	cmd.Flags().StringVar(&group, "group", "", "VIP group (default all)")
	cmd.Flags().BoolVar(&force, "force", false, forceHelp)
	completeFlag(cmd, "to", handoverTargets)
	completeFlag(cmd, "group", groupNames)
	return cmd
}

const forceHelp = "move the clients even to a balancer that would not serve all of them"

func newMaint() *cobra.Command {
	cmd := backendMaint()
	cmd.Args = func(_ *cobra.Command, args []string) error {
		if len(args) == 0 {
			return errors.New("say what is meant: 'tandem maint on' and 'off' are for this balancer, 'tandem maint BACKEND' is for a backend")
		}
		return nil
	}
	cmd.AddCommand(nodeMaint(true), nodeMaint(false))
	return cmd
}

// nodeMaint is 'maint on' or 'maint off' for the balancer itself.
func nodeMaint(on bool) *cobra.Command {
	var (
		opts  clientFlags
		node  string
		force bool
	)
	cmd := &cobra.Command{
		Use:   "on",
		Short: "hand the VIPs over, and take none until 'maint off'",
		Args:  cobra.NoArgs,
		Long: `Take this balancer out of service. Its VIPs are handed over first, without loss if that is
possible. If no other balancer can take them, nothing changes; nor without --force if the
other one would not serve all clients. From then on this balancer takes no VIP, even if all
others fail; connections that it still has go on. With [[vrrp]], keepalived gets the VIPs if
no other balancer is heard.

'tandem maint off', or a restart of the balancer, ends the maintenance. 'tandem status --verbose' shows
it. With --node it is about another balancer.` + otherNodeHelp,
		Example: "  tandem maint on\n  tandem maint on --node lb2",
	}
	if !on {
		cmd.Use, cmd.Short = "off", "let this balancer take the VIPs again"
		cmd.Long = "End the maintenance of this balancer, or of --node. No VIP moves because of it, unless preempt\nis on and that balancer has the higher priority." + otherNodeHelp
		cmd.Example = "  tandem maint off\n  tandem maint off --node lb2"
	} else {
		cmd.Flags().BoolVar(&force, "force", false, forceHelp)
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		client := api.NewClient(opts.socket)
		maintain := func(ctx context.Context, node string) (api.Done, error) { return client.Maintain(ctx, node, on) }
		if force {
			maintain = client.ForceMaintenance
		}
		done, err := maintain(cmd.Context(), node)
		if err != nil {
			return err
		}
		return printDone(cmd.OutOrStdout(), done, opts.json)
	}
	opts.add(cmd)
	targetNodeFlag(cmd, &node, "the balancer (default the one that answers)")
	return cmd
}

const otherNodeHelp = `

Balancers accept commands from each other only if they have a balancer key (tandem keygen). The
timeline shows who ran a command, and where.`

// targetNodeFlag adds a flag that sends a command to another balancer.
func targetNodeFlag(cmd *cobra.Command, node *string, help string) {
	cmd.Flags().StringVar(node, "node", "", help)
	completeFlag(cmd, "node", peerNames)
}

func newJoin() *cobra.Command {
	return doneCommand(&cobra.Command{
		Use:     "join SEED…",
		Short:   "make a running balancer contact other members now",
		GroupID: groupControl,
		Args:    cobra.MinimumNArgs(1),
		Long: `Make the balancer on this host contact each SEED now: an address or a name, with a port if
it is not 7946. One that answers is enough: it names all others. The seeds are not kept.
Those of the configuration, and earlier members, are always tried again without this.`,
		Example: "  tandem join 192.168.42.12",
	}, func(ctx context.Context, c *api.Client, args []string) (api.Done, error) { return c.Join(ctx, args) })
}

// agentConfig is the path of an agent's configuration in the package and in the unit.
const agentConfig = "/etc/tandem/agent.toml"

func newLeave() *cobra.Command {
	cmd := doneCommand(&cobra.Command{
		Use:     "leave --socket AGENT",
		Short:   "stop an agent and its apps, losing no request",
		GroupID: groupControl,
		Args:    cobra.NoArgs,
		Long: `Stop an agent gracefully, as SIGTERM does: its apps get no new requests, finish those
under way, and are stopped; then the agent leaves the cluster and ends. This command returns
when it has ended. After Ctrl-C the agent goes on leaving.

--socket is the socket of the agent. The default is TANDEM_SOCKET, which is set for an agent's
own processes; else the socket that /etc/tandem/agent.toml names; else ` + api.DefaultSocket + `.

This is not for balancers: one leaves when you stop it (systemctl stop tandem), and hands its
VIP over first. 'tandem maint on' takes one out of service without stopping it.`,
		Example: "  tandem leave --socket /run/tandem-agent/agent.sock",
	}, func(ctx context.Context, c *api.Client, _ []string) (api.Done, error) {
		ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		return c.Leave(ctx)
	})
	socket := cmd.Flags().Lookup("socket")
	socket.DefValue = cmp.Or(os.Getenv("TANDEM_SOCKET"), api.DefaultSocket)
	_ = socket.Value.Set(socket.DefValue) // cannot fail: any text is valid
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if socket.Changed && socket.Value.String() != "" || os.Getenv("TANDEM_SOCKET") != "" {
			return nil
		}
		if a, err := config.CheckAgent(agentConfig); err == nil && a.Socket != "" {
			return socket.Value.Set(a.Socket)
		}
		return socket.Value.Set(api.DefaultSocket)
	}
	socket.Usage = "socket of the agent"
	return cmd
}

func newEvent() *cobra.Command {
	return doneCommand(&cobra.Command{
		Use:     "event NAME [PAYLOAD]",
		Short:   "send an event of your own to every member",
		GroupID: groupControl,
		Args:    cobra.RangeArgs(1, 2),
		Long: `Send an event to every balancer and agent. Each gets it exactly once for each command. The
command returns when all have it, or names those that have not. NAME has letters, digits, dots, underscores and dashes; the payload at
most 8 KiB. Each member writes it to its log, but not the payload.`,
		Example: "  tandem event deploy v1.2.3",
	}, func(ctx context.Context, c *api.Client, args []string) (api.Done, error) {
		e := api.Event{Name: args[0]}
		if len(args) > 1 {
			e.Payload = []byte(args[1])
		}
		return c.Event(ctx, e)
	})
}

// doneCommand completes a subcommand that makes one call to the API and prints the result.
func doneCommand(cmd *cobra.Command, command func(context.Context, *api.Client, []string) (api.Done, error)) *cobra.Command {
	var opts clientFlags
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		done, err := command(cmd.Context(), api.NewClient(opts.socket), args)
		if err != nil {
			return err
		}
		return printDone(cmd.OutOrStdout(), done, opts.json)
	}
	opts.add(cmd)
	return cmd
}

func newRelease() *cobra.Command {
	var socket string
	cmd := &cobra.Command{
		Use:     "release [VIP…]",
		Short:   "remove what a killed balancer left on this host",
		GroupID: groupSetup,
		Long: `Remove what a killed balancer left on this host: its VIPs, their routes, and its nftables
tables, which keep the kernel from answering for the VIPs. Name the VIPs if the balancer ran
without nftables, or if one is an IPv6 address with a prefix.

You need this only if no balancer will run here any more, and another program on this host
is to use the VIP. Otherwise the next 'tandem lb' cleans up. A balancer that was stopped
gracefully leaves nothing.`,
		Example: "  tandem release 192.168.42.42",
		RunE: func(cmd *cobra.Command, args []string) error {
			var vips []netip.Addr
			for _, a := range args {
				vip, err := netip.ParseAddr(a)
				if err != nil {
					return usage("%q is not an address: %w", a, err)
				}
				vips = append(vips, vip)
			}
			did, err := releaseAll(cmd.Context(), socket, vips)
			for _, line := range did {
				fmt.Fprintln(cmd.OutOrStdout(), line)
			}
			if err == nil && len(did) == 0 {
				fmt.Fprintln(cmd.OutOrStdout(), "nothing was left behind")
			}
			return err
		},
	}
	cmd.Flags().StringVar(&socket, "socket", api.DefaultSocket, "control socket of the balancer that must not be running")
	return cmd
}
