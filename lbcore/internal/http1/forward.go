package http1

import (
	"bytes"
	"strconv"
)

// Forward says how a request is sent on to the backend. All text is written as it is: it must not hold CR or
// LF.
type Forward struct {
	Client []byte // client's address as text, for X-Forwarded-For; empty: left out
	Port   []byte // frontend's port, for X-Forwarded-Port; empty: left out
	Proto  []byte // "http" or "https", for X-Forwarded-Proto; empty: left out
	Hop    []byte // our element of Forwarded (RFC 7239, 4), as "for=192.0.2.1;proto=http"; empty: left out

	// Trusted says that the client is a trusted proxy. Client is then appended to the request's X-Forwarded-For, and
	// Hop to its Forwarded. The request's other X-Forwarded-* fields are sent on in place of ours. If Trusted is false,
	// all these fields are dropped from the request, so that no client can lie about itself.
	Trusted bool

	AddrField string // the name of a field that is set to Addr, replacing the client's value; empty: none
	Addr      []byte

	IDField string // the name of a field that is set to ID, replacing the client's value; empty: none
	ID      []byte

	HostField string // the name of a field that is set to Request.Host, replacing the client's value; empty: none

	Trace    []byte // the traceparent to send (W3C Trace Context) in place of the client's; empty: the client's
	NewTrace bool   // Trace begins a new trace, so the client's tracestate is dropped

	Host      []byte  // the Host to send when the client (HTTP/1.0) gave none
	SetHost   []byte  // replaces the client's Host, unless it is empty
	Target    []byte  // the target to send, in origin-form; empty: the client's
	Set       *Fields // edits of the header fields, which also override those that we add; may be nil
	Via       []byte  // our pseudonym, appended as "Via: 1.1 <pseudonym>" (RFC 9110, 7.6.3); empty: left out
	HTTP2     bool    // the request came in HTTP/2, and Via says so
	HTTP3     bool    // the request came in HTTP/3, and Via says so
	Trailers  bool    // forward the Trailer field, because the trailers are forwarded too
	Expect100 bool    // pass the client's Expect: 100-continue on; false if the caller answers it itself
	Upgrade   bool    // forward the client's request to switch protocols (Request.Upgrade), if it made one
	KeepAlive bool    // false adds Connection: close
}

// AppendRequest appends the head to send to a backend, which is always HTTP/1.1 in origin-form. It leaves out
// hop-by-hop fields and those that Connection names, and writes its own Content-Length or Transfer-Encoding. If r.Body
// is Chunked, the caller must send the content with AppendChunk and LastChunk.
func AppendRequest(dst []byte, r *Request, f *Forward) []byte {
	dst = append(dst, r.Method...)
	dst = append(dst, ' ')
	switch {
	case len(f.Target) > 0:
		dst = append(dst, f.Target...)
	case r.Target[0] == '?':
		dst = append(dst, '/')
		fallthrough
	default:
		dst = append(dst, r.Target...)
	}
	dst = append(dst, " HTTP/1.1\r\nHost: "...)
	switch {
	case len(f.SetHost) > 0:
		dst = append(dst, f.SetHost...)
	case len(r.Host) > 0:
		dst = append(dst, r.Host...)
	default:
		dst = append(dst, f.Host...)
	}
	dst = append(dst, "\r\n"...)

	drop := hopByHop | rewritten
	if !f.Trusted {
		drop |= forwarded
	}
	if f.Trailers {
		drop &^= 1 << fieldTrailer
	}
	if len(f.Client) > 0 {
		drop |= 1 << fieldForwardedFor // appendForwarded merges the client's lines and our value into one line
	}
	if len(f.Hop) > 0 {
		drop |= 1 << fieldForwarded // appendForwarded writes this field anew, too
	}
	f.Set.replaces(&r.head)
	hops := r.MaxForwards()
	if hops > 0 {
		r.remove("max-forwards")
	}
	if f.AddrField != "" {
		r.remove(f.AddrField)
	}
	if f.IDField != "" {
		r.remove(f.IDField)
	}
	if f.HostField != "" {
		r.remove(f.HostField)
	}
	if len(f.Trace) > 0 {
		r.remove("traceparent")
	}
	if f.NewTrace {
		r.remove("tracestate")
	}
	dst = r.appendFields(dst, drop)
	if len(f.Trace) > 0 {
		dst = appendField(dst, "traceparent: ", f.Trace)
	}
	if hops > 0 { // RFC 9110, 7.6.2
		dst = append(dst, "Max-Forwards: "...)
		dst = append(strconv.AppendInt(dst, hops-1, 10), "\r\n"...)
	}
	if f.AddrField != "" && !f.Set.Replaces(f.AddrField) {
		dst = appendField(append(append(dst, f.AddrField...), ": "...), "", f.Addr)
	}
	if f.IDField != "" && !f.Set.Replaces(f.IDField) {
		dst = appendField(append(append(dst, f.IDField...), ": "...), "", f.ID)
	}
	if f.HostField != "" && len(r.Host) > 0 && !f.Set.Replaces(f.HostField) {
		dst = appendField(append(append(dst, f.HostField...), ": "...), "", r.Host)
	}
	dst = f.Set.Append(dst)
	dst = r.appendForwarded(dst, f)
	switch {
	case f.HTTP3 && len(f.Via) > 0:
		dst = appendField(dst, "Via: 3.0 ", f.Via)
	case f.HTTP2 && len(f.Via) > 0:
		dst = appendField(dst, "Via: 2.0 ", f.Via)
	default:
		dst = appendVia(dst, r.Minor, f.Via)
	}
	if f.Expect100 && r.Expect100 {
		dst = append(dst, "Expect: 100-continue\r\n"...)
	}
	dst = appendFraming(dst, r.Body)
	if f.Upgrade && len(r.Upgrade) > 0 {
		dst = appendUpgrade(dst, r.Upgrade)
	}
	if !f.KeepAlive {
		dst = append(dst, "Connection: close\r\n"...)
	}
	return append(dst, "\r\n"...)
}

// remove keeps fields of that name from being appended. Case does not matter, and all punctuation counts as "-".
func (h *head) remove(field string) {
	for i := range h.fields {
		if name, _ := h.Field(i); len(name) == len(field) && sameFold(name, field) {
			h.fields[i].named = true
		}
	}
}

// appendFields appends all fields but those in drop and those that Connection names. Adjacent lines that need no change
// are copied with a single append.
func (h *head) appendFields(dst []byte, drop fieldSet) []byte {
	from, to := 0, 0 // h.buf[from:to] holds unchanged lines that have yet to be appended
	for i := range h.fields {
		f := &h.fields[i]
		if drop.has(f.id) || f.named {
			continue
		}
		if f.plain && int(f.name) == to {
			to = int(f.valueEnd) + len("\r\n")
			continue
		}
		dst = append(dst, h.buf[from:to]...)
		if f.plain {
			from, to = int(f.name), int(f.valueEnd)+len("\r\n")
			continue
		}
		from, to = 0, 0
		dst = append(dst, h.buf[f.name:f.nameEnd]...)
		dst = append(dst, ':')
		if f.value < f.valueEnd {
			dst = append(dst, ' ')
		}
		dst = append(dst, h.buf[f.value:f.valueEnd]...)
		dst = append(dst, "\r\n"...)
	}
	return append(dst, h.buf[from:to]...)
}

func (r *Request) appendForwarded(dst []byte, f *Forward) []byte {
	if len(f.Client) > 0 && !f.Set.Replaces("x-forwarded-for") {
		dst = append(dst, "X-Forwarded-For: "...)
		dst = appendField(r.appendEarlier(dst, fieldForwardedFor, f.Trusted), "", f.Client)
	}
	if len(f.Hop) > 0 && !f.Set.Replaces("forwarded") {
		dst = append(dst, "Forwarded: "...)
		dst = appendField(r.appendEarlier(dst, fieldForwarded, f.Trusted), "", f.Hop)
	}
	if len(f.Port) > 0 && !(f.Trusted && r.seen.has(fieldForwardedPort)) && !f.Set.Replaces("x-forwarded-port") {
		dst = appendField(dst, "X-Forwarded-Port: ", f.Port)
	}
	if len(f.Proto) > 0 && !(f.Trusted && r.seen.has(fieldForwardedProto)) && !f.Set.Replaces("x-forwarded-proto") {
		dst = appendField(dst, "X-Forwarded-Proto: ", f.Proto)
	}
	return dst
}

// appendEarlier appends what earlier proxies have written into a list field, if they are trusted.
func (r *Request) appendEarlier(dst []byte, id fieldID, trusted bool) []byte {
	if !trusted || !r.seen.has(id) {
		return dst
	}
	for i := range r.fields {
		if r.fields[i].id != id || r.fields[i].named {
			continue
		}
		if _, v := r.Field(i); len(v) > 0 {
			dst = append(dst, v...)
			dst = append(dst, ", "...)
		}
	}
	return dst
}

func appendField(dst []byte, name string, value []byte) []byte {
	dst = append(dst, name...)
	dst = append(dst, value...)
	return append(dst, "\r\n"...)
}

// appendVia appends a Via line with our pseudonym and the HTTP version of the received message (RFC 9110, 7.6.3).
func appendVia(dst []byte, minor int, pseudonym []byte) []byte {
	if len(pseudonym) == 0 {
		return dst
	}
	dst = append(dst, "Via: 1."...)
	dst = append(dst, '0'+byte(minor), ' ')
	return appendField(dst, "", pseudonym)
}

func appendFraming(dst []byte, b Body) []byte {
	switch b.Kind {
	case Length:
		dst = append(dst, "Content-Length: "...)
		dst = strconv.AppendInt(dst, b.Length, 10)
		dst = append(dst, "\r\n"...)
	case Chunked:
		dst = append(dst, "Transfer-Encoding: chunked\r\n"...)
	}
	return dst
}

// maxUpgrade bounds the protocols of one Upgrade field, in bytes.
const maxUpgrade = 128

// protocols returns the value of the Upgrade field (RFC 9110, 7.8), or nil if the upgrade is not acceptable. Connection
// must name the field, and the field must be a single line of well-formed protocols. An upgrade to HTTP/2 is not
// acceptable, since the requests inside it would bypass every rule.
func (h *head) protocols() []byte {
	if !h.upgrade || !h.seen.has(fieldUpgrade) {
		return nil
	}
	lines := 0
	for i := range h.fields {
		if h.fields[i].id == fieldUpgrade {
			lines++
		}
	}
	v := h.last(fieldUpgrade)
	if lines > 1 || len(v) > maxUpgrade {
		return nil
	}
	some := false
	for l := (list{v}); ; {
		p, more := l.next()
		if !more {
			break
		}
		if !isProtocol(p) {
			return nil
		}
		some = true
	}
	if !some {
		return nil
	}
	return v
}

// isProtocol reports whether p has the form name[/version], with a name other than http, h2 and h2c.
func isProtocol(p []byte) bool {
	name, version, versioned := bytes.Cut(p, []byte{'/'})
	if len(name) == 0 || !tokenOnly(name) || versioned && (len(version) == 0 || !tokenOnly(version)) {
		return false
	}
	return !equalFold(name, "h2c") && !equalFold(name, "h2") && !equalFold(name, "http")
}

// among reports whether every protocol in the list a is also in the list b, ignoring case.
func among(a, b []byte) bool {
	for l := (list{a}); ; {
		p, more := l.next()
		if !more {
			return true
		}
		if !listHas(b, p) {
			return false
		}
	}
}

func listHas(v, p []byte) bool {
	for l := (list{v}); ; {
		item, more := l.next()
		if !more {
			return false
		}
		if len(item) == len(p) && sameName(item, p) {
			return true
		}
	}
}

// appendUpgrade asks for, or confirms, the switch to other protocols.
func appendUpgrade(dst, protocols []byte) []byte {
	dst = appendField(dst, "Upgrade: ", protocols)
	return append(dst, "Connection: upgrade\r\n"...)
}
