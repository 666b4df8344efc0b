package lbcore

import "github.com/tandem-lb/tandem/lbcore/route"

// newTablePoolFilter takes the entries out that are only for other pools than the rule's.
func newTablePoolFilter(v *frontendView, rule *ruleAction) filter {
	var r *route.Rule
	if rule != nil {
		r = rule.Rule
	}
	others := v.table.where(func(f *route.Filter) bool { return !f.AppliesTo(r, v.cfg.Pool) })
	if others == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		x.fitting &^= others
		return proceed
	})
}
