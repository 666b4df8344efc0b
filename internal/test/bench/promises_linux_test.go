package main

import (
	"regexp"
	"testing"
	"time"
)

func TestEveryPromisedTimeHasAnExperiment(t *testing.T) {
	page, err := readUnwrapped("../../../" + promisesPage)
	if err != nil {
		t.Fatal(err)
	}
	measured := map[int]bool{} // by where the time ends on the page
	for _, p := range promises {
		if _, err := p.boundOn(page); err != nil {
			t.Fatal(err)
		}
		measured[p.pattern().FindStringIndex(page)[1]] = len(p.experiments) > 0
	}
	for _, at := range regexp.MustCompile(`(\d m?s)\b|[^|] \| (nothing)`).FindAllStringIndex(page, -1) {
		if !measured[at[1]] {
			t.Errorf("no experiment measures %q", page[max(0, at[0]-60):at[1]])
		}
	}
}

func TestAPromiseIsJudgedByItsWorstRun(t *testing.T) {
	const page = nothingMeans + " up to 20 ms. | crash | up to 0.1 s | | stop | nothing |"
	for _, tc := range []struct {
		after string
		seen  observed
		kept  bool
	}{
		{"crash |", observed{ms: []float64{70, 100}, failed: 40}, true},
		{"crash |", observed{ms: []float64{70, 101, 70}}, false},
		{"crash |", observed{}, false},
		{"stop |", observed{ms: []float64{20}}, true},
		{"stop |", observed{ms: []float64{21}}, false},
		{"stop |", observed{ms: []float64{5}, failed: 1}, false},
	} {
		b, err := promised(tc.after).boundOn(page)
		if err != nil || b.time < time.Millisecond {
			t.Fatal(b, err)
		}
		if err := b.check(tc.seen); (err == nil) != tc.kept {
			t.Errorf("%s %+v: %v", tc.after, tc.seen, err)
		}
	}
}
