package lbcore

import (
	"bytes"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/h2"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"golang.org/x/net/http2"
)

const (
	// h2MaxOut is how many bytes may wait for a client before we stop reading from it. So a client that does not
	// take our responses cannot ask for more.
	h2MaxOut = h2.MaxOut
	// goAwayTimeout is how long a client may go on opening streams after our first GOAWAY, unless it answers sooner.
	// The timeout restarts while that GOAWAY may still be queued behind other bytes.
	goAwayTimeout = time.Second
	// windowUpdatesFrom is the number of body bytes after which a client can be expected to send WINDOW_UPDATE frames.
	// It is half of the usual smallest window.
	windowUpdatesFrom = 32 << 10
	// If a response ends before its request does, the stream is reset (RFC 9113, 8.1). resetAfter delays that reset: if
	// it comes together with the response, curl 7.88 reports an error instead of the response.
	resetAfter = 50 * time.Millisecond
)

// h2session is HTTP/2 on a connection with a client. Each of its streams is a client of its own, whose bytes
// are HTTP/1.1: see internal/h2. So the same code handles a request, whatever protocol it came by.
type h2session struct {
	c          *client
	conn       *h2.Conn
	in         []byte // the received bytes that are not parsed yet, such as an incomplete frame
	streams    map[*client]struct{}
	ready      []*client // streams that have more to do
	pumping    bool
	queued     bool // the loop has been asked to call pump again
	unparsed   bool // h.in has bytes from before startHTTP2, which the next read must parse
	readClosed bool // the session has stopped reading from the client

	lastWrite time.Duration // when bytes were last written to the client, or acknowledged by it
	delivery  delivery      // how far the written bytes have been delivered; each write resets it
	idle      time.Duration // when the last stream ended, or else when the session began
	partial   time.Duration // when an incomplete header block or non-DATA frame began; 0 if there is none
	goAwayAt  time.Duration // when the client was asked to leave (GOAWAY); 0 if it was not
	finalAt   time.Duration // when finishGoAway is due, after which new streams are refused; 0 if it is not pending
	counted   h2.Stats      // conn.Stats as last added to the frontend's counters

	// longestTimeout is the longest client timeout that a filter has given a stream since the connection was last idle.
	// It still applies after that stream has ended, since the last bytes of the stream may still be on their way.
	longestTimeout time.Duration

	late   int // how many streams to reset at lateAt, because their responses ended before their requests
	lateAt time.Duration
}

// startHTTP2 turns the connection into an HTTP/2 one. in has the bytes that were already read from it.
func (c *client) startHTTP2(in []byte) {
	v := c.f.view.Load()
	// The limit for the header list is twice Limits.Head, because HTTP/2 counts 32 extra bytes for each field, and
	// browsers send each cookie as a field of its own. The exact limit is applied later, to the HTTP/1.1 text of the
	// request.
	t, list := v.cfg.HTTP2, 2*v.cfg.Limits.Head
	if c.via.h3 != nil {
		list = h3MaxHead
	}
	h := &h2session{c: c, streams: make(map[*client]struct{}), lastWrite: c.w.Now(), idle: c.w.Now(), partial: c.w.Now()}
	stream, conn := t.windows()
	cfg := h2.Config{
		Server: true, MaxStreams: uint32(t.MaxStreams), HeaderList: list, Start: c.w.Now(),
		StreamWindow: int32(stream), ConnWindow: int32(conn), FixedConnWindow: t.Window != 0,
	}
	if t.StreamWindow == 0 && c.via.h3 == nil {
		cfg.Growth = c.w.engine.windowGrowth
	}
	h.conn = h2.New(cfg)
	if len(in) > 0 {
		h.in, h.unparsed = append(c.w.get(bigBuffer), in...), true
	}
	via := *c.via
	via.h2 = h
	c.via, c.phase = &via, phaseHTTP2
	c.w.sessions[h] = struct{}{}
	n := c.count().http2Of(&via)
	n.connections.Add(1)
	n.current.Add(1)
}

// http2Of returns the counters for an HTTP/2 connection. If the connection is the bridge of an HTTP/3 client (see
// openBridge), it returns the counters of HTTP/3.
func (n *frontendSlot) http2Of(via *transport) *http2Counts {
	if via.h3 != nil {
		return &n.http3
	}
	return &n.http2
}

// h2cStart is the start of the HTTP/2 preface (RFC 9113, 3.4), long enough to tell it from any other request.
var h2cStart = []byte("PRI * HTTP/2.0")

// detectH2C switches the connection to HTTP/2 if buf, the first bytes of a plain connection, begins with the HTTP/2
// preface (RFC 9113, 3.3), and the frontend allows that.
func (c *client) detectH2C(buf []byte, v *frontendView) bool {
	if !v.cfg.HTTP2.H2C {
		return false
	}
	fresh := !c.served && c.refused == notRefused
	plain := c.via.tls == nil && c.via.stream == nil
	if !fresh || !plain || !bytes.HasPrefix(buf, h2cStart) {
		return false
	}
	x := c.x
	c.x = nil
	c.startHTTP2(buf)
	c.w.freeExchange(x)
	return true
}

// pump sends pending output, reads from the client, runs the streams, and sends their output. It reports whether there
// may be more to do.
func (h *h2session) pump() bool {
	h.pumping, h.queued = true, false
	h.flush()
	// Read before the waiting streams fill conn.Out again, because read does nothing while conn.Out is full.
	more := h.read()
	h.runReady()
	more = h.flush() || more
	h.pumping = false
	h.count()
	c := h.c
	switch {
	case c.broken || c.phase != phaseHTTP2:
		return false
	case h.readClosed || len(h.streams) == 0 && h.conn.Finished():
		return h.finish()
	case !more && c.via.h3 == nil && h.midMessage():
		// A client without TCP_NODELAY may hold back the rest of the message until it gets an ACK.
		c.w.Acknowledge(int(c.fd))
	}
	return more || len(h.ready) > 0
}

// midMessage reports whether the bytes received so far end anywhere other than at the end of a request.
func (h *h2session) midMessage() bool { return len(h.in) > 0 || !h.conn.MessageEnded() }

// read reads once from the client, and parses the frames. It reports whether there may be more to read.
func (h *h2session) read() bool {
	c := h.c
	if h.readClosed || len(h.conn.Out) >= h2MaxOut {
		return false
	}
	came := h.unparsed
	h.unparsed = false
	if c.readable {
		if cap(h.in)-len(h.in) < smallBuffer {
			h.in = c.w.grow(h.in, readSize-len(h.in))
		}
		n, ok := c.read(h.in[len(h.in):cap(h.in)])
		h.in = h.in[:len(h.in)+n]
		came = came || ok
	}
	if came {
		h.parseFrames()
	}
	if len(h.in) == 0 {
		c.w.put(h.in)
		h.in = nil
	}
	if c.eof && !c.readable {
		h.readClosed = true
	}
	return came && c.readable
}

// parseFrames parses the frames that have come.
func (h *h2session) parseFrames() {
	taken := 0
	for !h.readClosed {
		n, s, err := h.conn.Next(h.c.w.Now(), h.in[taken:])
		taken += n
		if s != nil {
			h.onStreamEvent(s)
		}
		if err != nil {
			h.failed(err)
		}
		if n == 0 || h.c.phase != phaseHTTP2 {
			break
		}
	}
	h.in = h.in[:copy(h.in, h.in[taken:])]
	// An incomplete frame is subject to the header timeout, unless it is a DATA frame: the request's own timeouts cover
	// its body. The fourth byte of a frame is its type.
	cut := len(h.in) > 3 && h.in[3] != byte(http2.FrameData)
	beganAnotherFrame := taken > 0 && cut && !h.conn.Unfinished() && h.conn.GotSettings()
	switch unfinished := cut || h.conn.Unfinished() || !h.conn.GotSettings(); {
	case !unfinished:
		h.partial = 0
	case h.partial == 0 || beganAnotherFrame:
		h.partial = h.c.w.Now()
	}
}

// onStreamEvent handles a stream that has received something.
func (h *h2session) onStreamEvent(s *h2.Stream) {
	v, _ := s.Owner.(*client)
	reset, _ := s.Reset()
	switch {
	case v == nil && !reset:
		h.open(s)
		return
	case v == nil:
		return
	case reset:
		v.broken = true
	default:
		v.readable = true
	}
	v.run()
}

// failed ends the connection because of something that the client has done.
func (h *h2session) failed(err *h2.Error) {
	h.readClosed = true
	n := h.c.count().http2Of(h.c.via)
	switch err.Flood {
	case "":
		n.protocol.Add(1)
	case "resets":
		n.floodResets.Add(1)
	case "frames":
		n.floodFrames.Add(1)
	default:
		n.floodHeaders.Add(1)
	}
}

// resume continues the streams that waited for a flow-control window or for room in conn.Out, as long as there is room.
func (h *h2session) resume() {
	for s := h.conn.Writable(); s != nil; s = h.conn.Writable() {
		if v, ok := s.Owner.(*client); ok {
			v.writable = true
			v.run()
		}
	}
}

// runReady runs each stream in h.ready once more, and then the streams that can write again.
func (h *h2session) runReady() {
	turn := h.ready
	h.ready = nil
	for _, v := range turn {
		if v.phase != phaseClosed {
			v.run()
		}
	}
	h.resume()
}

// wake makes the session send what one of its streams has written. If again is true, the stream v is also run again.
func (h *h2session) wake(v *client, again bool) {
	if again {
		h.ready = append(h.ready, v)
	}
	if h.pumping || h.queued || h.c.phase != phaseHTTP2 || h.c.token == 0 {
		return
	}
	h.queued = true
	h.c.w.Again(h.c.token)
}

// flush sends as much of conn.Out as the socket takes. It reports whether conn.Out was full and now has room, so that
// waiting streams can go on.
func (h *h2session) flush() (room bool) {
	c := h.c
	full := h.conn.Full()
	h.pace()
	for c.writable && !c.broken {
		if c.tlsPending() {
			h.wrote()
			if !c.flushTLS() {
				break
			}
		}
		out := h.conn.Out
		if len(out) == 0 {
			break
		}
		n := c.write(out, false)
		if n > 0 {
			h.wrote()
		}
		h.conn.Out = out[:copy(out, out[n:])]
	}
	room = full && !h.conn.Full()
	if len(h.conn.Out) == 0 {
		c.w.put(h.conn.Out)
		h.conn.Out = nil
	}
	return room
}

// pace limits the unsent data in the kernel's buffer, so that an urgent response need not wait behind a download.
func (h *h2session) pace() {
	c := h.c
	if c.via.h3 != nil || len(h.conn.Out) == 0 {
		return
	}
	if ahead, changed := h.conn.Pace(c.w.Now(), c.w.engine.readAheadShare()); changed {
		loop.LimitUnsent(int(c.fd), ahead)
	}
}

func (h *h2session) wrote() {
	h.lastWrite = h.c.w.Now()
	h.delivery = delivery{}
}

// pending reports whether bytes wait to be written to the client.
func (h *h2session) pending() bool { return len(h.conn.Out) > 0 || h.c.tlsPending() }

// finish ends the session once all output has been written. If the client has not closed its side yet, the connection
// lingers, since closing it could cause a reset that destroys bytes that the client has not read.
func (h *h2session) finish() bool {
	c := h.c
	inOrder := !h.readClosed
	if !inOrder {
		h.abortStreams()
	}
	if h.pending() && !c.eof {
		return false
	}
	h.end()
	if c.eof {
		c.close()
		return false
	}
	c.closeWrite()
	c.linger(phaseLinger)
	if inOrder && h.conn.Sent >= windowUpdatesFrom {
		// The client goes on sending WINDOW_UPDATE frames while it reads the response, even from its own kernel's
		// buffer. A closed socket would answer them with a reset, so keep the socket open while they arrive.
		r := &reprieve{c: c, timeout: max(h.clientTimeout(), lingerTime), minRate: -1}
		r.begin()
	}
	return true
}

// goAway asks the client to open no more streams here.
func (h *h2session) goAway() {
	if h.goAwayAt == 0 {
		h.goAwayAt = h.c.w.Now()
		h.c.count().http2Of(h.c.via).leaves.Add(1)
		if in := h.c.via.h3; in != nil {
			// For HTTP/3, this internal HTTP/2 connection ends when the QUIC connection does.
			in.GoAway()
			return
		}
		h.finalAt = h.goAwayAt + goAwayTimeout
		h.conn.BeginShutdown()
		h.wake(nil, false)
	}
}

// clientTimeout returns for how long the client may receive nothing. The longest timeout of any stream applies to the
// whole connection, since a client may pause one response by not reading the connection at all.
func (h *h2session) clientTimeout() time.Duration {
	return max(h.c.timeouts().Client, h.longestTimeout)
}

// stalled reports whether output is waiting, and the client has received nothing for clientTimeout.
func (h *h2session) stalled() bool {
	if !h.pending() {
		return false
	}
	now := h.c.w.Now()
	if h.delivery.check(h.c) > 0 {
		h.lastWrite = now
	}
	return now >= h.lastWrite+h.clientTimeout()
}

// finishGoAway sends the final GOAWAY, which refuses further streams. It postpones that while the first GOAWAY may not
// have reached the client yet.
func (h *h2session) finishGoAway() {
	now := h.c.w.Now()
	underWay := h.pending() || loop.SendQueueOf(int(h.c.fd)).Undelivered > 0
	if underWay && now < h.goAwayAt+h.clientTimeout() {
		h.finalAt = now + goAwayTimeout
		return
	}
	h.finalAt = 0
	h.conn.GoAway()
}

// arm sets the timer for what the connection waits for now.
func (h *h2session) arm() {
	t := h.c.timeouts()
	at := never
	if h.pending() {
		at = min(h.lastWrite+h.clientTimeout(), h.delivery.nextCheck(h.c.w.Now(), t.Client))
	}
	if h.partial != 0 {
		at = min(at, h.partial+t.Header)
	}
	switch {
	case h.finalAt != 0:
		at = min(at, h.finalAt)
	case h.goAwayAt == 0 && len(h.streams) == 0:
		at = min(at, h.idle+t.Idle)
	}
	if h.late == 0 {
		h.late, h.lateAt = h.conn.Late(), h.c.w.Now()+resetAfter
	}
	if h.late > 0 {
		at = min(at, h.lateAt)
	}
	if at == never {
		h.c.w.Wheel.Stop(&h.c.timer)
		return
	}
	h.c.w.Wheel.Set(&h.c.timer, h.c, at)
}

// expired handles the connection's timer: it acts on whichever of the deadlines from arm has passed.
func (h *h2session) expired() {
	c, t, now := h.c, h.c.timeouts(), h.c.w.Now()
	// Check for a stall first. The resets below add output that the client has had no chance to receive yet.
	stalled := h.stalled()
	if h.late > 0 && now >= h.lateAt {
		h.conn.ResetLate(h.late)
		h.late = 0
	}
	switch {
	case stalled:
		c.count().headerTime.Add(1)
		c.resetNow()
	case h.partial != 0 && now >= h.partial+t.Header:
		c.count().headerTime.Add(1)
		h.conn.GoAway()
		h.readClosed = true
	case h.finalAt != 0 && now >= h.finalAt:
		h.finishGoAway()
	case len(h.streams) == 0 && now >= h.idle+t.Idle:
		h.goAway()
	}
}

// abortStreams gives up all streams.
func (h *h2session) abortStreams() {
	for v := range h.streams {
		v.broken = true
		v.abort()
	}
}

// end aborts the session's streams and frees its buffers. It leaves the socket open.
func (h *h2session) end() {
	c := h.c
	if c.via.h2 == nil {
		return
	}
	h.readClosed = true
	h.abortStreams()
	h.count()
	via := *c.via
	via.h2 = nil
	c.via = &via
	delete(c.w.sessions, h)
	c.count().http2Of(&via).current.Add(-1)
	c.w.put(h.in)
	c.w.put(h.conn.Out)
	h.in, h.conn.Out, h.ready = nil, nil, nil
}

// count brings the frontend's counters up to date.
func (h *h2session) count() {
	now, n := h.conn.Stats, h.c.count().http2Of(h.c.via)
	if now == h.counted {
		return
	}
	n.streams.Add(now.Streams - h.counted.Streams)
	n.refused.Add(now.Refused - h.counted.Refused)
	n.resetsIn.Add(now.ResetsIn - h.counted.ResetsIn)
	n.resetsOut.Add(now.ResetsOut - h.counted.ResetsOut)
	h.counted = now
}

// h2stream is the transport of a client that is one stream of an HTTP/2 connection. A stream has no socket of its own.
// Its client.fd is the connection's socket, so that the addresses can be looked up.
type h2stream struct {
	h *h2session
	s *h2.Stream

	code http2.ErrCode // the code of the backend's reset, to be passed on to the client; 0 if there is none
	sent uint64        // conn.Sent at the start, or at the last call of starvedByOthers
	all  *streamClient // the struct that embeds this h2stream; end returns it for reuse
}

// streamClient holds the client, transport and h2stream of one stream in a single allocation. The loop reuses it for
// later streams.
type streamClient struct {
	client
	transport
	h2stream
}

// open makes a client for a stream that has begun.
func (h *h2session) open(s *h2.Stream) {
	c := h.c
	if len(h.streams) == 0 && !h.pending() {
		h.longestTimeout = 0
	}
	var all *streamClient
	if k := len(c.w.streams); k > 0 {
		all, c.w.streams = c.w.streams[k-1], c.w.streams[:k-1]
	} else {
		all = new(streamClient)
	}
	all.h2stream = h2stream{h: h, s: s, sent: h.conn.Sent, all: all}
	all.transport = transport{port: c.via.port, proto: c.via.proto, src: c.via.src, dst: c.via.dst, verifiedBy: c.via.verifiedBy, stream: &all.h2stream}
	v := &all.client
	*v = client{w: c.w, via: &all.transport, f: c.f, fd: c.fd, peer: c.peer, port: c.port, readable: true, writable: true, phase: phaseHead}
	s.Owner = v
	h.streams[v] = struct{}{}
	if c.mustReconnect() {
		h.goAway()
	}
	if s.TooLarge {
		v.x = c.w.newExchange(v)
		v.x.setView(c.f.view.Load())
		v.refuse(431, "head-too-large", http1.HeadTooLarge.Flaw)
	}
	v.run()
}

// unregistered reports whether the client is a connection, not a stream, and is not in epoll.
func (c *client) unregistered() bool { return c.token == 0 && c.hasSocket() }

// resetAtClose makes the connection end with a reset, so that the client does not take a partial response for a whole
// one.
func (c *client) resetAtClose() {
	if c.hasSocket() { // a stream is always reset if its response is not whole
		c.w.Reset(int(c.fd))
	}
}

// readStream is client.read for a stream. It adds nothing to the frontend's byte counter, since the connection counted
// the bytes when they arrived.
func (c *client) readStream(buf []byte) (n int, ok bool) {
	s := c.via.stream.s
	n = s.Read(c.w.Now(), buf)
	c.readable = s.Readable()
	if c.touch(n); c.x != nil {
		c.x.rec.in += uint64(n)
	}
	return n, n > 0
}

// writeStream is client.write for a stream.
func (c *client) writeStream(buf []byte) int {
	conn := c.via.stream.h.conn
	conn.Out = c.w.growOut(conn.Out, len(buf))
	n, ok := c.via.stream.s.Write(buf)
	c.broken = c.broken || !ok
	if n < len(buf) {
		c.writable = false
	}
	c.wrote(n)
	return n
}

// readLimit returns how many bytes to read from the backend for this stream: a little more than the stream can send
// now. The excess stays pending, which makes the exchange wait for the client. It must fit into a small buffer, since
// that wait may be long.
func (t *h2stream) readLimit() int { return t.s.Available() + smallBuffer/2 }

// starvedByOthers reports whether the stream makes no progress only because other streams use the connection: since the
// last call, the client has received their bodies at minRate or faster. Heads and responses to PING do not count, since
// they are not subject to flow control.
func (t *h2stream) starvedByOthers(timeout time.Duration, minRate int) bool {
	sent := t.h.conn.Sent - t.sent
	t.sent = t.h.conn.Sent
	// With HTTP/3, package h3 schedules the streams and has its own timers, so any pending output counts as waiting.
	waits := t.s.Queued() || t.h.c.via.h3 != nil && t.all.x.clientPending()
	return waits && sent > uint64(max(0, minRate))*uint64(timeout/time.Second)
}

// end closes the stream of the client c, and removes it from its session. client.close calls it.
func (t *h2stream) end(c *client) {
	if t.s == h2.Gone {
		return
	}
	delete(t.h.streams, c)
	t.h.idle = c.w.Now()
	code := http2.ErrCodeInternal // the response could not be completed
	switch {
	case t.code != 0:
		code = t.code
	case c.broken:
		code = http2.ErrCodeCancel
	}
	t.s.Close(code)
	t.s = h2.Gone
	t.h.wake(nil, false)
	if len(c.w.streams) < keptStructs { // safe while c is in use: t.all is overwritten only when the next stream opens
		c.w.streams = append(c.w.streams, t.all)
	}
}
