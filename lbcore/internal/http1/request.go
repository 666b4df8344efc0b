package http1

import (
	"bytes"
	"unicode/utf8"
)

// A Request is the head of one request, as Parse found it. Reuse one for many messages: it keeps its storage.
// Slices point into the buffer given to Parse, and are valid as long as that buffer is.
type Request struct {
	head

	Method    []byte // a token, case-sensitive
	Target    []byte // path and query in ASCII, or "*"; "http://host?b" yields "?b", which stands for "/?b"
	Host      []byte // host[:port] from an absolute target, or else from Host; can be empty only in HTTP/1.0
	Minor     int    // 0 or 1: HTTP/1.Minor
	Body      Body   // None, Length or Chunked
	KeepAlive bool   // the client wants to keep the connection (RFC 9112, 9.3)
	Expect100 bool   // the client waits for 100 (Continue) before it sends the body (RFC 9110, 10.1.1)
	Upgrade   []byte // the protocols in a valid Upgrade field that names no version of HTTP; nil otherwise

	method, target, host span
	unescaped            int // how many bytes of the target are not ASCII
}

// A span is a range of bytes in head.buf.
type span struct{ start, end int }

// Parse reads the head of a request at the start of buf, and returns its length. It returns (0, nil) if the head is
// incomplete, and an error as soon as it finds a fault. A nil lim means the defaults.
//
// After (0, nil), call Parse again with the same bytes followed by new ones; the buffer may have moved. Parse resumes
// where it stopped, so slow senders cost no more than fast ones. After n > 0 or an error, the next call starts a new
// message.
func (r *Request) Parse(buf []byte, lim *Limits) (n int, err *Error) {
	if r.state == stateStart || r.state == stateEnd {
		r.Reset()
	}
	done, c := r.parse(buf, r.limits(lim))
	switch {
	case c != ok:
		r.refuse()
		return 0, &refused[c]
	case !done:
		return 0, nil
	}
	r.state = stateEnd
	return r.at, nil
}

// Reset abandons a half-parsed message.
func (r *Request) Reset() {
	r.head.reset()
	*r = Request{head: r.head}
}

// Path is the target without query ("*" for the asterisk-form).
func (r *Request) Path() []byte {
	path, _, _ := bytes.Cut(r.Target, []byte{'?'})
	if len(path) == 0 {
		return rootTarget
	}
	return path
}

// ConnAuth reports whether the request authenticates its whole connection: see isConnAuth.
func (r *Request) ConnAuth() bool {
	return r.seen.has(fieldAuthorization) && isConnAuth(r.last(fieldAuthorization))
}

// MaxForwards returns how many more proxies the request may pass, as Max-Forwards says (RFC 9110, 7.6.2). It returns
// -1 if there is no limit. Only TRACE and OPTIONS requests can have one.
func (r *Request) MaxForwards() int64 {
	if m := string(r.Method); m != "TRACE" && m != "OPTIONS" {
		return -1
	}
	if n, valid := parseDigits(r.Get("max-forwards")); valid {
		return n
	}
	return -1
}

var (
	rootTarget     = []byte("/")
	asteriskTarget = []byte("*")
)

// parse looks at buf only up to the limits, so that the result does not depend on how the bytes arrive.
func (r *Request) parse(buf []byte, lim Limits) (done bool, c code) {
	r.buf = buf[:min(len(buf), lim.Head)]
	if r.state == stateStart {
		if started, c := r.start(r.buf); !started {
			return false, c
		}
	}
	if r.state < stateField {
		line, full := r.startLine(lim)
		if done, c = r.requestLine(line); !done {
			if c == ok && full {
				c = longLine
			}
			return false, c
		}
	}
	if done, c = r.scanFields(lim); !done {
		return false, c
	}
	return true, r.finish(lim)
}

// requestLine goes on reading the request line (RFC 9112, 3).
func (r *Request) requestLine(b []byte) (done bool, c code) {
	if r.state == stateMethod {
		i := r.at
		for i < len(b) && class[b[i]]&isToken != 0 {
			i++
		}
		r.at = i
		switch {
		case i-r.line > maxMethod:
			return false, longMethod
		case i == len(b):
			return false, ok
		case b[i] != ' ' || i == r.line:
			return false, badMethod
		}
		r.method = span{r.line, i}
		r.at, r.mark, r.state = i+1, i+1, stateTarget
	}
	if r.state == stateTarget {
		i := r.at
		for i < len(b) && class[b[i]]&isTarget != 0 {
			i++
		}
		for ; i < len(b) && (b[i] >= utf8.RuneSelf || class[b[i]]&isTarget != 0); i++ {
			if b[i] >= utf8.RuneSelf {
				r.unescaped++
			}
		}
		r.at = i
		switch {
		case i == len(b):
			return false, ok
		case b[i] != ' ' || i == r.mark:
			return false, badTarget
		}
		r.target = span{r.mark, i}
		r.at, r.state = i+1, stateVersion
	}
	minor, done, c := version(b[r.at:])
	if !done {
		return false, c
	}
	r.Minor = minor
	r.at, r.state = r.at+len(http11), stateField
	c = r.splitTarget()
	return c == ok, c
}

// start skips at most one empty line before the request line (RFC 9112, 2.2).
func (r *Request) start(b []byte) (started bool, c code) {
	switch {
	case len(b) == 0:
		return false, ok
	case b[0] == '\n':
		return false, bareLF
	case b[0] != '\r':
	case len(b) == 1:
		return false, ok
	case b[1] != '\n':
		return false, bareCR
	case len(b) == 2:
		return false, ok
	case b[2] == '\r' || b[2] == '\n':
		return false, emptyLine
	default:
		r.at = 2
	}
	r.line, r.state = r.at, stateMethod
	return true, ok
}

const http11 = "HTTP/1.1\r\n"

// version reads the HTTP version and the CRLF at the start of b. It accepts only HTTP/1.0 and HTTP/1.1. Any other
// well-formed version gets status 505, once its CRLF has arrived.
func version(b []byte) (minor int, done bool, c code) {
	if len(b) >= len(http11) {
		switch string(b[:len(http11)]) {
		case http11:
			return 1, true, ok
		case "HTTP/1.0\r\n":
			return 0, true, ok
		}
	}
	for i := range min(len(b), len(http11)) {
		isDigits := (i == 5 || i == 7) && class[b[i]]&isDigit != 0
		if b[i] != http11[i] && !isDigits {
			return 0, false, badVersion
		}
	}
	if len(b) >= len(http11) {
		return 0, false, otherVersion
	}
	return 0, false, ok
}

// finish validates the request as a whole, once all of its fields are known.
func (r *Request) finish(lim Limits) code {
	r.setSlices()
	if r.unescaped > 0 {
		r.Target = escapeNonASCII(r.Target)
		if len(r.Method)+len(r.Target)+len("  HTTP/1.1") > lim.Line {
			return longLine
		}
	}
	if c := r.chooseHost(); c != ok {
		return c
	}
	body, c := r.framing(r.Minor)
	if c != ok {
		return c
	}
	if lim.Body > 0 && body.Length > lim.Body {
		return largeBody
	}
	r.Body = body
	if c := r.connectionOptions(); c != ok {
		return c
	}
	r.KeepAlive = r.persistent(r.Minor)
	if r.seen.has(fieldExpect) && len(r.last(fieldExpect)) > 0 { // an empty Expect field is ignored
		if !equalFold(r.last(fieldExpect), "100-continue") {
			return otherExpect
		}
		r.Expect100 = r.Minor == 1 && (body.Kind == Chunked || body.Length > 0)
	}
	if r.Minor == 1 {
		r.Upgrade = r.protocols()
	}
	return ok
}

// escapeNonASCII percent-encodes the non-ASCII bytes of a target, as a browser would. curl sends such bytes as they
// were typed.
func escapeNonASCII(target []byte) []byte {
	const hex = "0123456789ABCDEF"
	escaped := make([]byte, 0, 3*len(target))
	for _, c := range target {
		if c < utf8.RuneSelf {
			escaped = append(escaped, c)
		} else {
			escaped = append(escaped, '%', hex[c>>4], hex[c&15])
		}
	}
	return escaped
}

// chooseHost sets r.Host. An HTTP/1.1 request must have a valid Host field (RFC 9112, 3.2). If the target is an
// absolute URL, the host in that URL takes precedence (3.2.2).
func (r *Request) chooseHost() code {
	if !r.seen.has(fieldHost) {
		if r.Minor == 1 {
			return hostMissing
		}
		return ok
	}
	f := &r.fields[r.lastIndex[fieldHost]]
	host := span{int(f.value), int(f.valueEnd)}
	if !validHost(r.buf[host.start:host.end]) {
		return badHost
	}
	if r.host == (span{}) {
		r.host = host
		r.Host = r.buf[host.start:host.end]
	}
	return ok
}

func (r *Request) setSlices() {
	r.Method = r.buf[r.method.start:r.method.end]
	r.Host = r.buf[r.host.start:r.host.end]
	r.Target = r.buf[r.target.start:r.target.end]
	if len(r.Target) == 0 { // an absolute-form without path and query: RFC 9112, 3.2.1 and 3.2.4
		r.Target = rootTarget
		if string(r.Method) == "OPTIONS" {
			r.Target = asteriskTarget
		}
	}
	if r.Upgrade != nil {
		r.Upgrade = r.last(fieldUpgrade)
	}
}

// splitTarget validates the request target (RFC 9112, 3.2). If the target is an absolute URL, it puts the authority
// into r.host, and leaves the path and query in r.target. requestLine has already refused "#", spaces and control
// characters.
//
// Some bytes in the path are refused although the grammar allows them, because servers disagree about them:
// "%00", and "\", which some take for "/". Other characters outside RFC 3986 (as |, " or a % that begins no escape)
// are passed on: browsers send them.
func (r *Request) splitTarget() code {
	method := r.buf[r.method.start:r.method.end]
	if string(method) == "CONNECT" {
		return connectMethod
	}
	target := r.buf[r.target.start:r.target.end]
	if target[0] != '/' {
		if len(target) == 1 && target[0] == '*' {
			if string(method) != "OPTIONS" {
				return badTargetForm
			}
			return ok
		}
		if c := r.splitAbsolute(target); c != ok {
			return c
		}
		target = r.buf[r.target.start:r.target.end]
	}
	return checkPath(target)
}

// splitAbsolute takes scheme and authority off an absolute-form of http or https (RFC 9112, 3.2.2).
func (r *Request) splitAbsolute(target []byte) code {
	n := 0
	switch {
	case len(target) > 7 && equalFold(target[:4], "http") && string(target[4:7]) == "://":
		n = 7
	case len(target) > 8 && equalFold(target[:5], "https") && string(target[5:8]) == "://":
		n = 8
	default:
		return badTargetForm
	}
	authority := target[n:]
	if i := bytes.IndexAny(authority, "/?"); i >= 0 {
		authority = authority[:i]
	}
	if !validHost(authority) { // this also refuses "user@host" (RFC 9110, 4.2.4)
		return badTargetForm
	}
	start := r.target.start + n
	r.host = span{start, start + len(authority)}
	r.target.start = r.host.end
	return ok
}

func checkPath(target []byte) code {
	for i := 0; i < len(target) && target[i] != '?'; i++ {
		switch target[i] {
		case '\\':
			return badTargetBackslash
		case '%':
			if i+2 < len(target) && target[i+1] == '0' && target[i+2] == '0' {
				return badTargetEscape
			}
		}
	}
	return ok
}

// validHost reports whether b is a host with an optional port of up to 65535 (RFC 9110, 7.2). It is stricter than RFC
// 3986: the host must be an IPv6 address in brackets, or consist of letters, digits, "-", "." and "_".
func validHost(b []byte) bool {
	i := 0
	if len(b) > 0 && b[0] == '[' {
		colons := 0
		for i = 1; i < len(b) && (class[b[i]]&isHex != 0 || b[i] == ':' || b[i] == '.'); i++ {
			if b[i] == ':' {
				colons++
			}
		}
		if colons < 2 || i == len(b) || b[i] != ']' {
			return false
		}
		i++
	} else {
		for i < len(b) && class[b[i]]&isHost != 0 {
			i++
		}
	}
	if i == 0 {
		return false
	}
	return i == len(b) || b[i] == ':' && validPort(b[i+1:])
}

// validPort accepts *DIGIT (RFC 3986, 3.2.3) up to 65535; it may be empty.
func validPort(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	n, valid := parseDigits(b)
	return valid && len(b) <= 5 && n <= 65535
}
