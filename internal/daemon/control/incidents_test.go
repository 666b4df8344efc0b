package control

import (
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/control/recent"
)

// incidents lets each second have the outcomes that traffic returns. Then it stops the balancer, and returns the details
// of the incidents.
func incidents(seconds int64, traffic func(second int64) status.Outcomes) (details []string) {
	var (
		log     outageLog
		window  recent.Window
		totals  recent.Totals
		sum     status.Outcomes
		entries []status.Entry
	)
	for second := range seconds {
		sum = sum.Plus(traffic(second))
		s := status.Status{At: time.Unix(1e9+second, 0), Pools: []status.Pool{{Name: "web", Outcomes: sum}}}
		totals = window.Add(totals, nil, s.Pools, s.At)
		window.AddTo(&s)
		entries = append(entries, log.update(diagnose.Unserved(diagnose.Alone(&s)), window.TakeFailures(s.At), s.At)...)
	}
	for _, e := range append(entries, log.stop()...) {
		if e.Incident != nil {
			details = append(details, e.Detail)
		}
	}
	return details
}

func TestAnIncidentEndsWithItsLengthAndTotal(t *testing.T) {
	failing := func(perSecond uint64, periods ...int64) func(int64) status.Outcomes {
		return func(second int64) status.Outcomes {
			for period := range slices.Chunk(periods, 2) {
				if second >= period[0] && second < period[1] {
					return status.Outcomes{NoBackend: perSecond}
				}
			}
			return status.Outcomes{Served: perSecond}
		}
	}
	for name, c := range map[string]struct{ got, want []string }{
		"a quiet site": {incidents(600, failing(1, 10, 135)), []string{"125 requests failed in 2m4s"}},
		"a busy site":  {incidents(600, failing(1000, 10, 41)), []string{"31000 requests failed in 30s"}},
		"relapses": {
			incidents(600, failing(10, 10, 21, 60, 71, 100, 111)),
			[]string{"110 requests failed in 10s", "220 requests failed in 50s; that was 5m0s ago"},
		},
		"a stop": {incidents(31, failing(10, 10, 100)), []string{"210 requests failed in 20s, until this balancer was stopped"}},
	} {
		if !slices.Equal(c.got, c.want) {
			t.Errorf("%s: got %q, want %q", name, c.got, c.want)
		}
	}
}

func TestAReportKeepsTheLastTakeover(t *testing.T) {
	all := make([]status.Entry, 200)
	for i := range all {
		all[i] = status.Entry{Seq: uint64(i), Kind: timeline.KindBackend}
	}
	for _, seq := range []uint64{3, 7, 195} {
		all[seq].Kind, all[seq].To = timeline.KindState, string(status.GroupActive)
		if got := newestOf(all, 10); len(got) != 10 || got[0].Seq != min(seq, 190) || got[9].Seq != 199 {
			t.Errorf("after a takeover in entry %d the report has %+v", seq, got)
		}
	}
}
