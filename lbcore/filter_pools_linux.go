package lbcore

import (
	"slices"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// newTablePoolFilter removes from x.fitting the filter entries that apply only to other pools than the request's.
func newTablePoolFilter(v *frontendView, rule *ruleAction) filter {
	var r *route.Rule
	if rule != nil {
		r = rule.Rule
	}
	others := v.table.where(func(f *route.Filter) bool { return !f.AppliesTo(r, v.cfg.Pool) })
	var byShare map[*Pool]uint64 // if the rule splits its traffic, more entries to remove, by the chosen pool
	if v.table.where(func(f *route.Filter) bool { return len(f.SkippedShares(r)) > 0 }) != 0 {
		byShare = map[*Pool]uint64{}
		for i, s := range r.Split {
			byShare[rule.splitPools[i]] = v.table.where(func(f *route.Filter) bool { return slices.Contains(f.SkippedShares(r), s.Pool) })
		}
	}
	if others == 0 && byShare == nil {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		x.fitting &^= others | byShare[x.targetPool]
		return proceed
	})
}
