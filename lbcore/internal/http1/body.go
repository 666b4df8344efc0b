package http1

import (
	"bytes"
	"math"
)

// framing determines the body's framing from Content-Length and Transfer-Encoding (RFC 9112, 6.1 to 6.3). If the head
// has neither field, the Kind is None. minor is the message's minor HTTP version.
func (h *head) framing(minor int) (Body, code) {
	te, cl := h.seen.has(fieldTransferEncoding), h.seen.has(fieldContentLength)
	switch {
	case te && minor == 0 && !h.response:
		return Body{}, teIn10 // HTTP/1.0 has no Transfer-Encoding (RFC 9112, 6.1)
	case te && cl && !h.response:
		return Body{}, clAndTE // may be request smuggling (RFC 9112, 6.3, item 3)
	case te:
		return Body{Kind: Chunked}, transferCoding(h.last(fieldTransferEncoding))
	case cl:
		n, valid := parseDigits(h.last(fieldContentLength))
		if !valid {
			return Body{}, badCL
		}
		return Body{Kind: Length, Length: n}, ok
	}
	return Body{}, ok
}

// oddlyChunked reports whether a response is chunked although it also has a Content-Length, or is HTTP/1.0. Real apps
// make both mistakes. The chunked framing is used, but the connection must not be used again, since other parsers may
// read the message differently (RFC 9112, 6.1).
func (h *head) oddlyChunked(minor int) bool {
	return h.seen.has(fieldTransferEncoding) && (minor == 0 || h.seen.has(fieldContentLength))
}

// transferCoding checks the value of Transfer-Encoding, which must be just "chunked". Another coding, alone or before
// chunked, is not implemented and gets status 501 (RFC 9112, 6.1). Any other value gets 400, such as a list in which
// chunked is repeated or is not last (6.3, item 4), or chunked beside an empty list element.
func transferCoding(v []byte) code {
	if equalFold(v, "chunked") {
		return ok
	}
	chunked, other := 0, false
	for l := (list{v}); ; {
		item, more := l.next()
		if !more {
			break
		}
		switch {
		case equalFold(item, "chunked"):
			chunked++
		case !tokenOnly(item):
			return badTE // a coding with parameters also ends here, since no known coding has any
		case chunked > 0:
			return badTE
		default:
			other = true
		}
	}
	if other && chunked <= 1 {
		return otherTE
	}
	return badTE
}

// connectionOptions reads Connection (RFC 9110, 7.6.1) and marks the fields that it names.
func (h *head) connectionOptions() code {
	if !h.seen.has(fieldConnection) {
		return ok
	}
	names := 0
	for i := range h.fields {
		if h.fields[i].id != fieldConnection {
			continue
		}
		_, v := h.Field(i)
		for l := (list{v}); ; {
			option, more := l.next()
			if !more {
				break
			}
			switch {
			case equalFold(option, "keep-alive"):
				h.keepAlive = true
			case equalFold(option, "close"):
				h.close = true
			case equalFold(option, "upgrade"):
				h.upgrade = true
			case !tokenOnly(option) && h.response: // ignore an option such as "Keep-Alive; timeout=5", which names no field
			case !tokenOnly(option):
				return badConnection
			default:
				if names++; names > maxOptions {
					return manyOptions
				}
				h.markNamed(option)
			}
		}
	}
	return ok
}

func (h *head) markNamed(option []byte) {
	for i := range h.fields {
		f := &h.fields[i]
		if int(f.nameEnd-f.name) != len(option) || unremovable.has(f.id) {
			continue
		}
		f.named = f.named || sameName(h.buf[f.name:f.nameEnd], option)
	}
}

// sameName compares two field names of equal length, ignoring case.
func sameName(a, b []byte) bool {
	for i := range a {
		if lowerCase(a[i]) != lowerCase(b[i]) {
			return false
		}
	}
	return true
}

// persistent reports whether the sender wants to keep the connection open after this message (RFC 9112, 9.3).
func (h *head) persistent(minor int) bool {
	return !h.close && (minor == 1 || h.keepAlive)
}

// A list iterates over the elements of a comma-separated value, without the empty ones (RFC 9110, 5.6.1.2).
type list struct{ rest []byte }

func (l *list) next() (item []byte, more bool) {
	for len(l.rest) > 0 {
		i := 0
		for i < len(l.rest) && l.rest[i] != ',' {
			i++
		}
		item, l.rest = trim(l.rest[:i]), l.rest[min(i+1, len(l.rest)):]
		if len(item) > 0 {
			return item, true
		}
	}
	return nil, false
}

// BodyKind says how the end of a body is found (RFC 9112, 6.3).
type BodyKind uint8

// The kinds of body.
const (
	None       BodyKind = iota // no body at all
	Length                     // Content-Length bytes, possibly 0
	Chunked                    // chunked transfer coding
	UntilClose                 // responses only: everything until the connection ends
)

// Body is the framing of a message body.
type Body struct {
	Kind   BodyKind
	Length int64 // bytes, for Kind Length; else 0
}

// A BodyReader separates the content of a body from its framing, such as chunk sizes. It does not buffer the content.
// The zero value reads an empty body.
type BodyReader struct {
	kind    BodyKind
	trailed bool // see ExpectTrailers
	chunk   chunkReader
	left    int64 // content bytes that remain in a Length body, or in the current chunk
}

// Reset makes b ready for a new body. A chunked body with more than limit bytes of content is refused with status 413;
// 0 means no limit. A body with a Content-Length is not checked here, since Request.Parse applies the limit to it. If
// response is true, the body is a response's, and every error has status 502.
func (b *BodyReader) Reset(body Body, limit int64, response bool) {
	*b = BodyReader{kind: body.Kind, left: body.Length, chunk: chunkReader{limit: limit, response: response}}
	if body.Kind == UntilClose {
		b.left = math.MaxInt64
	}
}

// Next consumes the first n bytes of in, and returns the content among them as data: a slice of in, which may be empty.
// It never consumes bytes beyond the body. Call it again with in[n:] until n is 0 or done is true.
//
// done says that the whole body has been consumed. It is true on the first call for an empty body, and never for an
// UntilClose body. Content that precedes an error is returned before the error. After an error, b must be Reset.
func (b *BodyReader) Next(in []byte) (data []byte, n int, done bool, err *Error) {
	switch {
	case b.kind == Chunked || b.trailed:
		return b.nextChunked(in)
	case b.kind == UntilClose:
		return in, len(in), false, nil
	}
	n = int(min(int64(len(in)), b.left))
	b.left -= int64(n)
	return in[:n], n, b.left == 0, nil
}

// nextChunked is Next for a body with chunks or trailers. It returns the content of at most one chunk.
func (b *BodyReader) nextChunked(in []byte) (data []byte, n int, done bool, err *Error) {
	for n < len(in) && b.chunk.state != chunkDone {
		if b.left > 0 {
			if len(data) > 0 {
				break
			}
			m := int(min(int64(len(in)-n), b.left))
			data = in[n : n+m]
			n += m
			b.Advance(int64(m))
			continue
		}
		if c := b.chunk.step(in[n]); c != ok {
			if len(data) > 0 {
				break // the next call finds the error again
			}
			return nil, n, false, b.fail(c)
		}
		n++
		if b.chunk.state == chunkData {
			b.left = int64(b.chunk.size)
		}
	}
	return data, n, b.chunk.state == chunkDone, nil
}

func (b *BodyReader) fail(c code) *Error {
	if b.chunk.response {
		return &badGateway[c]
	}
	return &refused[c]
}

// EOF must be called when the connection has ended. It returns the error "truncated", unless the body was complete or
// is of kind UntilClose.
func (b *BodyReader) EOF() *Error {
	if b.Done() || b.kind == UntilClose {
		return nil
	}
	return b.fail(truncated)
}

// Done reports whether the body has been read to its end.
func (b *BodyReader) Done() bool {
	if b.kind == Chunked || b.trailed {
		return b.chunk.state == chunkDone
	}
	return b.left == 0
}

// Raw returns how many of the next bytes on the wire are pure content: the rest of a Length body or of the current
// chunk, or math.MaxInt64 for UntilClose. The caller may move these bytes without Next, for example with splice(2), and
// must then call Advance.
func (b *BodyReader) Raw() int64 { return b.left }

// Rest returns how many bytes of a body with a length are still to come, and 0 for other bodies.
func (b *BodyReader) Rest() int64 {
	if b.kind != Length {
		return 0
	}
	return b.left
}

// Advance records that the caller has moved n bytes of content without calling Next. n must not exceed Raw().
func (b *BodyReader) Advance(n int64) {
	if b.kind == UntilClose {
		return
	}
	b.left -= n
	if b.left == 0 && b.kind == Chunked {
		b.chunk.state = chunkCR
	}
}

// States of chunkReader: what the next byte must be (RFC 9112, 7.1).
const (
	chunkSize    = iota // hex digits of the size
	chunkBWS            // white space before ";"
	chunkExt            // extensions, ignored
	chunkSizeLF         // LF of the size line
	chunkData           // content, which BodyReader consumes without calling step
	chunkCR             // CRLF behind the content
	chunkLF             //
	trailerStart        // a trailer line or the empty line
	trailerName         //
	trailerValue        //
	trailerLF           //
	chunkLastLF         // LF of the empty line
	chunkDone           //
)

// A chunkReader reads the framing of a chunked body, byte by byte.
type chunkReader struct {
	response bool

	state   uint8
	digits  uint8  // how many hex digits of the size have been read
	limit   int64  // the most bytes of content in the whole body; 0 means no limit
	size    uint64 // the size of the current chunk
	total   uint64 // the size of this and all earlier chunks together; less than 2^63
	skipped int    // bytes of this chunk's extensions, or of the trailer section
	excess  int64  // running surplus of extension bytes over content bytes; at most maxExcessExt

	keep    bool   // store the trailer fields; see KeepTrailers
	trailer []byte // the trailer lines that have been stored so far
	line    int    // offset in trailer of the line that is being read

	filter TrailerFilter // may be nil
}

// step takes one byte of framing.
func (r *chunkReader) step(c byte) code {
	switch r.state {
	case chunkSize:
		return r.sizeByte(c)
	case chunkBWS, chunkExt:
		return r.extensionByte(c)
	case chunkSizeLF:
		if c != '\n' {
			return bareCR
		}
		if r.excess = max(0, r.excess+int64(r.skipped)-int64(min(r.size, maxExcessExt))); r.excess > maxExcessExt {
			return longChunkExt
		}
		r.digits, r.skipped = 0, 0
		r.state = chunkData
		if r.size == 0 {
			r.state = trailerStart
		}
	case chunkCR:
		if c != '\r' {
			return badChunkEnd
		}
		r.state = chunkLF
	case chunkLF:
		if c != '\n' {
			return badChunkEnd
		}
		r.state, r.size = chunkSize, 0
	default:
		return r.trailerByte(c)
	}
	return ok
}

func (r *chunkReader) sizeByte(c byte) code {
	switch {
	case class[c]&isHex != 0:
		if r.digits == 16 {
			return chunkOverflow
		}
		r.digits++
		r.size = r.size<<4 | uint64(hexValue(c))
		return ok
	case r.digits == 0:
		return badChunkSize
	}
	next := chunkBWS
	switch c {
	case '\r':
		next = chunkSizeLF
	case ';':
		next = chunkExt
	case ' ', '\t':
	case '\n':
		return bareLF
	default:
		return badChunkSize
	}
	if c := r.count(); c != ok {
		return c
	}
	r.state = uint8(next)
	return ok
}

// count adds the chunk size that has just been parsed to r.total, and checks the sum against r.limit.
func (r *chunkReader) count() code {
	if r.size > 1<<63-1-r.total {
		return chunkOverflow
	}
	if r.limit > 0 && r.total+r.size > uint64(r.limit) {
		return largeBody
	}
	r.total += r.size
	return ok
}

func (r *chunkReader) extensionByte(c byte) code {
	r.skipped++
	switch {
	case r.skipped > maxChunkExt:
		return longChunkExt
	case r.state == chunkBWS && c == ';':
		r.state = chunkExt
	case r.state == chunkBWS && c == '\r' && r.response: // some servers pad sizes to a fixed width
		r.state = chunkSizeLF
	case r.state == chunkBWS && c != ' ' && c != '\t':
		return badChunkSize
	case c == '\r':
		r.state = chunkSizeLF
	case c == '\n':
		return bareLF
	case c < 0x20 && c != '\t' || c == 0x7f:
		return badChunkExt
	}
	return ok
}

// trailerByte reads the trailer section (RFC 9112, 7.1.2), as strictly as the fields of a head. The section is dropped
// unless KeepTrailers was called.
func (r *chunkReader) trailerByte(c byte) code {
	r.skipped++
	if r.skipped > maxTrailer {
		return longTrailer
	}
	if r.response && r.state == trailerValue {
		c = cleanByte(c)
	}
	code := r.trailerStep(c)
	inLastLine := r.state == chunkLastLF || r.state == chunkDone // the empty line that ends the trailer section
	if code != ok || !r.keep || inLastLine {
		return code
	}
	r.trailer = append(r.trailer, c)
	if r.state == trailerStart {
		r.keepLine()
	}
	return ok
}

func (r *chunkReader) trailerStep(c byte) code {
	switch r.state {
	case trailerStart:
		switch {
		case c == '\r':
			r.state = chunkLastLF
		case class[c]&isToken == 0:
			return badTrailer
		default:
			r.state = trailerName
		}
	case trailerName:
		switch {
		case c == ':':
			r.state = trailerValue
		case class[c]&isToken == 0:
			return badTrailer
		}
	case trailerValue:
		switch {
		case c == '\r':
			r.state = trailerLF
		case c < 0x20 && c != '\t' || c == 0x7f:
			return badTrailer
		}
	case trailerLF, chunkLastLF:
		if c != '\n' {
			return bareCR
		}
		if r.state == trailerLF {
			r.state = trailerStart
		} else {
			r.state = chunkDone
		}
	}
	return ok
}

func hexValue(c byte) byte {
	if c <= '9' {
		return c - '0'
	}
	return c&^0x20 - 'A' + 10
}

// notInTrailers are fields that frame or route a message, belong to a connection, or carry what a proxy says about the
// client. They are dropped from trailers, because by then recipients have already acted on the head (RFC 9110, 6.5.1).
const notInTrailers = hopByHop | rewritten | forwarded

// KeepTrailers makes b store the trailer fields of a chunked body for AppendEnd, except those in notInTrailers. Call it
// after Reset. The stored fields take at most 8 KiB.
func (b *BodyReader) KeepTrailers() { b.chunk.keep = true }

// A TrailerFilter names further fields that must not pass as trailers.
type TrailerFilter interface {
	DropsTrailer(name []byte) bool
}

// FilterTrailers makes b leave out the trailer fields that f drops. Call it after Reset.
func (b *BodyReader) FilterTrailers(f TrailerFilter) { b.chunk.filter = f }

// ExpectTrailers is to be called after Reset, for a body with a length. It says that a trailer section and an empty
// line follow the content. HTTP/1.1 has no such format: package h2 produces it for an HTTP/2 message that has both a
// Content-Length and trailers.
func (b *BodyReader) ExpectTrailers() { b.trailed, b.chunk.state = true, trailerStart }

// ExpectsTrailers reports whether ExpectTrailers was called.
func (b *BodyReader) ExpectsTrailers() bool { return b.trailed }

// LacksOnlyTrailers reports whether all content has been read, but the trailers announced by ExpectTrailers have not
// begun to arrive.
func (b *BodyReader) LacksOnlyTrailers() bool {
	return b.trailed && b.left == 0 && b.chunk.state == trailerStart && len(b.chunk.trailer) == 0
}

// Trailers returns the field lines that were kept, once Done is true: each name, colon, value, CRLF. They are
// valid until Reset.
func (b *BodyReader) Trailers() []byte { return b.chunk.trailer }

// AppendEnd appends the end of a chunked body, with the trailer fields that were kept.
func (b *BodyReader) AppendEnd(dst []byte) []byte {
	if len(b.chunk.trailer) == 0 {
		return append(dst, LastChunk...)
	}
	dst = append(dst, LastChunk[:len("0\r\n")]...)
	dst = append(dst, b.chunk.trailer...)
	return append(dst, "\r\n"...)
}

// keepLine keeps the trailer line that has just ended, unless its field is not allowed in trailers.
func (r *chunkReader) keepLine() {
	name, _, _ := bytes.Cut(r.trailer[r.line:], []byte{':'})
	if id, alias := lookup(name); alias || notInTrailers.has(id) || r.filter != nil && r.filter.DropsTrailer(name) {
		r.trailer = r.trailer[:r.line]
	}
	r.line = len(r.trailer)
}

// EachField calls f with name and value of each field line in lines, as Trailers returns them.
func EachField(lines []byte, f func(name, value []byte)) {
	for len(lines) > 0 {
		line, rest, _ := bytes.Cut(lines, []byte("\r\n"))
		name, value, _ := bytes.Cut(line, []byte{':'})
		f(name, trim(value))
		lines = rest
	}
}
