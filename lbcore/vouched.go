package lbcore

import (
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// vouchedHeaders are the request headers that apps trust because some frontend sets them. An app cannot tell through which
// frontend or pool a request has come, and the proxy cannot tell which addresses lead to the same app. So a client's own
// copies of these headers are removed on all frontends. The value is immutable.
type vouchedHeaders struct {
	everywhere reservedHeaders
	// byPool has the headers of attached filters. An app brings such a filter along, and must not change the requests of
	// other apps with it.
	byPool map[string]reservedHeaders
}

// reservedHeaders are headers that a client must not send.
type reservedHeaders struct {
	identity route.IdentityHeaders // they say who the user is; even a trusted proxy may have passed on a forgery
	proxied  route.IdentityHeaders // they describe the request, as the client's address does; a trusted proxy may send them
}

// add adds the names that h lacks.
func (h *reservedHeaders) add(other reservedHeaders) {
	join := func(to *route.IdentityHeaders, names []string) {
		for _, name := range names {
			if name != "" && !slices.Contains(*to, name) {
				*to = append(*to, name)
			}
		}
	}
	join(&h.identity, other.identity)
	join(&h.proxied, other.proxied)
}

// forged reports whether a sender must not pass a header of that name. Another spelling of a reserved name is always
// forged, since a trusted proxy replaces only the spelling that it knows.
func (h *reservedHeaders) forged(name []byte, trusted bool) bool {
	if h.identity.Contains(name) {
		return true
	}
	isExactly := func(reserved string) bool { return strings.EqualFold(string(name), reserved) }
	return h.proxied.Contains(name) && !(trusted && slices.ContainsFunc(h.proxied, isExactly))
}

// forgedAnywhere reports whether a sender must not pass a header of that name, whichever pool gets the request.
func (v vouchedHeaders) forgedAnywhere(name []byte, trusted bool) bool {
	if http1.NamesClientAddress(name) && !(trusted && strings.EqualFold(string(name), http1.FoldName(string(name)))) {
		return true
	}
	return v.everywhere.forged(name, trusted)
}

// toPools returns the headers that are reserved in the requests to any of these pools.
func (v vouchedHeaders) toPools(pools []string) (h reservedHeaders) {
	h.add(v.everywhere)
	for _, pool := range pools {
		h.add(v.byPool[pool])
	}
	return h
}

func vouchedHeadersOf(frontends []FrontendConfig) vouchedHeaders {
	v := vouchedHeaders{byPool: map[string]reservedHeaders{}}
	for i := range frontends {
		c := &frontends[i]
		v.everywhere.add(reservedHeaders{proxied: []string{c.ClientAddressHeader, c.TrustedHeader}})
		for _, f := range c.Filters {
			if f.Attached {
				v.addAttached(c, f)
			} else {
				v.everywhere.add(headersSetBy(f))
			}
		}
	}
	return v
}

// addAttached reserves the headers of f for the pools of the rules that name it.
func (v vouchedHeaders) addAttached(c *FrontendConfig, f route.Filter) {
	set := headersSetBy(f)
	for i := range c.Rules {
		if r := &c.Rules[i]; slices.Contains(r.Filters, f.Name) && f.AppliesTo(r, c.Pool) {
			for _, pool := range r.Targets(c.Pool) {
				h := v.byPool[pool]
				h.add(set)
				v.byPool[pool] = h
			}
		}
	}
}

// headersSetBy returns the headers that f fills from the user, the certificate or a sign-in service.
func headersSetBy(f route.Filter) reservedHeaders {
	f.Attached = false // or SignInHeadersOf would skip it
	h := reservedHeaders{identity: route.IdentityHeadersOf([]route.Filter{f})}
	for _, name := range route.SignInHeadersOf([]route.Filter{f}) {
		if describesRequest(name) {
			h.proxied = append(h.proxied, name)
		} else {
			h.identity = append(h.identity, name)
		}
	}
	return h
}

// requestNameEndings are the endings of the headers in which proxies name a request, or say how it has arrived.
var requestNameEndings = []string{
	"request-id", "requestid", "correlation-id", "correlationid", "trace-id", "traceid", "span-id", "spanid",
	"traceparent", "tracestate", "x-forwarded-host", "x-forwarded-prefix", "x-forwarded-scheme",
}

// describesRequest reports whether a header of a sign-in service is known to say nothing about the user. Any other header
// may grant rights, whatever it is called.
func describesRequest(name string) bool {
	name = http1.FoldName(name)
	endsIn := func(ending string) bool { return strings.HasSuffix(name, ending) }
	return http1.NamesClientAddress([]byte(name)) || slices.ContainsFunc(requestNameEndings, endsIn)
}
