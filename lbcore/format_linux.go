package lbcore

import (
	"bytes"
	"net/netip"
	"os"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/accesslog"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// This file finds the values for formats: of the access log, and of headers.

var ownPID = os.Getpid()

// appendHeaders appends the values of the request's headers that a format names, each with a line feed and cut at
// limit.
func (x *exchange) appendHeaders(dst []byte, f *format, limit int) []byte {
	for _, h := range f.headers {
		var value []byte
		x.eachField(func(name, v []byte) {
			if bytes.EqualFold(name, h.name) {
				value = v
			}
		})
		if !h.whole {
			value = bytes.TrimLeft(value[bytes.LastIndexByte(value, ',')+1:], " \t")
		}
		dst = append(append(dst, value[:min(len(value), limit)]...), '\n')
	}
	return dst
}

// details returns what a format needs beyond an entry, except for headers. It asks only for what the format shows.
func (x *exchange) details(f *format) accesslog.Details {
	d := accesslog.Details{Node: x.w.host, PID: ownPID}
	c := x.c.connection()
	if f.local {
		d.Local = c.destination()
	}
	if f.tls && c.via.tls != nil && c.via.tls.handshake == nil && c.via.tls.conn != nil {
		s := c.via.tls.conn.ConnectionState()
		d.TLSVersion, d.Cipher, d.SNI = s.Version, s.CipherSuite, s.ServerName
	}
	if b := x.rec.backend; b != nil {
		d.Server = b.addr
		if name := b.name.Load(); name != nil {
			d.ServerName = *name
		}
	}
	return d
}

// client returns the client's address as formats show it: the one that a trusted proxy has named, if any.
func (x *exchange) client() netip.AddrPort {
	if x.source.IsValid() {
		return netip.AddrPortFrom(x.source, x.c.port)
	}
	return netip.AddrPortFrom(netip.AddrFrom16(x.c.peer).Unmap(), x.c.port)
}

// setFormatted makes changes set the headers whose values have formats.
func (x *exchange) setFormatted(changes *http1.Fields, headers []formattedHeader, request bool) {
	if len(headers) == 0 {
		return
	}
	w := x.w
	e := accesslog.Entry{
		Time: time.Now().Add(x.rec.startAt - w.Now()), Frontend: x.c.f.name, Client: x.client(),
		TLS: x.c.overTLS(), HTTP2: x.c.via.stream != nil, HTTP3: x.c.overHTTP3(), Minor: x.minor,
	}
	if request {
		e.Method, e.Target = x.req.Method, x.req.Target
	}
	if x.targetPool != nil {
		e.Pool = x.targetPool.name
	}
	if b := x.rec.backend; b != nil {
		e.Backend = b.id
	}
	x.identify(&e)
	for _, h := range headers {
		if h.value.user && e.User == "" || h.value.certificate && e.Certificate == nil {
			changes.Remove(h.lower)
			continue
		}
		d := x.details(h.value)
		d.Headers = x.appendHeaders(w.access.scratch[:0], h.value, x.view.limits.Head)
		w.access.scratch = accesslog.AppendValue(d.Headers, h.value.parts, &e, &d)
		changes.Set(h.name, h.lower, w.access.scratch[len(d.Headers):])
	}
}
