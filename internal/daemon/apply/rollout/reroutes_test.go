package rollout

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func to(pools ...string) Destination { return Destination{Pools: pools} }

func TestOnlyARouteWhoseClientsFareWorseIsAFault(t *testing.T) {
	h := Health{Closed: []string{"closed"}, Weightless: []string{"zero"}}.withEmptyPools([]string{"down", "dead", "new"})
	for name, c := range map[string]struct {
		Reroute
		worse bool
	}{
		"to a pool that is up":        {Reroute{From: to("up"), To: to("other")}, false},
		"to a pool that is down":      {Reroute{From: to("up"), To: to("down")}, true},
		"to a pool in maintenance":    {Reroute{From: to("up"), To: to("closed")}, true},
		"to a pool with the weight 0": {Reroute{From: to("up"), To: to("zero")}, true},
		"from a redirect":             {Reroute{To: to("down")}, true},
		"from a pool that is down":    {Reroute{From: to("dead"), To: to("down")}, false},
		"from a refusal":              {Reroute{From: Destination{Refuses: true}, To: to("down")}, false},
		"a split that skips the pool": {Reroute{From: to("up"), To: to("up", "down")}, false},
		"a split without a backend":   {Reroute{From: to("up"), To: to("dead", "down")}, true},
		"a share in maintenance":      {Reroute{From: to("up"), To: to("up", "closed")}, true},
		"a sign-in service":           {Reroute{From: to("up"), To: Destination{Pools: []string{"up"}, SignIn: []string{"down"}}}, true},
		"a new route for new apps":    {Reroute{From: to("up"), To: to("new"), Added: true}, false},
		"an old route for new apps":   {Reroute{From: to("up"), To: to("new")}, true},
	} {
		if got := h.worseRoutes(h, Report{Reroutes: []Reroute{c.Reroute}, NewPools: []string{"new"}}, nil); len(got) > 0 != c.worse {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestARenamedPoolMayStayDown(t *testing.T) {
	r := Report{AddedPools: []string{"a", "b"}, Reroutes: []Reroute{{From: to("down"), To: to("a")}, {From: to("up"), To: to("b")}}}
	if got := r.harmlessPools(Health{}.withEmptyPools([]string{"down"})); !slices.Equal(got, []string{"a"}) {
		t.Errorf("%q may be empty", got)
	}
}

// withWebDown returns a pair whose pool web is down, and stays so with the version "still empty", which has this report.
func withWebDown(t *testing.T, r Report) *world {
	w := newWorld(t, 2)
	w.mustApply(0, "empty", force)
	w.reports, w.order = map[string]Report{"still empty": r}, nil
	return w
}

func TestARouteToAPoolThatIsDownIsRefusedOrUndone(t *testing.T) {
	const why = "rule 1 leads to the pool web, which has no backend that is up"
	r := Report{Reroutes: []Reroute{{What: "rule 1", From: to("blue"), To: to("web")}}}
	w := withWebDown(t, r)
	for _, dry := range []bool{true, false} {
		if _, err := w.apply(0, "still empty", func(o *Order) { o.DryRun = dry }); err == nil || strings.Count(err.Error(), why) != 1 || w.order != nil {
			t.Errorf("dry run %v: %v, after %q", dry, err, w.order)
		}
	}
	w.mustApply(0, "still empty", force)
	w.allHave("still empty")

	r.ChangedPools = []string{"web"}
	w = withWebDown(t, r)
	w.refused(0, "still empty", why)
	if w.allHave("empty"); !slices.Equal(w.order, []string{"lb2 still empty", "lb2 empty"}) {
		t.Errorf("the steps were %q", w.order)
	}
	w.reports["repaired"] = r
	w.mustApply(0, "repaired")
}

func TestOnlyTheLastBalancerWaitsForTheResultOfARepair(t *testing.T) {
	const settle = 20 * time.Second
	for pool, waits := range map[string]time.Duration{"web": 1, "other": 2} {
		w := withWebDown(t, Report{Settle: settle, Awaited: []string{EmptyPool("web"), EmptyPool(pool)}})
		began := w.now
		if w.mustApply(0, "still empty"); w.now.Sub(began)/settle != waits {
			t.Errorf("with a changed check of the pool %s, it took %v", pool, w.now.Sub(began))
		}
	}
}
