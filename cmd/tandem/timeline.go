package main

import (
	"io"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

func newTimeline() *cobra.Command {
	var (
		opts         clientFlags
		since, until string
		watch        bool
		query        api.TimelineQuery
	)
	cmd := &cobra.Command{
		Use:     "timeline",
		Short:   "show recent events on all balancers",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `Show events on all balancers, oldest first: VIP moves, membership and health changes, client
failures, troubles that hooks were told of, process restarts and operator commands (the kind
"order"). A normal start appears as one line, unless you use --kind, --last, --watch or
--json.

For a failed balancer, you see what it last reported. Times are converted to this balancer's
clock, so nearly simultaneous events on different hosts may appear out of order.

The timeline survives a restart if the balancer has a state directory.`,
		Example: `  tandem timeline --since 12h --kind state,order
  tandem timeline --since "2026-11-22 22:00" --until "2026-11-23 06:00"
  tandem timeline --watch --node lb2`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, k := range query.Kinds {
				if !slices.Contains(timeline.Kinds, k) {
					return usage("--kind %q: want %s", k, strings.Join(timeline.Kinds, ", "))
				}
			}
			var err error
			if query.Since, err = momentFlag("since", since, time.Now()); err != nil {
				return err
			}
			if query.Until, err = momentFlag("until", until, time.Now()); err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			return display.Timeline(ctx, cmd.OutOrStdout(), api.NewClient(opts.socket), query, opts.json, watch)
		},
	}
	opts.add(cmd)
	f := cmd.Flags()
	f.StringVar(&since, "since", "", "start of the period: 15m, 24h, or a time such as 2026-11-22T23:00:00Z")
	f.StringVar(&until, "until", "", "end of the period, in the same format as --since")
	f.StringVar(&query.Node, "node", "", "only this balancer's events (default all)")
	f.StringSliceVar(&query.Kinds, "kind", nil, "only these kinds: "+strings.Join(timeline.Kinds, ", "))
	f.StringVar(&query.Group, "group", "", "only this VIP group or pool")
	f.IntVar(&query.Limit, "last", 0, "show only this many of the newest entries (default all)")
	f.BoolVar(&watch, "watch", false, "keep printing new events; with --json, one per line")
	cmd.MarkFlagsMutuallyExclusive("until", "watch")
	completeFlag(cmd, "kind", func(status.Status) []string { return timeline.Kinds })
	completeFlag(cmd, "group", groupNames)
	completeFlag(cmd, "node", peerNames)
	return cmd
}

// momentFlag parses a time, or how long ago it was. An empty text means none.
func momentFlag(flag, s string, now time.Time) (time.Time, error) {
	if s == "" {
		return time.Time{}, nil
	}
	if d, err := time.ParseDuration(s); err == nil && d >= 0 {
		return now.Add(-d), nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02 15:04", "2006-01-02"} {
		if t, err := time.ParseInLocation(layout, s, time.Local); err == nil {
			return t, nil
		}
	}
	return time.Time{}, usage("--%s %q: want a duration such as 15m, or a time such as 2026-11-22T23:00:00Z", flag, s)
}

func newWhy() *cobra.Command {
	var (
		opts clientFlags
		node string
	)
	cmd := &cobra.Command{
		Use:     "why [VIP|GROUP|BALANCER|BACKEND|POOL]",
		Short:   "explain why a balancer is active, or why a backend gets no requests",
		GroupID: groupShow,
		Args:    cobra.MaximumNArgs(1),
		Long: `Explain the last VIP move: its cause, the evidence, how long it took, and what to check next.
Run this on any balancer.

Name a backend, its host or its pool to see why it gets no requests. Name a balancer to see
its last state change; use --node if apps run on a host of the same name.`,
		Example: `  tandem why
  tandem why 192.168.42.42
  tandem why web1`,
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := api.NewClient(opts.socket).Why(cmd.Context(), strings.Join(args, ""), node)
			if err != nil {
				return err
			}
			if opts.json {
				return display.JSON(cmd.OutOrStdout(), s)
			}
			return display.Wrapped(cmd.OutOrStdout(), display.Columns(cmd.OutOrStdout()), func(w io.Writer) error {
				display.Story(w, s)
				return nil
			})
		},
	}
	opts.add(cmd)
	cmd.Flags().StringVar(&node, "node", "", "explain this balancer's last state change")
	completeFlag(cmd, "node", peerNames)
	cmd.ValidArgsFunction = func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return namesFromCluster(cmd, func(s status.Status) []string { return append(groupNames(s), backendNames(s)...) })
	}
	return cmd
}
