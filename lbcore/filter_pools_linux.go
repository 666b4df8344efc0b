package lbcore

// newTablePoolFilter takes the entries out that are only for other pools than the rule's.
func newTablePoolFilter(v *frontendView, rule *ruleAction) filter {
	if v.table == nil || v.table.byPool == 0 {
		return nil
	}
	var others uint64
	for i := range v.table.entries {
		e := &v.table.entries[i]
		if rule == nil && !e.AppliesTo(nil, v.cfg.Pool) || rule != nil && !e.AppliesTo(rule.Rule, v.cfg.Pool) {
			others |= 1 << i
		}
	}
	return filterFunc(func(x *exchange) step {
		x.fitting &^= others
		return proceed
	})
}

// newRequiredBackendsFilter responds with 503 while a pool has fewer backends up than an entry requires.
func newRequiredBackendsFilter(v *frontendView, _ *ruleAction) filter {
	if v.table == nil || v.table.requiring == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		for e := range v.table.each(x.fitting & v.table.requiring) {
			for i, p := range e.requiredPools {
				if p == nil || p.view.Load().up() < e.RequireBackends[i].Count {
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
