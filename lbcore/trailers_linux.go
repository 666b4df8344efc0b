package lbcore

import (
	"github.com/tandem-lb/tandem/lbcore/internal/h2"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// In HTTP/2, trailers may follow a body with a length. Between two streams such a message therefore ends when its
// sender ends it, and not with the last byte of its body. Its trailers never become bytes for the receiver, since a
// reader of HTTP/1.1 would take them for the next message.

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

// mayEndWithoutTrailers reports whether the response is whole, although its backend has not ended the stream. A gRPC call
// is not, since its trailers have the result.
func (x *exchange) mayEndWithoutTrailers() bool {
	return x.responseStarted && !x.grpc && x.toClient.body.LacksOnlyTrailers()
}

// endWithoutTrailers ends the response with an empty trailer section.
func (x *exchange) endWithoutTrailers() { x.forwardResponse([]byte("\r\n")) }

// passEnd tells the receiver's stream what is known of the end of a message with a length. Call it before the bytes that
// frame has returned are written. It reports whether it has passed the end on.
func (r *relay) passEnd(to *h2.Stream) bool {
	switch {
	case !r.body.ExpectsTrailers() || r.framing != http1.Length: // a compressed body has them after its last chunk
		return false
	case r.done:
		to.EndWith(r.body.Trailers())
	default:
		to.HoldEnd()
	}
	return r.done
}
