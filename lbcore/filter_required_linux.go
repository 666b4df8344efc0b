package lbcore

import "github.com/tandem-lb/tandem/lbcore/route"

// newRequiredBackendsFilter responds with 503 while a pool has fewer backends up than the RequireBackends of a matching
// filter entry demands.
func newRequiredBackendsFilter(v *frontendView, _ *ruleAction) filter {
	own := v.table.where(func(f *route.Filter) bool { return len(f.RequireBackends) > 0 })
	if own == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		for e := range v.table.each(x.fittingWhole() & own) {
			for _, r := range e.RequireBackends {
				if p := v.table.pools[r.Pool]; p == nil || p.view.Load().up() < r.Count {
					x.rec.setTermination(byLocalReply, inRequest, "require_backends")
					return x.reply(x.errorPage(503))
				}
			}
		}
		return proceed
	})
}

// up counts the backends that get requests and are healthy.
func (v *poolView) up() (n int) {
	if !v.panicMode {
		return len(v.avail)
	}
	for _, b := range v.avail {
		if b.healthy() {
			n++
		}
	}
	return n
}
