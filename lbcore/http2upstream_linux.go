package lbcore

import (
	"errors"
	"slices"
	"syscall"

	"golang.org/x/net/http2"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/lbcore/internal/h2"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// Limits of an HTTP/2 connection to a backend. The connection's window is as large as the windows of all its streams
// together, so a client that does not read its response blocks no other response.
const (
	h2UpstreamStreams      = 100
	h2UpstreamStreamWindow = 128 << 10 // the initial number of bytes that a backend may send ahead of the client
	h2UpstreamWindow       = h2UpstreamStreams * h2UpstreamStreamWindow
	h2UpstreamHeaderList   = 64 << 10
)

var errNoHTTP2 = errors.New("does not speak HTTP/2")

// h2UpstreamConn is HTTP/2 on a connection to a backend. Each of its streams is an upstream of its own, whose bytes
// are HTTP/1.1: see internal/h2.
type h2UpstreamConn struct {
	u                   *upstream // the connection
	conn                *h2.Conn
	in                  []byte // the received bytes that are not parsed yet, such as an incomplete frame
	streams             map[*upstream]struct{}
	pumping             bool
	queued              bool
	retired             bool // no new streams may be opened on the connection
	upstreamWriteClosed bool // the backend reads no more, but responses may still come
	errno               syscall.Errno
	dead                bool      // the connection has ended with errno
	violation           *h2.Error // the backend's protocol error; nil if there was none
}

// h2UpstreamStream carries the bytes of an upstream that is a stream of an HTTP/2 connection.
type h2UpstreamStream struct {
	conn *h2UpstreamConn
	s    *h2.Stream
}

// startHTTP2 starts HTTP/2 on a new backend connection. The exchange that opened the connection gets its first stream.
func (u *upstream) startHTTP2() {
	x := u.x
	t := &h2UpstreamConn{u: u, streams: make(map[*upstream]struct{})}
	t.conn = h2.New(h2.Config{
		TLS: u.tls != nil, StreamWindow: h2UpstreamStreamWindow, ConnWindow: h2UpstreamWindow, HeaderList: h2UpstreamHeaderList,
		Growth: u.w.engine.windowGrowth, RTT: loop.PeerOf(int(u.fd)).RTT, Start: u.w.Now(),
	})
	u.h2, u.x, x.up = t, nil, nil
	u.unlink()
	u.w.Wheel.Stop(&u.timer)
	u.setUserTimeout(x.pool.cfg.Timeouts.Server)
	u.makeRoomForHTTP2(x.pool.cfg.MaxIdle)
	conns := &u.slot().conns
	conns.h2 = append(conns.h2, t)
	v := t.open()
	v.reserved, u.reserved = u.reserved, false
	x.attach(v)
	if x.needsOwnConnection() {
		v.makePrivate(x.c.conn())
	}
	t.wake()
}

// openStream returns a new stream on an existing connection to b, or nil.
func (w *worker) openStream(b *Backend, secure bool, serverName string) *upstream {
	for _, t := range b.slots.at(w.slot).conns.h2 {
		if t.u.serverName != serverName {
			continue
		}
		if (t.u.tls != nil) != secure { // a reload has changed the pool's TLS setting since t was opened
			continue
		}
		if v := t.open(); v != nil {
			v.reused = true
			return v
		}
	}
	return nil
}

// open returns a new stream, or nil.
func (t *h2UpstreamConn) open() *upstream {
	if t.dead || t.retired || t.conn.Streams() >= h2UpstreamStreams {
		return nil
	}
	s := t.conn.Open()
	if s == nil {
		return nil
	}
	v := &upstream{w: t.u.w, b: t.u.b, writable: true, stream: &h2UpstreamStream{t, s}}
	s.Owner = v
	t.streams[v] = struct{}{}
	t.u.w.Wheel.Stop(&t.u.timer)
	return v
}

// pump sends pending output, reads from the backend, runs the streams, and sends their output.
func (t *h2UpstreamConn) pump() {
	t.pumping, t.queued = true, false
	t.flush()
	// Read before the waiting streams fill conn.Out again, because read does nothing while conn.Out is full.
	more := t.read()
	t.resume()
	more = t.flush() || more
	t.pumping = false
	switch {
	case t.u.token == 0: // the connection was closed meanwhile
	case t.dead:
		t.abort()
	case len(t.streams) == 0 && (t.conn.Finished() || t.retired):
		t.u.close()
	case more:
		t.wake()
	case len(t.in) > 0 || !t.conn.MessageEnded():
		// A backend without TCP_NODELAY may hold back the rest of the message until it gets an ACK.
		t.u.w.Acknowledge(int(t.u.fd))
	}
}

// wake asks the loop to call pump, unless pump is running or already scheduled.
func (t *h2UpstreamConn) wake() {
	if t.pumping || t.queued || t.u.token == 0 {
		return
	}
	t.queued = true
	t.u.w.Again(t.u.token)
}

// read reads once from the backend, and parses the frames. It reports whether there may be more to read.
func (t *h2UpstreamConn) read() bool {
	u := t.u
	if t.dead || !u.readable || len(t.conn.Out) >= h2MaxOut {
		return false
	}
	if cap(t.in)-len(t.in) < smallBuffer {
		t.in = u.w.grow(t.in, readSize-len(t.in))
	}
	n, ok, errno := u.read(t.in[len(t.in):cap(t.in)])
	if ok && n == 0 {
		t.dead, t.errno = true, errno
	}
	t.in = t.in[:len(t.in)+n]
	taken := 0
	for n > 0 && !t.dead {
		k, s, err := t.conn.Next(u.w.Now(), t.in[taken:])
		taken += k
		if s != nil {
			t.onStreamEvent(s)
		}
		for s := t.conn.Lost(); s != nil; s = t.conn.Lost() {
			t.onStreamEvent(s)
		}
		if err != nil {
			t.dead, t.errno, t.violation = true, unix.EPROTO, err
		}
		if k == 0 {
			break
		}
	}
	t.in = t.in[:copy(t.in, t.in[taken:])]
	if len(t.in) == 0 {
		u.w.put(t.in)
		t.in = nil
	}
	return ok && u.readable
}

// onStreamEvent handles a stream that has received something.
func (t *h2UpstreamConn) onStreamEvent(s *h2.Stream) {
	if v, ok := s.Owner.(*upstream); ok {
		v.readable = true
		v.runStream()
	}
}

// runStream lets the request on a stream go on.
func (u *upstream) runStream() {
	if u.orphan != nil {
		u.orphan.run()
	} else {
		u.x.c.run()
	}
}

// resume continues the streams that waited for a flow-control window or for room in conn.Out, as long as there is room.
func (t *h2UpstreamConn) resume() {
	for s := t.conn.Writable(); s != nil; s = t.conn.Writable() {
		if v, ok := s.Owner.(*upstream); ok {
			v.writable = true
			v.runStream()
		}
	}
}

// flush sends as much of conn.Out as the socket takes. It reports whether there is more to do: either conn.Out was full
// and now has room for waiting streams, or the backend has just stopped reading.
func (t *h2UpstreamConn) flush() (more bool) {
	u := t.u
	full, wasWritable := t.conn.Full(), !t.upstreamWriteClosed
	for u.writable && !t.dead && !t.upstreamWriteClosed {
		if u.tlsPending() {
			done, ok := u.flushTLS()
			if !ok {
				t.stopWritingUpstream()
			}
			if !done {
				break
			}
		}
		out := t.conn.Out
		if len(out) == 0 {
			break
		}
		n, ok := u.write(out)
		if !ok {
			t.stopWritingUpstream()
		}
		t.conn.Out = out[:copy(out, out[n:])]
	}
	if t.upstreamWriteClosed {
		t.conn.Out = t.conn.Out[:0]
	}
	more = full && !t.conn.Full() || wasWritable && t.upstreamWriteClosed
	if len(t.conn.Out) == 0 {
		u.w.put(t.conn.Out)
		t.conn.Out = nil
	}
	return more
}

// stopWritingUpstream stops all writing after a write to the backend has failed. Reading goes on, since the backend may
// have sent responses already.
func (t *h2UpstreamConn) stopWritingUpstream() {
	t.upstreamWriteClosed, t.retired = true, true
	t.u.readable = true
	if t.u.tls != nil {
		t.u.tls.drop()
	}
}

// abort ends the connection and its streams. Their requests may be repeated elsewhere.
func (t *h2UpstreamConn) abort() {
	t.remove()
	for v := range t.streams {
		v.readable = true
		v.runStream()
	}
	if t.u.token != 0 {
		t.u.noReuse = true
		t.u.close()
	}
}

// retire ends the connection after its last stream.
func (t *h2UpstreamConn) retire() {
	t.retired = true
	if len(t.streams) == 0 {
		t.u.close()
	}
}

// remove takes the connection out of the loop's list for its backend, so that it is given no more streams.
func (t *h2UpstreamConn) remove() {
	conns := &t.u.slot().conns
	conns.h2 = slices.DeleteFunc(conns.h2, func(o *h2UpstreamConn) bool { return o == t })
}

// end takes the connection out of use and frees its buffers. It is called when the upstream closes.
func (t *h2UpstreamConn) end() {
	t.remove()
	t.dead = true
	t.u.w.put(t.in)
	t.u.w.put(t.conn.Out)
	t.in, t.conn.Out = nil, nil
}

// readStream is upstream.read for a stream.
func (u *upstream) readStream(buf []byte) (n int, ok bool, errno syscall.Errno) {
	c := u.stream
	n = c.s.Read(u.w.Now(), buf)
	reset, refused := c.s.Reset()
	if n == 0 {
		switch {
		case refused && u.x != nil:
			u.x.requestSent = false // the backend has not processed the request (RFC 9113, 8.7)
			return 0, true, unix.ECONNREFUSED
		case reset:
			return 0, true, unix.ECONNRESET
		case c.conn.dead:
			return 0, true, c.conn.errno
		}
		u.readable = false
		return 0, false, 0
	}
	u.readable = c.s.Readable() || reset || c.conn.dead
	u.lastActivity = u.w.Now()
	c.conn.wake() // reading may have opened a window
	return n, true, 0
}

// resetCode returns why the backend has reset its stream, or 0 if it has not.
func (u *upstream) resetCode() http2.ErrCode {
	if u.stream == nil {
		return 0
	}
	return u.stream.s.Code()
}

// whyEnded explains why the stream has ended early. It returns "" if all that is known is that the connection ended.
func (c *h2UpstreamStream) whyEnded() string {
	reset, refused := c.s.Reset()
	switch t := c.conn; {
	case c.s.Flaw() != "":
		return "its response has " + c.s.Flaw()
	case refused:
		return "it refused the HTTP/2 stream"
	case c.s.Code() != 0:
		return "it reset the HTTP/2 stream with " + c.s.Code().String()
	case t.dead && !t.conn.GotSettings():
		return "it did not begin HTTP/2, so the pool's protocol or tls may be wrong for this port"
	case t.violation != nil:
		return "it broke the rules of HTTP/2: " + t.violation.Reason
	case reset:
		return "the HTTP/2 stream ended early, or broke the rules of HTTP/2"
	}
	return ""
}

// passReset resets the stream of a gRPC client with the code by which the backend has reset the call. It reports
// whether it did so. Each code has a meaning for a gRPC client, such as the status CANCELLED for CANCEL (gRPC over
// HTTP2, "Errors"), and a 502 would lose that meaning.
func (x *exchange) passReset(code http2.ErrCode) bool {
	if code == 0 || !x.grpc || x.c.via.stream == nil {
		return false
	}
	x.c.count().cut.Add(1)
	x.rec.setTermination(byServer, x.logPhase(), "reset")
	x.c.via.stream.code = code
	x.c.close()
	return true
}

// writeStream is upstream.write for a stream.
func (u *upstream) writeStream(buf []byte) (n int, ok bool) {
	c := u.stream
	if c.conn.dead || c.conn.upstreamWriteClosed {
		return 0, false
	}
	c.conn.conn.Out = u.w.growOut(c.conn.conn.Out, len(buf))
	// Pass the trailers on with every write, not just once, since a retry has a new stream.
	u.x.toBackend.passEnd(c.s)
	n, ok = c.s.Write(buf)
	if n < len(buf) {
		u.writable = false
	}
	if n > 0 {
		u.lastActivity = u.w.Now()
	}
	c.conn.wake()
	return n, ok
}

// end closes the stream of the upstream u. If it was the last stream, the connection's idle timeout starts.
func (c *h2UpstreamStream) end(u *upstream) {
	t := c.conn
	delete(t.streams, u)
	if t.dead {
		return
	}
	c.s.Close(http2.ErrCodeCancel)
	c.s = h2.Gone
	if len(t.streams) == 0 {
		if t.u.b.gone() {
			t.retired = true
		}
		t.u.w.Wheel.Set(&t.u.timer, t.u, t.u.w.Now()+t.u.b.pool.view.Load().cfg.Timeouts.Idle)
	}
	t.wake()
}
