package lbcore

import (
	"github.com/tandem-lb/tandem/lbcore/internal/accesslog"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// identityState is what is known about who has sent a request.
type identityState struct {
	certificate  *route.Certificate // the client's verified certificate, or nil
	user         string             // the name from a password check, or else from a sign-in service; "" if unknown
	signInFields []signInField      // the headers that the sign-in services have returned
	deferred     uint64             // bit set of the filter entries that wait until the client's identity is known
}

// readingIdentity returns the filter entries with a condition on the user, or on a header of a sign-in service. t may
// be nil.
func (t *filterTable) readingIdentity() uint64 {
	if t == nil {
		return 0
	}
	return t.where((*route.Filter).ReadsUser) | t.conditions.AfterSignIn()
}

// newIdentityDeferral postpones the filter entries whose conditions depend on who the client is, by moving them from
// x.fitting to x.deferred. Some settings cannot wait, and take the safe side: a deferred entry still demands its
// password and its sign-in, and its CORS allows nothing.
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

// newUserFilter runs after the password checks. It applies the deferred filter entries whose conditions match the
// user's name, except for those that must still wait for a sign-in service.
func newUserFilter(v *frontendView, _ *ruleAction) filter {
	if v.table.where((*route.Filter).ReadsUser) == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		set := x.deferred &^ v.table.conditions.AfterSignIn()
		if x.user == "" && v.table.signIns != 0 { // a sign-in service may still name the user
			set &= v.table.signIns
		}
		return x.admitEntries(x.fittingUser(set))
	})
}

// newSignedInFilter applies the remaining deferred entries that match, after the last sign-in service has answered.
func newSignedInFilter(v *frontendView, _ *ruleAction) filter {
	if v.table.readingIdentity() == 0 || v.table.signIns == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step { return x.admitEntries(x.fittingIdentity()) })
}

// admitEntries moves a set of entries from x.deferred to x.fitting. It also applies their allow and deny lists and
// their rate limits, which were skipped while the entries were deferred.
func (x *exchange) admitEntries(set uint64) step {
	x.fitting |= set
	x.deferred &^= set
	return x.limitByTable(set)
}

// fittingUser returns the filter entries in set whose conditions on the user match x.user.
func (x *exchange) fittingUser(set uint64) uint64 {
	if set == 0 {
		return 0
	}
	return set & x.view.table.where(func(f *route.Filter) bool { return f.MatchesUser(x.user) })
}

// fittingIdentity returns the deferred filter entries whose conditions match both the user and the headers from the
// sign-in services.
func (x *exchange) fittingIdentity() uint64 {
	r := x.routeRequest()
	return x.view.table.conditions.MatchSignIn(x.fittingUser(x.deferred), &r)
}

// dropForgedIdentity removes the client's own lines of the headers that tell the backend who the client is.
func (x *exchange) dropForgedIdentity() {
	names := x.view.table.identityHeaders
	for i := 0; (len(names) > 0 || x.hasSignIn()) && i < x.req.NumFields(); i++ {
		if name, _ := x.req.Field(i); names.Contains(name) || x.setBySignIn(name) {
			x.req.DropField(i)
		}
	}
}

// identify puts the client's user name and certificate into e, which supplies the values for a log line or a formatted
// header.
func (x *exchange) identify(e *accesslog.Entry) {
	e.User, e.Certificate = x.user, x.certificate
	if s := x.view.tls; x.raw && s != nil && s.clientCAs != nil { // a connection of ModeTCP passes no filters
		e.Certificate = x.c.tlsPeer().certificateUnder(s)
	}
}
