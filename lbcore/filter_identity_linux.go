package lbcore

import (
	"github.com/tandem-lb/tandem/lbcore/internal/accesslog"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// identityState is who has sent a request.
type identityState struct {
	certificate  *route.Certificate // nil: none
	user         string             // of a password, or else of a sign-in service; "": none
	signInFields []signInField      // what these services have said
	deferred     uint64             // the entries that fit, unless the user or these fields say otherwise
}

// readingIdentity returns the entries with a condition on the user, or on a header of a sign-in service. t may be nil.
func (t *filterTable) readingIdentity() uint64 {
	if t == nil {
		return 0
	}
	return t.where((*route.Filter).ReadsUser) | t.conditions.AfterSignIn()
}

// newIdentityDeferral holds these entries back until it is known who the client is. What cannot wait for that fails closed:
// their passwords and sign-in services are demanded, and their CORS allows nothing.
func newIdentityDeferral(v *frontendView, _ *ruleAction) filter {
	set := v.table.readingIdentity()
	if set == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		x.deferred = x.fitting & set
		x.fitting &^= set
		return proceed
	})
}

// newUserFilter admits those of them that need not wait for a sign-in service.
func newUserFilter(v *frontendView, _ *ruleAction) filter {
	if v.table.where((*route.Filter).ReadsUser) == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		set := x.deferred &^ v.table.conditions.AfterSignIn()
		if x.user == "" && v.table.signIns != 0 { // a service may yet name one
			set &= v.table.signIns
		}
		return x.admitEntries(x.fittingUser(set))
	})
}

// newSignedInFilter admits the others, after the last service.
func newSignedInFilter(v *frontendView, _ *ruleAction) filter {
	if v.table.readingIdentity() == 0 || v.table.signIns == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step { return x.admitEntries(x.fittingIdentity()) })
}

// admitEntries lets deferred entries apply, and makes up for their networks and rates.
func (x *exchange) admitEntries(set uint64) step {
	x.fitting |= set
	x.deferred &^= set
	return x.limitByTable(set)
}

// fittingUser returns the entries of a set that fit the user.
func (x *exchange) fittingUser(set uint64) uint64 {
	if set == 0 {
		return 0
	}
	return set & x.view.table.where(func(f *route.Filter) bool { return f.MatchesUser(x.user) })
}

// fittingIdentity returns the deferred entries that fit all that is known of the client.
func (x *exchange) fittingIdentity() uint64 {
	r := x.routeRequest()
	return x.view.table.conditions.MatchSignIn(x.fittingUser(x.deferred), &r)
}

// dropForgedIdentity keeps the client's own lines of the identity headers from the backend.
func (x *exchange) dropForgedIdentity() {
	names := x.view.table.identityHeaders
	for i := 0; (len(names) > 0 || x.hasSignIn()) && i < x.req.NumFields(); i++ {
		if name, _ := x.req.Field(i); names.Contains(name) || x.setBySignIn(name) {
			x.req.DropField(i)
		}
	}
}

// identify puts the client's identity into an entry of the log, or of a header's format.
func (x *exchange) identify(e *accesslog.Entry) {
	e.User, e.Certificate = x.user, x.certificate
	if s := x.view.tls; x.raw && s != nil && s.clientCAs != nil { // a connection of ModeTCP passes no filters
		e.Certificate = x.c.tlsPeer().certificateUnder(s)
	}
}
