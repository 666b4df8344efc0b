package display

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// timelineInterval is how often timeline --watch asks for new entries.
const timelineInterval = 500 * time.Millisecond

// Timeline prints the present entries and, with watch, new ones. JSON is one object on each line.
func Timeline(ctx context.Context, w io.Writer, c *api.Client, q api.TimelineQuery, asJSON, watch bool) error {
	shown := "" // which balancers answered when that was last printed
	q.After = make(map[string]uint64)
	last := q.Limit
	brief := !watch && last == 0 && len(q.Kinds) == 0 // a normal start is one line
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
			return JSON(w, t)
		}
		if now := answering(t); now != shown && !asJSON {
			fmt.Fprintf(w, "%s\n", timelineSources(t))
			shown = now
		}
		older := 0
		if last > 0 {
			older, last = len(t.Entries)-last, 0
		}
		steps := diagnose.StartSteps(t.Entries)
		for i, e := range t.Entries {
			q.After[e.Node] = max(q.After[e.Node], e.Seq)
			if i < older || brief && steps[i] {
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
		words = append(words, n.Node, phrase.Either(n.Error == "", "answers", "does not"))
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
	return fmt.Sprintf("its clock is %v %s (±%v)", short(offset.Abs()), phrase.Either(offset > 0, "ahead", "behind"), short(exact))
}

// forGroup names a group, unless the configuration has given it no name.
func forGroup(name string) string {
	return phrase.Either(name == status.DefaultGroup, "", " for "+name)
}

// entryLine returns one entry as a line for people.
func entryLine(ink color.Ink, e status.Entry) string {
	b := new(strings.Builder)
	fmt.Fprintf(b, "%s  %s  %-7s  ", ink.Dim(e.Time.Local().Format("2006-01-02 15:04:05.000")), e.Node, e.Kind)
	switch e.Kind {
	case "state":
		// Entries that an earlier release has stored, and the events of a story, contain only the word for the reason.
		why := strings.TrimSuffix(cmp.Or(e.Why, diagnose.Because(e)), ".")
		fmt.Fprintf(b, "%s%s: %s (%s → %s, epoch %d", became(e.To), forGroup(e.Group), why, State(ink, e.From), State(ink, e.To), e.Epoch)
		if p := e.Phases; p != nil {
			b.WriteString(phases(p))
		}
		b.WriteString(")")
		return b.String()
	case "served":
		fmt.Fprintf(b, "the first request%s was served%s", forGroup(e.Group), served(e))
		return b.String()
	case "order":
		fmt.Fprintf(b, "%s by %s: %s", e.Subject, e.Who, State(ink, e.To))
	case "backend":
		fmt.Fprintf(b, "%s in %s: %s", status.Titled(e.Name, e.Subject), e.Group, change(ink, e))
	case "trouble":
		fmt.Fprintf(b, "%s of %s: %s", cmp.Or(e.Reason, e.Kind), e.Subject, e.To)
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
	switch status.GroupState(state) {
	case status.GroupActive:
		return "took the VIP"
	case status.GroupBackup:
		return "is a backup"
	case status.GroupDraining:
		return "gives up the VIP"
	case status.GroupFault:
		return "cannot hold the VIP"
	case status.GroupInit:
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
		return State(ink, e.To)
	}
	return State(ink, e.From) + " → " + State(ink, e.To)
}

// Story prints the explanation of 'tandem why'.
func Story(w io.Writer, s status.Story) {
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
	var unserved []string
	for _, f := range s.Unserved {
		unserved = append(unserved, fmt.Sprintf("%s %s Next: %s.", ink.Red("trouble:"), f.What, f.Do))
	}
	section("What clients get now", unserved)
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
