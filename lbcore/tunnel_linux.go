package lbcore

import (
	"cmp"
	"slices"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"github.com/tandem-lb/tandem/lbcore/internal/proxyproto"
	"golang.org/x/sys/unix"
)

// tunnel is the state of an exchange after the backend has switched protocols (RFC 9110, 7.8). Bytes go both
// ways unchanged, and each direction ends by itself. If one side was cut off, the other side gets a reset, not
// an orderly end.
type tunnel struct {
	open        bool
	clientDone  bool // the client has sent its last byte, and the backend was told
	backendDone bool // the backend has sent its last byte
	clientShut  bool // the client was told that the backend has sent its last byte
	backendGone bool // the backend's connection was reset after its last byte, while the client could still send
	spliceUp    bool // the client sends in bulk, so its bytes are spliced through a pipe
	spliceDown  bool // the backend sends in bulk, so its bytes are spliced through a pipe
}

// openTunnel turns the exchange into a tunnel. Bytes that the client has sent after its request are the first
// ones of the tunnel.
func (x *exchange) openTunnel() {
	x.toBackend.free(x.w)
	x.replayable = false
	if x.pipelined {
		x.toBackend.out, x.in, x.pipelined = x.in, nil, false
	}
	x.tunnel, x.toClient.live = tunnel{open: true}, true
	if !x.raw { // a TCP session (x.raw) has had guard called on both sockets from its start
		x.countLatency()
		x.c.guard()
		x.up.guard()
	}
	x.releaseBackends()
	x.c.phase = phaseTunnel
	x.w.inFlight.Add(-1)
	x.w.tunnels.Add(1)
	x.c.count().tunnels.Add(1)
	x.w.Wheel.Stop(&x.up.timer)
	x.up.setUserTimeout(x.view.cfg.Timeouts.Tunnel)
}

// countTunnelEnd undoes openTunnel's changes to the counters. It must be called once for each tunnel.
func (x *exchange) countTunnelEnd() {
	x.w.inFlight.Add(1)
	x.w.tunnels.Add(-1)
	x.c.count().tunnels.Add(-1)
}

// pumpTunnel moves what can be moved, in both directions. It reports whether
// there may be more to do.
func (x *exchange) pumpTunnel() bool {
	more, ok := x.tunnelUp()
	if !ok {
		x.passLastBytes()
	}
	ok = ok && !x.tunnel.backendGone
	if ok && !x.c.broken {
		var down bool
		down, ok = x.tunnelDown()
		more = more || down
	}
	switch {
	case x.c.broken: // the caller closes the connection
	case !ok:
		x.c.count().cut.Add(1)
		x.rec.setTermination(byServer, inData, "cut")
		x.c.resetAfterDelivery(x.c.timeouts().Tunnel)
		return true
	case x.tunnel.clientShut && x.tunnel.clientDone:
		x.c.close()
	default:
		x.countTunnelOutcome()
		return more
	}
	return false
}

// passLastBytes passes on what the backend has sent before its connection broke, as far as the client takes it now. That
// may be the backend's reason for refusing the rest.
func (x *exchange) passLastBytes() {
	x.up.readable = true
	if x.up.tls != nil {
		x.up.tls.drained = false
	}
	for more, ok := true, true; more && ok && !x.tunnel.backendDone && !x.c.broken; {
		more, ok = x.tunnelDown()
	}
}

// tunnelUp moves bytes from the client to the backend; ok is false if the
// backend's connection is gone.
func (x *exchange) tunnelUp() (more, ok bool) {
	c, u, t := x.c, x.up, &x.tunnel
	switch {
	case x.upstreamPending():
		return x.flushUp()
	case t.clientDone:
		return false, true
	case c.eof && !c.readable:
		t.clientDone = u.closeWrite()
		return false, true
	case !c.readable:
		return false, true
	}
	limit := x.uploadLimit()
	if t.spliceUp {
		if more, ok, done := x.spliceUp(limit); done {
			return more, ok
		}
	}
	n, got := c.read(x.w.readBuffer(limit))
	if !got {
		return c.eof && !c.readable, true
	}
	t.spliceUp = n >= spliceMin && x.canSplice()
	k := 0
	if u.writable {
		if k, ok = u.write(x.w.rbuf[:n]); !ok {
			return false, false
		}
	}
	x.toBackend.buffer(x.w, x.w.rbuf[k:n])
	return true, true
}

// flushUp sends the bytes that wait for the backend.
func (x *exchange) flushUp() (more, ok bool) {
	u := x.up
	switch {
	case !u.writable:
		return false, true
	case u.tlsPending():
		return u.flushTLS()
	case x.toBackend.pipe != nil:
		x.toBackend.pipe, ok = u.drainPipe(x.toBackend.pipe)
		return x.toBackend.pipe == nil, ok
	}
	n, ok := u.write(x.toBackend.unwritten())
	return x.toBackend.advance(x.w, n), ok
}

// spliceUp is tunnelUp through a pipe. done is false if no pipe is free.
func (x *exchange) spliceUp(limit int) (more, ok, done bool) {
	c := x.c
	p, got := c.fill(int64(limit))
	switch {
	case !got:
		return false, true, false
	case p == nil:
		return c.eof && !c.readable, true, true
	}
	x.tunnel.spliceUp = p.Held() >= spliceMin
	x.toBackend.pipe, ok = x.up.drainPipe(p)
	return true, ok, true
}

// tunnelDown moves bytes from the backend to the client; ok is false if the
// backend's connection is gone.
func (x *exchange) tunnelDown() (more, ok bool) {
	u, t := x.up, &x.tunnel
	switch {
	case x.clientPending():
		return x.flush(), true
	case t.clientShut:
		return false, true
	case t.backendDone:
		t.clientShut = x.c.closeWrite()
		return t.clientShut != x.clientPending(), true
	case !u.readable:
		return false, true
	}
	limit := x.downloadLimit()
	if t.spliceDown {
		if p, ended, got, errno := u.fill(int64(limit)); got {
			switch {
			case ended:
				t.backendDone = errno == 0
				return true, errno == 0
			case p == nil:
				return false, true
			}
			t.spliceDown = p.Held() >= spliceMin
			x.toClient.pipe = x.c.drainPipe(p)
			return true, true
		}
	}
	n, got, errno := u.read(x.w.readBuffer(limit))
	switch {
	case !got:
		return false, true
	case errno != 0:
		return false, false
	case n == 0:
		t.backendDone = true
		return true, true
	}
	t.spliceDown = n >= spliceMin && x.canSplice()
	x.deliver(x.w.rbuf[:n])
	return true, true
}

// tunnelDeadline returns when a tunnel without traffic is closed.
func (x *exchange) tunnelDeadline() time.Duration {
	if x.awaitsOutcome() {
		return x.halfCloseDeadline
	}
	return max(x.lastActivity, x.up.lastActivity) + x.view.cfg.Timeouts.Tunnel
}

const (
	// spliceMin is the smallest transfer, in bytes, for which splicing through a pipe is cheaper than copying.
	spliceMin = 32 << 10
	// maxPipes bounds the pipes of one loop, and so the memory that stalled
	// connections can hold in them. Without a pipe the bytes are copied.
	maxPipes = 64
)

// takePipe returns an empty pipe, or nil if the loop has too many pipes, or memory or descriptors are low. A connection
// keeps a pipe only while the pipe holds bytes.
func (w *worker) takePipe() *loop.Pipe {
	if w.engine.memoryLow() {
		return nil
	}
	if n := len(w.freePipes); n > 0 {
		p := w.freePipes[n-1]
		w.freePipes = w.freePipes[:n-1]
		return p
	}
	if len(w.pipes) >= maxPipes || !w.engine.hasFile(forClient) {
		return nil
	}
	p, errno := loop.NewPipe()
	if errno != 0 {
		return nil
	}
	w.pipes = append(w.pipes, p)
	w.engine.piped.Add(loop.PipeSize)
	return p
}

// putPipe takes a pipe back. p may be nil. If the pipe is not empty, it is closed.
func (w *worker) putPipe(p *loop.Pipe) {
	switch {
	case p == nil:
	case p.Held() == 0:
		w.freePipes = append(w.freePipes, p)
	default:
		w.closePipe(p)
	}
}

func (w *worker) closePipe(p *loop.Pipe) {
	w.pipes = slices.DeleteFunc(w.pipes, func(o *loop.Pipe) bool { return o == p })
	w.engine.piped.Add(-loop.PipeSize)
	p.Close()
}

// closePipes closes all pipes after the loop has ended.
func (w *worker) closePipes() {
	for _, p := range w.pipes {
		p.Close()
	}
}

// fill is like read, but moves at most maximum bytes into a pipe. p is nil if nothing came. ok is false if no pipe can
// be used now, so that the caller must copy the bytes.
func (c *client) fill(maximum int64) (p *loop.Pipe, ok bool) {
	if c.w.Holds(int(c.fd)) {
		return nil, false
	}
	p = c.w.takePipe()
	if p == nil {
		return nil, false
	}
	n, errno := p.Fill(int(c.fd), maximum)
	switch {
	case errno == unix.EAGAIN:
		c.readable = false
	case errno != 0, n == 0 && c.w.EndOf(int(c.fd)) != 0:
		c.broken = true
	case n == 0:
		c.eof, c.readable = true, false
	default:
		c.countIn(n)
		return p, true
	}
	c.w.putPipe(p)
	return nil, true
}

// drainPipe sends the bytes in p. It returns p if some of them are left, and nil once it is empty.
func (c *client) drainPipe(p *loop.Pipe) *loop.Pipe {
	for c.writable {
		n, errno := c.w.Drain(p, int(c.fd))
		switch {
		case errno == unix.EAGAIN:
			c.writable = false
		case errno != 0:
			c.broken = true
			return p
		default:
			c.countOut(n)
			if p.Held() == 0 {
				c.w.putPipe(p)
				return nil
			}
		}
	}
	return p
}

// fill is client.fill for a connection to a backend. ended says that the connection has ended; the end was orderly if
// errno is 0.
func (u *upstream) fill(maximum int64) (p *loop.Pipe, ended, ok bool, errno syscall.Errno) {
	if u.w.Holds(int(u.fd)) {
		return nil, false, false, 0
	}
	p = u.w.takePipe()
	if p == nil {
		return nil, false, false, 0
	}
	n, errno := p.Fill(int(u.fd), maximum)
	if n > 0 {
		u.countIn(n)
		return p, false, true, 0
	}
	u.w.putPipe(p)
	if errno == unix.EAGAIN {
		u.readable = false
		return nil, false, true, 0
	}
	return nil, true, true, cmp.Or(errno, u.w.EndOf(int(u.fd)))
}

// drainPipe sends the bytes in p. ok is false if the connection is gone. rest is p if some bytes are left, and
// nil once it is empty.
func (u *upstream) drainPipe(p *loop.Pipe) (rest *loop.Pipe, ok bool) {
	for u.writable {
		n, errno := u.w.Drain(p, int(u.fd))
		switch {
		case errno == unix.EAGAIN:
			u.writable = false
		case errno != 0:
			return p, false
		default:
			u.lastActivity = u.w.Now()
			u.count().bytesOut.Add(uint64(n))
			if p.Held() == 0 {
				u.w.putPipe(p)
				return nil, true
			}
		}
	}
	return p, true
}

// canSplice reports whether bytes can pass unchanged, because neither side uses TLS or is an HTTP/2 stream.
func (x *exchange) canSplice() bool {
	return x.c.via.tls == nil && x.c.hasSocket() && x.up.tls == nil && x.up.stream == nil
}

// spliceResponse passes on a part of a large body through a pipe. ok is false if the body must be copied.
func (x *exchange) spliceResponse(limit int) (more, ok bool) {
	size := min(x.toClient.body.Raw(), int64(limit))
	inPlainBody := x.responseStarted && x.toClient.framing != http1.Chunked && len(x.partialHead) == 0
	if !x.canSplice() || !inPlainBody || size < spliceMin {
		return false, false
	}
	p, ended, ok, errno := x.up.fill(size)
	switch {
	case !ok:
		return false, false
	case ended:
		x.upstreamClosed(errno)
		return true, true
	case p == nil:
		return false, true
	}
	x.toClient.splice(p)
	x.toClient.pipe = x.c.drainPipe(p)
	return true, true
}

// spliceBody passes on a part of a large request body through a pipe. ok is false if the body must be copied.
func (x *exchange) spliceBody(limit int) (more, ok bool) {
	size := min(x.toBackend.body.Raw(), int64(limit))
	if !x.canSplice() || x.toBackend.framing == http1.Chunked || size < spliceMin {
		return false, false
	}
	c := x.c
	p, ok := c.fill(size)
	switch {
	case !ok:
		return false, false
	case p == nil:
		if c.eof && !c.readable {
			c.abort() // the body was cut off
		}
		return c.broken, true
	}
	x.replayable = false
	x.toBackend.free(x.w)
	x.toBackend.splice(p)
	x.requestSent = true
	x.flushSendPipe()
	return true, true
}

// flushSendPipe sends the bytes in the pipe that wait for the backend.
func (x *exchange) flushSendPipe() (more bool) {
	rest, ok := x.up.drainPipe(x.toBackend.pipe)
	x.toBackend.pipe = rest
	if !ok {
		x.stopWritingUpstream()
	}
	return rest == nil || !ok
}

// startTCP connects a client of ModeTCP to a backend. It does not wait for the client's first bytes, since the server
// may speak first. It uses an exchange whose only task is to become a tunnel.
func (c *client) startTCP(v *frontendView) {
	x := c.w.newExchange(c)
	c.x, c.phase = x, phaseBusy
	c.guard()
	x.rec.captured = true
	x.setView(v)
	x.raw, x.toBackend.done, x.replayable = true, true, true
	if p := x.targetPool; p != nil {
		if !p.carriesTCP.Load() {
			p.carriesTCP.Store(true)
		}
		x.key = p.view.Load().hashKey(nil, &v.forwarded, &c.peer)
	}
	if s := v.tls; s != nil && s.clientCAs != nil && v.usesCertificate() {
		x.certificate = c.tlsPeer().certificateUnder(s)
	}
	x.releaseRouting()
	x.dispatch()
}

// pumpRaw turns a TCP session into a tunnel once its backend is connected. It returns false until then.
func (x *exchange) pumpRaw() bool {
	if x.up == nil || x.up.connecting {
		return false
	}
	x.gotResponseByte, x.responseStarted = true, true
	x.openTunnel()
	return true
}

// refuseRaw ends a TCP session that has found no backend. It sends a reset, so that the client sees an error.
func (x *exchange) refuseRaw() { x.c.resetNow() }

// sendProxyHeader sends a PROXY header that names the client, if the pool wants one. It returns false if that fails. A
// single write is enough, since a new socket has room for the header.
func (u *upstream) sendProxyHeader() bool {
	x := u.x
	version := x.pool.cfg.SendProxy
	if version == 0 {
		return true
	}
	c := x.c
	b := proxyproto.Append(u.w.wbuf[:0], version, &proxyproto.Header{Src: c.source(), Dst: c.destination(), TLS: &c.via.proto[0] == &protoHTTPS[0]})
	n, errno := loop.Write(int(u.fd), b)
	return errno == 0 && n == len(b)
}
