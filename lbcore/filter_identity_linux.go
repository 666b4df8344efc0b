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
}

// newIdentityDeferral postpones the filter entries whose conditions depend on who the client is. Some settings cannot
// wait, and take the safe side: a deferred entry still demands its password and its sign-in, and its CORS allows
// nothing.
func newIdentityDeferral(v *frontendView, _ *ruleAction) filter {
	if !v.table.has(readsIdentity) {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		for m := range x.fitting() {
			m.deferred = m.traits&readsIdentity != 0
		}
		return proceed
	})
}

// newUserFilter runs after the password checks. It applies the deferred filter entries whose conditions match the
// user's name, except for those that must still wait for a sign-in service.
func newUserFilter(v *frontendView, _ *ruleAction) filter {
	if !v.table.has(readsUser) {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		userIsKnown := x.user != "" || !x.hasSignIn() // otherwise a sign-in service may still name the user
		for i := range x.matches {
			m := &x.matches[i]
			decidable := m.traits&readsSignIn == 0 && (userIsKnown || m.traits&hasSignIn != 0)
			if m.deferred && decidable && m.entry.MatchesUser(x.user) {
				m.deferred, m.admitted = false, true
			}
		}
		return x.limitByTable(true)
	})
}

// newSignedInFilter applies the remaining deferred entries that match, after the last sign-in service has answered.
func newSignedInFilter(v *frontendView, _ *ruleAction) filter {
	if !v.table.has(readsIdentity) || !v.table.has(hasSignIn) {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		x.admitByIdentity()
		return x.limitByTable(true)
	})
}

// admitByIdentity ends the wait of the deferred filter entries whose conditions match both the user and the headers
// from the sign-in services.
func (x *exchange) admitByIdentity() {
	r, t := x.routeRequest(), x.view.table
	for i := range x.matches {
		m := &x.matches[i]
		if m.deferred && m.entry.MatchesUser(x.user) && t.conditions.MatchSignIn(int(m.index), &r) {
			m.deferred, m.admitted = false, true
		}
	}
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
}
