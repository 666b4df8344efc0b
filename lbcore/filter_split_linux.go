package lbcore

import (
	"bytes"
	"math/rand/v2"
)

// newSplitFilter picks one of the rule's pools by weight. A request whose sticky cookie names a backend of one of
// them stays with that pool.
func newSplitFilter(_ *frontendView, rule *ruleAction) filter {
	if rule == nil || len(rule.Split) == 0 {
		return nil
	}
	total := 0
	for _, s := range rule.Split {
		total += s.Weight
	}
	return filterFunc(func(x *exchange) step {
		n := rand.IntN(total)
		for i, s := range rule.Split {
			if s.Weight > 0 && x.sticksTo(rule.splitPools[i]) {
				x.targetPool = rule.splitPools[i]
				break
			}
			if 0 <= n && n < s.Weight {
				x.targetPool = rule.splitPools[i]
			}
			n -= s.Weight
		}
		return proceed
	})
}

// sticksTo reports whether a cookie of the request names a backend of p, which may be nil.
func (x *exchange) sticksTo(p *Pool) bool {
	if p == nil {
		return false
	}
	sticky := p.view.Load().sticky
	for i := 0; sticky != nil && i < x.req.NumFields(); i++ {
		if name, value := x.req.Field(i); bytes.EqualFold(name, []byte("cookie")) {
			if b, _ := sticky.find(value); b != nil {
				return true
			}
		}
	}
	return false
}
