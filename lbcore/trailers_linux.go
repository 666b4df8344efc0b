package lbcore

import (
	"github.com/tandem-lb/tandem/lbcore/internal/h2"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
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
