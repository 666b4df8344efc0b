package lbcore

import (
	"slices"

	"github.com/tandem-lb/tandem/lbcore/internal/h2"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// In HTTP/2, trailers may follow a body that has a Content-Length. So if client and backend both speak HTTP/2, such a
// message ends when its sender ends the stream, and not with the last byte of its body. Its trailers are handed to the
// receiver's stream directly. They are never written as HTTP/1.1 bytes, since a parser of HTTP/1.1 would take them for
// the next message.

// betweenStreams reports whether both the client and the backend speak HTTP/2.
func (x *exchange) betweenStreams() bool { return x.c.via.stream != nil && x.up.stream != nil }

// expectRequestTrailers is called for a request to a pool that speaks HTTP/2, before its body is read.
func (x *exchange) expectRequestTrailers() {
	if s := x.c.via.stream; s != nil && x.req.Body.Kind == http1.Length && s.s.KeepTrailers() {
		x.toBackend.body.ExpectTrailers()
		x.c.readable = true // the end may have come already
	}
}

// expectResponseTrailers is called for a final response, before its body is read.
func (x *exchange) expectResponseTrailers(body http1.Body) {
	if x.betweenStreams() && body.Kind == http1.Length && x.up.stream.s.KeepTrailers() {
		x.toClient.body.ExpectTrailers()
		x.up.readable = true // the end may have come already
	}
}

// mayEndWithoutTrailers reports whether the response is complete, although its backend has not ended the stream. A gRPC
// response is never complete without its trailers, since they carry the result of the call.
func (x *exchange) mayEndWithoutTrailers() bool {
	return x.responseStarted && !x.grpc && x.toClient.body.LacksOnlyTrailers()
}

// endWithoutTrailers ends the response with an empty trailer section.
func (x *exchange) endWithoutTrailers() { x.forwardResponse([]byte("\r\n")) }

// passEnd passes the trailers of a message with a Content-Length to the receiver's HTTP/2 stream. If the message is
// complete, it hands over the trailers and returns true. Otherwise it keeps the stream open for them. It does nothing
// for a message that expects no such trailers. Call it before writing the bytes that relay.frame has returned.
func (r *relay) passEnd(to *h2.Stream) bool {
	switch {
	case !r.body.ExpectsTrailers() || r.framing != http1.Length: // a compressed body is chunked, and includes its trailers
		return false
	case r.done:
		to.EndWith(r.body.Trailers())
	default:
		to.HoldEnd()
	}
	return r.done
}

// DropsTrailer implements http1.TrailerFilter for the request. Some servers merge trailers into the headers, so a trailer
// is dropped if the proxy would remove, replace or edit a header of its name. Trusted proxies are no exception: they
// check the head, but may pass on a client's trailers.
func (x *exchange) DropsTrailer(name []byte) bool {
	v := x.view
	ownFields := route.IdentityHeaders{v.forwarded.idField, v.forwarded.hostField}
	switch {
	case v.vouched.everywhere.forged(name, false), x.vouchedToPool.forged(name, false), ownFields.Contains(name):
		return true
	case x.rule != nil && x.rule.requestEdits.Replaces(string(name)):
		return true
	}
	for _, e := range x.fitting() {
		if e.request.affects(name) || e.signIn != nil && e.signIn.sets(name) {
			return true
		}
	}
	return false
}

// affects reports whether c removes, replaces or edits the request header of that name.
func (c *headerChanges) affects(name []byte) bool {
	return c.fields.Replaces(string(name)) || http1.MatchesRequestName(c.dropped, name) ||
		slices.ContainsFunc(c.formatted, func(h formattedHeader) bool { return route.SameVariable(name, h.name) }) ||
		slices.ContainsFunc(c.substitutions, func(s http1.Substitution) bool { return route.SameVariable(name, s.Name) })
}
