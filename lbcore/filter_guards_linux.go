package lbcore

// This file protects a request that reaches a protected page by another spelling of its path, or through a rewrite.

// guardState is what a request remembers of that.
type guardState struct {
	guards []int // rules whose protection it has yet to meet, although it does not follow them: see route.Table.Protect
}

// newRewrittenMatcher adds the entries that protect the path to which the rule rewrites the request.
func newRewrittenMatcher(v *frontendView, rule *ruleAction) filter {
	if v.table == nil || rule == nil {
		return nil
	}
	among := v.table.conditions.AfterRewrite(v.rules.table, rule.index)
	if among == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		w, r := x.w, x.routeRequest()
		if r.Path[0] != '/' {
			return proceed
		}
		var set uint64
		var ok bool
		if w.target, ok = v.rules.table.AppendPath(w.target[:0], rule.index, &r, &w.routing); ok {
			set, ok = v.table.conditions.MatchRewritten(among, &r, w.target, &w.routing)
		}
		if !ok {
			return x.badRequest("ambiguous_path")
		}
		x.fitting |= set
		return proceed
	})
}

func (v *frontendView) hasGuards() bool { return v.rules != nil && v.rules.table.HasGuards() }

// newGuardAttachFilter adds the entries that the guards name.
func newGuardAttachFilter(v *frontendView, _ *ruleAction) filter {
	if !v.hasGuards() {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		for _, k := range x.guards {
			set, ok := v.attached(v.rules.actions[k].Filters)
			if !ok {
				return x.reject(503, "no_filter")
			}
			x.fitting |= set
		}
		return proceed
	})
}

// newGuardRateFilter counts the request for the limits of the guards, as if it had followed them.
func newGuardRateFilter(v *frontendView, _ *ruleAction) filter {
	if !v.hasGuards() {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		for _, k := range x.guards {
			if rule := &v.rules.actions[k]; rule.rate.On() && x.limitRuleRate(rule) == respond {
				return respond
			}
		}
		return proceed
	})
}

// newGuardBodyLimitFilter narrows the limit of the body to that of a guard. A limit above the frontend's protects nothing.
func newGuardBodyLimitFilter(v *frontendView, rule *ruleAction) filter {
	if !v.hasGuards() {
		return nil
	}
	own := v.bodyLimitOf(rule)
	isBelow := func(limit, other int64) bool { return limit > 0 && (other == 0 || limit < other) }
	return filterFunc(func(x *exchange) step {
		lowest := own
		for _, k := range x.guards {
			if limit := v.rules.actions[k].BodyLimit; isBelow(limit, v.cfg.Limits.Body) && isBelow(limit, lowest) {
				lowest = limit
			}
		}
		if lowest == own {
			return proceed
		}
		return x.limitBody(lowest)
	})
}

// newGuardAuthFilter demands the password of each guard. It is the last filter that needs the guards.
func newGuardAuthFilter(v *frontendView, _ *ruleAction) filter {
	if !v.hasGuards() {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		for len(x.guards) > 0 {
			users := v.rules.actions[x.guards[0]].auth
			if x.guards = x.guards[1:]; users != nil {
				x.repeatFilter() // for the next guard, also after a suspension
				return authFilter{users}.onRequest(x)
			}
		}
		return proceed
	})
}
