package h2

import (
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// maxContinuations bounds the CONTINUATION frames of one header block, like nghttp2's limit of 8 and Envoy's. Each
// frame costs little, but a peer could send them for ever, and a block is validated only at its end (CVE-2024-27316 and
// others).
const maxContinuations = 16

// block is the header block that is coming in: HEADERS, and CONTINUATION until its end. No other frame comes
// between.
type block struct {
	id     uint32
	s      *Stream // nil if the block opens a new stream, or is dropped
	ended  bool    // END_STREAM
	fields []hpack.HeaderField
	list   int // size of the fields, as SETTINGS_MAX_HEADER_LIST_SIZE counts it
	raw    int // bytes of the block
	frames int
	large  bool // the fields exceed Config.HeaderList, so further fields are not kept
	drop   bool // the block is decoded only to keep the HPACK table in sync (RFC 9113, 4.3)
	self   bool // the stream names itself as its priority dependency, which is an error (RFC 7540, 5.3.1)
}

// emit is called with each field that was decoded.
func (c *Conn) emit(f hpack.HeaderField) {
	b := &c.block
	b.list += int(f.Size())
	if b.list > c.cfg.HeaderList {
		b.large = true
		c.dec.SetEmitEnabled(false)
		return
	}
	b.fields = append(b.fields, f)
}

// headers begins a header block: of a new stream, of a response, or of trailers.
func (c *Conn) headers(f *http2.HeadersFrame) (*Stream, *Error) {
	c.frameBudget.earn(frameGain)
	id := f.StreamID
	c.block = block{id: id, ended: f.StreamEnded(), fields: c.block.fields[:0], self: f.HasPriority() && f.Priority.StreamDep == id}
	b := &c.block
	switch s := c.streams[id]; {
	case s != nil:
		b.s = s
	case c.wasReset(id):
		b.drop = true
	case c.cfg.Server && id%2 == 1 && id > c.lastPeer:
		if c.goAwaySent {
			b.drop = true // our final GOAWAY has told the peer that new streams are not served
		} else {
			c.lastPeer = id
		}
	case c.cfg.Server && id%2 == 0:
		return nil, c.fail(http2.ErrCodeProtocol, "a client's stream with an even number")
	case c.idle(id):
		return nil, c.fail(http2.ErrCodeProtocol, "a stream that we have not opened")
	default:
		return nil, c.fail(http2.ErrCodeStreamClosed, "HEADERS on a closed stream")
	}
	c.dec.SetEmitEnabled(true)
	return c.fragment(f.HeaderBlockFragment(), f.HeadersEnded())
}

func (c *Conn) continuation(f *http2.ContinuationFrame) (*Stream, *Error) {
	if c.block.frames++; c.block.frames > maxContinuations {
		return nil, c.flood("headers", "too many CONTINUATION frames")
	}
	return c.fragment(f.HeaderBlockFragment(), f.HeadersEnded())
}

// fragment decodes a part of the header block. After the last part, it passes the block to finishBlock.
func (c *Conn) fragment(p []byte, ended bool) (*Stream, *Error) {
	b := &c.block
	// Fields beyond Config.HeaderList must be decoded too, or our HPACK table would differ from the peer's. To bound
	// that work, a far larger block ends the connection.
	if b.raw += len(p); b.raw > 4*c.cfg.HeaderList {
		return nil, c.flood("headers", "header block too large")
	}
	if _, err := c.dec.Write(p); err != nil {
		return nil, c.fail(http2.ErrCodeCompression, "header block: "+err.Error())
	}
	if !ended {
		return nil, nil
	}
	if err := c.dec.Close(); err != nil {
		return nil, c.fail(http2.ErrCodeCompression, "header block: "+err.Error())
	}
	s, err := c.finishBlock(b)
	clear(b.fields)
	if b.fields = b.fields[:0]; cap(b.fields) > 64 {
		b.fields = nil
	}
	b.id, b.s = 0, nil
	return s, err
}

// finishBlock turns a complete header block into a new stream, a response or trailers, or refuses it.
func (c *Conn) finishBlock(b *block) (*Stream, *Error) {
	switch {
	case b.drop:
		return nil, c.spend()
	case b.self:
		return c.streamError(b.id, http2.ErrCodeProtocol)
	case b.s == nil:
		return c.open(b)
	case b.s.closeCalled:
		b.s.end(b.ended)
		return nil, nil
	case b.s.recvEnded:
		return c.streamError(b.id, http2.ErrCodeStreamClosed)
	case b.s.gotHead:
		return c.trailers(b)
	}
	return c.onResponse(b)
}

// keepText saves text's buffer for reuse, unless it is large. The next head overwrites that buffer, so the caller must
// copy the text before then.
func (c *Conn) keepText(text []byte) {
	if cap(text) <= keptText {
		c.text = text[:0]
	}
}

// open opens a stream for a request of the client.
func (c *Conn) open(b *block) (*Stream, *Error) {
	c.Stats.Streams++
	if uint32(len(c.streams)) >= c.cfg.MaxStreams {
		c.Stats.Refused++
		return c.streamError(b.id, http2.ErrCodeRefusedStream)
	}
	if c.cancelsTooMuch() {
		return nil, c.refuse(b.id)
	}
	s := c.newStream(b.id)
	s.gotHead, s.opened = true, c.now
	s.urgency = urgencyOf(b.fields)
	if b.large {
		s.TooLarge, s.recvEnded = true, b.ended
		return s, nil
	}
	text, m, reason := requestText(c.text[:0], b.fields, b.ended)
	if reason != "" {
		return c.streamError(b.id, http2.ErrCodeProtocol)
	}
	c.keepText(text)
	s.headOnly = m.headOnly
	s.src.begin(text, m, b.ended)
	s.recvEnded = b.ended
	return s, nil
}

// onResponse handles the head of a server's response, interim responses included.
func (c *Conn) onResponse(b *block) (*Stream, *Error) {
	if b.large {
		return c.malformed(b, "a head that is too large")
	}
	text, m, reason := responseText(c.text[:0], repairResponse(b.fields), b.ended, b.s.headOnly)
	if reason != "" {
		return c.malformed(b, reason)
	}
	c.keepText(text)
	if m.interim {
		if len(b.s.src.head) > maxInterimText {
			return c.streamError(b.id, http2.ErrCodeEnhanceYourCalm)
		}
		b.s.src.head = append(b.s.src.head, text...)
		return b.s, nil
	}
	b.s.gotHead = true
	b.s.src.begin(text, m, b.ended)
	b.s.end(b.ended)
	return b.s, nil
}

// maxInterimText bounds interim responses that have not been read yet.
const maxInterimText = 16 << 10

func (c *Conn) trailers(b *block) (*Stream, *Error) {
	if !b.ended || b.large {
		return c.malformed(b, badTrailers)
	}
	if !c.cfg.Server {
		b.fields = repairResponse(b.fields)
	}
	text, reason := trailerText(b.fields)
	switch {
	case reason != "":
		return c.malformed(b, reason)
	case !b.s.src.finish(text):
		return c.malformed(b, badLength)
	}
	b.s.end(true)
	return b.s, nil
}

// malformed resets the stream of a block, and keeps the reason for its owner.
func (c *Conn) malformed(b *block, reason string) (*Stream, *Error) {
	b.s.flaw = reason
	return c.streamError(b.id, http2.ErrCodeProtocol)
}

// The reasons why a message is malformed (RFC 9113, 8.1.1), worded to follow "the message has". They are not sent to
// the peer.
const (
	badName       = "a header name with a capital letter or a forbidden character"
	badValue      = "a control character in the header "
	badConnection = "a header that HTTP/2 forbids: "
	badTE         = "a TE other than trailers"
	badPseudo     = "an unknown, repeated or invalid pseudo-header"
	badOrder      = "a pseudo-header behind other headers"
	missing       = "too few pseudo-headers"
	badTarget     = "an invalid path"
	badHost       = "a Host that differs from its authority"
	badLength     = "a Content-Length that is invalid, repeated or untrue"
	badStatus     = "an invalid status"
	badEnd        = "no final status"
	badTrailers   = "trailers that are too large, or do not end it"
)

// repairResponse replaces control characters in a backend's field values by spaces, as package http1 does. It also
// drops the connection-specific fields of HTTP/1.1, which some servers copy from their app although they mean nothing
// in HTTP/2.
func repairResponse(fields []hpack.HeaderField) []hpack.HeaderField {
	for i, f := range fields {
		if !validValue(f.Value) && f.Name != "content-length" {
			fields[i].Value = string(http1.AppendText(nil, []byte(f.Value)))
		}
	}
	return slices.DeleteFunc(fields, func(f hpack.HeaderField) bool {
		return f.Name == "connection" || f.Name == "proxy-connection" || f.Name == "keep-alive" || f.Name == "upgrade"
	})
}

// fieldsText appends the regular fields to dst as HTTP/1.1 lines, and joins all cookies into one line (RFC 9113,
// 8.2.3). It leaves out Host, TE and Content-Length, and returns the Content-Length as length, or -1. If the fields are
// malformed, reason says why.
func fieldsText(dst []byte, fields []hpack.HeaderField, trailers bool) (out []byte, length int64, reason string) {
	length = -1
	cookies := 0
	for _, f := range fields {
		switch {
		case strings.HasPrefix(f.Name, ":"):
			if trailers {
				return nil, 0, badPseudo
			}
			continue
		case !validName(f.Name):
			return nil, 0, badName
		case !validValue(f.Value):
			return nil, 0, badValue + f.Name[:min(len(f.Name), 64)]
		}
		switch f.Name {
		case "connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade":
			return nil, 0, badConnection + f.Name // RFC 9113, 8.2.2
		case "te":
			if f.Value != "trailers" {
				return nil, 0, badTE
			}
			continue
		case "content-length":
			n, err := strconv.ParseUint(f.Value, 10, 63)
			if err != nil || f.Value[0] == '+' || length >= 0 || trailers {
				return nil, 0, badLength
			}
			length = int64(n)
			continue
		case "cookie":
			cookies++
			continue
		case "host":
			continue
		}
		dst = appendLine(dst, f.Name, f.Value)
	}
	if cookies > 0 && !trailers {
		dst = append(dst, "cookie: "...)
		for _, f := range fields {
			if f.Name == "cookie" {
				dst = append(dst, f.Value...)
				if cookies--; cookies > 0 {
					dst = append(dst, "; "...)
				}
			}
		}
		dst = append(dst, "\r\n"...)
	}
	return dst, length, ""
}

func appendLine(dst []byte, name, value string) []byte {
	dst = append(dst, name...)
	dst = append(dst, ": "...)
	dst = append(dst, value...)
	return append(dst, "\r\n"...)
}

// validName requires a token in lower case (8.2.1).
func validName(name string) bool {
	for i := range len(name) {
		switch c := name[i]; {
		case 'a' <= c && c <= 'z', '0' <= c && c <= '9', strings.IndexByte("!#$%&'*+-.^_`|~", c) >= 0:
		default:
			return false
		}
	}
	return name != ""
}

// validValue reports whether v is free of control bytes other than tab. It accepts white space around the value, which
// RFC 9113, 8.2.1 forbids, because grpc-go sends that if an error message ends with a space. It does no harm, since
// package http1 trims all values.
func validValue(v string) bool {
	for i := range len(v) {
		if c := v[i]; c < ' ' && c != '\t' || c == 0x7f {
			return false
		}
	}
	return true
}

// pseudoFields are the pseudo-header fields of a request (8.3.1) or a response (8.3.2). An absent field is nil.
type pseudoFields struct {
	method, scheme, authority, path, status *string
}

// pseudo extracts the pseudo-header fields. Each may occur only once, and only before all other fields.
func pseudo(fields []hpack.HeaderField) (p pseudoFields, reason string) {
	behind := false
	for i := range fields {
		f := &fields[i]
		if !strings.HasPrefix(f.Name, ":") {
			behind = true
			continue
		}
		var at **string
		switch f.Name {
		case ":method":
			at = &p.method
		case ":scheme":
			at = &p.scheme
		case ":authority":
			at = &p.authority
		case ":path":
			at = &p.path
		case ":status":
			at = &p.status
		default:
			return p, badPseudo
		}
		switch {
		case behind:
			return p, badOrder
		case *at != nil:
			return p, badPseudo
		case !visible(f.Value):
			return p, badPseudo
		}
		*at = &f.Value
	}
	return p, ""
}

// visible reports whether s is free of spaces and control bytes, so that it can be part of an HTTP/1.1 start line.
// Bytes that are not ASCII are left for package http1 to check.
func visible(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] == 0x7f {
			return false
		}
	}
	return true
}

// requestText makes the HTTP/1.1 head of a request; ended says that nothing follows it.
func requestText(dst []byte, fields []hpack.HeaderField, ended bool) (text []byte, m message, reason string) {
	p, reason := pseudo(fields)
	if reason != "" {
		return nil, m, reason
	}
	host, reason := authority(fields, p.authority)
	switch {
	case reason != "":
		return nil, m, reason
	case p.status != nil:
		return nil, m, badPseudo
	case p.method == nil || *p.method == "":
		return nil, m, missing
	}
	target := ""
	switch connect := *p.method == "CONNECT"; {
	case connect && (p.scheme != nil || p.path != nil || p.authority == nil): // RFC 9113, 8.5
		return nil, m, badPseudo
	case connect:
		target = host
	case p.scheme == nil || p.path == nil || *p.path == "":
		return nil, m, missing
	case *p.scheme != "http" && *p.scheme != "https":
		return nil, m, badPseudo
	case (*p.path)[0] != '/' && *p.path != "*":
		return nil, m, badTarget
	default:
		target = *p.path
	}
	dst = append(dst, *p.method...)
	dst = append(dst, ' ')
	dst = append(dst, target...)
	dst = append(dst, " HTTP/1.1\r\n"...)
	if host != "" {
		dst = appendLine(dst, "host", host)
	}
	if dst, m.length, reason = fieldsText(dst, fields, false); reason != "" {
		return nil, m, reason
	}
	m.headOnly = *p.method == "HEAD"
	switch {
	case ended && m.length > 0:
		return nil, m, badLength
	case m.length >= 0:
		dst = appendLine(dst, "content-length", strconv.FormatInt(m.length, 10))
	case !ended:
		dst = appendLine(dst, "transfer-encoding", "chunked")
	case *p.method == "POST" || *p.method == "PUT" || *p.method == "PATCH": // RFC 9110, 8.6
		dst = appendLine(dst, "content-length", "0")
	}
	return append(dst, "\r\n"...), m, ""
}

// authority returns the request's host, from :authority or Host. If there are several such fields, they must agree
// (8.3.1).
func authority(fields []hpack.HeaderField, pseudo *string) (host, reason string) {
	some := pseudo != nil
	if some {
		host = *pseudo
	}
	for _, f := range fields {
		if f.Name != "host" {
			continue
		}
		if some && !strings.EqualFold(host, f.Value) || !visible(f.Value) {
			return "", badHost
		}
		some, host = true, f.Value
	}
	return host, ""
}

// responseText makes the HTTP/1.1 head of a response; headOnly says that it answers a HEAD request.
func responseText(dst []byte, fields []hpack.HeaderField, ended, headOnly bool) (text []byte, m message, reason string) {
	p, reason := pseudo(fields)
	switch {
	case reason != "":
		return nil, m, reason
	case p.method != nil || p.scheme != nil || p.authority != nil || p.path != nil:
		return nil, m, badPseudo
	case p.status == nil:
		return nil, m, missing
	}
	status := *p.status
	// HTTP/2 has no status 101 (RFC 9113, 8.6).
	if len(status) != 3 || status[0] < '1' || status[0] > '9' || status == "101" {
		return nil, m, badStatus
	}
	m.interim = status[0] == '1'
	dst = append(dst, "HTTP/1.1 "...)
	dst = append(dst, status...)
	dst = append(dst, " \r\n"...)
	if dst, m.length, reason = fieldsText(dst, fields, false); reason != "" {
		return nil, m, reason
	}
	m.bodiless = headOnly || m.interim || status == "204" || status == "304"
	switch {
	case m.interim && ended:
		return nil, m, badEnd
	case ended && m.length > 0 && !m.bodiless:
		return nil, m, badLength
	case m.interim || status == "204":
	case m.length >= 0:
		dst = appendLine(dst, "content-length", strconv.FormatInt(m.length, 10))
	case m.bodiless:
	case ended:
		dst = appendLine(dst, "content-length", "0")
	default:
		dst = appendLine(dst, "transfer-encoding", "chunked")
	}
	return append(dst, "\r\n"...), m, ""
}

// trailerText makes field lines of trailers.
func trailerText(fields []hpack.HeaderField) (text []byte, reason string) {
	text, _, reason = fieldsText(nil, fields, true)
	if len(text) > maxTrailers {
		return nil, badTrailers
	}
	return text, reason
}

// maxTrailers bounds the text of trailers, in bytes. It is a little below the limit of package http1.
const maxTrailers = 8000
