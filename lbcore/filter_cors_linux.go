package lbcore

import (
	"math/bits"
	"net/netip"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// maxCORSEcho bounds the method and the names of headers that a preflight asks for, which its response repeats.
const maxCORSEcho = 4096

// corsState is what a request remembers of route.CORS.
type corsState struct {
	decided bool        // the entry has been looked for
	policy  *corsPolicy // nil: no entry fits
}

// newCORSFilter prepares the headers of CORS, and responds to preflights. It comes before all that a rule or an entry can
// refuse, since a preflight has no credentials, and a page that gets none cannot even read the refusal.
func newCORSFilter(v *frontendView, _ *ruleAction) filter {
	if v.table == nil || v.table.cors == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		allowed := x.prepareCORS(x.fitting)
		if x.cors.policy == nil || string(x.req.Method) != "OPTIONS" {
			return proceed
		}
		method := x.req.Get("access-control-request-method")
		if len(method) == 0 || len(x.req.Get("origin")) == 0 {
			return proceed // an OPTIONS for the backend
		}
		headers := x.req.Get("access-control-request-headers")
		if !allowed || len(method)+len(headers) > maxCORSEcho {
			return x.reject(403, "cors_refused")
		}
		return x.replyToPreflight(method, headers)
	})
}

// prepareCORS fills x.corsChanges for the last entry of the set that has CORS, while the request's head is at hand. It
// reports whether that entry allows the origin.
func (x *exchange) prepareCORS(set uint64) (allowed bool) {
	x.cors.decided = true
	if set &= x.view.table.cors; set == 0 {
		return false
	}
	p := x.view.table.entries[bits.Len64(set)-1].cors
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

// allowOrigin makes x.corsChanges allow the request's origin, with these other lines.
func (x *exchange) allowOrigin(lines *http1.Fields) {
	f := x.corsChanges
	f.Reset(false)
	f.Merge(withoutCORS)
	f.Merge(lines)
	if !x.cors.policy.AllowsAnyOrigin() {
		f.Set("Access-Control-Allow-Origin", "access-control-allow-origin", x.req.Get("origin"))
	}
}

// replyToPreflight names what is allowed; the browser compares. Where anything is, it repeats what was asked for, since "*"
// covers neither requests with credentials nor Authorization.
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

// prepareEarlyCORS is prepareCORS for a request with a whole head that is refused before its rule is known, as by a limit of
// the frontend.
func (x *exchange) prepareEarlyCORS() {
	t := x.view.table
	if t == nil || t.cors == 0 || x.cors.decided {
		return
	}
	r := x.routeRequest()
	r.Source = x.view.forwarded.source(netip.AddrFrom16(x.c.peer).Unmap(), &x.req)
	set, _ := t.conditions.Match(&r, &x.w.routing) // empty for an ambiguous path
	x.prepareCORS(set &^ t.conditions.AfterSignIn() & t.where(func(f *route.Filter) bool { return f.AppliesTo(nil, x.view.cfg.Pool) }))
}

// mergeCORS adds the headers of CORS to the changes f of the backend's response p, or of a local reply if p is nil. Unless any
// origin is allowed, each response says that it depends on Origin, also that to a request without one. Otherwise a cache
// could give it to a page that needs the headers.
func (x *exchange) mergeCORS(f *http1.Fields, p *http1.Response) {
	if x.cors.policy == nil {
		return
	}
	if f.Merge(x.corsChanges); !x.cors.policy.AllowsAnyOrigin() {
		f.AddVary(p, "Origin")
	}
}
