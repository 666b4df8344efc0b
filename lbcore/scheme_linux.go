package lbcore

import (
	"bytes"
	"net/netip"
	"strings"
)

// readScheme remembers the scheme that a trusted proxy names, since the response needs it, too.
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

// clientPort returns the port of the client's URL. If a trusted proxy has named the scheme, that is the port of the
// host that the backend is told, or else the scheme's.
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
	otherScheme := !bytes.Equal(x.scheme(), x.c.via.proto) // then our own port cannot be the client's
	switch {
	case port != nil && !(otherScheme && bytes.Equal(port, own)):
		return port
	case x.namedHTTPS:
		return portHTTPS
	}
	return portHTTP
}
