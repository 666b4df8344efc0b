package rollout

import (
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/configtest"
)

// For pairs of configurations from the schema, B is applied and undone in each of the three ways. At every moment a balancer
// serves, the differences that are named are those that exist, and the end equals the start.
func TestAnyChangeIsAppliedAndUndoneWithoutAnOutage(t *testing.T) {
	seeds, _ := strconv.Atoi(os.Getenv("TANDEM_SCHEDULES"))
	restarts := 0
	for seed := range uint64(max(seeds, 100)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			from := []string{configtest.Sparse, configtest.Rare}[r.IntN(2)]
			pair := configtest.DrawPair(r, from, func(configtest.Edit) bool { return true })
			reports := map[string]Report{}
			for to, changes := range map[string][]configtest.Change{"second": pair.Forth, "first": pair.Back} {
				var report Report
				for _, c := range changes {
					report.Changes, report.Restart = append(report.Changes, c.String()), report.Restart || !c.Live
				}
				reports[to] = report
			}
			if reports["second"].Restart {
				restarts++
			}
			for way := range 3 {
				thereAndBack(t, r, pair, reports, way)
			}
		})
	}
	t.Logf("%d pairs need a restart", restarts)
}

func thereAndBack(t *testing.T, r *rand.Rand, pair configtest.Pair, reports map[string]Report, way int) {
	const confirmed, rolledBack, lapsed = 0, 1, 2
	w := newWorld(t, 2+r.IntN(3))
	w.reports = reports
	for _, m := range w.machines {
		m.active, m.drain = false, time.Duration(r.IntN(3)*r.IntN(30))*time.Second
	}
	anyOne := func() int { return r.IntN(len(w.machines)) }
	w.machines[anyOne()].active = true
	w.onTick = func() {
		if !slices.ContainsFunc(w.machines, (*machine).serves) {
			t.Fatalf("way %d: nobody serves after %v", way, w.order)
		}
	}
	named := func(result Result, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("way %d: %v", way, err)
		}
		for _, p := range result.Balancers {
			if err := pair.Check(p.Changes); err != nil {
				t.Fatalf("way %d, %s: %v", way, p.Node, err)
			}
		}
	}
	if way == confirmed {
		named(w.apply(anyOne(), "second"))
		w.allHave("second")
	} else {
		named(w.apply(anyOne(), "second", confirm))
	}
	if w.pass(time.Duration(r.IntN(20)) * time.Second); way == lapsed {
		w.pass(6 * time.Minute)
	} else {
		named(w.rollback(anyOne(), 0))
	}
	w.allHave("first")
}
