package lbcore

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// This file applies the configured filters, FrontendConfig.Filters. They are called entries (of the filterTable), to
// tell them from the implementations of the interface filter.

// tableState is what a request remembers of the entries of FrontendConfig.Filters.
type tableState struct {
	matches []match // in the order of the table; exchange.reset keeps its memory

	ownClientTimeout time.Duration // an entry's ClientTimeout; 0: the frontend's timeout applies

	signInRequest, signInResponse *http1.Fields // header changes that the sign-in services have asked for
}

// A match is an entry whose conditions a request meets, as far as they can be decided yet.
type match struct {
	entry  *filterEntry
	index  int32 // in filterTable.entries
	traits trait // of that entry

	widened  bool // only its route.Filter.Protection applies
	deferred bool // it waits until the client's identity is known, and does not apply yet
	admitted bool // it was deferred, and its lists and its rate limit are still to be applied
	verified bool // its password check has begun or passed
	signedIn bool // its sign-in service has been asked
}

// whole reports whether the entry applies with all its keys, and not only with those that protect.
func (m *match) whole() bool { return !m.deferred && !m.widened }

func (t *filterTable) newMatch(entry int, widened bool) match {
	e := t.entries[entry]
	return match{entry: e, index: int32(entry), traits: e.traits, widened: widened}
}

// fitting yields the entries that apply to the request, in order.
func (x *exchange) fitting() iter.Seq2[*match, *filterEntry] {
	return func(yield func(*match, *filterEntry) bool) {
		for i := range x.matches {
			if m := &x.matches[i]; !m.deferred && !yield(m, m.entry) {
				return
			}
		}
	}
}

// lastWhole returns the last entry with a trait that applies whole, or nil.
func (x *exchange) lastWhole(with trait) *filterEntry {
	for i := len(x.matches) - 1; i >= 0; i-- {
		if m := &x.matches[i]; m.traits&with != 0 && m.whole() {
			return m.entry
		}
	}
	return nil
}

// addProtection applies the protection of an entry. One that already applies whole stays so. The result is valid until
// the next call.
func (x *exchange) addProtection(entry int) *match {
	byIndex := func(m match, i int) int { return cmp.Compare(int(m.index), i) }
	at, found := slices.BinarySearchFunc(x.matches, entry, byIndex)
	if !found {
		x.matches = slices.Insert(x.matches, at, x.view.table.newMatch(entry, true))
	}
	return &x.matches[at]
}

// responseChanges returns what the entry does to the response of a request that it matches.
func (e *filterEntry) responseChanges(m *match) *headerChanges {
	if m.widened {
		return &e.widenedResponse
	}
	return &e.response
}

// newTableMatcher sets x.matches to the entries whose conditions match the request. It must run before the router: both
// use worker.routing, and later filters need the router's match there.
func newTableMatcher(v *frontendView) filter {
	if v.table == nil {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		r, t := x.routeRequest(), v.table
		fitting, ok := t.conditions.Match(&r, &x.w.routing)
		if !ok {
			return x.badRequest("ambiguous_path")
		}
		for _, i := range fitting {
			x.matches = append(x.matches, t.newMatch(i, t.conditions.Widened(i, &r, &x.w.routing)))
		}
		return proceed
	})
}

// newTableSourceFilter applies the allow and deny lists of all matching entries, and then their rate limits.
func newTableSourceFilter(v *frontendView, _ *ruleAction) filter {
	if !v.table.has(refusesClients) {
		return nil
	}
	return filterFunc(func(x *exchange) step { return x.limitByTable(false) })
}

// limitByTable applies the lists and rate limits of the entries that were just admitted, or else of all that apply.
func (x *exchange) limitByTable(admitted bool) step {
	for m := range x.fitting() {
		if m.admitted != admitted {
			continue
		}
		a := &x.view.table.access[m.index]
		if a.deny.Contains(x.source) || !a.allow.Empty() && !a.allow.Contains(x.source) {
			return x.refuseSource(sourceDenied)
		}
	}
	return x.limitRates(admitted)
}

func (x *exchange) limitRates(admitted bool) step {
	for m, e := range x.fitting() {
		if m.admitted != admitted {
			continue
		}
		if m.admitted = false; e.rate.On() && x.limitRate(e.rate, e.rateID) == respond {
			return respond
		}
	}
	return proceed
}

// newTableAuthFilter demands the password of each matching or deferred entry that has one.
func newTableAuthFilter(v *frontendView, _ *ruleAction) filter {
	if !v.table.has(hasPassword) {
		return nil
	}
	return filterFunc((*exchange).verifyTablePassword)
}

func (x *exchange) verifyTablePassword() step {
	i := slices.IndexFunc(x.matches, func(m match) bool { return m.traits&hasPassword != 0 && !m.verified })
	if i < 0 {
		return proceed
	}
	x.matches[i].verified = true
	x.repeatFilter() // run this filter again for the next entry, even if the request is suspended first
	return authFilter{x.view.table.access[x.matches[i].index].auth}.onRequest(x)
}

// serverTimeout returns how long the backend may be silent.
func (x *exchange) serverTimeout() time.Duration {
	if e := x.lastWhole(hasServerTimeout); e != nil {
		return e.ServerTimeout
	}
	return x.pool.cfg.Timeouts.Server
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
	for _, e := range x.fitting() { // drop the headers of all entries before any substitution runs
		x.req.DropMatching(e.request.dropped)
	}
	x.dropForgedIdentity()
	f.Reset(true)
	f.Merge(t.identity)
	f.Merge(own)
	for _, e := range x.fitting() {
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
	if len(x.matches) == 0 && x.cors.policy == nil {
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
		for m, e := range x.fitting() {
			p.DropMatching(e.responseChanges(m).dropped)
		}
	}
	for m, e := range x.fitting() {
		c := e.responseChanges(m)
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
