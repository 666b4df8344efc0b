package lbcore

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"net/netip"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"github.com/tandem-lb/tandem/lbcore/internal/trace"
)

// grpcType is the prefix of the Content-Type of a gRPC call.
var grpcType = []byte("application/grpc")

// begin starts the exchange for the head in x.req, which was the first n bytes
// of buf.
func (x *exchange) begin(buf []byte, n int) {
	x.c.count().requests.Add(1)
	x.headDoneAt = x.w.Now()
	r := &x.req
	x.w.idle.noteRequest(x.c, r)
	x.minor, x.wantsKeepAlive = r.Minor, r.KeepAlive && x.c.via.stream == nil
	x.headOnly, x.effect = classify(r.Method)
	copy(x.method[:], r.Method)
	x.upgrade = append(x.upgrade[:0], r.Upgrade...)
	x.hasBody = r.Body.Kind == http1.Chunked || r.Body.Length > 0
	x.toBackend.framing = r.Body.Kind
	x.toBackend.body.Reset(r.Body, x.view.limits.Body, false)
	x.replayable = true
	x.readScheme()
	if t := x.view.cfg.Tracing; t != nil {
		x.joinTrace(t)
	}
	x.captureRequest()
	x.beginLoad()
	x.cleanTarget()
	x.runFilters(buf, n)
}

// setView gives the exchange the frontend configuration v. The request uses the frontend's default pool, response
// headers and filters, unless a rule replaces them later.
func (x *exchange) setView(v *frontendView) {
	x.view, x.targetPool, x.responseEdits, x.filters = v, v.pool, v.responseEdits, v.filters
}

// forward sends the request, which has passed all filters, to a backend. Its head is the first n bytes of buf.
func (x *exchange) forward(buf []byte, n int) {
	r := &x.req
	x.connAuth, x.hostKey = r.ConnAuth(), hostKeyOf(r.Host)
	mayComeBack := false
	if x.targetPool != nil {
		pool := x.targetPool.view.Load()
		if mayComeBack = pool.ownFrontends != nil; mayComeBack && x.endsLoop(pool) {
			x.sendFilterReply(buf[n:])
			return
		}
		if pool.cfg.http2() {
			x.trailers, x.grpc = true, bytes.HasPrefix(r.Get("content-type"), grpcType)
			x.vouchedToPool = x.view.vouched.byPool[x.targetPool.name]
			x.toBackend.body.KeepTrailers()
			x.toBackend.body.FilterTrailers(x)
			x.expectRequestTrailers()
		}
		x.key = x.hashKey(pool)
		x.noteServerName(pool)
	}
	changes := x.requestChanges()
	x.toBackend.out = x.appendHead(x.w.get(len(buf)+x.headGrowth()+changes.Len()), changes)
	if mayComeBack {
		x.toBackend.out = x.targetPool.reentry.addPass(x.toBackend.out)
	}
	out, rest, err := x.toBackend.frame(x.toBackend.out, buf[n:], false)
	x.toBackend.out = out
	x.savePipelined(rest)
	if err != nil {
		x.countInvalid(err)
		x.sendError(err.Status)
		return
	}
	x.releaseRouting()
	x.dispatch()
}

// countInvalid counts and logs a request that was refused as invalid.
func (x *exchange) countInvalid(err *http1.Error) {
	x.c.count().refuse(err.Status)
	x.rec.setTermination(byProxy, inRequest, err.Reason)
	x.logRefusal(err.Status, err.Reason, err.Flaw)
}

// effect is what a request's method does at the app (RFC 9110, 9.2).
type effect uint8

const (
	anyEffect effect = iota
	// overwrites is the effect of an idempotent method that writes. It may run twice in a row, but a copy that runs late
	// destroys what the client has written since.
	overwrites
	onlyReads
)

// classify reports whether responses to a method have no body, and what the method does.
func classify(method []byte) (headOnly bool, _ effect) {
	switch string(method) {
	case "HEAD":
		return true, onlyReads
	case "GET", "OPTIONS", "TRACE":
		return false, onlyReads
	case "PUT", "DELETE":
		return false, overwrites
	}
	return false, anyEffect
}

// addedFieldsSize is the room for fields that a head gains on its way to the backend.
const addedFieldsSize = 512

// headGrowth is an upper bound for how much a head grows on its way to the backend, apart from changed headers.
func (x *exchange) headGrowth() int {
	if x.rule == nil {
		return addedFieldsSize
	}
	return addedFieldsSize + len(x.target) + len(x.rule.host)
}

// appendHead appends the head for the backend.
func (x *exchange) appendHead(dst []byte, changes *http1.Fields) []byte {
	var addr [48]byte
	var hop [80]byte
	var source [48]byte
	var id [16 + 32]byte // 16 random bytes, and then their hexadecimal digits
	var traceparent [trace.Len]byte
	client, fwd := netip.AddrFrom16(x.c.peer).Unmap(), &x.view.forwarded
	f := http1.Forward{
		Trusted:   fwd.trusts(client),
		Host:      x.host(),
		Via:       fwd.via,
		HTTP2:     x.c.via.stream != nil,
		HTTP3:     x.c.overHTTP3(),
		Trailers:  x.trailers,
		Expect100: true,
		Upgrade:   true,
		KeepAlive: true,
		Set:       changes,
	}
	if a := x.rule; a != nil {
		f.SetHost, f.Target = a.host, x.target
	}
	if name := fwd.addrField; name != "" {
		f.AddrField, f.Addr = name, fwd.source(client, &x.req).AppendTo(source[:0])
	}
	if fwd.idField != "" {
		binary.BigEndian.PutUint64(id[:8], rand.Uint64())
		binary.BigEndian.PutUint64(id[8:16], rand.Uint64())
		f.IDField, f.ID = fwd.idField, hex.AppendEncode(id[16:16], id[:16])
	}
	f.HostField = fwd.hostField
	if f.Trusted && len(fwd.trustedField) > 0 {
		// Backends read the last address in X-Forwarded-For, not the TrustedHeader, so the real client must go there.
		client = x.source
	}
	if fwd.xForwarded {
		f.Client, f.Port, f.Proto = client.AppendTo(addr[:0]), x.clientPort(), x.scheme()
	}
	if t := &x.rec.trace; t.Sampled {
		f.Trace, f.NewTrace = trace.Append(traceparent[:0], &t.Context), t.parent == [8]byte{}
	}
	if fwd.standard {
		f.Hop = appendHop(hop[:0], client, x.scheme())
	}
	return http1.AppendRequest(dst, &x.req, &f)
}

// host returns a Host header for an HTTP/1.0 request that has none: the address to which the client has connected. It
// returns nil if the request has a Host.
func (x *exchange) host() []byte {
	if len(x.req.Host) > 0 {
		return nil
	}
	return loop.LocalAddr(int(x.c.fd)).AppendTo(nil)
}

// savePipelined stores the beginning of the next request. rest may point into x.in.
func (x *exchange) savePipelined(rest []byte) {
	switch {
	case len(rest) == 0:
		x.w.put(x.in)
		x.in = nil
	case cap(x.in) > 0:
		x.in = x.in[:copy(x.in[:cap(x.in)], rest)]
	default:
		x.in = append(x.w.get(len(rest)), rest...)
	}
	x.pipelined = len(rest) > 0
}

// flushRequest sends the bytes that wait for the backend.
func (x *exchange) flushRequest() bool {
	u := x.up
	if !u.writable {
		return false
	}
	if u.tlsPending() {
		done, ok := u.flushTLS()
		if !ok {
			x.stopWritingUpstream()
			return true
		}
		return done
	}
	if x.toBackend.written == len(x.toBackend.out) {
		return x.flushSendPipe()
	}
	n, ok := u.write(x.toBackend.unwritten())
	x.toBackend.written += n
	x.requestSent = x.requestSent || n > 0
	if !ok {
		x.stopWritingUpstream()
		return true
	}
	if x.toBackend.written < len(x.toBackend.out) {
		return false
	}
	if !x.replayable {
		x.toBackend.free(x.w)
	}
	return true
}

// stopWritingUpstream records that the backend no longer accepts the request. The backend may have answered already, so
// reading goes on.
func (x *exchange) stopWritingUpstream() {
	x.upstreamWriteClosed = true
	x.up.readable = true
	x.toBackend.written = len(x.toBackend.out)
	x.w.putPipe(x.toBackend.pipe)
	x.toBackend.pipe = nil
	if x.up.tls != nil {
		x.up.tls.drop()
	}
}

// readBody reads more of the request's body, and passes it on. Call it only when no earlier bytes wait for the backend.
func (x *exchange) readBody() bool {
	limit := x.uploadLimit()
	if more, ok := x.spliceBody(limit); ok {
		return more
	}
	c := x.c
	n, ok := c.read(x.w.readBuffer(limit))
	if !ok {
		if c.eof {
			c.abort() // the body was cut off
		}
		return c.broken
	}
	x.replayable = false
	x.toBackend.free(x.w)
	out, rest, err := x.toBackend.frame(x.w.wbuf[:0], x.w.rbuf[:n], false)
	x.savePipelined(rest)
	if err != nil {
		x.countInvalid(err)
		x.fail(err.Status)
		return true
	}
	if s := x.up.stream; s != nil && x.toBackend.passEnd(s.s) {
		s.conn.wake()
	}
	k := 0
	if x.up.writable && len(out) > 0 {
		k, ok = x.up.write(out)
		x.requestSent = true
		if !ok {
			x.stopWritingUpstream()
			return true
		}
	}
	x.toBackend.buffer(x.w, out[k:])
	return true
}
