package lbcore

import (
	"cmp"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// newHTTPSRedirect redirects every request in plain HTTP to the same URL over TLS. GET and HEAD get 301. All other
// methods get 308, which keeps the method (RFC 9110, 15.4).
func newHTTPSRedirect(v *frontendView) filter {
	port := v.cfg.RedirectHTTPS
	if port == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		if x.secure() && !x.c.overTLS() { // a proxy in front has terminated TLS
			return proceed
		}
		var ok bool
		if x.w.target, ok = http1.AppendHTTPS(x.w.target[:0], &x.req, port); !ok {
			return x.badRequest("no_host")
		}
		status := 308
		if x.headOnly || string(x.req.Method) == "GET" {
			status = 301
		}
		return x.reply(http1.LocalReply{Status: status, Location: x.w.target})
	})
}

// newRuleRedirect redirects to the rule's target.
func newRuleRedirect(v *frontendView, rule *ruleAction) filter {
	if rule == nil || rule.Redirect == "" {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		w, r := x.w, x.routeRequest()
		var ok bool
		if w.target, ok = v.rules.table.AppendLocation(w.target[:0], rule.index, &r, &w.routing); !ok {
			return x.badRequest("no_host")
		}
		return x.reply(http1.LocalReply{Status: cmp.Or(rule.Status, 302), Location: w.target})
	})
}
