package lbcore

import (
	"bytes"
	"net/netip"
	"unsafe"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// What backends can be told about their clients: see FrontendConfig.Forwarded.
const (
	ForwardedX        = "x-forwarded" // X-Forwarded-For, -Port and -Proto
	ForwardedStandard = "forwarded"   // Forwarded (RFC 7239)
	ForwardedBoth     = "both"
	ForwardedNone     = "none"
)

// Bounds of FrontendConfig.
const (
	// MaxTrusted is the number of networks in Trusted that every version of this package accepts. This version accepts
	// up to [route.MaxNetworks].
	MaxTrusted = 100
	MaxVia     = 64 // bytes
)

var (
	forwardedFor = []byte("x-forwarded-for")
	forwarded    = []byte("forwarded")
)

// forwardedHeaders holds what backends are told about clients, and which proxies may name their own clients.
type forwardedHeaders struct {
	xForwarded, standard bool
	via                  []byte
	trusted              route.Networks
	trustedField         []byte // FrontendConfig.TrustedHeader
	addrField            string // FrontendConfig.ClientAddressHeader
	idField              string // FrontendConfig.RequestIDHeader
	hostField            string // FrontendConfig.HostHeader
}

func newForwardedHeaders(c *FrontendConfig) forwardedHeaders {
	return forwardedHeaders{
		xForwarded: c.Forwarded == ForwardedX || c.Forwarded == ForwardedBoth,
		standard:   c.Forwarded == ForwardedStandard || c.Forwarded == ForwardedBoth,
		via:        []byte(c.Via),
		trusted:    route.NewNetworks(c.Trusted),

		trustedField: []byte(c.TrustedHeader),
		addrField:    c.ClientAddressHeader,
		idField:      c.RequestIDHeader,
		hostField:    c.HostHeader,
	}
}

// trusts reports whether a is a trusted proxy, which may name its own clients.
func (t *forwardedHeaders) trusts(a netip.Addr) bool {
	return t.trusted.Contains(a)
}

// redirectsAll reports whether RedirectHTTPS redirects every request. That is so if no proxy in front is trusted,
// because only such a proxy could report that the client has used TLS.
func (c *FrontendConfig) redirectsAll() bool {
	return c.RedirectHTTPS != 0 && len(c.Trusted)+len(c.AcceptProxy) == 0
}

// appendHop appends an element of Forwarded that names a client (RFC 7239, 4 and 6.1).
func appendHop(dst []byte, client netip.Addr, proto []byte) []byte {
	if client.Is4() {
		dst = client.AppendTo(append(dst, "for="...))
	} else {
		dst = append(client.AppendTo(append(dst, `for="[`...)), `]"`...)
	}
	return append(append(dst, ";proto="...), proto...)
}

// checkForwarded validates Forwarded, Via and Trusted, and fills in the default of Forwarded.
func (c *FrontendConfig) checkForwarded(bad func(string, ...any)) {
	switch c.Forwarded {
	case "":
		c.Forwarded = ForwardedX
	case ForwardedX, ForwardedStandard, ForwardedBoth, ForwardedNone:
	default:
		bad("forwarded %q: want %q, %q, %q or %q", c.Forwarded, ForwardedX, ForwardedStandard, ForwardedBoth, ForwardedNone)
	}
	if len(c.Via) > MaxVia || !visible(c.Via) {
		bad("via %q: want at most %d visible ASCII characters", c.Via, MaxVia)
	}
	if len(c.Trusted) > route.MaxNetworks {
		bad("%d trusted networks: want at most %d", len(c.Trusted), route.MaxNetworks)
	}
	for _, p := range c.Trusted {
		if !p.IsValid() || p.Addr().Is4In6() || p != p.Masked() {
			bad("trusted %v: want a network, as in %s", p, "10.0.0.0/8")
		}
	}
}

// source returns the client's address. That is peer, unless peer is a trusted proxy that names its client in
// X-Forwarded-For. If backends get only Forwarded, that header is read instead.
//
// Each proxy appends the address of its own client, so source reads the list backwards, up to the first address that is
// not trusted. At an unreadable address, it stops and returns the last one that it could read. With a TrustedHeader, it
// reads only the last address of that header.
func (t *forwardedHeaders) source(peer netip.Addr, f route.Fields) netip.Addr {
	if !t.trusts(peer) {
		return peer
	}
	name, read := forwardedFor, hopAddr
	if t.standard && !t.xForwarded {
		name, read = forwarded, elementAddr
	}
	if len(t.trustedField) > 0 {
		name, read = t.trustedField, hopAddr
	}
	for i := f.NumFields() - 1; i >= 0; i-- {
		n, list := f.Field(i)
		if !bytes.EqualFold(n, name) {
			continue
		}
		for more := true; more; {
			hop := list
			k := bytes.LastIndexByte(list, ',')
			if more = k >= 0; more {
				list, hop = list[:k], list[k+1:]
			}
			a, ok := read(hop)
			if !ok {
				return peer
			}
			if peer = a; !t.trusts(a) || len(t.trustedField) > 0 {
				return a
			}
		}
	}
	return peer
}

// elementAddr reads the address in an element of Forwarded (RFC 7239, 4).
func elementAddr(b []byte) (netip.Addr, bool) { return hopAddr(parameter(b, "for")) }

// parameter returns the value of a parameter in an element of Forwarded, or nil.
func parameter(element []byte, name string) []byte {
	for more := true; more; {
		var pair []byte
		pair, element, more = bytes.Cut(element, []byte(";"))
		if key, value, _ := bytes.Cut(bytes.Trim(pair, " \t"), []byte("=")); len(value) > 0 && bytes.EqualFold(key, []byte(name)) {
			return bytes.Trim(value, `"`)
		}
	}
	return nil
}

// hopAddr parses an IP address. Some proxies write it with a port: 192.0.2.1:4711, [2001:db8::1]:4711.
func hopAddr(b []byte) (netip.Addr, bool) {
	b = bytes.Trim(b, " \t")
	if inside, isIPv6 := bytes.CutPrefix(b, []byte("[")); isIPv6 {
		b, _, _ = bytes.Cut(inside, []byte("]"))
	} else if bytes.Count(b, []byte(":")) == 1 {
		b, _, _ = bytes.Cut(b, []byte(":"))
	}
	if len(b) == 0 || bytes.IndexByte(b, '%') >= 0 {
		return netip.Addr{}, false
	}
	a, err := netip.ParseAddr(unsafe.String(&b[0], len(b))) // safe: only the discarded error refers to the string
	return a.Unmap(), err == nil
}

// The functions below read how a client has reached a trusted proxy in front of us, such as a CDN that ends TLS.

var (
	protoHTTP  = []byte("http")
	protoHTTPS = []byte("https")
	portHTTP   = []byte("80")
	portHTTPS  = []byte("443")

	forwardedProto = []byte("x-forwarded-proto")
)

// scheme returns the scheme that a trusted proxy names in the headers f: protoHTTP, protoHTTPS or nil. If both
// X-Forwarded-Proto and Forwarded name a scheme, X-Forwarded-Proto wins, unless backends get only Forwarded. The method
// source prefers the same header for the address.
func (t *forwardedHeaders) scheme(f route.Fields) []byte {
	first, second := schemeInXForwarded(f), t.schemeInForwarded(f)
	onlyStandard := t.standard && !t.xForwarded
	if first == nil || second != nil && onlyStandard {
		return second
	}
	return first
}

// schemeInXForwarded reads X-Forwarded-Proto. In a list, the first item is the client's.
func schemeInXForwarded(f route.Fields) []byte {
	for i := range f.NumFields() {
		if name, value := f.Field(i); bytes.EqualFold(name, forwardedProto) {
			return knownScheme(firstItem(value))
		}
	}
	return nil
}

// schemeInForwarded returns the scheme in Forwarded. It reads the elements backwards, and stops after the first one
// that does not name a trusted proxy, since that element names the client. The client could have forged any earlier
// element.
func (t *forwardedHeaders) schemeInForwarded(f route.Fields) (scheme []byte) {
	for i := f.NumFields() - 1; i >= 0; i-- {
		name, list := f.Field(i)
		for more := bytes.EqualFold(name, forwarded); more; {
			k := bytes.LastIndexByte(list, ',')
			element := list[k+1:]
			list, more = list[:max(k, 0)], k >= 0
			if s := knownScheme(parameter(element, "proto")); s != nil {
				scheme = s
			}
			if a, ok := elementAddr(element); !ok || !t.trusts(a) {
				return scheme
			}
		}
	}
	return scheme
}

// knownScheme returns protoHTTP or protoHTTPS for s, or nil. It also accepts "ws" and "wss", which some proxies send
// for a WebSocket upgrade.
func knownScheme(s []byte) []byte {
	switch {
	case bytes.EqualFold(s, protoHTTPS), bytes.EqualFold(s, []byte("wss")):
		return protoHTTPS
	case bytes.EqualFold(s, protoHTTP), bytes.EqualFold(s, []byte("ws")):
		return protoHTTP
	}
	return nil
}

func firstItem(list []byte) []byte {
	item, _, _ := bytes.Cut(list, []byte(","))
	return bytes.Trim(item, " \t")
}

// portIn returns the port that a host names, or nil.
func portIn(host []byte) []byte {
	i := bytes.LastIndexByte(host, ':')
	if port := host[i+1:]; i >= 0 && len(port) > 0 && len(port) <= len("65535") && len(bytes.Trim(port, "0123456789")) == 0 {
		return port
	}
	return nil
}
