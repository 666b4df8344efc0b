package lbcore

import (
	"bytes"
	"cmp"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// newRouter finds the first rule that matches. The request goes on with that rule's filters, pool and headers.
func newRouter(v *frontendView) filter {
	if v.rules == nil {
		return nil
	}
	return filterFunc((*exchange).matchRule)
}

// cleanTarget escapes stray percent signs in the request target and removes "." segments, so that rules, filters,
// sign-in services and the backend all read the same path. It must be called after each parse of the head. If the
// frontend has no rule or filter that could protect a path, the target stays as it was sent.
func (x *exchange) cleanTarget() {
	v := x.view
	if len(v.cfg.Filters) > 0 || v.rules != nil && !v.cfg.RawPaths {
		x.req.Target = route.EscapeStrayPercent(x.req.Target)
	}
	rulesRefuseDots := v.rules != nil && v.rules.table.RefusesDots()
	if rulesRefuseDots || v.table != nil && v.table.conditions.RefusesDots() {
		x.req.Target = route.RemoveSingleDots(x.req.Target)
	}
}

func (x *exchange) matchRule() step {
	rules, r := x.view.rules, x.routeRequest()
	i, ok := rules.table.Match(&r, &x.w.routing)
	if ok && rules.table.HasGuards() {
		i, x.guards = rules.table.Protect(i, &r, &x.w.routing)
	}
	switch {
	case !ok:
		return x.badRequest("ambiguous_path")
	case i < 0 && x.view.cfg.Pool == "":
		return x.noRule()
	case i < 0:
		return proceed
	}
	rule := &rules.actions[i]
	x.w.slotOf(rule.matchedRule).requests.Add(1)
	x.rule, x.responseEdits, x.filters = rule.matchedRule, rule.responseEdits, rule.filters
	if rule.Pool != "" {
		x.targetPool = rule.pool
	}
	return proceed
}

// restoreMatch matches a resumed request against the rules again. Redirects and rewrites read the match from
// worker.routing, which other requests have overwritten during the suspension.
func (x *exchange) restoreMatch() {
	if x.rule != nil {
		r := x.routeRequest()
		x.view.rules.table.Match(&r, &x.w.routing)
	}
}

func (x *exchange) routeRequest() route.Request {
	r := route.Request{Method: x.req.Method, Host: x.req.Host, Path: x.req.Path(), Fields: x.conditionFields(), Source: x.source, Certificate: x.certificate}
	r.SentFields = &x.req
	if i := bytes.IndexByte(x.req.Target, '?'); i >= 0 {
		r.Query = x.req.Target[i:]
	}
	return r
}

func (x *exchange) badRequest(reason string) step {
	x.c.count().badRequest.Add(1)
	x.logRefusal(400, reason, func() string { return filterFlaws[reason] })
	return x.reject(400, reason)
}

func (x *exchange) noRule() step {
	x.c.count().noRule.Add(1)
	x.rec.setTermination(byLocalReply, inRequest, "no_rule")
	return x.reply(x.errorPage(404))
}

// newBodyLimitFilter applies the rule's own limit on the size of the body. Until the rule was known, the request had
// the largest limit of all rules.
func newBodyLimitFilter(v *frontendView, rule *ruleAction) filter {
	maximum := v.bodyLimitOf(rule)
	if maximum == v.limits.Body {
		return nil
	}
	return filterFunc(func(x *exchange) step { return x.limitBody(maximum) })
}

// bodyLimitOf returns the body limit for the requests of rule, or 0 for no limit. rule may be nil.
func (v *frontendView) bodyLimitOf(rule *ruleAction) int64 {
	if rule == nil {
		return v.cfg.Limits.Body
	}
	return cmp.Or(rule.BodyLimit, v.cfg.Limits.Body)
}

func (x *exchange) limitBody(maximum int64) step {
	x.toBackend.body.Reset(x.req.Body, maximum, false)
	if x.req.Body.Kind != http1.Length || x.req.Body.Length <= maximum {
		return proceed
	}
	x.c.count().refuse(413)
	return x.reject(413, "body-too-large")
}

// newRuleReply responds for a rule that has a fixed response, or no pool to send the request to.
func newRuleReply(v *frontendView, rule *ruleAction) filter {
	switch {
	case rule == nil || rule.Redirect != "":
	case rule.Status != 0 && rule.Body == "":
		return filterFunc(func(x *exchange) step {
			a := x.errorPage(rule.Status)
			a.MayCache = true // the status is configured, not a temporary failure
			return x.reply(a)
		})
	case rule.Status != 0:
		a := http1.LocalReply{Status: rule.Status, Type: cmp.Or(rule.ContentType, "text/plain; charset=utf-8"), Body: []byte(rule.Body)}
		return filterFunc(func(x *exchange) step { return x.reply(a) })
	case rule.Pool == "" && len(rule.Split) == 0 && v.cfg.Pool == "":
		return filterFunc((*exchange).noRule)
	}
	return nil
}

// newRewriteFilter rewrites the path.
func newRewriteFilter(v *frontendView, rule *ruleAction) filter {
	if rule == nil || !v.rules.table.Rewrites(rule.index) {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		w, r := x.w, x.routeRequest()
		if r.Path[0] != '/' {
			return proceed
		}
		path, ok := v.rules.table.AppendPath(w.target[:0], rule.index, &r, &w.routing)
		if !ok {
			return x.badRequest("ambiguous_path")
		}
		w.target = append(path, r.Query...)
		x.target = w.target
		return proceed
	})
}

// newMaxForwardsFilter answers a request itself if its Max-Forwards header is 0 (RFC 9110, 7.6.2).
func newMaxForwardsFilter(*frontendView, *ruleAction) filter { return maxForwardsFilter{} }

type maxForwardsFilter struct{}

func (maxForwardsFilter) onRequest(x *exchange) step {
	if x.req.MaxForwards() != 0 {
		return proceed
	}
	x.rec.setTermination(byLocalReply, inRequest, "max_forwards")
	if string(x.req.Method) == "TRACE" {
		return x.reply(x.errorPage(501))
	}
	return x.reply(http1.LocalReply{Status: 200})
}
