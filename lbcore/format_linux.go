package lbcore

import (
	"bytes"
	"net/netip"
	"os"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/accesslog"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// This file finds the values for the placeholders in the formats of the access log and of headers.

var ownPID = os.Getpid()

// appendHeaders appends the value of each request header that f names. Of several lines it takes the last one, and
// unless f asks for the whole line, only the part after the last comma. Each value is cut to limit bytes, and followed
// by a line feed.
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

// details returns the values that f needs and an accesslog.Entry lacks, except for headers (see appendHeaders). The
// local address and the TLS state are looked up only if f shows them.
func (x *exchange) details(f *format) accesslog.Details {
	d := accesslog.Details{Node: x.w.host, PID: ownPID}
	c := x.c.conn()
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

// setFormatted fills in the format of each header, and adds the header to changes. If a format shows a user or a
// certificate that the client does not have, its header is removed instead.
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
		if name := b.name.Load(); name != nil {
			e.BackendName = *name
		}
	}
	x.identify(&e)
	for _, h := range headers {
		lacksUser := h.value.user && e.User == ""
		lacksCertificate := h.value.certificate && e.Certificate == nil
		if lacksUser || lacksCertificate {
			changes.Remove(h.lower)
			continue
		}
		d := x.details(h.value)
		d.Headers = x.appendHeaders(w.access.scratch[:0], h.value, x.view.limits.Head)
		w.access.scratch = accesslog.AppendValue(d.Headers, h.value.parts, &e, &d)
		changes.Set(h.name, h.lower, w.access.scratch[len(d.Headers):])
	}
}
