package lbcore

import (
	"github.com/tandem-lb/tandem/lbcore/internal/accesslog"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// identityState is who has sent a request.
type identityState struct {
	certificate *route.Certificate // nil: none
	user        string             // whose password has been verified; "": nobody's
	awaitsUser  uint64             // the entries that fit but for their conditions on the user
}

// newUserDeferral holds back the entries with a condition on the user, until newUserFilter knows it.
func newUserDeferral(v *frontendView, _ *ruleAction) filter {
	set := v.table.where((*route.Filter).ReadsUser)
	if set == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		x.awaitsUser = x.fitting & set
		x.fitting &^= set
		return proceed
	})
}

// newUserFilter lets those of them apply that fit the user, and makes up for their networks and rates.
func newUserFilter(v *frontendView, _ *ruleAction) filter {
	if v.table.where((*route.Filter).ReadsUser) == 0 {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		earlier := x.fitting
		x.fitting = x.awaitsUser & v.table.where(func(f *route.Filter) bool { return f.MatchesUser(x.user) })
		s := x.limitByTable()
		x.fitting |= earlier
		return s
	})
}

// dropForgedIdentity keeps the client's own lines of the identity headers from the backend.
func (x *exchange) dropForgedIdentity() {
	names := x.view.table.identityHeaders
	for i := 0; len(names) > 0 && i < x.req.NumFields(); i++ {
		if name, _ := x.req.Field(i); names.Contains(name) {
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
