package lbcore

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/lbcore/internal/h3"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"golang.org/x/sys/unix"
)

// transport describes how a client's bytes are carried. The plain connections of a listener share one transport; every
// other connection has its own.
type transport struct {
	port       []byte         // the port on which the client was accepted, as text
	proto      []byte         // http or https, for backends
	tls        *tlsConn       // nil: no TLS
	src, dst   netip.AddrPort // the addresses from a PROXY header or an HTTP/3 connection; else invalid
	proxy      netip.Addr     // the proxy that has sent the PROXY header
	verifiedBy *x509.CertPool // the authorities that verified the client's certificate; nil: no certificate was required
	askedBy    *x509.CertPool // the authorities whose certificate the handshake has asked for; nil: it asked for none
	server     *tlsServer     // the settings of the TLS handshake; nil once it is over
	peer       *tlsPeer       // nil until client.tlsPeer is called

	h3     *h3.Client // the HTTP/3 connection that this transport stands for; nil: an ordinary connection
	h2     *h2session // HTTP/2 on this connection; nil: another protocol
	stream *h2stream  // nil: this is a connection, not a stream
	sub    *subclient // nil unless the client is the proxy itself, with a subrequest

	privateConns []*upstream // idle connections that serve this client only: see upstream.makePrivate
}

// read fills buf with the bytes that have come. ok is false if there are none. It sets c.eof at the end of the stream,
// and c.broken after an error.
func (c *client) read(buf []byte) (n int, ok bool) {
	switch {
	case c.via.stream != nil:
		return c.readStream(buf)
	case c.via.tls != nil:
		return c.readTLS(buf)
	}
	return c.receive(buf)
}

// receive implements client.read for a connection without TLS.
func (c *client) receive(buf []byte) (n int, ok bool) {
	n, errno := c.w.Receive(int(c.fd), buf)
	switch {
	case errno == unix.EAGAIN:
		c.readable = false
		return 0, false
	case errno != 0:
		c.broken = true
		return 0, false
	case n == 0:
		c.eof, c.readable = true, false
		return 0, false
	}
	if n < len(buf) {
		c.readable = c.eof // if an event has reported the end of the stream, one more read must fetch it
	}
	c.countIn(n)
	return n, true
}

// write sends as much of buf as the client takes now. last says that the connection ends after it.
func (c *client) write(buf []byte, last bool) int {
	switch {
	case c.via.stream != nil:
		return c.writeStream(buf)
	case c.via.tls != nil:
		return c.writeTLS(buf, last)
	case c.via.sub != nil:
		return c.via.sub.collect(buf)
	}
	send := c.w.Write
	if last {
		send = c.w.WriteLast
	}
	n, errno := send(int(c.fd), buf)
	switch {
	case errno == unix.EAGAIN:
		c.writable = false
		return 0
	case errno != 0:
		c.broken = true
		return 0
	}
	if n < len(buf) {
		c.writable = false
	}
	c.countOut(n)
	return n
}

// touch records that the client has sent or received n bytes.
func (c *client) touch(n int) {
	if c.x != nil {
		c.x.lastActivity = c.w.Now()
		c.x.clientRate.moved += n
	}
}

// countIn counts bytes from the client, and countOut bytes to it.
func (c *client) countIn(n int) {
	c.count().bytesIn.Add(uint64(n))
	if c.touch(n); c.x != nil {
		c.x.rec.in += uint64(n)
	}
}

func (c *client) countOut(n int) {
	c.count().bytesOut.Add(uint64(n))
	c.wrote(n)
}

// wrote records that n bytes of the response are on their way.
func (c *client) wrote(n int) {
	if c.touch(n); c.x != nil && n > 0 {
		c.x.rec.out += uint64(n)
		c.x.delivery = delivery{}
	}
}

// readTLS is client.read with TLS.
func (c *client) readTLS(buf []byte) (n int, ok bool) {
	n, err := c.via.tls.receive(buf)
	switch {
	case errors.Is(err, errWouldBlock):
		c.readable = false
	case errors.Is(err, io.EOF):
		c.eof, c.readable = true, false
	case err != nil:
		c.broken = true
	}
	if n == 0 {
		return 0, false
	}
	c.countIn(n)
	return n, true
}

// writeTLS is client.write with TLS.
func (c *client) writeTLS(buf []byte, last bool) int {
	s := c.via.tls
	n, broken := s.send(buf, last)
	c.broken = c.broken || broken
	if s.pending() {
		c.writable = false
	}
	c.countOut(n)
	return n
}

// tlsPending reports whether encrypted bytes wait for the client, although the exchange has already passed them on.
func (c *client) tlsPending() bool { return c.via.tls != nil && c.via.tls.pending() }

// flushTLS sends the bytes that wait. It reports whether all were sent.
func (c *client) flushTLS() bool {
	s := c.via.tls
	before := s.written
	broken := s.flush()
	c.broken = c.broken || broken
	if s.pending() {
		c.writable = false
		c.touch(s.written - before)
		return false
	}
	return !broken
}

// closeWrite sends the end of the stream. It returns false if encrypted bytes still wait for the socket; call it again
// when they have been sent.
func (c *client) closeWrite() bool {
	if s := c.via.tls; s != nil {
		s.closeNotify()
		c.broken = s.push(true) || c.broken
		if s.pending() {
			c.writable = false
			return false
		}
	}
	c.w.CloseWrite(int(c.fd))
	return true
}

// closeTLS is the part of close for TLS. It tells an idle client that the stream ends (close_notify).
func (c *client) closeTLS() {
	s := c.via.tls
	if c.phase == phaseHead && !c.broken && !s.pending() {
		s.closeNotify()
		_ = s.push(true)
	}
	s.drop()
	c.w.tlsOut = c.w.tlsOut[:0]
}

// hasPipelined reports whether the client has sent more than the request that was read.
func (x *exchange) hasPipelined() bool {
	c := x.c
	if c.via.tls == nil {
		return c.w.Holds(int(c.fd)) || loop.Waiting(int(c.fd))
	}
	x.in = c.w.get(smallBuffer)
	n, _ := c.readTLS(x.in[:cap(x.in)])
	if n == 0 {
		x.w.put(x.in)
		x.in = nil
		return false
	}
	x.in, x.pipelined = x.in[:n], true
	return true
}

const (
	// tlsChunk is how many bytes are encrypted at a time. The part that the socket does not take waits in
	// tlsConn.ciphertext.
	tlsChunk = 32 << 10
	// maxCiphertext bounds the encrypted bytes that may pile up while the proxy only reads. crypto/tls answers key
	// updates by itself, and these answers pile up if the peer does not read them.
	maxCiphertext = 64 << 10
)

// tlsConn is TLS on a connection of a loop. crypto/tls uses it as a net.Conn:
//
//   - Read takes what the socket has. If that is nothing, it fails with errWouldBlock. tls.Conn.Read can then be
//     called again, and goes on where it was, even in the middle of a record: it does not remember an error
//     that is Temporary.
//   - Write never fails and takes everything, since tls.Conn cannot go on after a part of a record. The bytes
//     go into the loop's buffer, which is sent at once. What the socket does not take waits here.
//
// During the handshake, a separate goroutine uses the tlsConn, and Read and Write block: see the type handshake.
type tlsConn struct {
	w    *worker
	conn *tls.Conn
	fd   int32

	drained         bool // the socket had no more bytes, and no event has come since
	hungUp          bool // an event has reported the end of the connection, which must still be read
	renegotiating   bool // the handshake under way is not the first one
	closeNotifySent bool // we have sent the end of our stream (close_notify)

	gate    *recordGate // nil: the peer may not renegotiate
	failure error       // why TLS with a backend has failed after the first handshake; nil: it has not

	ciphertext []byte // encrypted bytes for the socket, which has taken ciphertext[:written] so far
	written    int

	handshake *handshake // nil when the handshake is over
	queued    bool       // the connection waits in worker.handshakeQueue
}

// wouldBlock is the error that Read returns when there is nothing to read yet.
type wouldBlock struct{}

func (wouldBlock) Error() string   { return "nothing to read yet" }
func (wouldBlock) Timeout() bool   { return false }
func (wouldBlock) Temporary() bool { return true }

var errWouldBlock net.Error = wouldBlock{}

// Read implements net.Conn.
func (s *tlsConn) Read(p []byte) (int, error) {
	switch {
	case s.gate == nil:
		return s.readSocket(p)
	case s.renegotiating && s.gate.finished():
		return 0, errWouldBlock // the loop reads what follows
	}
	return s.gate.read(p, s.handshake != nil, s.readSocket)
}

func (s *tlsConn) readSocket(p []byte) (int, error) {
	if s.handshake != nil {
		return s.handshake.read(p)
	}
	if s.drained {
		return 0, errWouldBlock
	}
	n, errno := s.w.Receive(int(s.fd), p)
	switch {
	case errno == unix.EAGAIN:
		s.drained = true
		return 0, errWouldBlock
	case errno != 0:
		return 0, errno
	case n == 0:
		return 0, io.EOF
	}
	s.drained = n < len(p) && !s.hungUp
	return n, nil
}

// Write implements net.Conn.
func (s *tlsConn) Write(p []byte) (int, error) {
	if s.handshake != nil {
		return s.handshake.write(p)
	}
	s.w.tlsOut = append(s.w.tlsOut, p...)
	return len(p), nil
}

// Close implements net.Conn. The loop closes the connection.
func (s *tlsConn) Close() error { return nil }

// LocalAddr implements net.Conn.
func (s *tlsConn) LocalAddr() net.Addr { return nil }

// RemoteAddr implements net.Conn.
func (s *tlsConn) RemoteAddr() net.Addr { return nil }

// SetDeadline implements net.Conn. The loop has timers of its own.
func (s *tlsConn) SetDeadline(time.Time) error { return nil }

// SetReadDeadline implements net.Conn.
func (s *tlsConn) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline implements net.Conn.
func (s *tlsConn) SetWriteDeadline(time.Time) error { return nil }

// onEvent records an event.
func (s *tlsConn) onEvent(ev loop.Events) {
	if ev&(loop.Readable|loop.HangUp|loop.Broken) != 0 {
		s.drained = false
	}
	if ev&loop.HangUp != 0 {
		s.hungUp = true
	}
}

// receive fills buf with the bytes that have come. err is errWouldBlock, or the reason why the connection has ended:
// io.EOF if it ended between two records, with or without close_notify. The next call returns that reason again.
func (s *tlsConn) receive(buf []byte) (n int, err error) {
	for n < len(buf) && err == nil {
		var k int
		k, err = s.conn.Read(buf[n:])
		n += k
	}
	if len(s.w.tlsOut) > 0 { // a response to a key update, or an alert
		if broken := s.push(false); broken || len(s.ciphertext)-s.written > maxCiphertext {
			err = unix.ECONNRESET
		}
	}
	switch blocks := errors.Is(err, errWouldBlock); {
	case n > 0 && !blocks:
		s.drained, err = false, nil
	case n == 0 && blocks:
		// No application data has come, at most a session ticket or a part of a record. We will send no reply that
		// could carry the TCP ACK for those bytes, so send the ACK now.
		s.w.Acknowledge(int(s.fd))
	}
	return n, err
}

// send encrypts as much of buf as the socket takes, and up to one more tlsChunk, which waits in s.ciphertext. last says
// that the stream ends after buf.
func (s *tlsConn) send(buf []byte, last bool) (n int, broken bool) {
	for n < len(buf) && !s.pending() {
		k := min(len(buf)-n, tlsChunk)
		if _, err := s.conn.Write(buf[n : n+k]); err != nil {
			return n, true
		}
		n += k
		ends := last && n == len(buf)
		if ends {
			s.closeNotify()
		}
		if broken := s.push(ends); broken {
			return n, true
		}
	}
	return n, false
}

// closeNotify produces the close_notify alert, unless it has done so before. The caller sends the alert with push.
func (s *tlsConn) closeNotify() {
	if !s.closeNotifySent {
		s.closeNotifySent = true
		_ = s.conn.CloseWrite() // it fails only if an alert was sent before
	}
}

// pending reports whether encrypted bytes wait for the socket, or a renegotiation has it. Nothing more can be sent then.
func (s *tlsConn) pending() bool { return s.written < len(s.ciphertext) || s.renegotiating }

// push sends the bytes that crypto/tls has just encrypted. The part that the socket does not take waits in
// s.ciphertext.
func (s *tlsConn) push(last bool) (broken bool) {
	out := s.w.tlsOut
	s.w.tlsOut = out[:0]
	n := 0
	if !s.pending() {
		if n, broken = s.write(out, last); broken {
			return true
		}
	}
	if n < len(out) {
		if s.ciphertext == nil {
			s.ciphertext = s.w.get(len(out) - n)
		}
		s.ciphertext = append(s.ciphertext, out[n:]...)
	}
	return false
}

// flush sends the bytes that wait.
func (s *tlsConn) flush() (broken bool) {
	if s.written == len(s.ciphertext) {
		return false
	}
	n, broken := s.write(s.ciphertext[s.written:], s.closeNotifySent)
	if s.written += n; s.written == len(s.ciphertext) {
		s.drop()
	}
	return broken
}

func (s *tlsConn) write(out []byte, last bool) (n int, broken bool) {
	send := s.w.Write
	if last {
		send = s.w.WriteLast
	}
	n, errno := send(int(s.fd), out)
	return n, errno != 0 && errno != unix.EAGAIN
}

// drop discards the encrypted bytes that wait, and returns their buffer to the loop.
func (s *tlsConn) drop() {
	s.w.put(s.ciphertext)
	s.ciphertext, s.written = nil, 0
}

// maxHandshakes bounds the clients' handshakes that one loop has under way, since each has a goroutine, and about 30
// KiB. Further handshakes wait in a queue, and that wait counts towards their timeout.
const maxHandshakes = 1000

// handshake is a TLS handshake in a goroutine of its own. Its computing takes about a millisecond with an RSA
// key, and must not hold up a loop. The loop waits for events, and wakes the goroutine. The descriptor stays
// open until the handshake is over.
type handshake struct {
	s          *tlsConn
	first      []byte        // bytes that the loop has already read
	wake       chan struct{} // has capacity 1; signals an event on the descriptor
	aborted    atomic.Bool
	tail       handshakeTail
	unanswered bool // the peer has sent bytes since the last write
}

// startHandshake runs the handshake of s in a new goroutine, and then calls done on the loop. first has the bytes that
// the loop has already read.
func (w *worker) startHandshake(s *tlsConn, first []byte, done func(error)) {
	w.runHandshake(s, first, s.conn.Handshake, done)
}

// runHandshake is startHandshake for a handshake that run makes.
func (w *worker) runHandshake(s *tlsConn, first []byte, run func() error, done func(error)) {
	h := &handshake{s: s, first: append([]byte(nil), first...), wake: make(chan struct{}, 1)}
	s.handshake = h
	if w.handshakesStopped { // stopHandshakes waits for the goroutines, so none may begin
		w.Post(func() {
			s.handshake = nil
			done(errAborted)
		})
		return
	}
	w.Direct(int(s.fd))
	w.activeHandshakes[h] = struct{}{}
	w.handshakeGroup.Go(func() {
		growStack()
		err := h.tail.explain(run())
		h.acknowledge()
		w.Post(func() {
			delete(w.activeHandshakes, h)
			s.handshake = nil
			done(err)
		})
	})
}

// growStack grows a new goroutine's stack to the 16 KiB that a handshake needs. That is cheap while the stack is still
// empty. Growing step by step inside crypto/tls would cost 6 % of a connection's time.
//
//go:noinline
func growStack() {
	var frame [12 << 10]byte
	runtime.KeepAlive(&frame)
}

// signal wakes the handshake's goroutine, after an event on the descriptor.
func (h *handshake) signal() {
	chans.Wake(h.wake)
}

// abort makes the handshake fail, soon.
func (h *handshake) abort() {
	h.aborted.Store(true)
	h.signal()
}

// acknowledge sends the TCP ACK for the peer's last bytes without delay. A peer without TCP_NODELAY waits for that ACK
// before it sends the rest of its handshake, or its first data.
func (h *handshake) acknowledge() {
	if h.unanswered {
		h.unanswered = false
		loop.Acknowledge(int(h.s.fd))
	}
}

func (h *handshake) read(p []byte) (int, error) {
	if n := copy(p, h.first); n > 0 {
		if h.first = h.first[n:]; len(h.first) == 0 {
			h.first = nil
		}
		return n, nil
	}
	for {
		if h.aborted.Load() {
			return 0, errAborted
		}
		n, errno := loop.Receive(int(h.s.fd), p)
		switch {
		case errno == unix.EAGAIN:
			h.acknowledge()
			<-h.wake
		case errno != 0:
			return 0, errno
		case n == 0:
			return 0, io.EOF
		default:
			h.tail.add(p[:n])
			h.unanswered = true
			return n, nil
		}
	}
}

func (h *handshake) write(p []byte) (int, error) {
	h.unanswered = false
	for n := 0; ; {
		if h.aborted.Load() {
			return n, errAborted
		}
		k, errno := loop.Write(int(h.s.fd), p[n:])
		if n += k; n == len(p) {
			return n, nil
		}
		if errno != 0 && errno != unix.EAGAIN {
			return n, errno
		}
		<-h.wake
	}
}

// startTLS makes a client's connection begin with a TLS handshake.
func (c *client) startTLS(server *tlsServer) {
	s := &tlsConn{w: c.w, fd: c.fd}
	s.conn = tls.Server(s, server.config(time.Now()))
	via := *c.via
	via.proto, via.tls, via.server, via.verifiedBy = protoHTTPS, s, server, server.requiredCAs
	c.via = &via
	c.phase = phaseHandshake
	c.w.Wheel.Set(&c.timer, c, c.w.Now()+c.timeouts().Handshake)
}

// beginHandshake starts the handshake once the client's first bytes have come, or queues the client if too many
// handshakes are under way. Until it sends something, a TLS client thus costs no more than a plain one.
func (c *client) beginHandshake() bool {
	s := c.via.tls
	if begunOrQueued := s.handshake != nil || s.queued; begunOrQueued || !c.readable {
		return false
	}
	if c.token == 0 && !c.register() {
		return false
	}
	if c.w.handshakes >= c.w.maxHandshakes {
		c.w.handshakeQueue = append(c.w.handshakeQueue, c)
		s.queued = true
		return false
	}
	n, ok := c.receive(c.w.rbuf)
	if !ok {
		if c.eof || c.broken {
			c.count().tls.failed[tlsGone].Add(1) // not logged, since monitors often connect and close
			c.close()
		}
		return false
	}
	c.w.handshakes++
	c.w.startHandshake(s, c.w.rbuf[:n], c.handshakeDone)
	return false
}

// handshakeDone is called when the handshake is over.
func (c *client) handshakeDone(err error) {
	c.w.handshakes--
	c.w.startQueuedHandshakes()
	server := c.via.server
	c.via.server = nil
	n := &c.count().tls
	if err != nil {
		if !errors.Is(err, errAborted) { // the code that aborted the handshake has accounted for it
			c.f.handshakeFailed(c.w.log, n, c.source(), "tcp", err)
		}
		c.w.CloseWrite(int(c.fd)) // crypto/tls has already sent any alert that gives the reason
		c.linger(phaseLinger)
		c.run()
		return
	}
	n.handshakes.Add(1)
	state := c.via.tls.conn.ConnectionState()
	c.via.askedBy = server.authoritiesFor(state.ServerName)
	if state.DidResume {
		n.resumed.Add(1)
	}
	// An ACME validator has seen the proof in the handshake. It was not asked for a client certificate, so it must not
	// be served.
	if state.NegotiatedProtocol == alpnACME {
		c.closeWrite()
		c.linger(phaseLinger)
		c.run()
		return
	}
	c.readable, c.writable = true, true
	if v := c.f.view.Load(); v.cfg.Mode == ModeTCP {
		c.startTCP(v)
		c.run()
		return
	}
	c.w.Wheel.Set(&c.timer, c, c.w.Now()+c.timeouts().Header)
	if state.NegotiatedProtocol == alpnHTTP2 {
		c.startHTTP2(nil)
	} else {
		c.phase = phaseHead
	}
	c.run()
}

// handshakeTimeout ends a handshake that takes too long.
func (c *client) handshakeTimeout() {
	c.f.handshakeFailed(c.w.log, &c.count().tls, c.source(), "tcp", os.ErrDeadlineExceeded)
	if h := c.via.tls.handshake; h != nil {
		h.abort() // handshakeDone then closes the connection
		return
	}
	c.close()
}

// startQueuedHandshakes begins waiting handshakes while there is room. A client that has sent nothing yet, or has gone,
// takes up no room.
func (w *worker) startQueuedHandshakes() {
	for len(w.handshakeQueue) > 0 && w.handshakes < w.maxHandshakes {
		c := w.handshakeQueue[0]
		w.handshakeQueue[0] = nil
		w.handshakeQueue = w.handshakeQueue[1:]
		if c.phase == phaseHandshake {
			c.via.tls.queued = false
			c.run()
		}
	}
}

// stopHandshakes aborts the loop's handshakes, waits for their goroutines, and prevents new ones. Afterwards no such
// goroutine uses the loop's descriptors. Call it just before stopping the loop, while the loop still runs.
func (w *worker) stopHandshakes() {
	posted := make(chan struct{})
	if w.Post(func() {
		w.handshakesStopped = true
		for h := range w.activeHandshakes {
			h.abort()
		}
		close(posted)
	}) {
		<-posted
		w.handshakeGroup.Wait()
	}
}
