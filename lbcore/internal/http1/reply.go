package http1

import (
	"bytes"
	"strconv"
)

// ResponseOptions says how a response is sent on to the client. All text is written as it is: it must not hold CR or LF.
type ResponseOptions struct {
	Minor     int     // the client's minor HTTP version: 0 or 1, from Request.Minor
	KeepAlive bool    // the client's connection stays open after this response
	Date      []byte  // IMF-fixdate to add where the backend gave no Date (RFC 9110, 6.6.1); empty: none is added
	Via       []byte  // our name for the Via field; empty: no Via is added
	Trailers  bool    // forward the Trailer field if the body is chunked, because the trailers are forwarded too
	Stream    bool    // both sides use HTTP/2, so Trailers also applies to bodies that are not chunked
	Set       *Fields // fields to set in the final response; nil: none
	Lines     []byte  // extra field lines for the final response, each with its CRLF; may be empty
}

// Framing returns how the body of r must be framed for the client: as it came, except for chunked and
// UntilClose bodies. These become Chunked for HTTP/1.1 clients, and UntilClose for HTTP/1.0 clients. With
// UntilClose, the connection must be closed at the end. AppendResponse then says Connection: close, whatever
// KeepAlive is.
func (p *ResponseOptions) Framing(r *Response) Body {
	switch {
	case r.Body.Kind < Chunked:
		return r.Body
	case p.Minor == 0:
		return Body{Kind: UntilClose}
	}
	return Body{Kind: Chunked}
}

// AppendResponse appends the head to send to the client. It is always HTTP/1.1 (RFC 9110, 2.5), without
// hop-by-hop fields and those that Connection names, and framed as Framing says. HTTP/1.0 clients get no
// interim responses (RFC 9110, 15.2): nothing is appended for them.
func AppendResponse(dst []byte, r *Response, p *ResponseOptions) []byte {
	if r.Interim() && p.Minor == 0 {
		return dst
	}
	dst = append(dst, "HTTP/1.1 "...)
	dst = strconv.AppendInt(dst, int64(r.Status), 10)
	dst = append(dst, ' ')
	dst = append(dst, r.Reason...)
	dst = append(dst, "\r\n"...)
	if !r.Interim() {
		p.Set.replaces(&r.head)
	}
	drop := hopByHop | 1<<fieldContentLength
	if p.Trailers && (p.Stream || p.Framing(r).Kind == Chunked) {
		drop &^= 1 << fieldTrailer
	}
	dst = r.appendFields(dst, drop)
	switch {
	case r.Upgrade != nil:
		dst = appendUpgrade(append(p.Set.Append(dst), p.Lines...), r.Upgrade)
		fallthrough
	case r.Interim():
		return append(dst, "\r\n"...)
	}
	if len(p.Date) > 0 && !r.seen.has(fieldDate) {
		dst = appendField(dst, "Date: ", p.Date)
	}
	dst = appendVia(dst, r.Minor, p.Via)
	dst = append(p.Set.Append(dst), p.Lines...)

	body := p.Framing(r)
	if body.Kind == None && r.ContentLength >= 0 && !r.noContent() { // HEAD and 304 keep the length (RFC 9110, 8.6)
		dst = appendFraming(dst, Body{Kind: Length, Length: r.ContentLength})
	}
	dst = appendFraming(dst, body)
	switch {
	case !p.KeepAlive || body.Kind == UntilClose:
		dst = append(dst, "Connection: close\r\n"...)
	case p.Minor == 0:
		dst = append(dst, "Connection: keep-alive\r\n"...)
	}
	return append(dst, "\r\n"...)
}

// ChunkEnd follows the content of each chunk; LastChunk ends a chunked body (no trailers).
const (
	ChunkEnd  = "\r\n"
	LastChunk = "0\r\n\r\n"
)

// AppendChunkHeader appends the line that begins a chunk of size > 0 bytes. ChunkEnd must follow its content.
func AppendChunkHeader(dst []byte, size int) []byte {
	dst = strconv.AppendUint(dst, uint64(size), 16)
	return append(dst, "\r\n"...)
}

// AppendChunk appends a whole chunk. If data is empty, it appends nothing, since an empty chunk would end the
// body.
func AppendChunk(dst, data []byte) []byte {
	if len(data) == 0 {
		return dst
	}
	dst = AppendChunkHeader(dst, len(data))
	dst = append(dst, data...)
	return append(dst, ChunkEnd...)
}

// AppendHTTPS appends the URL of the request's target over HTTPS, on port. If the request does not say which
// host it means, AppendHTTPS returns false and appends nothing.
func AppendHTTPS(dst []byte, r *Request, port int) ([]byte, bool) {
	host := hostOnly(r.Host)
	if len(host) == 0 {
		return dst, false
	}
	dst = append(append(dst, "https://"...), host...)
	if port != 443 {
		dst = strconv.AppendInt(append(dst, ':'), int64(port), 10)
	}
	if len(r.Target) == 0 || r.Target[0] != '/' { // "*", or a query alone
		dst = append(dst, '/')
	}
	if len(r.Target) > 0 && (r.Target[0] == '/' || r.Target[0] == '?') {
		dst = append(dst, r.Target...)
	}
	return dst, true
}

// hostOnly drops the port.
func hostOnly(host []byte) []byte {
	if i := bytes.LastIndexByte(host, ':'); i >= 0 && bytes.IndexByte(host[i:], ']') < 0 {
		return host[:i]
	}
	return host
}
