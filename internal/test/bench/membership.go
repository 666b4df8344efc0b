package main

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The agents run on crowdHosts hosts.
const (
	crowdHosts = 10
	maxAgents  = 10 * 200
)

// A CrowdReport is the result of a run of membership, and the form of its --json.
type CrowdReport struct {
	Report
	Crowds []Crowd    `json:"crowds"`         // one per repetition
	Fake   *FakeCrowd `json:"fake,omitempty"` // in fake time
	Pools  []PoolCost `json:"pools,omitempty"`
	Costs  []Cost     `json:"costs,omitempty"` // of single operations
}

// A Crowd is the effect of many agents, each a process of its own, on a pair of balancers.
type Crowd struct {
	Agents int     `json:"agents"`
	Phases []Phase `json:"phases"`
	Error  string  `json:"error,omitempty"`
}

// A Phase is a change of many members at once.
type Phase struct {
	Name     string           `json:"name"` // start, join, leave, lost
	Members  int              `json:"members"`
	TookS    float64          `json:"took_s"`        // until both balancers know of it; for start: until all processes run
	ServedS  float64          `json:"served_s"`      // until the pools of both proxies have exactly the right apps up
	LateMS   float64          `json:"worst_late_ms"` // of an advert from either balancer, beyond its interval
	Claims   int              `json:"claims"`        // by how much the VIP's epoch grew
	Requests int              `json:"requests"`
	Failed   int              `json:"failed"`
	SlowMS   float64          `json:"slowest_ms"`
	Usage    map[string]Usage `json:"usage"` // of each kind of process of a balancer; the greater of the two
	AgentCPU float64          `json:"agents_cpu_s"`

	Suspected int `json:"suspected"` // times that an agent has suspected another one,
	Refuted   int `json:"refuted"`   // that an agent has refuted it,
	Declared  int `json:"declared"`  // and that an agent was declared failed; all as the agents' logs say
}

// Usage is what a process spent in a phase.
type Usage struct {
	CPU float64 `json:"cpu_s"`
	RSS float64 `json:"rss_mb"`
}

// A FakeCrowd has the times that go test ./membership measures for a thousand members, in fake time.
type FakeCrowd struct {
	Members int     `json:"members"`
	JoinedS float64 `json:"joined_s"` // until both balancers know all
	LeftS   float64 `json:"left_s"`   // until both balancers know that a third has left
}

// A PoolCost is the processor time of a request, for a number of backends in the pool.
type PoolCost struct {
	Backends int     `json:"backends"`
	Every    string  `json:"checked_every"`
	IdleS    float64 `json:"idle_cpu"`       // processors that the proxy uses without requests, for checks and reports
	PerUS    float64 `json:"us_per_request"` // in addition to that
	PerS     float64 `json:"per_s"`
	Failed   int     `json:"failed"`
	RSS      float64 `json:"rss_mb"`
	Error    string  `json:"error,omitempty"`
}

// A Cost is the time of one operation, as go test -bench prints it.
type Cost struct {
	Name string  `json:"name"`
	NS   float64 `json:"ns"`
}

// writeMarkdown prints the tables as they stand in docs/about/measured.md.
func (r CrowdReport) writeMarkdown(w io.Writer) error {
	var b strings.Builder
	b.WriteString(r.heading())
	if len(r.Crowds) > 0 {
		b.WriteString("| change | members | both balancers know s | served so s | worst advert lateness ms | claims | failed of requests | slowest GET ms | keeper: CPU s, MB | control: CPU s, MB | proxy: CPU s, MB | agents that live: CPU s | agents suspected, refuted, declared failed |\n|---|---|---|---|---|---|---|---|---|---|---|---|---|\n")
	}
	for _, c := range r.Crowds {
		for _, p := range c.Phases {
			u := func(name string) string { return fmt.Sprintf("%.2f, %.0f", p.Usage[name].CPU, p.Usage[name].RSS) }
			fmt.Fprintf(&b, "| %s | %d | %.1f | %.1f | %.1f | %d | %d of %d | %.0f | %s | %s | %s | %.1f | %d, %d, %d |\n", phaseDescriptions[p.Name], p.Members, p.TookS, p.ServedS,
				p.LateMS, p.Claims, p.Failed, p.Requests, p.SlowMS, u("keeper"), u("control"), u("proxy"), p.AgentCPU, p.Suspected, p.Refuted, p.Declared)
		}
		if c.Error != "" {
			fmt.Fprintf(&b, "\nIt ended early: %s\n", c.Error)
		}
	}
	if f := r.Fake; f != nil {
		fmt.Fprintf(&b, "\nIn fake time, %d members that join at once: both balancers know all after %.1f s; a third leaves at once, and both balancers know after %.1f s.\n",
			f.Members, f.JoinedS, f.LeftS)
	}
	if len(r.Pools) > 0 {
		b.WriteString("\n| backends in the pool | checked every | CPU per request µs, beyond what idling costs | ratio | requests/s on one core | processors used by checks and reports alone | MB | failed |\n|---|---|---|---|---|---|---|---|\n")
	}
	for _, p := range r.Pools {
		fmt.Fprintf(&b, "| %d | %s | %.1f | %s | %.0f | %.3f | %.0f | %d%s |\n", p.Backends, p.Every, p.PerUS, r.ratio(p), p.PerS, p.IdleS, p.RSS, p.Failed, p.Error)
	}
	if len(r.Costs) > 0 {
		b.WriteString("\n| one operation | µs |\n|---|---|\n")
	}
	for _, c := range r.Costs {
		fmt.Fprintf(&b, "| %s | %.2f |\n", c.Name, c.NS/1000)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

var phaseDescriptions = map[string]string{
	"start": "the processes start, unplugged", "join": "they join at once", "leave": "a third leaves at once", "lost": "a third of the rest loses power",
}

// ratio compares p with the first result of the same repetition.
func (r CrowdReport) ratio(p PoolCost) string {
	i := slices.Index(r.Pools, p)
	base := r.Pools[i/len(poolCases)*len(poolCases)]
	if base.PerUS == 0 {
		return "–"
	}
	return fmt.Sprintf("%.2f", p.PerUS/base.PerUS)
}

// poolCases are compared with the first of them. In the last one, the checks are too rare to matter. What
// remains is that each backend has a connection of its own, which is used less often than one of three.
var poolCases = []PoolCost{{Backends: 3, Every: "1s"}, {Backends: 5000, Every: "1s"}, {Backends: 5000, Every: "60s"}}

var errSilent = errors.New("nothing was measured")

// crowdWait bounds the time of each phase.
const crowdWait = 60 * time.Second

var benchLine = regexp.MustCompile(`(?m)^Benchmark(\S+?)(?:-\d+)?\s+\d+\s+([0-9.]+) ns/op`)

// costsIn reads the output of go test -bench.
func costsIn(text string) (out []Cost) {
	for _, m := range benchLine.FindAllStringSubmatch(text, -1) {
		ns, _ := strconv.ParseFloat(m[2], 64)
		out = append(out, Cost{m[1], ns})
	}
	return out
}
