package rollout

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Reroute says that a version sends some clients elsewhere.
type Reroute struct {
	What  string      `json:"what"` // sends them there, such as "rule 2 of frontend :443"
	From  Destination `json:"from"`
	To    Destination `json:"to"`
	Added bool        `json:"added,omitempty"` // they had no route of their own before
}

// Destination is what serves a client. Without pools, the balancer answers by itself.
type Destination struct {
	Pools   []string `json:"pools,omitempty"`   // they share the clients; one without backends leaves its share to the others
	SignIn  []string `json:"sign_in,omitempty"` // each of these pools is asked first
	Refuses bool     `json:"refuses,omitempty"` // the client gets an error in any case
}

// loss is how many of a destination's clients fail.
type loss int

const (
	noClients loss = iota
	someClients
	allClients
)

// isDown says whether a pool serves no new client.
func (h Health) isDown(pool string) bool {
	return h.isEmpty(pool) || slices.Contains(h.Closed, pool) || slices.Contains(h.Weightless, pool)
}

// downIn returns those of the pools that serve nobody, but none of the excused ones.
func (h Health) downIn(pools, excused []string) []string {
	return slices.DeleteFunc(slices.Clone(pools), func(pool string) bool { return !h.isDown(pool) || slices.Contains(excused, pool) })
}

// lossAt returns how many clients fail at a destination, and a pool that is the cause. The excused pools count as
// serving.
func (h Health) lossAt(d Destination, excused []string) (_ loss, cause string) {
	signIn, down := h.downIn(d.SignIn, excused), h.downIn(d.Pools, excused)
	switch {
	case d.Refuses:
		return allClients, ""
	case len(signIn) > 0:
		return allClients, signIn[0]
	case len(down) > 0 && len(down) == len(d.Pools):
		return allClients, down[0]
	}
	for _, pool := range down {
		if slices.Contains(h.Closed, pool) { // it keeps its share
			return someClients, pool
		}
	}
	return noClients, ""
}

// describe says that a route leads to a pool that is down.
func (h Health) describe(r Reroute, pool string) string {
	state := "has no backend that is up"
	if slices.Contains(h.Closed, pool) {
		state = "is in maintenance"
	} else if slices.Contains(h.Weightless, pool) {
		state += " with a weight above 0"
	}
	return fmt.Sprintf("%s leads to the pool %s, which %s", r.What, pool, state)
}

// worseRoutes describes the first routes of a report whose clients fare worse with h than they did before. The
// excused pools count as serving, and so does a pool for new apps on a route that is new.
func (h Health) worseRoutes(before Health, report Report, excused []string) (all []string) {
	withNew := slices.Concat(excused, report.NewPools)
	for _, r := range report.Reroutes {
		was, _ := before.lossAt(r.From, nil)
		is, pool := h.lossAt(r.To, excused)
		if r.Added {
			is, pool = h.lossAt(r.To, withNew)
		}
		if is > was && len(all) < shownChecks && !slices.Contains(all, h.describe(r, pool)) {
			all = append(all, h.describe(r, pool))
		}
	}
	return all
}

// harmlessPools returns the pools that may be empty with a version: those that wait for apps or go out of use, and
// new ones whose clients all failed before, as after the renaming of a pool that is down.
func (r Report) harmlessPools(before Health) []string {
	hurts := map[string]bool{}
	for _, route := range r.Reroutes {
		was, _ := before.lossAt(route.From, nil)
		for _, pool := range slices.Concat(route.To.Pools, route.To.SignIn) {
			hurts[pool] = hurts[pool] || was < allClients || route.From.Refuses
		}
	}
	pools := slices.Concat(r.NewPools, r.IdlePools)
	for _, pool := range r.AddedPools {
		if hurt, routed := hurts[pool]; routed && !hurt {
			pools = append(pools, pool)
		}
	}
	return pools
}

// deadEnds refuses to send clients that are served to a pool that is known to be down. A pool that the version
// changes may recover with it, so it is judged only when the version is in effect. Routes that harm nobody get a
// note.
func (c *Coordinator) deadEnds(before, checked answers, o Order) error {
	var refusals, notes []string
	for _, node := range c.Nodes {
		h, report := before[node].Health, checked[node].Report
		for _, why := range h.worseRoutes(h, report, report.ChangedPools) {
			if !slices.ContainsFunc(refusals, func(said string) bool { return strings.HasSuffix(said, why) }) {
				refusals = append(refusals, node+": "+why)
			}
		}
		for _, r := range report.Reroutes {
			for _, pool := range h.downIn(r.To.Pools, slices.Concat(report.ChangedPools, r.From.Pools)) {
				if note := h.describe(r, pool); len(notes) < shownChecks && !slices.Contains(notes, note) {
					notes = append(notes, note)
				}
			}
		}
	}
	if len(refusals) > 0 && !o.Force {
		return errors.New(strings.Join(refusals, "\n") + "\nits clients would fail; " +
			"'tandem backends' shows why the pool is down, and --force applies the change anyway")
	}
	for _, note := range notes {
		c.Note(note)
	}
	return nil
}
