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
		Short:     "write a profile of a process, for 'go tool pprof'",
		GroupID:   groupShow,
		Args:      cobra.RangeArgs(1, 2),
		ValidArgs: []string{string(profile.CPU), string(profile.Heap), string(profile.Goroutine)},
		Long: `Write a profile of one process of this host's balancer to standard output. Only root may
do that. PROCESS is keeper, control, proxy, runner, acme, applier, speaker or a process id,
and by default the serving proxy. With an agent's socket, the profile is of that agent.`,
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
