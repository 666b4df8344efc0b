package recent

import (
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

var start = time.Unix(1e9, 0)

func recentAt(w *Window, now time.Time) (r status.Recent) {
	s := status.Status{At: now, Frontends: []status.Frontend{{Name: "f"}}}
	w.AddTo(&s)
	r.Merge(s.Frontends[0].Recent)
	return r
}

// Each letter is a second: o a request that is served, x one that fails, X twenty of these, and r a new proxy.
func TestTheWindowFollowsTheTraffic(t *testing.T) {
	times := strings.Repeat
	for name, c := range map[string]struct {
		seconds          string
		served, unserved uint64
	}{
		"busy":                      {times("X", 30), 0, 200},
		"quiet":                     {times(".........x", 9), 0, 5},
		"every third":               {times("oox", 30), 8, 5},
		"quiet, and every second":   {times("x......o......", 20), 5, 5},
		"every second, and mended":  {times("xo", 20) + times("o", 10), 10, 0},
		"over for ten seconds":      {"XXX" + times(".", 9) + "o", 1, 0},
		"nobody has tried since":    {"XXX" + times(".", 30), 0, 20},
		"a minute ago":              {"XXX" + times(".", 60), 0, 0},
		"a stray error after a gap": {"X" + times("o", 12) + times(".", 20) + "x", 9, 1},
		"the proxy is replaced":     {"xxrxo", 1, 3},
	} {
		var w Window
		now := start
		f := []status.Frontend{{Name: "f", Outcomes: status.Outcomes{AppError: 999}}}
		totals := w.Add(nil, f, nil, now)
		for _, second := range c.seconds {
			now = now.Add(time.Second)
			f[0].Outcomes = f[0].Outcomes.Plus(map[rune]status.Outcomes{'o': {Served: 1}, 'x': {AppError: 1}, 'X': {AppError: 20}}[second])
			if second == 'r' {
				f[0].Outcomes, totals = status.Outcomes{}, nil
			}
			totals = w.Add(totals, f, nil, now)
		}
		if got := recentAt(&w, now); got.Served != c.served || got.Unserved() != c.unserved || w.HasFailures() != (c.unserved > 0) {
			t.Errorf("%s: got %+v, want %d served and %d not", name, got, c.served, c.unserved)
		}
	}
}

func TestOnlyABacklogThatDoesNotMoveCounts(t *testing.T) {
	for perSecond, want := range map[uint64]uint64{0: 50, 10: 20, 100: 0} {
		var w Window
		for i := range uint64(7) {
			w.SetBacklogs([]status.Frontend{{Name: "f", Backlog: 50, Connections: i * perSecond}}, start.Add(time.Duration(i)*time.Second))
		}
		if got := recentAt(&w, start.Add(7*time.Second)).NotAccepted; got != want {
			t.Errorf("50 wait, and %d are accepted each second: got %d not accepted, want %d", perSecond, got, want)
		}
	}
}
