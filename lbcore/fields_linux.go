package lbcore

import (
	"bytes"
	"net/netip"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// This file presents the request's headers to conditions, placeholders, limits and hashes. A header that a sign-in
// service (route.ForwardAuth) may set has only the values from that service, or is absent. The client's own lines of
// such a header are ignored, since they could be forged.

func (x *exchange) hasSignIn() bool { return x.view.table.has(hasSignIn) }

// setBySignIn reports whether a sign-in service controls the named header, so that the client's own lines of it are
// ignored. The frontend must have filters.
func (x *exchange) setBySignIn(name []byte) bool {
	for i := range x.matches {
		if m := &x.matches[i]; m.signedIn && m.entry.signIn.sets(name) {
			return true
		}
	}
	return x.view.table.signInHeaders.Contains(name)
}

// eachField calls f with each header line of the request. Lines from sign-in services replace those of the client.
func (x *exchange) eachField(f func(name, value []byte)) {
	signIn := x.hasSignIn()
	for i := range x.req.NumFields() {
		if name, value := x.req.Field(i); !signIn || !x.setBySignIn(name) {
			f(name, value)
		}
	}
	for _, field := range x.signInFields {
		if !field.item {
			f(field.name, field.value)
		}
	}
}

// eachHeaderValue calls f with each value of a header, including spellings of its name that an app may take for the
// same header: see route.SameVariable.
func (x *exchange) eachHeaderValue(header string, f func(value []byte)) {
	x.eachField(func(name, value []byte) {
		if route.SameVariable(name, header) {
			f(value)
		}
	})
}

// conditionFields returns the headers that conditions see. These are the lines of eachField, and a further line for
// each item of a comma-separated list from a sign-in service.
func (x *exchange) conditionFields() route.Fields {
	if x.hasSignIn() {
		return signedInFields{x}
	}
	return &x.req
}

type signedInFields struct{ x *exchange }

// NumFields implements route.Fields.
func (f signedInFields) NumFields() int { return f.x.req.NumFields() + len(f.x.signInFields) }

// Field implements route.Fields. It returns a nil name for a line of the client that must be ignored.
func (f signedInFields) Field(i int) (name, value []byte) {
	if n := f.x.req.NumFields(); i >= n {
		return f.x.signInFields[i-n].name, f.x.signInFields[i-n].value
	}
	if name, value = f.x.req.Field(i); f.x.setBySignIn(name) {
		return nil, nil
	}
	return name, value
}

// hashKey returns the request's key for the policy of a pool.
func (x *exchange) hashKey(pool *poolView) uint64 {
	header := pool.cfg.hashHeader
	if header == "" || !x.hasSignIn() || !x.setBySignIn([]byte(header)) {
		return pool.hashKey(&x.req, &x.view.forwarded, &x.c.peer)
	}
	for _, f := range x.signInFields {
		if route.SameVariable(f.name, header) {
			return hashBytes(f.value)
		}
	}
	return pool.fallbackKey(&x.req, &x.view.forwarded, &x.c.peer)
}

// readScheme stores the scheme that a trusted proxy has named in the request's headers. It is still needed for the
// response, when those headers are gone.
func (x *exchange) readScheme() {
	if fwd := &x.view.forwarded; !fwd.trusted.Empty() && fwd.trusts(netip.AddrFrom16(x.c.peer).Unmap()) {
		s := fwd.scheme(&x.req)
		x.schemeNamed, x.namedHTTPS = s != nil, bytes.Equal(s, protoHTTPS)
	}
}

// secure reports whether the client has used HTTPS: to us, or to a trusted proxy.
func (x *exchange) secure() bool {
	if x.schemeNamed {
		return x.namedHTTPS
	}
	return &x.c.via.proto[0] == &protoHTTPS[0]
}

// scheme returns the scheme of the client's URL.
func (x *exchange) scheme() []byte {
	if x.secure() {
		return protoHTTPS
	}
	return protoHTTP
}

// clientPort returns the port in the URL that the client has used. If a trusted proxy has named the scheme, the port
// comes from the host name that the backend will see, or else is the scheme's default port.
func (x *exchange) clientPort() []byte {
	own := x.c.via.port
	if !x.schemeNamed {
		return own
	}
	host := x.req.Host
	if h := x.req.Get("x-forwarded-host"); len(h) > 0 && !strings.EqualFold(x.view.forwarded.hostField, "x-forwarded-host") {
		host = firstItem(h)
	}
	port := portIn(host)
	otherScheme := !bytes.Equal(x.scheme(), x.c.via.proto) // if so, the client cannot have used our port
	switch {
	case port != nil && !(otherScheme && bytes.Equal(port, own)):
		return port
	case x.namedHTTPS:
		return portHTTPS
	}
	return portHTTP
}
