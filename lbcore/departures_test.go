package lbcore

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// failuresIn plays events: o is a client that is served, x one that leaves, and a dot a second.
func failuresIn(events string) (failures int) {
	var (
		d      departures
		served uint64
		now    time.Duration
	)
	for _, e := range events {
		switch {
		case e == 'o':
			served++
		case e == '.':
			now += time.Second
		case d.add(served, now):
			failures++
		}
	}
	return failures
}

func TestAClientThatLeavesFailsOnlyIfNobodyIsServed(t *testing.T) {
	times := strings.Repeat
	for name, c := range map[string]struct {
		events string
		want   int
	}{
		"long polls":                       {times("oxxx.", 100), 0},
		"a page is closed":                 {"o....." + times("x", 50), 0},
		"type-ahead, after the first word": {times("x.x.x.x.o.....", 100), 2},
		"the app never answers":            {times("x.", 10), 8},
		"it hangs after long polls":        {times("ox.", 100) + times("x.", 10), 8},
		"it hangs again at once":           {times("x", 500) + "ox.." + times("x", 199), 101},
		"it hangs again hours later":       {times("x", 500) + "o" + times(".", 4*3600) + times("x.", 10), 8},
	} {
		if got := failuresIn(c.events); got != c.want {
			t.Errorf("%s: got %d failures, want %d", name, got, c.want)
		}
	}
}

// The status reports trouble if 5 % of the clients that count have failed.
func TestClientsThatLeaveAtRandomSeldomCount(t *testing.T) {
	const requests = 5000
	const learning = 100 // the first ones show what is usual
	random := rand.New(rand.NewPCG(1, 0))
	for _, leaving := range []float64{0.1, 0.5, 0.8, 0.9} {
		for _, gap := range []string{".", ".........."} {
			var events strings.Builder
			for range requests {
				events.WriteString(gap + map[bool]string{true: "x", false: "o"}[random.Float64() < leaving])
			}
			all := events.String()
			got := failuresIn(all) - failuresIn(all[:learning*(len(gap)+1)])
			if 20*got >= got+strings.Count(all, "o") {
				t.Errorf("%v of the clients leave, one comes in %d s: %d of %d count", leaving, len(gap), got, requests)
			}
		}
	}
}
