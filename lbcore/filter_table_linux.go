package lbcore

import (
	"math/bits"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// This file applies the configured filters, FrontendConfig.Filters. They are called entries (of the filterTable), to
// tell them from the implementations of the interface filter. A set of entries is a uint64 in which bit i stands for
// entry i.

// tableState is what a request remembers of the entries of FrontendConfig.Filters.
type tableState struct {
	fitting  uint64 // the entries that apply to the request, as a bit set
	widened  uint64 // the entries of which only the route.Filter.Protection may apply
	verified uint64 // the entries whose password check has begun or passed
	signedIn uint64 // the entries whose sign-in service has been asked

	ownClientTimeout time.Duration // an entry's ClientTimeout; 0: the frontend's timeout applies

	signInRequest, signInResponse *http1.Fields // header changes that the sign-in services have asked for
}

// fittingWhole returns the entries that apply to the request with all their keys, and not only with those that protect.
func (s *tableState) fittingWhole() uint64 { return s.fitting &^ s.widened }

// addProtection applies the protection of a set of entries. An entry that already applies whole stays so.
func (s *tableState) addProtection(set uint64) {
	s.widened |= set &^ s.fitting
	s.fitting |= set
}

// responseChangesOf returns what a fitting entry does to this request's response.
func (s *tableState) responseChangesOf(e *filterEntry) *headerChanges {
	if s.widened&e.bit != 0 {
		return &e.widenedResponse
	}
	return &e.response
}

// newTableMatcher sets x.fitting to the entries whose conditions match the request. It must run before the router: both
// use worker.routing, and later filters need the router's match there.
func newTableMatcher(v *frontendView) filter {
	if v.table == nil {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		r, ok := x.routeRequest(), false
		if x.fitting, ok = v.table.conditions.Match(&r, &x.w.routing); !ok {
			return x.badRequest("ambiguous_path")
		}
		x.widened = v.table.conditions.Widened(x.fitting, &r, &x.w.routing)
		return proceed
	})
}

// newTableSourceFilter applies the allow and deny lists of all matching entries, and then their rate limits.
func newTableSourceFilter(v *frontendView, _ *ruleAction) filter {
	if v.table == nil {
		return nil
	}
	return filterFunc(func(x *exchange) step { return x.limitByTable(x.fitting) })
}

func (x *exchange) limitByTable(set uint64) step {
	for e := range x.view.table.each(set) {
		if e.deny.Contains(x.source) || !e.allow.Empty() && !e.allow.Contains(x.source) {
			return x.refuseSource(sourceDenied)
		}
	}
	return x.limitRates(set)
}

func (x *exchange) limitRates(set uint64) step {
	for e := range x.view.table.each(set) {
		if e.rate.On() && x.limitRate(e.rate, e.rateID) == respond {
			return respond
		}
	}
	return proceed
}

// newTableAuthFilter demands the password of each matching or deferred entry that has one.
func newTableAuthFilter(v *frontendView, _ *ruleAction) filter {
	if v.table == nil || v.table.passwords == 0 {
		return nil
	}
	return filterFunc((*exchange).verifyTablePassword)
}

func (x *exchange) verifyTablePassword() step {
	open := (x.fitting | x.deferred) & x.view.table.passwords &^ x.verified
	if open == 0 {
		return proceed
	}
	i := bits.TrailingZeros64(open)
	x.verified |= 1 << i
	x.repeatFilter() // run this filter again for the next entry, even if the request is suspended first
	return authFilter{x.view.table.entries[i].auth}.onRequest(x)
}

// serverTimeout returns how long the backend may be silent.
func (x *exchange) serverTimeout() time.Duration {
	d := x.pool.cfg.Timeouts.Server
	if x.fitting == 0 {
		return d
	}
	for e := range x.view.table.each(x.fittingWhole()) {
		if e.ServerTimeout != 0 {
			d = e.ServerTimeout
		}
	}
	return d
}

// requestChanges returns the changes of the request's headers: those of its rule, of each entry, and of the
// sign-in services. The result is valid until the loop calls this or responseChanges again.
func (x *exchange) requestChanges() *http1.Fields {
	var own *http1.Fields
	if x.rule != nil {
		own = x.rule.requestEdits
	}
	t := x.view.table
	if t == nil {
		return own
	}
	f, fwd := &x.w.changes, &x.view.forwarded
	for _, name := range [...]string{fwd.addrField, fwd.idField, fwd.hostField} {
		x.req.Drop(name) // the proxy sets this header, and a substitution could bring the client's value back
	}
	for e := range t.each(x.fitting) { // drop the headers of all entries before any substitution runs
		x.req.DropMatching(e.request.dropped)
	}
	x.dropForgedIdentity()
	f.Reset(true)
	f.Merge(t.identity)
	f.Merge(own)
	for e := range t.each(x.fitting) {
		f.Merge(e.request.fields)
		x.setFormatted(f, e.request.formatted, true)
		for i := range e.request.substitutions {
			x.req.Substitute(f, &e.request.substitutions[i])
		}
	}
	f.Merge(x.signInRequest)
	return f
}

// responseChanges is requestChanges for the backend's response p, or for a local reply if p is nil.
func (x *exchange) responseChanges(p *http1.Response) *http1.Fields {
	if x.fitting == 0 && x.cors.policy == nil {
		return x.responseEdits
	}
	f := &x.w.changes
	f.Reset(false)
	if p == nil { // merge a sign-in service's refusal first, so that the configured changes override it
		f.Merge(x.signInResponse)
	}
	f.Merge(x.responseEdits)
	if p != nil {
		f.Merge(x.signInResponse)
		for e := range x.view.table.each(x.fitting) {
			p.DropMatching(x.responseChangesOf(e).dropped)
		}
	}
	for e := range x.view.table.each(x.fitting) {
		c := x.responseChangesOf(e)
		f.Merge(c.fields)
		if p != nil {
			x.setFormatted(f, c.formatted, false)
		}
		for i := 0; p != nil && i < len(c.substitutions); i++ {
			p.Substitute(f, &c.substitutions[i])
		}
	}
	x.mergeCORS(f, p)
	return f
}
