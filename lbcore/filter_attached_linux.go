package lbcore

import (
	"slices"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// newAttachFilter adds the entries that a rule names (route.Rule.Filters) to those that fit.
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
		return proceed
	})
}

// attached returns the entries with these names. ok is false if one is missing, and with it its protection.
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

// newURLRedirect applies route.Rule.URLRedirects. It comes before passwords, so that none is asked for in plain text.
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
