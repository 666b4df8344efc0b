package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// timelineInterval is how often timeline --watch asks for new entries.
const timelineInterval = 500 * time.Millisecond

var timelineKinds = []string{"state", "member", "backend", "order", "process", "reload", "served"}

func newTimeline() *cobra.Command {
	var (
		opts         clientFlags
		since, until string
		watch        bool
		query        api.TimelineQuery
	)
	cmd := &cobra.Command{
		Use:     "timeline",
		Short:   "show what happened on all balancers, and why",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `Show what happened on all balancers, or on --node alone, oldest first: which balancer took
or lost the VIP, why, and how long each phase took; members that came and went; backends
that went up and down; processes that were replaced or ended; commands of operators.

You can ask any balancer: it asks the others. The first lines say which balancers have
answered; of a dead one you see what it reported last. Times of all balancers are converted
to the clock of the one that answers. Events on two balancers may be in the wrong order if
they are closer together than the clocks are known. Durations are exact.

The timeline survives a restart if the balancer has a state directory (--state).`,
		Example: `  tandem timeline --since 12h --kind state,order
  tandem timeline --since "2026-11-22 22:00" --until "2026-11-23 06:00"
  tandem timeline --watch --node lb2`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, k := range query.Kinds {
				if !slices.Contains(timelineKinds, k) {
					return usage("--kind %q: want %s", k, strings.Join(timelineKinds, ", "))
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
			return showTimeline(ctx, cmd.OutOrStdout(), api.NewClient(opts.socket), query, opts.json, watch)
		},
	}
	opts.add(cmd)
	f := cmd.Flags()
	f.StringVar(&since, "since", "", "only what is newer: 15m, 24h, or a time such as 2026-11-22T23:00:00Z")
	f.StringVar(&until, "until", "", "only what is older, likewise")
	f.StringVar(&query.Node, "node", "", "only this balancer's part (default all)")
	f.StringSliceVar(&query.Kinds, "kind", nil, "only these kinds: "+strings.Join(timelineKinds, ", "))
	f.StringVar(&query.Group, "group", "", "only this VIP group, or pool")
	f.IntVar(&query.Limit, "last", 0, "show only this many of the newest entries (default all)")
	f.BoolVar(&watch, "watch", false, "go on with what happens, until interrupted; with --json an entry a line")
	cmd.MarkFlagsMutuallyExclusive("until", "watch")
	completeFlag(cmd, "kind", func(status.Status) []string { return timelineKinds })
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

// showTimeline prints the present entries and, with watch, new ones. JSON is one object on each line.
func showTimeline(ctx context.Context, w io.Writer, c *api.Client, q api.TimelineQuery, asJSON, watch bool) error {
	shown := "" // which balancers answered when that was last printed
	q.After = make(map[string]uint64)
	last := q.Limit
	if watch {
		q.Limit = 0 // the newest entry of each balancer must be known, since the next question is for those after it
	}
	for {
		t, err := c.Timeline(ctx, q)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case asJSON && !watch:
			return printJSON(w, t)
		}
		if now := answering(t); now != shown && !asJSON {
			fmt.Fprintf(w, "%s\n", timelineSources(t))
			shown = now
		}
		older := 0
		if last > 0 {
			older, last = len(t.Entries)-last, 0
		}
		for i, e := range t.Entries {
			q.After[e.Node] = max(q.After[e.Node], e.Seq)
			if i < older {
				continue
			}
			if !asJSON {
				fmt.Fprintln(w, entryLine(color.To(w), e))
			} else if err := json.NewEncoder(w).Encode(e); err != nil {
				return err
			}
		}
		if !watch {
			if len(t.Entries) == 0 {
				fmt.Fprintln(w, "nothing is known to have happened")
			}
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(timelineInterval):
		}
	}
}

// answering says which balancers have answered. Unlike tellers, it has no figures that are different each time.
func answering(t status.Timeline) string {
	var words []string
	for _, n := range t.Nodes {
		words = append(words, n.Node, either(n.Error == "", "answers", "does not"))
	}
	return strings.Join(words, " ")
}

// timelineSources says where the entries come from and how old they are, with a line for each balancer.
func timelineSources(t status.Timeline) string {
	b := new(strings.Builder)
	for _, n := range t.Nodes {
		b.WriteString(n.Node)
		switch {
		case n.Node == t.Node:
			b.WriteString(" answers")
		case n.Error == "":
			fmt.Fprintf(b, " answers, too; %s", clockOf(n.ClockOffset, n.ClockExact))
		case n.Age > 0:
			fmt.Fprintf(b, " does not answer (%s): its entries are %v old", n.Error, n.Age.Round(time.Second/10))
		default:
			fmt.Fprintf(b, " does not answer (%s)", n.Error)
		}
		if n.Cut {
			b.WriteString("; older entries are left out")
		}
		b.WriteString("\n")
	}
	return b.String()
}

// clockOf compares a clock with the clock of the answering balancer.
func clockOf(offset, exact time.Duration) string {
	if offset.Abs() <= exact {
		return fmt.Sprintf("the clocks agree within %v", short(exact))
	}
	return fmt.Sprintf("its clock is %v %s (±%v)", short(offset.Abs()), either(offset > 0, "ahead", "behind"), short(exact))
}

// forGroup names a group, unless the configuration has given it no name.
func forGroup(name string) string { return either(name == status.DefaultGroup, "", " for "+name) }

// entryLine returns one entry as a line for people.
func entryLine(ink color.Ink, e status.Entry) string {
	b := new(strings.Builder)
	fmt.Fprintf(b, "%s  %s  %-7s  ", ink.Dim(e.Time.Local().Format("2006-01-02 15:04:05.000")), e.Node, e.Kind)
	switch e.Kind {
	case "state":
		// Entries from an older balancer, and the events of a story, contain only the word for the reason.
		why := strings.TrimSuffix(cmp.Or(e.Why, diagnose.Because(e)), ".")
		fmt.Fprintf(b, "%s%s: %s (%s → %s, epoch %d", became(e.To), forGroup(e.Group), why, state(ink, e.From), state(ink, e.To), e.Epoch)
		if p := e.Phases; p != nil {
			b.WriteString(phases(p))
		}
		b.WriteString(")")
		return b.String()
	case "served":
		fmt.Fprintf(b, "the first request%s was served%s", forGroup(e.Group), served(e))
		return b.String()
	case "order":
		fmt.Fprintf(b, "%s by %s: %s", e.Subject, e.Who, state(ink, e.To))
	case "backend":
		fmt.Fprintf(b, "%s in %s: %s", e.Subject, e.Group, change(ink, e))
	default:
		fmt.Fprintf(b, "%s: %s", e.Subject, change(ink, e))
	}
	if e.Detail != "" {
		fmt.Fprintf(b, " (%s)", e.Detail)
	}
	return b.String()
}

// became says what a change of state means for the VIP.
func became(state string) string {
	switch state {
	case "active":
		return "took the VIP"
	case "backup":
		return "is a backup"
	case "draining":
		return "gives up the VIP"
	case "fault":
		return "cannot hold the VIP"
	case "init":
		return "leaves the election"
	}
	return "became " + state
}

// served says how long it took until the first request was served.
func served(e status.Entry) string {
	if e.Phases == nil {
		return ""
	}
	return fmt.Sprintf(" %v after the VIP was on the interface, epoch %d", short(e.Phases.Serve), e.Epoch)
}

// phases returns the phases that were measured.
func phases(p *status.Phases) string {
	var words []string
	for _, phase := range []struct {
		name string
		took time.Duration
	}{{"detect", p.Detect}, {"decide", p.Decide}, {"claim", p.Claim}, {"announce", p.Announce}} {
		if phase.took > 0 {
			words = append(words, fmt.Sprintf("%s %v", phase.name, short(phase.took)))
		}
	}
	if len(words) == 0 {
		return ""
	}
	return "; " + strings.Join(words, ", ")
}

func change(ink color.Ink, e status.Entry) string {
	if e.From == "" {
		return state(ink, e.To)
	}
	return state(ink, e.From) + " → " + state(ink, e.To)
}

func short(d time.Duration) time.Duration {
	if d > 10*time.Millisecond {
		return d.Round(time.Millisecond)
	}
	return d.Round(10 * time.Microsecond)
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
		Long: `Explain the last change of a VIP: what happened, why, how sure that is, how long each phase
took, and what to look at next. You can ask any balancer; it knows the whole cluster. --node
asks for the last change of one balancer or, if it is gone, what is known of that. Its name
alone does the same, unless apps are named after its host.

With the name or address of a backend, its host or its pool, explain why it gets no requests:
how each balancer sees it, and what happened to it.`,
		Example: `  tandem why
  tandem why 192.168.42.42
  tandem why web1`,
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := api.NewClient(opts.socket).Why(cmd.Context(), strings.Join(args, ""), node)
			if err != nil {
				return err
			}
			if opts.json {
				return printJSON(cmd.OutOrStdout(), s)
			}
			printStory(cmd.OutOrStdout(), s)
			return nil
		},
	}
	opts.add(cmd)
	cmd.Flags().StringVar(&node, "node", "", "the last change of this balancer alone (default of any)")
	completeFlag(cmd, "node", peerNames)
	cmd.ValidArgsFunction = func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return namesFromCluster(cmd, func(s status.Status) []string { return append(groupNames(s), backendNames(s)...) })
	}
	return cmd
}

func printStory(w io.Writer, s status.Story) {
	ink := color.To(w)
	fmt.Fprintf(w, "%s\n%s\n", ink.Bold(s.Headline+"."), s.Why)
	section := func(title string, lines []string) {
		if len(lines) == 0 {
			return
		}
		fmt.Fprintf(w, "\n%s\n", ink.Bold(title+":"))
		for _, l := range lines {
			fmt.Fprintf(w, "  %s\n", l)
		}
	}
	var events []string
	for _, e := range s.Events {
		events = append(events, entryLine(ink, e))
	}
	for _, n := range s.Nodes {
		if n.Error != "" {
			events = append(events, fmt.Sprintf("%s %s: %s", n.Node, ink.Yellow("does not answer"), n.Error))
		}
	}
	section("What happened", events)
	section("Evidence", s.Sure)
	section("How long it took", s.Took)
	section("What to look at next", s.Next)
	if !s.Complete {
		fmt.Fprintln(w, "\nThe timeline of that node begins only shortly before: what led to it may be missing.")
	}
}
