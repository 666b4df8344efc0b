package lbcore

import (
	"net/netip"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// maxCORSEcho bounds the total length of the method and header names that a preflight asks for, since the response
// echoes them.
const maxCORSEcho = 4096

// corsState is what a request remembers of route.CORS.
type corsState struct {
	decided bool        // prepareCORS has run for this request
	policy  *corsPolicy // nil if no matching entry of FrontendConfig.Filters has CORS
}

// newCORSFilter prepares the CORS headers, and responds to preflights. It runs before the filters for passwords and for
// the limits of rules and entries, for two reasons. A preflight has no credentials, so a password filter would refuse
// it. And a page can read a refusal only if the refusal has CORS headers.
func newCORSFilter(v *frontendView, _ *ruleAction) filter {
	if !v.table.has(hasCORS) {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		allowed := x.prepareCORS(x.lastWhole(hasCORS))
		if x.cors.policy == nil || string(x.req.Method) != "OPTIONS" {
			return proceed
		}
		method := x.req.Get("access-control-request-method")
		if len(method) == 0 || len(x.req.Get("origin")) == 0 {
			return proceed // not a preflight, but an ordinary OPTIONS request for the backend
		}
		headers := x.req.Get("access-control-request-headers")
		if !allowed || len(method)+len(headers) > maxCORSEcho {
			return x.reject(403, "cors_refused")
		}
		return x.replyToPreflight(method, headers)
	})
}

// prepareCORS fills x.corsChanges from a filter entry with CORS, or from none if e is nil. It must run while the
// request's head is still available. It reports whether that entry allows the request's origin.
func (x *exchange) prepareCORS(e *filterEntry) (allowed bool) {
	x.cors.decided = true
	if e == nil {
		return false
	}
	p := e.cors
	if x.cors.policy = p; x.corsChanges == nil {
		x.corsChanges = new(http1.Fields)
	}
	allowed = p.AllowsOrigin(x.req.Get("origin"))
	if allowed {
		x.allowOrigin(p.actual)
	} else {
		x.corsChanges.Reset(false)
		x.corsChanges.Merge(withoutCORS)
	}
	return allowed
}

// allowOrigin sets x.corsChanges to the given lines, plus the header that allows the request's origin.
func (x *exchange) allowOrigin(lines *http1.Fields) {
	f := x.corsChanges
	f.Reset(false)
	f.Merge(withoutCORS)
	f.Merge(lines)
	if !x.cors.policy.AllowsAnyOrigin() {
		f.Set("Access-Control-Allow-Origin", "access-control-allow-origin", x.req.Get("origin"))
	}
}

// replyToPreflight responds with the allowed methods and headers. If the policy allows all methods or all headers, the
// response echoes the requested ones. A "*" would not do: browsers do not apply it to requests with credentials, nor to
// the Authorization header.
func (x *exchange) replyToPreflight(method, headers []byte) step {
	p := x.cors.policy
	x.allowOrigin(p.preflight)
	if len(p.AllowMethods) == 0 {
		x.corsChanges.Set("Access-Control-Allow-Methods", "access-control-allow-methods", method)
	}
	if len(p.AllowHeaders) == 0 && len(headers) > 0 {
		x.corsChanges.Set("Access-Control-Allow-Headers", "access-control-allow-headers", headers)
	}
	x.rec.setTermination(byLocalReply, inRequest, "cors_preflight")
	return x.reply(http1.LocalReply{Status: 204})
}

// prepareEarlyCORS prepares the CORS headers for a request that is refused before its rule is known, for example by a
// limit of the frontend. The request's head must be complete.
func (x *exchange) prepareEarlyCORS() {
	t := x.view.table
	if !t.has(hasCORS) || x.cors.decided {
		return
	}
	r := x.routeRequest()
	r.Source = x.view.forwarded.source(netip.AddrFrom16(x.c.peer).Unmap(), &x.req)
	fitting, _ := t.conditions.Match(&r, &x.w.routing) // there are none if the path is ambiguous
	var last *filterEntry
	for _, i := range fitting {
		e := t.entries[i]
		decidable := e.traits&(hasCORS|readsSignIn) == hasCORS
		if decidable && e.AppliesTo(nil, x.view.cfg.Pool) && !t.conditions.Widened(i, &r, &x.w.routing) {
			last = e
		}
	}
	x.prepareCORS(last)
}

// mergeCORS adds the CORS headers to f, the changes for the backend's response p, or for a local reply if p is nil.
// Unless all origins are allowed, every response gets "Vary: Origin", even if the request had no Origin. Otherwise a
// cache could serve that response to a page that needs the CORS headers.
func (x *exchange) mergeCORS(f *http1.Fields, p *http1.Response) {
	if x.cors.policy == nil {
		return
	}
	if f.Merge(x.corsChanges); !x.cors.policy.AllowsAnyOrigin() {
		f.AddVary(p, "Origin")
	}
}
