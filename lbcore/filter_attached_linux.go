package lbcore

import (
	"slices"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// newAttachFilter applies the entries of FrontendConfig.Filters that the rule names in route.Rule.Filters, by adding
// them to x.fitting.
func newAttachFilter(v *frontendView, rule *ruleAction) filter {
	if rule == nil || len(rule.Filters) == 0 {
		return nil
	}
	set, ok := v.attached(rule.Filters)
	if !ok {
		return filterFunc(func(x *exchange) step { return x.reject(503, "no_filter") })
	}
	return filterFunc(func(x *exchange) step {
		x.fitting |= set
		x.widened &^= set
		return proceed
	})
}

// attached returns the bit set of the entries of FrontendConfig.Filters that have these names. ok is false if a name is
// unknown. The request must then be refused, since it would lack that entry's protection.
func (v *frontendView) attached(names []string) (set uint64, ok bool) {
	for _, name := range names {
		i := slices.IndexFunc(v.cfg.Filters, func(f route.Filter) bool { return f.Name == name })
		if i < 0 {
			return 0, false
		}
		set |= 1 << i
	}
	return set, true
}

// newURLRedirect applies route.Rule.URLRedirects. It runs before the password filters, so that a client is redirected
// to HTTPS before it is asked for a password.
func newURLRedirect(_ *frontendView, rule *ruleAction) filter {
	if rule == nil || len(rule.URLRedirects) == 0 {
		return nil
	}
	redirector := route.NewRedirector(rule.URLRedirects)
	return filterFunc(func(x *exchange) step {
		r := x.routeRequest()
		if len(r.Host) == 0 {
			return x.badRequest("no_host")
		}
		url := append(x.w.target[:0], x.scheme()...)
		x.w.target = append(append(append(append(url, "://"...), r.Host...), r.Path...), r.Query...)
		status, location := redirector.Redirect(r.Method, x.w.target)
		if status == 0 {
			return proceed
		}
		return x.reply(http1.LocalReply{Status: status, Location: location})
	})
}
