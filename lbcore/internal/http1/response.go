package http1

import (
	"strconv"
)

// A Response is the head of one response, as Parse found it. Like a Request, it can be reused, and its slices point
// into the buffer given to Parse.
type Response struct {
	head

	Minor         int    // 0 or 1: HTTP/1.Minor
	Status        int    // 100 to 999
	Reason        []byte // may be empty
	Body          Body   // what follows on the wire: None for 1xx, 204, 304 and responses to HEAD
	ContentLength int64  // value of Content-Length, -1 if absent; also set where Body is None, as for HEAD
	KeepAlive     bool   // the backend's connection may be used again once this, the final response, has been read
	Upgrade       []byte // the protocols that a 101 response switches to; nil for any other status

	reason span
	repair repairer
}

// RequestInfo is what must be known about the request to read its response.
type RequestInfo struct {
	Head    bool   // its method is HEAD
	Upgrade []byte // the protocols of Request.Upgrade that were forwarded; empty if none
}

// Parse reads the head of a response at the start of buf, as Request.Parse does. Every error has Status 502. Interim
// responses (1xx) are reported like others: see Interim. A 101 is an error unless it switches to protocols that are
// listed in asked.Upgrade.
func (r *Response) Parse(buf []byte, lim *Limits, asked RequestInfo) (n int, err *Error) {
	if r.state == stateStart && !r.repair.active || r.state == stateEnd {
		r.Reset()
	}
	n, c := r.parseOrRepair(buf, r.limits(lim), asked)
	switch {
	case c != ok:
		r.refuse()
		return 0, &badGateway[c]
	case n > 0:
		r.state = stateEnd
	}
	return n, nil
}

// parseOrRepair returns the length of the head in buf, or 0 if it is incomplete.
func (r *Response) parseOrRepair(buf []byte, lim Limits, asked RequestInfo) (int, code) {
	if !r.repair.active {
		done, c := r.parse(buf, lim, asked)
		switch {
		case done:
			return r.at, c
		case !c.repairable():
			return 0, c
		}
		r.repair.active = true
	}
	lim.Head = max(lim.Head, r.repair.at)
	r.buf = buf[:min(len(buf), lim.Head)]
	n, c := r.repair.headLength(r.buf)
	if n == 0 {
		if c == ok && len(r.buf) == lim.Head {
			c = largeHead
		}
		return 0, c
	}
	clean := appendRepaired(make([]byte, 0, n), buf[r.repair.start:n])
	r.Reset()
	lim.Head = min(len(clean), MaxHead) // the repaired head may be longer, since LF has become CRLF
	_, c = r.parse(clean, lim, asked)
	return n, c
}

// Interim reports whether another response to the same request follows: 1xx, but not 101.
func (r *Response) Interim() bool { return r.Status < 200 && r.Status != 101 }

// Remove drops the i-th field line, so that it is not forwarded to the client.
func (r *Response) Remove(i int) { r.fields[i].named = true }

// ConnAuth reports whether the response asks the client to authenticate its whole connection: see isConnAuth.
func (r *Response) ConnAuth() bool {
	if r.Status != 401 && r.Status != 407 {
		return false
	}
	for i := range r.fields {
		name, value := r.Field(i)
		if (equalFold(name, "www-authenticate") || equalFold(name, "proxy-authenticate")) && isConnAuth(value) {
			return true
		}
	}
	return false
}

// Private reports whether a cache which several clients share must not store the response (RFC 9111, 5.2.2).
func (r *Response) Private() bool {
	for i := range r.fields {
		name, value := r.Field(i)
		if !equalFold(name, "cache-control") {
			continue
		}
		for l := (list{value}); ; {
			item, more := l.next()
			if !more {
				break
			}
			if equalFold(item, "private") || equalFold(item, "no-store") {
				return true
			}
		}
	}
	return false
}

// Reset abandons a half-parsed message.
func (r *Response) Reset() {
	r.head.reset()
	r.response = true
	*r = Response{head: r.head}
}

func (r *Response) parse(buf []byte, lim Limits, asked RequestInfo) (done bool, c code) {
	r.buf = buf[:min(len(buf), lim.Head)]
	if r.state < stateField {
		line, full := r.startLine(lim)
		if done, c = r.statusLine(line); !done {
			if c == ok && full {
				c = longLine
			}
			return false, c
		}
	}
	if done, c = r.scanFields(lim); !done {
		return false, c
	}
	return true, r.finish(asked)
}

const statusStart = "HTTP/1.1 200"

// statusLine goes on reading the status line (RFC 9112, 4). If there is no reason, the space after the code may
// be missing, too.
func (r *Response) statusLine(b []byte) (done bool, c code) {
	if r.state == stateStart {
		for i := range min(len(b), len(statusStart)) {
			isDigits := i == 7 || i >= 9
			switch {
			case isDigits && class[b[i]]&isDigit == 0, !isDigits && b[i] != statusStart[i]:
				return false, badStatusLine
			case i == 7 && b[i] > '1':
				return false, otherVersion
			case i == 9 && b[i] == '0':
				return false, badStatus
			}
		}
		if len(b) <= len(statusStart) {
			return false, ok
		}
		r.Minor = int(b[7] - '0')
		r.Status = int(b[9]-'0')*100 + int(b[10]-'0')*10 + int(b[11]-'0')
		r.at, r.state = len(statusStart), stateReason
		switch b[r.at] {
		case ' ':
			r.at++
		case '\r', '\n':
		default:
			return false, badStatusLine
		}
		r.mark = r.at
	}
	r.at = skipText(b, r.at)
	n, c := r.lineEnd(b, r.at)
	if n == 0 {
		return false, c
	}
	r.reason = span{r.mark, r.at}
	r.at, r.state = r.at+n, stateField
	return true, ok
}

func (r *Response) finish(asked RequestInfo) code {
	r.Reason = r.buf[r.reason.start:r.reason.end]
	body, c := r.framing(r.Minor)
	if r.Status == 101 { // the new protocol follows the head, whatever its fields say (RFC 9112, 6.3)
		body, c = Body{}, ok
	}
	if c != ok {
		return c
	}
	if c := r.connectionOptions(); c != ok {
		return c
	}
	if r.Status == 101 {
		r.Upgrade = r.protocols()
		if r.Minor == 0 || len(r.Upgrade) == 0 || !among(r.Upgrade, asked.Upgrade) {
			return switching
		}
	}
	r.ContentLength = -1
	if body.Kind == Length {
		r.ContentLength = body.Length
	}
	r.KeepAlive = r.persistent(r.Minor) && !r.oddlyChunked(r.Minor)
	switch {
	case r.noContent():
		// RFC 9110, 8.6: such a response must not announce content. If it does, the backend may send some, so the
		// connection is not used again.
		r.KeepAlive = r.KeepAlive && body.Kind != Chunked && body.Length == 0
	case asked.Head || r.Status == 304:
	case body.Kind == None:
		r.Body, r.KeepAlive = Body{Kind: UntilClose}, false
	default:
		r.Body = body
	}
	return ok
}

// noContent is true for 1xx and 204, which have neither content nor framing fields.
func (r *Response) noContent() bool { return r.Status < 200 || r.Status == 204 }

// Continue is the interim response 100 (Continue), whole.
const Continue = "HTTP/1.1 100 Continue\r\n\r\n"

// reasons are the names of statuses (RFC 9110, 15, and IANA's list).
var reasons = [600]string{
	200: "OK", 201: "Created", 202: "Accepted", 203: "Non-Authoritative Information", 204: "No Content",
	301: "Moved Permanently", 302: "Found", 303: "See Other", 307: "Temporary Redirect", 308: "Permanent Redirect",
	400: "Bad Request", 401: "Unauthorized", 402: "Payment Required", 403: "Forbidden", 404: "Not Found", 405: "Method Not Allowed",
	406: "Not Acceptable", 408: "Request Timeout", 409: "Conflict", 410: "Gone", 411: "Length Required", 412: "Precondition Failed",
	413: "Content Too Large", 414: "URI Too Long", 415: "Unsupported Media Type", 417: "Expectation Failed",
	421: "Misdirected Request", 422: "Unprocessable Content", 423: "Locked", 425: "Too Early", 426: "Upgrade Required",
	428: "Precondition Required", 429: "Too Many Requests", 431: "Request Header Fields Too Large", 451: "Unavailable For Legal Reasons",
	500: "Internal Server Error", 501: "Not Implemented", 502: "Bad Gateway", 503: "Service Unavailable", 504: "Gateway Timeout",
	505: "HTTP Version Not Supported", 507: "Insufficient Storage", 508: "Loop Detected",
	511: "Network Authentication Required",
}

// otherReasons has the reason phrases for statuses that are missing from reasons. The index is the first digit.
var otherReasons = [6]string{2: "Success", 3: "Redirection", 4: "Client Error", 5: "Server Error"}

// reasonOf returns the name of a status from 200 to 599.
func reasonOf(status int) string {
	if r := reasons[status]; r != "" {
		return r
	}
	return otherReasons[status/100]
}

// A LocalReply is a whole response that the balancer makes itself, without a backend.
type LocalReply struct {
	Status    int     // 200 to 599
	Location  []byte  // the target of a redirect; empty: none
	Type      string  // Content-Type of Body
	Body      []byte  // left out for HEAD, 204 and 304
	NoStore   bool    // adds Cache-Control: no-store
	CloseConn bool    // adds Connection: close; set it for an HTTP/1.0 client, as the reply never says keep-alive
	HeadOnly  bool    // the request was HEAD
	Set       *Fields // edits of the header fields; they override the reply's own, except as MayCache says

	RetryAfter int    // seconds; 0: the field is left out
	Challenge  string // WWW-Authenticate; empty: none
	MayCache   bool   // lets a Cache-Control in Set override NoStore; otherwise NoStore wins
}

// AppendLocalReply appends a whole response.
func AppendLocalReply(dst []byte, a *LocalReply) []byte {
	dst = append(dst, "HTTP/1.1 "...)
	dst = appendStatus(dst, a.Status, reasonOf(a.Status))
	dst = append(dst, "\r\n"...)
	if len(a.Location) > 0 && !a.Set.Replaces("location") {
		dst = appendField(dst, "Location: ", a.Location)
	}
	empty := a.Status == 204 || a.Status == 304
	if len(a.Body) > 0 && !empty && !a.Set.Replaces("content-type") {
		dst = append(dst, "Content-Type: "...)
		dst = append(append(dst, a.Type...), "\r\n"...)
	}
	if a.RetryAfter > 0 && !a.Set.Replaces("retry-after") {
		dst = append(dst, "Retry-After: "...)
		dst = append(strconv.AppendInt(dst, int64(a.RetryAfter), 10), "\r\n"...)
	}
	if a.Challenge != "" && !a.Set.Replaces("www-authenticate") {
		dst = append(append(append(dst, "WWW-Authenticate: "...), a.Challenge...), "\r\n"...)
	}
	noStore := a.NoStore && !(a.MayCache && a.Set.Replaces("cache-control"))
	if noStore {
		dst = append(dst, "Cache-Control: no-store\r\n"...)
	}
	if !empty {
		dst = append(dst, "Content-Length: "...)
		dst = append(strconv.AppendInt(dst, int64(len(a.Body)), 10), "\r\n"...)
	}
	if noStore { // a Cache-Control in Set is meant for the backend's responses, and must not get an error cached
		dst = a.Set.appendWithout(dst, "cache-control")
	} else {
		dst = a.Set.Append(dst)
	}
	if a.CloseConn {
		dst = append(dst, "Connection: close\r\n"...)
	}
	dst = append(dst, "\r\n"...)
	if a.HeadOnly || empty {
		return dst
	}
	return append(dst, a.Body...)
}

// AppendError appends the reply a as an error response. Its text body is the status and its reason, and is left out for
// HEAD. No cache may store it. A status that is not from 200 to 599 becomes 500.
func AppendError(dst []byte, a *LocalReply) []byte {
	e := *a
	if e.Status < 200 || e.Status > 599 {
		e.Status = 500
	}
	var room [64]byte
	e.Type, e.NoStore = "text/plain; charset=utf-8", true
	e.Body = append(appendStatus(room[:0], e.Status, reasonOf(e.Status)), '\n')
	return AppendLocalReply(dst, &e)
}

func appendStatus(dst []byte, status int, reason string) []byte {
	dst = strconv.AppendInt(dst, int64(status), 10)
	dst = append(dst, ' ')
	return append(dst, reason...)
}
