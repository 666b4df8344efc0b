package lbcore

import (
	"bytes"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// This file reads how a client has reached a trusted proxy in front of us, such as a CDN that ends TLS.

var (
	protoHTTP  = []byte("http")
	protoHTTPS = []byte("https")
	portHTTP   = []byte("80")
	portHTTPS  = []byte("443")

	forwardedProto = []byte("x-forwarded-proto")
)

// scheme returns protoHTTP or protoHTTPS, as a trusted proxy names it in f, or nil if it names neither. Of the two
// headers, the one that names the client's address comes first: see source.
func (t *forwardedHeaders) scheme(f route.Fields) []byte {
	first, second := schemeInXForwarded(f), t.schemeInForwarded(f)
	if first == nil || second != nil && t.standard && !t.xForwarded {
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

// schemeInForwarded reads the elements of Forwarded from the last one back to that of the client. Those before it
// are the client's own claims.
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

// knownScheme also reads the schemes of WebSockets, which some proxies send for an upgrade.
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
