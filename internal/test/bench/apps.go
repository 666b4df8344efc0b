package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// An appEvent happens to an app while clients send requests.
type appEvent struct {
	name        string
	description string
	watch       time.Duration // how long its effects are counted: as long as the slowest stack needs
}

// appEvents are the events in an app's life, in order. Times count from the start of each event.
var appEvents = []appEvent{
	{"leave", "the app is stopped in order", 4 * time.Second},
	{"join", "it is started", 4 * time.Second},
	{"kill", "SIGKILL to all processes of its host", 10 * time.Second},
	{"power", "it is back, and its host loses power", 12 * time.Second},
}

// An AppReport is the result of a run of apps, and the form of its --json.
type AppReport struct {
	Report
	Apps []AppResult `json:"apps"`
}

// An AppResult is the effect of one event on one stack's clients.
type AppResult struct {
	Event    string     `json:"event"`
	Stack    string     `json:"stack"`
	N        int        `json:"n"`
	Broken   int        `json:"broken"`   // repetitions that could not be carried out
	FirstMS  Spread     `json:"first_ms"` // of join: from the start of the app's processes to its first answer to a client
	SlowMS   Spread     `json:"slowest_ms"`
	LastMS   Spread     `json:"last_failure_ms"` // after the event
	Failed   int        `json:"failed"`
	Requests int        `json:"requests"`
	Trials   []AppTrial `json:"trials"`
}

// An AppTrial is one repetition of an event.
type AppTrial struct {
	FirstMS  float64        `json:"first_ms,omitempty"`
	SlowMS   float64        `json:"slowest_ms"` // the slowest good answer, counted from when its request was due
	LastMS   float64        `json:"last_failure_ms"`
	Failed   int            `json:"failed"`
	Requests int            `json:"requests"`
	Late     int            `json:"late"`
	Skipped  int            `json:"skipped"`
	Kinds    map[string]int `json:"kinds,omitempty"`
	Error    string         `json:"error,omitempty"`
}

// find returns the row of an event and a stack. It makes the row if there is none.
func (r *AppReport) find(event, stack string) *AppResult {
	i := slices.IndexFunc(r.Apps, func(x AppResult) bool { return x.Event == event && x.Stack == stack })
	if i < 0 {
		i = len(r.Apps)
		r.Apps = append(r.Apps, AppResult{Event: event, Stack: stack})
	}
	return &r.Apps[i]
}

// sum fills in the totals of the repetitions, and sorts the rows by event.
func (r *AppReport) sum() {
	order := func(event string) int {
		return slices.IndexFunc(appEvents, func(e appEvent) bool { return e.name == event })
	}
	slices.SortStableFunc(r.Apps, func(a, b AppResult) int { return cmp.Compare(order(a.Event), order(b.Event)) })
	for i := range r.Apps {
		x := &r.Apps[i]
		var first, slow, last []float64
		x.N, x.Broken, x.Failed, x.Requests = 0, 0, 0, 0
		for _, t := range x.Trials {
			if t.Error != "" {
				x.Broken++
				continue
			}
			x.N++
			x.Failed += t.Failed
			x.Requests += t.Requests
			first, slow, last = append(first, t.FirstMS), append(slow, t.SlowMS), append(last, t.LastMS)
		}
		x.FirstMS, x.SlowMS, x.LastMS = spreadOf(first), spreadOf(slow), spreadOf(last)
	}
}

// line describes a repetition to a person while the run goes on.
func (t AppTrial) line() string {
	if t.Error != "" {
		return "could not be carried out: " + t.Error
	}
	line := fmt.Sprintf("failed %d of %d %v, slowest %.0f ms, last failure after %.0f ms", t.Failed, t.Requests, t.Kinds, t.SlowMS, t.LastMS)
	if t.FirstMS > 0 {
		line += fmt.Sprintf(", first request served after %.0f ms", t.FirstMS)
	}
	if t.Late+t.Skipped > 0 {
		line += fmt.Sprintf("; a busy machine: %d late, %d skipped", t.Late, t.Skipped)
	}
	return line
}

// writeMarkdown prints the table as it stands in docs/about/measured.md.
func (r AppReport) writeMarkdown(w io.Writer) error {
	var b strings.Builder
	b.WriteString(r.heading())
	b.WriteString("| event | stack | n | first request served ms: min / median / max | failed of requests | last failure after ms: median / max | slowest good GET ms: median / max |\n|---|---|---|---|---|---|---|\n")
	last := ""
	for _, x := range r.Apps {
		event := ""
		if x.Event != last {
			i := slices.IndexFunc(appEvents, func(e appEvent) bool { return e.name == x.Event })
			event = "**" + x.Event + "**: " + appEvents[i].description
		}
		last = x.Event
		first := "–"
		if x.Event == "join" && x.N > 0 {
			first = fmt.Sprintf("%.0f / %.0f / %.0f", x.FirstMS.Min, x.FirstMS.Median, x.FirstMS.Max)
		}
		broken := ""
		if x.Broken > 0 {
			broken = fmt.Sprintf(" (%d not carried out)", x.Broken)
		}
		fmt.Fprintf(&b, "| %s | %s | %d%s | %s | %d of %d | %.0f / %.0f | %.0f / %.0f |\n", event, x.Stack, x.N, broken, first,
			x.Failed, x.Requests, x.LastMS.Median, x.LastMS.Max, x.SlowMS.Median, x.SlowMS.Max)
	}
	_, err := io.WriteString(w, b.String())
	return err
}
