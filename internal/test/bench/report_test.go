package main

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// sample is a report of two stacks. One of them had a repetition that failed.
func sample() Report {
	const ms = time.Millisecond
	one := Result{Fault: "power-loss", Stack: "tandem"}
	one.add(trialOf(90*ms, 10*ms, 0, 85*ms, 1))
	one.add(trialOf(110*ms, 4*ms, 0, 95*ms, 1))
	other := Result{Fault: "power-loss", Stack: "keepalived-1s"}
	lost := trialOf(3*time.Second, 53*time.Second, 5*time.Second, 2900*ms, 2)
	lost.Calm = false
	other.add(lost)
	other.add(Trial{Error: "the site did not come up"})
	none := Result{Fault: "stop", Stack: "keepalived-1s"}
	none.add(Trial{Error: "the site did not come up"})
	r := Report{
		Began: time.Date(2026, 11, 22, 20, 0, 0, 0, time.UTC), Took: 61.5, CPUs: 2, Kernel: "6.18.0", Load: "0.10 0.20 0.30",
		Command: "bench failover -n 2", Commit: "4b59c23", Versions: map[string]string{"keepalived": "2.2.7", "HAProxy": "2.6.12"}, CPU: "Intel Xeon", Go: "go1.26.8", Root: true,
	}
	for _, x := range []*Result{&one, &other, &none} {
		x.sum()
		r.Results = append(r.Results, *x)
	}
	return r
}

func trialOf(outage, back, two, none time.Duration, owners int) Trial {
	t := Trial{
		Requests: 1000, Failed: 40, Kinds: map[string]int{"timeout": 40}, MaxOwners: owners, Before: "lb1", Held: "lb2", After: "lb2", Calm: true,
	}
	t.OutageMS, t.ReturnMS, t.TwoMS, t.NoneMS, t.WrongMS = millis(outage), millis(back), millis(two), millis(none), millis(none)
	return t
}

func TestTheJSONKeepsItsShape(t *testing.T) {
	var b strings.Builder
	if err := writeJSON(&b, sample()); err != nil {
		t.Fatal(err)
	}
	golden(t, "report.json", b.String())
}

func TestTheTableSaysWhatWentWrong(t *testing.T) {
	var b strings.Builder
	if err := sample().writeTable(&b); err != nil {
		t.Fatal(err)
	}
	golden(t, "report.txt", b.String())
}

func TestARepetitionThatFailedIsNotCountedIn(t *testing.T) {
	r := sample().Results[1]
	if r.N != 1 || r.Broken != 1 || r.Uncalm != 1 || r.OutageMS.Min != 3000 {
		t.Errorf("got %+v", r)
	}
}

func TestALineSaysWhyANumberIsNotToBeTrusted(t *testing.T) {
	x := trialOf(90*time.Millisecond, 0, 0, 85*time.Millisecond, 1)
	x.Held, x.Late, x.Skipped, x.Calm = "", 3, 40, false
	const want = "outage 90 ms, on return 0 ms, failed 40 of 1000 (40 timeout), two owners 0 ms, none 85 ms, wrong cache 85 ms, " +
		"active lb1, ?, lb2; a busy machine: 3 late, 40 skipped; NOT CALM at the end"
	if got := x.line(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestASavedReportMakesTheTableOfItsRun(t *testing.T) {
	var run, json, saved strings.Builder
	if err := sample().writeMarkdown(&run); err != nil {
		t.Fatal(err)
	}
	golden(t, "report.md", run.String())
	if err := writeJSON(&json, sample()); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "run.json")
	if err := os.WriteFile(file, []byte(json.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := printTables([]string{file}, &saved); err != nil {
		t.Fatal(err)
	}
	if saved.String() != run.String() {
		t.Errorf("the file's table is another one:\n%s", saved.String())
	}
}

func TestOverloadsHaveATableToo(t *testing.T) {
	x := Overload{
		Began: sample().Began, Command: "bench overload", Commit: "4b59c23", Kernel: "6.18.0", Stack: "tandem", Loops: 8, CPUs: 2, Minutes: 10,
		Quota: 0.5, Claims: 0, WorstMS: 14.3, NoneMS: 30, Requests: 300000, Failed: 2,
	}
	peer := x
	peer.Stack, peer.Takeovers, peer.Claims, peer.WorstMS, peer.Quota = "keepalived-1s", 1, -1, -1, 0
	var json, saved strings.Builder
	if err := writeJSON(&json, []Overload{x, peer}); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "overload.json")
	if err := os.WriteFile(file, []byte(json.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := printTables([]string{file}, &saved); err != nil {
		t.Fatal(err)
	}
	golden(t, "overload.md", saved.String())
}

func TestATableOfSomethingElseIsRefused(t *testing.T) {
	files := [][]string{nil, {"/nowhere"}}
	for _, text := range []string{"[]", "[1]", "{}", "stack"} {
		file := filepath.Join(t.TempDir(), "other.json")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		files = append(files, []string{file})
	}
	for _, names := range files {
		var out strings.Builder
		if err := printTables(names, &out); err == nil || out.String() != "" {
			t.Errorf("%q: %v, %q", names, err, out.String())
		}
	}
}

func TestASpreadIsOfTheNearestRanks(t *testing.T) {
	upTo := func(n int) (set []float64) {
		for i := n; i > 0; i-- { // the order does not matter
			set = append(set, float64(i))
		}
		return set
	}
	for _, tc := range []struct {
		name string
		set  []float64
		want Spread
	}{
		{"nothing", nil, Spread{}},
		{"one", []float64{7}, Spread{7, 7, 7, 7}},
		{"two", []float64{10, 5}, Spread{5, 7.5, 10, 10}},
		{"three", []float64{1, 100, 2}, Spread{1, 2, 100, 100}},
		{"ten: the 95th of a hundred is the greatest", upTo(10), Spread{1, 5.5, 10, 10}},
		{"twenty: the nineteenth", upTo(20), Spread{1, 10.5, 19, 20}},
		{"a hundred", upTo(100), Spread{1, 50.5, 95, 100}},
		{"to the tenth of a millisecond", []float64{1.2, 1.5}, Spread{1.2, 1.4, 1.5, 1.5}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			first := append([]float64(nil), tc.set...)
			if got := spreadOf(tc.set); got != tc.want {
				t.Errorf("got %+v, want %+v", got, tc.want)
			}
			for i := range first {
				if first[i] != tc.set[i] {
					t.Fatal("the set was reordered")
				}
			}
		})
	}
}

func TestAForecastLearnsFromItsLikeAndThenFromItsStack(t *testing.T) {
	f := newForecast()
	todo := []repetition{{"stop", "tandem", 1}, {"stop", "keepalived-1s", 1}, {"power-loss", "tandem", 1}}
	if got, want := f.left(todo), 21*time.Second; got != want {
		t.Errorf("knowing nothing: %v, want %v", got, want)
	}
	f.add("stop", "tandem", 4*time.Second)
	f.add("stop", "tandem", 6*time.Second)
	f.add("nothing", "tandem", 2*time.Second)
	if got, want := f.left(todo), (5+7+4)*time.Second; got != want {
		t.Errorf("knowing Tandem: %v, want %v", got, want)
	}
}

var update = flag.Bool("update", false, "write the golden files; read the difference before you commit it")

// golden compares a text with a file in testdata.
func golden(t *testing.T, name, got string) {
	t.Helper()
	file := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), got); d != "" {
		t.Errorf("%s (-want +got; go test ./internal/test/bench -update writes it):\n%s", file, d)
	}
}
