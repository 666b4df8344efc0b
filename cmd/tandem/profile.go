package main

import (
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/sys/profile"
)

func newProfile() *cobra.Command {
	var (
		socket  string
		request profile.Request
	)
	cmd := &cobra.Command{
		Use:       "profile cpu|heap|goroutine [PROCESS]",
		Short:     "profile a process, for 'go tool pprof'",
		GroupID:   groupShow,
		Args:      cobra.RangeArgs(1, 2),
		ValidArgs: []string{string(profile.CPU), string(profile.Heap), string(profile.Goroutine)},
		Long: `Write a profile of a local process to standard output. This requires root. A process can take
one profile at a time.

  cpu        where it spends CPU time during the next --seconds
  heap       its memory at a recent garbage collection, possibly minutes ago
  goroutine  the stacks of all goroutines

PROCESS is proxy (the default), keeper, control, runner, acme, applier, speaker, or a PID from
'tandem status --json'. To profile an agent, set agent.socket, restart the agent, and pass
that path to --socket.`,
		Example: `  tandem profile cpu --seconds 20 > cpu.pprof
  tandem profile heap control > heap.pprof`,
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Kind = profile.Kind(args[0])
			if err := request.Validate(); err != nil {
				return usage("%w", err)
			}
			if request.Kind != profile.CPU && cmd.Flags().Changed("seconds") {
				return usage("--seconds is only for cpu: a %s profile shows one moment", request.Kind)
			}
			if f, ok := cmd.OutOrStdout().(*os.File); ok && term.IsTerminal(int(f.Fd())) {
				return usage("a profile is not text: add '> %s.pprof'", request.Kind)
			}
			data, err := api.NewClient(socket).Profile(cmd.Context(), strings.Join(args[1:], ""), request)
			if err == nil {
				_, err = cmd.OutOrStdout().Write(data)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&socket, "socket", api.DefaultSocket, "control socket of the balancer, or the socket of an agent")
	cmd.Flags().IntVar(&request.Seconds, "seconds", profile.DefaultSeconds, "length of a CPU profile, at most 30")
	return cmd
}
