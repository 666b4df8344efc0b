package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/tandem-lb/tandem/internal/lab/client"
)

func TestTheReportOfAppsIsATable(t *testing.T) {
	r := AppReport{Began: time.Unix(0, 0).UTC(), Commit: "abc", Command: "cmd"}
	for _, ms := range []float64{80, 70, 90} {
		x := r.find("join", "tandem")
		x.Trials = append(x.Trials, AppTrial{FirstMS: ms, SlowMS: 10, Requests: 100})
	}
	x := r.find("leave", "serf + haproxy")
	x.Trials = []AppTrial{{Failed: 7, Requests: 100, LastMS: 40, SlowMS: 5}, {Error: "no"}}
	r.sum()
	if r.Apps[0].Event != "leave" || r.Apps[0].N != 1 || r.Apps[0].Broken != 1 || r.Apps[1].FirstMS.Median != 80 {
		t.Errorf("%+v", r.Apps)
	}
	var b strings.Builder
	if err := r.writeMarkdown(&b); err != nil {
		t.Fatal(err)
	}
	for _, row := range []string{
		"| **leave**: the app is stopped in order | serf + haproxy | 1 (1 not carried out) | – | 7 of 100 | 40 / 40 | 5 / 5 |",
		"| **join**: it is started | tandem | 3 | 70 / 80 / 90 | 0 of 300 | 0 / 0 | 10 / 10 |",
	} {
		if !strings.Contains(b.String(), row) {
			t.Errorf("no row %q in\n%s", row, b.String())
		}
	}
}

func TestTheReportOfMembershipComparesPools(t *testing.T) {
	r := CrowdReport{Crowds: []Crowd{{Agents: 9, Phases: []Phase{{Name: "join", Members: 12, TookS: 1.25, Usage: map[string]Usage{"control": {0.5, 30}}}}}}}
	for _, us := range []float64{10, 12, 11, 20, 30, 28} {
		p := poolCases[len(r.Pools)%len(poolCases)]
		p.PerUS = us
		r.Pools = append(r.Pools, p)
	}
	if a, b := r.ratio(r.Pools[1]), r.ratio(r.Pools[4]); a != "1.20" || b != "1.50" {
		t.Errorf("ratios %s and %s", a, b)
	}
	var b strings.Builder
	if err := r.writeMarkdown(&b); err != nil || !strings.Contains(b.String(), "| they join at once | 12 | 1.2 |") {
		t.Errorf("%v\n%s", err, b.String())
	}
}

func TestWhatGoTestPrintsIsRead(t *testing.T) {
	got := costsIn("goos: linux\nBenchmarkPoolSet/3-2 \t     200\t     20351 ns/op\nBenchmarkPick/roundrobin/5000 \t 20000\t 30.5 ns/op\nPASS\n")
	if d := cmp.Diff([]Cost{{"PoolSet/3", 20351}, {"Pick/roundrobin/5000", 30.5}}, got); d != "" {
		t.Error(d)
	}
}

func TestACrashHasATableOfItsOwn(t *testing.T) {
	r := HandoverReport{Handovers: []HandoverResult{
		{Scenario: "handovers", Stack: "tandem", Moves: 2, MovesMS: []float64{4, 6}, Requests: 10},
		{Scenario: crashName, Stack: "tandem", MovesMS: []float64{93}, BackMS: []float64{1, 2, 4}},
		{Scenario: crashName, Stack: "keepalived-1s", MovesMS: []float64{3152}, Hung: 20},
		{Scenario: crashName, Stack: "keepalived-1s", Error: "nobody is active"},
	}}
	var b strings.Builder
	if err := r.writeMarkdown(&b); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"| tandem | 2: 4 / 5 / 6 | 0 of 10 |",
		"| tandem | 93 | 1 / 2 / 4 | 0 |\n",
		"| keepalived-1s | 3152 | – | 20 |\n",
		"| keepalived-1s | nobody is active | – | – |\n",
	} {
		if strings.Count(b.String(), line) != 1 {
			t.Errorf("%q is missing in\n%s", line, &b)
		}
	}
	if n := strings.Count(b.String(), "\n|---|"); n != 2 {
		t.Errorf("%d tables, want 2:\n%s", n, &b)
	}
}

func TestARunOfDockerKnowsWhichPromisesItSawBroken(t *testing.T) {
	whole := func() (r DockerReport) {
		for _, s := range dockerSteps {
			r.Steps = append(r.Steps, DockerResult{Step: s.name, Requests: 100})
		}
		r.JoinMS = []float64{100}
		return r
	}
	at := func(step string) int {
		return slices.IndexFunc(dockerSteps, func(s dockerStep) bool { return s.name == step })
	}
	for name, tc := range map[string]struct {
		change func(r *DockerReport)
		want   string // empty: nothing is broken
	}{
		"all is well":                   {func(*DockerReport) {}, ""},
		"a crash costs requests":        {func(r *DockerReport) { r.Steps[at("lb-kill")].Failed = 9 }, ""},
		"a planned stop costs one":      {func(r *DockerReport) { r.Steps[at("lb-stop")].Failed = 1 }, "lb-stop cost 1 of 100"},
		"a crash costs too much time":   {func(r *DockerReport) { r.Steps[at("lb-kill")].OutageMS = 2001 }, "lb-kill cost an outage of 2.001s"},
		"a step has no requests":        {func(r *DockerReport) { r.Steps[at("lb-stop")].Requests = 0 }, "lb-stop was not measured"},
		"a key is in the image":         {func(r *DockerReport) { r.Secrets = []string{"x in docker history"} }, "a key can be read in x"},
		"nobody saw an app that joined": {func(r *DockerReport) { r.JoinMS = nil }, "no app"},
	} {
		r := whole()
		tc.change(&r)
		got := strings.Join(r.broken(), "; ")
		if (got == "") != (tc.want == "") || !strings.HasPrefix(got, tc.want) {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestAStepOfDockerHasWhatTheClientSawInItsTime(t *testing.T) {
	ms := time.Millisecond
	reqs := []client.Request{
		{Due: 0, End: 1 * ms, Code: 200},
		{Due: 4 * ms, End: 5 * ms, Code: 200},
		{Due: 8 * ms, End: 58 * ms, Fail: client.Timeout},
		{Due: 60 * ms, End: 65 * ms, Code: 200},
	}
	r := dockerResult("lb-kill", reqs, client.Window{From: 3 * ms, To: 60 * ms}, 65*ms)
	if r.Requests != 2 || r.Failed != 1 || r.Kinds["timeout"] != 1 || r.OutageMS != 60 {
		t.Errorf("got %+v, want one of two failed by a timeout, and 60 ms between good answers", r)
	}
}
