package lbcore

import (
	"slices"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// newTablePoolFilter removes from x.matches the filter entries that apply only to other pools than the request's: see
// route.Filter.AppliesTo and route.Filter.SkippedShares.
func newTablePoolFilter(v *frontendView, rule *ruleAction) filter {
	if !v.table.has(hasPools) {
		return nil
	}
	var r *route.Rule
	if rule != nil {
		r = rule.Rule
	}
	var targets []int
	for _, pool := range r.Targets(v.cfg.Pool) {
		targets = append(targets, v.table.poolIDs[pool])
	}
	return filterFunc(func(x *exchange) step {
		chosen := targets
		if len(targets) > 1 {
			if i := slices.Index(rule.splitPools, x.targetPool); i >= 0 {
				chosen = targets[i : i+1]
			}
		}
		x.matches = slices.DeleteFunc(x.matches, func(m match) bool {
			switch {
			case m.traits&hasPools == 0:
				return false
			case m.traits&refusesClients != 0:
				return !m.entry.namesAny(targets)
			}
			return !m.entry.namesAny(chosen)
		})
		return proceed
	})
}

// namesAny reports whether Pools has one of the pools with these numbers.
func (e *filterEntry) namesAny(ids []int) bool {
	return slices.ContainsFunc(ids, func(id int) bool {
		_, found := slices.BinarySearch(e.poolIDs, id)
		return found
	})
}
