package rehearse

import (
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// Results of a step.
const (
	Documented = "as documented"
	Slower     = "slower than documented"
	Failed     = "to mend"
	LeftOut    = "left out"
	Planned    = "planned" // in a dry run
)

// maxTakeover is how long a takeover may last on a busy machine. An active balancer whose adverts are late gets up to a
// second, as docs/failover/failures.md says, and then the other one has to act.
const maxTakeover = 1200 * time.Millisecond

// StepResult is the result of one step of a rehearsal.
type StepResult struct {
	Name       string        `json:"name"`
	Did        string        `json:"did"`
	Requests   int           `json:"requests"`
	Failed     int           `json:"failed"`
	Outage     time.Duration `json:"outage"`     // the longest time without a good answer; 0: none
	Documented time.Duration `json:"documented"` // the worst outage that the documents name; 0: none
	Verdict    string        `json:"verdict"`
	Finding    *Finding      `json:"finding,omitempty"`
}

// Report is the result of a whole rehearsal.
type Report struct {
	At       time.Time    `json:"at"`
	Node     string       `json:"node"`            // the balancer that got the command
	Other    string       `json:"other,omitempty"` // the other balancer
	From     string       `json:"from,omitempty"`  // the member on whose machine the probe ran
	VIP      netip.Addr   `json:"vip,omitzero"`
	URL      string       `json:"url,omitempty"`
	Steps    []StepResult `json:"steps"`
	LeftOut  []string     `json:"left_out,omitempty"`
	Stopped  string       `json:"stopped,omitempty"` // why some steps were left out
	Findings []Finding    `json:"findings"`          // problems to fix, the most urgent first
}

// judge compares what a user saw with what the documents promise.
func judge(s Step, measured measurement, f *Finding) StepResult {
	p := StepResult{Name: s.Name, Did: s.Does, Requests: measured.Requests, Failed: measured.Failed, Documented: s.Worst, Verdict: Documented, Finding: f}
	if measured.Gap > minOutage || s.Worst > 0 && measured.Gap > resolution {
		p.Outage = measured.Gap
	}
	switch {
	case f != nil:
	case measured.Requests == 0:
		p.Finding = finding("tandem members", "%s: no request was recorded, so nothing is known about this step.", s.Name)
	case s.Worst == 0 && measured.Failed > 0:
		p.Finding = finding("tandem timeline; tandem backends", "%s: %d of %d requests failed, and none should.", s.Name, measured.Failed, measured.Requests)
	case p.Outage > maxTakeover:
		p.Finding = finding("tandem why: its phases show where the time went", "%s: no answer for %v; even a busy pair takes less than %v.", s.Name, short(p.Outage), maxTakeover)
	case p.Outage > s.Worst+resolution: // the probe cannot measure more exactly
		p.Verdict = Slower
		p.Finding = finding("tandem why shows where the time went; is a balancer short of processor time?", "%s: no answer for %v; the documented outage is %s.", s.Name, short(p.Outage), length(s.Worst))
		return p
	}
	if p.Finding != nil {
		p.Verdict = Failed
	}
	return p
}

func (p StepResult) line() string {
	outage := "no outage"
	if p.Outage > 0 {
		outage = fmt.Sprintf("no answer for %v", short(p.Outage))
	}
	return fmt.Sprintf("%s, %d of %d requests failed: %s", outage, p.Failed, p.Requests, p.verdictText())
}

// verdictText says so if the outage is longer than documented, but by less than the probe can tell apart.
func (p StepResult) verdictText() string {
	if over := short(p.Outage) - p.Documented; p.Verdict == Documented && over > 0 {
		return fmt.Sprintf("%v over, but the probe is only exact to %v", over, resolution)
	}
	return p.Verdict
}

func short(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

// stop records which steps were not done, and why.
func (r *Report) stop(rest []Step, why string, args ...any) {
	r.Stopped = fmt.Sprintf(why, args...)
	for _, s := range rest {
		r.LeftOut = append(r.LeftOut, s.Name+": the rehearsal was stopped before it")
	}
}

// count returns the number of steps with one of these verdicts.
func (r *Report) count(verdicts ...string) (n int) {
	for _, p := range r.Steps {
		if slices.Contains(verdicts, p.Verdict) {
			n++
		}
	}
	return n
}

// OK reports whether the rehearsal ran to its end, tried at least one fault, and each was as documented.
func (r *Report) OK() bool {
	return r.Stopped == "" && r.count(Slower, Failed) == 0 && r.count(Documented, Planned) > 0
}

// Sentence returns the result as one sentence.
func (r *Report) Sentence() string {
	left := ""
	if len(r.LeftOut) > 0 {
		left = "; left out: " + strings.Join(r.LeftOut, "; ")
	}
	switch {
	case r.OK():
		return fmt.Sprintf("%s, and the site answered as documented%s.", plural.Count(r.count(Documented), "fault"), left)
	case len(r.Findings) > 0:
		return "To fix first: " + r.Findings[0].What
	case r.Stopped != "":
		return "Stopped: " + r.Stopped + "."
	case r.count(Slower, Failed) > 0:
		return "The site did not answer as the documents say."
	}
	return "No fault was tried" + left + "."
}

// printPlan prints what the rehearsal will do, and what users may notice.
func (r *run) printPlan(report *Report, steps []Step, left []string) {
	r.printf("This disturbs %s and %s, which serve %v, on purpose. %s is active.\n", r.targets.here, r.targets.other, report.VIP, r.targets.active)
	for _, s := range steps {
		r.printf("  %-7s %s\n          users notice: %s", s.Name, s.Does, s.Risk)
	}
	for _, l := range left {
		r.printf("  left out: %s", l)
	}
	r.printf("\nIf a balancer does not take over, the site is down for up to %v. Each disturbance ends by itself,\neven if this command is killed; Ctrl-C puts everything back at once.", cutFor)
}

// Print writes the report for people.
func (r *Report) Print(w io.Writer) {
	ink := color.To(w)
	if len(r.Steps) > 0 {
		fmt.Fprintf(w, "\n%s\n\n", ink.Bold(fmt.Sprintf("Rehearsal of %v on %s, %s", r.VIP, r.Node, r.At.Format("2006-01-02 15:04 MST"))))
		fmt.Fprintf(w, "%-8s %-12s %-14s %-12s %s\n", "STEP", "OUTAGE", "FAILED", "DOCUMENTED", "")
		for _, p := range r.Steps {
			verdict := map[string]func(string) string{Documented: ink.Green, Slower: ink.Yellow, Failed: ink.Red, LeftOut: ink.Dim}[p.Verdict](p.verdictText())
			fmt.Fprintf(w, "%-8s %-12s %-14s %-12s %s\n", p.Name, length(p.Outage), fmt.Sprintf("%d of %d", p.Failed, p.Requests), length(p.Documented), verdict)
		}
	}
	if r.Stopped != "" {
		fmt.Fprintf(w, "\n%s %s.\n", ink.Red("Stopped:"), r.Stopped)
	}
	if len(r.Findings) > 0 {
		fmt.Fprintf(w, "\n%s\n", ink.Bold("Fix first:"))
		for i, f := range r.Findings {
			fmt.Fprintf(w, "  %d. %s\n", i+1, f.What)
			if f.Do != "" {
				fmt.Fprintf(w, "     %s\n", ink.Cyan(f.Do))
			}
		}
	}
	for i, l := range r.LeftOut {
		fmt.Fprintf(w, "%s%s\n", map[bool]string{true: "\nNot tried: ", false: "           "}[i == 0], l)
	}
	if r.Stopped == "" && len(r.Findings) == 0 || r.OK() {
		fmt.Fprintf(w, "\n%s\n", r.Sentence())
	}
	if r.OK() && r.From == r.Node && slices.ContainsFunc(r.Steps, func(p StepResult) bool { return p.Name == "power" && p.Verdict == Documented }) {
		fmt.Fprintf(w, "%s took over from %s. Rehearse on %[2]s, too, to see the reverse.\n", r.Node, r.Other)
	}
}

func length(d time.Duration) string {
	if d == 0 {
		return "none"
	}
	return short(d).String()
}
