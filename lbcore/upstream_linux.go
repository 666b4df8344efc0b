package lbcore

import (
	"crypto/tls"
	"errors"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"golang.org/x/sys/unix"
)

var errConnectTimeout = errors.New("no connection in time")

// upstream is one connection to a backend. It is in exactly one of its
// backend's lists.
type upstream struct {
	w            *worker
	b            *Backend
	x            *exchange // nil while idle, and for an orphan
	orphan       *orphan
	list         *upstreamList
	next, prev   *upstream
	token        loop.Token
	timer        loop.Timer
	dialedAt     time.Duration // when the connection attempt began
	lastActivity time.Duration // when the connection last made progress; the server timeout counts from here
	userTimeout  time.Duration // the socket's current TCP_USER_TIMEOUT
	fd           int32
	tls          *tlsConn          // nil: no TLS
	h2           *h2UpstreamConn   // HTTP/2 on this connection; nil: another protocol
	stream       *h2UpstreamStream // nil: this is a connection, not a stream
	owner        *client           // the only client that this connection may serve; nil: any
	serverName   string            // the only host that this connection may serve; "": any

	reserved           bool // the connection counts towards the backend's MaxConn, until release is called
	connecting         bool
	reused             bool
	carriedBody        bool // its previous request had a body
	readable, writable bool
	eof                bool
	noReuse            bool // must not be used again
}

// upstreams are one loop's connections to one backend. The HTTP/2 connections are in h2, and each of their streams is
// an entry in busy.
type upstreams struct {
	idle, busy upstreamList
	orphans    upstreamList
	private    upstreamList // idle connections that serve one client only
	h2         []*h2UpstreamConn

	// closesAfter estimates the backend's own idle timeout. It is the longest time that a connection had been idle when
	// the backend closed it. It is reset to 0 as soon as a connection lasts for the pool's whole idle timeout.
	closesAfter time.Duration
}

// upstreamList is a list of connections, newest first.
type upstreamList struct {
	first *upstream
	n     int
}

func (l *upstreamList) push(u *upstream) {
	u.list, u.prev, u.next = l, nil, l.first
	if l.first != nil {
		l.first.prev = u
	}
	l.first = u
	l.n++
}

func (u *upstream) unlink() {
	l := u.list
	if l == nil {
		return
	}
	if u.prev != nil {
		u.prev.next = u.next
	} else {
		l.first = u.next
	}
	if u.next != nil {
		u.next.prev = u.prev
	}
	u.list, u.prev, u.next = nil, nil, nil
	l.n--
}

func (u *upstream) slot() *backendSlot    { return u.b.slots.at(u.w.slot) }
func (u *upstream) count() *backendCounts { return &u.slot().count }

// connect begins a connection for x. If that fails immediately, it calls x.failed and returns nil.
func (w *worker) connect(on pickResult, x *exchange) *upstream {
	b := on.b
	t := &x.pool.cfg.Timeouts
	userTimeout := x.userTimeout()
	u := &upstream{w: w, b: b, reserved: on.reserved, userTimeout: userTimeout, writable: true, dialedAt: w.Now()}
	u.serverName = x.serverName()
	err := u.dial(x)
	u.count().conns.Add(1)
	if err == errBacklogFull {
		w.Wheel.Set(&u.timer, u, u.dialedAt+backlogPause)
		return u
	}
	if err != nil {
		x.attach(u)
		x.failed(connectFailed, err)
		return nil
	}
	u.count().connects.Add(1)
	w.Wheel.Set(&u.timer, u, u.dialedAt+min(t.Connect, b.hedgeDelay()))
	return u
}

// errBacklogFull means that the program at a Unix socket has a full listen queue. The kernel does not wait for room in
// that queue, as it would for TCP.
var errBacklogFull = errors.New("its listen backlog is full")

const backlogPause = 5 * time.Millisecond

// dial makes the socket and begins to connect it. After errBacklogFull it must be called again.
func (u *upstream) dial(x *exchange) (err error) {
	var (
		fd    int
		errno syscall.Errno
	)
	if !u.w.engine.hasFile(forBackend) {
		fd, errno = -1, unix.EMFILE
	} else if u.b.socket != "" {
		fd, errno = loop.ConnectUnix(u.b.socket)
	} else {
		fd, errno = loop.Connect(u.b.addr, int(u.userTimeout.Milliseconds()), u.w.engine.connectWindow())
	}
	u.fd = int32(fd)
	switch {
	case errno == unix.EAGAIN && u.b.socket != "":
		u.connecting = true
		return errBacklogFull
	case errno != 0 && errno != unix.EINPROGRESS:
		return errno
	}
	// connect(2) on a Unix socket completes immediately. Even so, the connection counts as connecting until its first
	// epoll event, so that it takes the same path as a TCP connection.
	u.connecting = errno != 0 || u.b.socket != "" || x.pool.tls != nil || x.pool.cfg.SendProxy != 0 || x.pool.cfg.http2()
	if u.token, err = u.w.Register(fd, u, loop.Edge); err != nil {
		loop.Close(fd)
	} else if x.raw {
		u.guard()
	}
	return err
}

// guard makes the connection end with a reset if the process dies, so that the backend does not take truncated data for
// complete. Only a tunnel needs that, since the framing of a request already shows whether its body is complete.
func (u *upstream) guard() {
	if u.stream == nil {
		u.w.Guard(int(u.fd))
	}
}

// popIdle returns the connection to b that was used last of those for serverName, or nil.
func (w *worker) popIdle(b *Backend, serverName string) *upstream {
	u := b.slots.at(w.slot).conns.idle.first
	for u != nil && u.serverName != serverName {
		u = u.next
	}
	if u != nil {
		u.reused = true
	}
	return u
}

// closedWhileIdle closes a kept connection that the backend has ended, and notes how long it has lasted.
func (u *upstream) closedWhileIdle() {
	if conns := &u.slot().conns; u.list == &conns.idle {
		conns.closesAfter = max(conns.closesAfter, u.w.Now()-u.lastActivity, 1)
	}
	u.close()
}

// mayCloseSoon reports whether a kept connection has been idle for at least half the time after which its backend has
// closed other idle connections.
func (u *upstream) mayCloseSoon() bool {
	conns := &u.slot().conns
	return u.list == &conns.idle && conns.closesAfter != 0 && u.w.Now()-u.lastActivity >= conns.closesAfter/2
}

func (u *upstream) markBusy() {
	u.unlink()
	u.slot().conns.busy.push(u)
}

// release ends the connection's part in an exchange. The connection is kept for another exchange if ok is true, it is
// fit for reuse, and there is room for it. Otherwise it is closed.
func (u *upstream) release(ok bool) {
	x := u.x
	u.x = nil
	u.count().current.Add(-1)
	if u.reserved {
		u.reserved = false
		u.b.unreserve()
	}
	if u.stream != nil || !ok {
		u.close()
		return
	}
	t := &x.pool.cfg.Timeouts
	idle := &u.slot().conns.idle
	switch {
	case x.raw || u.noReuse || u.connecting || u.b.gone():
		u.close()
		return
	case !x.mayReuse(u):
		u.closeWithoutTimeWait()
		return
	case u.readable && !u.quiet() || u.eof:
		u.close()
		return
	}
	u.carriedBody = x.hasBody
	if u.owner != nil {
		u.waitForOwner()
		return
	}
	u.makeRoom(idle, x.pool.cfg.MaxIdle)
	if idle.n >= x.pool.cfg.MaxIdle || u.b.takeWorkerWanted() || u.b.exceedsFoundLimit() {
		u.close()
		return
	}
	u.unlink()
	idle.push(u)
	u.w.Wheel.Set(&u.timer, u, u.w.Now()+t.Idle)
}

// abandon ends a connection on which the backend has not answered, with a reset. An orderly end would wait behind the
// unacknowledged bytes: the backend might still get the request, or keep a worker waiting for it.
func (u *upstream) abandon() {
	if u.stream == nil && u.token != 0 {
		u.w.Reset(int(u.fd))
	}
	u.release(false)
}

// quiet reports whether a connection between two exchanges has nothing to read. If not, it must be closed. quiet asks
// the socket instead of trusting u.readable, because an epoll event may be stale, or may not have arrived yet.
func (u *upstream) quiet() bool {
	n, buf := 0, u.w.surplus[:]
	switch {
	case u.tls != nil:
		var err error
		n, err = u.receiveTLS(buf) // it consumes session tickets and key updates
		u.readable = n > 0 || err != errWouldBlock
	case u.w.Holds(int(u.fd)) || !loop.Quiet(int(u.fd)):
		n, _ = u.w.Receive(int(u.fd), buf)
		u.readable = true
	default:
		u.readable = false
	}
	u.noteSurplus(buf[:n])
	return !u.readable
}

// maxPrivate bounds the idle connections that one client may keep for itself. An HTTP/1.1 client needs only one such
// connection for each pool.
const maxPrivate = 16

// makePrivate reserves the connection for the client c from now on. It is called when c has begun, or was asked for,
// authentication that applies to the whole connection (RFC 4559, 6). Other clients' requests would otherwise run as c's
// user.
func (u *upstream) makePrivate(c *client) {
	if u.stream != nil {
		u.stream.conn.retired = true // the HTTP/2 connection finishes its streams, but gets no new ones
		return
	}
	u.owner = c
}

// waitForOwner keeps the connection for the next request of its client, as long as the client stays.
func (u *upstream) waitForOwner() {
	c := u.owner
	if c.phase == phaseClosed || len(c.via.privateConns) >= maxPrivate {
		u.close()
		return
	}
	u.unlink()
	u.slot().conns.private.push(u)
	u.w.Wheel.Stop(&u.timer)
	via := *c.via // a copy, since other clients may share it
	via.privateConns = append(via.privateConns, u)
	c.via = &via
}

// leaveOwner takes the connection out of the client's list of idle ones.
func (u *upstream) leaveOwner() {
	if u.owner != nil && u.list == &u.slot().conns.private {
		u.owner.via.privateConns = slices.DeleteFunc(u.owner.via.privateConns, func(o *upstream) bool { return o == u })
	}
}

// privateConn returns an idle connection to b that serves only this client, or nil. If b is nil, the connection may
// lead to any available backend of the request's pool.
func (x *exchange) privateConn(b *Backend) *upstream {
	for _, u := range x.c.conn().via.privateConns {
		if u.serverName != x.serverName() {
			continue
		}
		if u.b == b || b == nil && u.b.pool == x.targetPool && u.b.available() {
			u.reused = true
			return u
		}
	}
	return nil
}

func (u *upstream) close() {
	u.leaveOwner()
	u.unlink()
	u.w.Wheel.Stop(&u.timer)
	switch {
	case u.stream != nil:
		u.stream.end(u)
		return
	case u.h2 != nil:
		u.h2.end()
	}
	if u.token != 0 && (u.tls == nil || u.closeTLS()) {
		u.w.Close(u.token)
		u.token = 0
	}
	u.count().conns.Add(-1)
}

// setUserTimeout bounds how long sent bytes may go unacknowledged.
func (u *upstream) setUserTimeout(d time.Duration) {
	if u.userTimeout != d && u.token != 0 {
		u.userTimeout = d
		loop.SetInt(int(u.fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
	}
}

// Ready implements loop.Handler.
func (u *upstream) Ready(ev loop.Events) {
	if ev&(loop.Readable|loop.HangUp|loop.Broken) != 0 {
		u.readable = true
	}
	if ev&loop.Writable != 0 {
		u.writable = true
	}
	if ev&(loop.HangUp|loop.Broken) != 0 {
		u.eof = true
	}
	if s := u.tls; s != nil {
		s.onEvent(ev)
		if s.handshake != nil {
			s.handshake.signal()
			return
		}
		u.readable = u.readable || s.gate.atHandshake()
	}
	if u.h2 != nil {
		u.h2.pump()
		return
	}
	x := u.x
	onlyClientSends := x != nil && x.tunnel.backendDone && !x.tunnel.clientDone
	if onlyClientSends && ev&loop.Broken != 0 {
		x.tunnel.backendGone = true
	}
	switch {
	case u.orphan != nil:
		u.orphan.run()
		return
	case x == nil:
		// The only news on an idle connection is that it has ended. But the event may be stale, and be about bytes that
		// have been read since.
		if u.readable && !u.quiet() || u.eof {
			u.closedWhileIdle()
		}
		return
	case u.connecting && ev&(loop.Writable|loop.Broken) != 0:
		c := x.c
		if errno := loop.SocketError(int(u.fd)); errno != 0 {
			u.failed(connectFailed, errno)
		} else {
			u.count().accepted.Add(1)
			u.b.setHedgeDelay(hedgeDelayFor(u.handshakeTime()))
			x.hedgeWon(u)
			u.connected()
		}
		c.run()
		return
	}
	x.c.run()
}

// handshakeTime returns the duration of the TCP handshake that has just ended, from which the hedge delay is computed.
// The loop's clock may overstate it, since that clock includes the loop's own delays and lost packets. So if the
// measured time would raise the hedge delay, the result is capped at the kernel's round-trip time.
func (u *upstream) handshakeTime() time.Duration {
	took := u.w.Now() - u.dialedAt
	if hedgeDelayFor(took) > hedgeAfter {
		return min(took, loop.PeerOf(int(u.fd)).RTT)
	}
	return took
}

// read fills buf. ok is false if nothing has come. n is 0 if the connection has ended.
func (u *upstream) read(buf []byte) (n int, ok bool, errno syscall.Errno) {
	switch {
	case u.stream != nil:
		return u.readStream(buf)
	case u.tls != nil:
		return u.readTLS(buf)
	}
	n, errno = u.w.Receive(int(u.fd), buf)
	if errno == unix.EAGAIN {
		u.readable = false
		return 0, false, 0
	}
	if n < len(buf) {
		u.readable = u.eof
	}
	u.countIn(n)
	return n, true, errno
}

// countIn records that n bytes have come from the backend.
func (u *upstream) countIn(n int) {
	u.lastActivity = u.w.Now()
	s := u.slot()
	s.lastRead = u.lastActivity
	s.count.bytesIn.Add(uint64(n))
}

// write sends as much of buf as the backend takes now; ok is false if the
// connection is gone.
func (u *upstream) write(buf []byte) (n int, ok bool) {
	switch {
	case u.stream != nil:
		return u.writeStream(buf)
	case u.tls != nil:
		return u.writeTLS(buf)
	}
	n, errno := u.w.Write(int(u.fd), buf)
	if errno != 0 && errno != unix.EAGAIN {
		return 0, false
	}
	if n < len(buf) {
		u.writable = false
	}
	u.lastActivity = u.w.Now()
	u.count().bytesOut.Add(uint64(n))
	return n, true
}

// Expired implements loop.Expirer.
func (u *upstream) Expired() {
	x := u.x
	if x == nil {
		u.slot().conns.closesAfter = 0
		u.close()
		return
	}
	c, now := x.c, u.w.Now()
	switch deadline := u.dialedAt + x.pool.cfg.Timeouts.Connect; {
	case u.connecting && u.token == 0 && now < deadline:
		switch err := u.dial(x); err {
		case nil: // an event will come when it is connected
			u.w.Wheel.Set(&u.timer, u, deadline)
		case errBacklogFull:
			u.w.Wheel.Set(&u.timer, u, now+backlogPause)
			if now-u.dialedAt >= hedgeAfter {
				u.b.reportLate()
			}
		default:
			u.failed(connectFailed, err)
		}
	case u.connecting && u.token == 0:
		u.failed(connectTimeout, errBacklogFull)
	case u.connecting && now < deadline:
		u.w.Wheel.Set(&u.timer, u, deadline)
		switch {
		case u.tls == nil && x.up == u:
			u.b.reportLate()
			x.hedge()
		case u.tls != nil && !loop.PeerOf(int(u.fd)).Answered:
			u.b.reportWaiting()
			u.w.engine.freeWorker(u.b)
		}
	case u.connecting:
		u.failed(connectTimeout, errConnectTimeout)
	case x.silenceCheckAt != 0 && !x.gotResponseByte && now < u.lastActivity+x.serverTimeout():
		x.checkSilence()
	case x.mayEndWithoutTrailers():
		x.endWithoutTrailers()
	default:
		x.failed(serverTimeout, nil)
	}
	c.run()
}

// failed tells the request that the connection could not be made, or has ended. If u is the request's hedgedConn, the
// failure is only recorded, and the request goes on with its other connection.
func (u *upstream) failed(kind failureKind, err error) {
	x := u.x
	if x.hedgedConn != u {
		x.failed(kind, err)
		return
	}
	x.recordFailure(u.b, kind, err)
	x.dropHedgedConn()
}

// socket returns the descriptor that the bytes go through.
func (u *upstream) socket() int {
	if u.stream != nil {
		return int(u.stream.conn.u.fd)
	}
	return int(u.fd)
}

// closeIdle closes the idle connections to b.
func (w *worker) closeIdle(b *Backend) {
	conns := &b.slots.at(w.slot).conns
	for conns.idle.first != nil {
		conns.idle.first.close()
	}
	for conns.private.first != nil {
		conns.private.first.close()
	}
	for _, t := range slices.Clone(conns.h2) {
		t.retire()
	}
}

// closeBackend closes all connections to b, with those of their clients.
func (w *worker) closeBackend(b *Backend) {
	w.closeIdle(b)
	conns := &b.slots.at(w.slot).conns
	for u := conns.busy.first; u != nil; u = conns.busy.first {
		c := u.x.c
		c.resetAtClose()
		if c.abort(); conns.busy.first == u {
			u.close()
		}
	}
	for conns.orphans.first != nil {
		conns.orphans.first.orphan.end()
	}
}

// countPlaces counts the requests that b has already against the limit that it has just got.
func (w *worker) countPlaces(b *Backend) {
	for u := b.slots.at(w.slot).conns.busy.first; u != nil; u = u.next {
		if !u.reserved {
			u.reserved = true
			b.reservations.Add(1)
		}
	}
}

// connected goes on after the TCP handshake: with a PROXY header and a TLS handshake, if the pool wants them.
func (u *upstream) connected() {
	x := u.x
	if !u.sendProxyHeader() {
		x.failed(connectFailed, syscall.ECONNRESET)
		return
	}
	t := x.pool.tls
	if t == nil {
		u.ready()
		return
	}
	cfg := t.configForName(u.b, x.raw, u.serverName)
	u.tls = &tlsConn{w: u.w, fd: u.fd}
	u.tls.conn = tls.Client(u.tls, cfg)
	if cfg.Renegotiation != tls.RenegotiateNever {
		u.tls.gate = new(recordGate)
	}
	u.w.startHandshake(u.tls, nil, u.handshakeDone)
}

func (u *upstream) ready() {
	u.connecting = false
	u.lastActivity = u.w.Now()
	u.x.upstreamConnected()
	if u.x.pool.cfg.http2() && !u.x.raw {
		u.startHTTP2()
	}
}

// handshakeDone is called when the TLS handshake is over. The connection may have been given
// up meanwhile.
func (u *upstream) handshakeDone(err error) {
	x := u.x
	if x == nil {
		u.w.Close(u.token)
		u.token = 0
		return
	}
	c := x.c
	needsHTTP2 := x.pool.cfg.http2() && !x.raw
	if err == nil && needsHTTP2 && u.tls.conn.ConnectionState().NegotiatedProtocol != alpnHTTP2 {
		err = errNoHTTP2
	}
	if err != nil {
		u.failed(connectFailed, u.explainHandshake(err))
	} else {
		u.readable, u.writable = true, true
		x.hedgeWon(u) // hedging may have begun during the handshake: see backendSuspect
		u.ready()
	}
	c.run()
}

// closeTLS is the part of close for TLS. It returns false if a handshake is under way, which must end
// first.
func (u *upstream) closeTLS() bool {
	if h := u.tls.handshake; h != nil {
		h.abort()
		return false
	}
	if !u.tls.pending() && !u.noReuse {
		u.tls.closeNotify()
		_ = u.tls.push(false)
	}
	u.tls.drop()
	u.w.tlsOut = u.w.tlsOut[:0]
	return true
}

// readTLS implements upstream.read for a connection with TLS.
func (u *upstream) readTLS(buf []byte) (n int, ok bool, errno syscall.Errno) {
	n, err := u.receiveTLS(buf)
	if n > 0 {
		if errors.Is(err, errWouldBlock) {
			u.readable = false
		}
		u.countIn(n)
		return n, true, 0
	}
	switch {
	case u.tls.failure != nil:
	case errors.Is(err, errWouldBlock):
		u.readable = false
		return 0, false, 0
	case errors.Is(err, io.EOF): // many servers leave out close_notify
		return 0, true, 0
	}
	if _, ofTCP := errors.AsType[syscall.Errno](err); ofTCP {
		return 0, true, unix.ECONNRESET
	}
	u.tls.failure = err
	return 0, true, unix.EPROTO
}

// writeTLS implements upstream.write for a connection with TLS. It may take up to one tlsChunk more than the socket
// accepts; these bytes wait in u.tls.
func (u *upstream) writeTLS(buf []byte) (n int, ok bool) {
	broken := u.tls.flush()
	if !broken && !u.tls.pending() {
		n, broken = u.tls.send(buf, false)
	}
	if u.tls.pending() {
		u.writable = false
	}
	if n > 0 {
		u.lastActivity = u.w.Now()
	}
	u.count().bytesOut.Add(uint64(n))
	return n, !broken
}

// tlsPending reports whether encrypted bytes wait for the backend, although the exchange has already passed them on.
func (u *upstream) tlsPending() bool { return u != nil && u.tls != nil && u.tls.pending() }

// flushTLS sends the bytes that wait. done says that all were sent. ok is false if the connection is gone.
func (u *upstream) flushTLS() (done, ok bool) {
	before := u.tls.written
	broken := u.tls.flush()
	if u.tls.pending() {
		u.writable = false
		if u.tls.written > before {
			u.lastActivity = u.w.Now()
		}
		return false, !broken
	}
	return true, !broken
}

// closeWrite sends the end of the stream. It returns false if it must be called again.
func (u *upstream) closeWrite() bool {
	if s := u.tls; s != nil {
		s.closeNotify()
		if s.push(false); s.pending() {
			u.writable = false
			return false
		}
	}
	u.w.CloseWrite(int(u.fd))
	return true
}
