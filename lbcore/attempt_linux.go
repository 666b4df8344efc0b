package lbcore

import (
	"errors"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"golang.org/x/sys/unix"
)

var errEnded = errors.New("connection ended")

// attempt is the state of one try on one backend.
type attempt struct {
	pool                *poolView
	up                  *upstream // nil before the first attempt and after the last
	since               time.Duration
	requestSent         bool          // at least one byte of the request was written to the backend's socket
	upstreamWriteClosed bool          // the backend accepts no more bytes of the request
	silenceCheckAt      time.Duration // when to call checkSilence; 0: no call is due
	probing             bool          // the kernel sends keep-alive probes: see awaitLostBackend
}

// dispatch picks a backend and sends the request to it, or answers that there is
// none.
func (x *exchange) dispatch() {
	if x.targetPool == nil {
		x.c.count().noBackend.Add(1)
		x.rec.setTermination(byServer, inConnect, "no_backend")
		x.sendError(503)
		return
	}
	x.pool = x.targetPool.view.Load()
	x.slot, x.scratch = x.w.slot, &x.w.scratch
	n := x.pool.slots.at(x.w.slot)
	n.requests.Add(1)
	n.retryWindow.request(x.w.Now())
	// A client that has authenticated on a backend connection (NTLM, Negotiate) must return to that backend.
	if u := x.privateConn(nil); u != nil {
		if ok, held := u.b.reserveNow(); ok {
			x.startAttempt(pickResult{b: u.b, reserved: held})
			return
		}
	}
	if x.pool.pool.queue.length.Load() > 0 { // requests that are already queued come first
		x.enqueue()
		return
	}
	if got := x.pool.pick(x.pickRequest); x.signInPaused {
		x.redispatch(got)
	} else {
		x.dispatchTo(got)
	}
}

// waitedForRestart reports whether the request has paused because a backend or a sign-in service was restarting.
func (x *exchange) waitedForRestart() bool {
	return x.pausedFor > 0 || x.pause != nil || x.signInPaused
}

// outlivesClient reports whether the request must reach a backend even if its client leaves, as a webhook must. That is
// true of an HTTP request that has a body or is not idempotent, unless it has waited for a restart.
func (x *exchange) outlivesClient() bool {
	return !x.raw && (x.effect == anyEffect || x.hasBody) && !x.waitedForRestart()
}

func (x *exchange) abandoned() bool {
	if !x.c.eof || x.raw || x.outlivesClient() {
		return false
	}
	return isAbandoned(x.repeatable(), x.closedAfter())
}

// closedAfter returns the time between the request and the moment when the client closed its sending side.
func (x *exchange) closedAfter() time.Duration {
	closedAfter := x.waited()
	// If the proxy has not read the whole body yet, measure from the arrival of its last byte, which only the kernel
	// knows. This does not work with TLS, where closing sends data too (close_notify).
	if !x.toBackend.done && !x.c.overTLS() {
		sinceClose := x.w.Now() - x.headDoneAt - closedAfter
		closedAfter = min(closedAfter, loop.PeerOf(int(x.c.fd)).SinceData-sinceClose)
	}
	return closedAfter
}

// redispatch is dispatchTo for a request that has waited. If the client has given up meanwhile, the request is not
// sent.
func (x *exchange) redispatch(got pickResult) {
	if !x.abandoned() {
		x.dispatchTo(got)
		return
	}
	got.unreserve()
	x.dropHedgedConn()
	x.c.count().aborted.Add(1)
	x.rec.setTermination(byClient, inConnect, "aborted")
	x.sendError(503)
}

// dispatchTo sends the request to the chosen backend, queues it if all are full, or answers that there is none.
func (x *exchange) dispatchTo(got pickResult) {
	switch {
	case got.b != nil:
		if x.isRetry() {
			x.countRetry()
		}
		x.startAttempt(got)
	case got.full:
		x.enqueue()
	case !x.beginPause(x.pauseForBackend(x.pool)):
		x.pool.slots.at(x.w.slot).noBackend.Add(1)
		x.c.count().noBackend.Add(1)
		x.rec.setTermination(byServer, inConnect, "no_backend")
		x.sendError(503)
	}
}

func (x *exchange) countRetry() {
	x.rec.retries++
	x.c.count().retries.Add(1)
	x.pool.slots.at(x.w.slot).retries.Add(1)
}

// startAttempt sends the request to the chosen backend. Only a first attempt may reuse an idle connection.
func (x *exchange) startAttempt(on pickResult) {
	b := on.b
	x.attempt = attempt{pool: x.pool, since: x.w.Now()}
	x.toBackend.written = 0
	if s := x.c.via.stream; s != nil {
		s.s.Widen()
	}
	x.countAttempt(b)
	if x.rec.backend = b; x.rec.firstAttemptAt == 0 {
		x.rec.firstAttemptAt = x.since
	}
	n := &b.slots.at(x.w.slot).count
	n.current.Add(1)
	u := x.idleConn(b)
	if u != nil {
		u.reserved = on.reserved
		n.reused.Add(1)
	} else if u = x.w.connect(on, x); u == nil {
		return // connect has already handled the failure
	}
	x.attach(u)
	if !u.connecting {
		x.dropHedgedConn()
		x.upstreamConnected()
		x.flushRequest()
	}
}

// upstreamConnected records when the connection to the backend was made.
func (x *exchange) upstreamConnected() {
	x.rec.connectedAt = x.w.Now()
	x.silenceCheckAt = x.rec.connectedAt + unackedAfter
	if x.connAuth {
		x.up.makePrivate(x.c.conn())
	}
}

func (x *exchange) attach(u *upstream) {
	u.x, x.up = x, u
	u.leaveOwner()
	u.lastActivity = x.w.Now()
	u.markBusy()
	u.setUserTimeout(x.userTimeout())
}

// repeatable reports whether the request may be sent again although a backend may have received it.
func (x *exchange) repeatable() bool { return x.effect == onlyReads && !x.hasBody }

// closedBeforeRequest reports whether the backend closed a reused connection before a repeatable request arrived, so
// that the request keeps its one repetition. It is called after the backend's FIN, which acknowledges every byte that the
// backend had received by then. That proves nothing for a write: a server may close its sending side, and go on reading.
func (x *exchange) closedBeforeRequest() bool {
	u := x.up
	keptTCP := u.reused && u.stream == nil && u.b.socket == ""
	return keptTCP && x.repeatable() && loop.Unacknowledged(int(u.fd)) >= x.toBackend.written
}

// userTimeout returns how long sent bytes may stay unacknowledged (TCP_USER_TIMEOUT). It is longer than the pool's
// timeouts, so that those expire first. When TCP_USER_TIMEOUT expires, the kernel drops the connection without telling
// the backend.
func (x *exchange) userTimeout() time.Duration {
	t := &x.pool.cfg.Timeouts
	return max(t.Connect, t.Server) + time.Second
}

// idleConn returns an idle connection to b, or nil if the request needs a new one. A retry gets a new connection, since
// all idle ones may have failed together. A request that is not repeatable never gets a connection that the backend has
// closed, or may be about to close.
func (x *exchange) idleConn(b *Backend) *upstream {
	if x.isRetry() || x.redialed || x.raw {
		return nil
	}
	if x.pool.cfg.http2() {
		if x.needsOwnConnection() {
			return nil
		}
		return x.w.openStream(b, x.pool.tls != nil, x.serverName())
	}
	for {
		u := x.privateConn(b)
		if u == nil && x.pool.sharesConnections(b) {
			u = x.w.popIdle(b, x.serverName())
		}
		if u != nil && (u.tls != nil) != (x.pool.tls != nil) { // a reload has turned TLS on or off since the connection was made
			u.close()
			continue
		}
		if u != nil && !x.repeatable() && u.mayCloseSoon() {
			return nil // do not try the other idle connections: they have been idle even longer
		}
		// A repeatable request saves the system call, unless the loop has already read something.
		if u == nil || x.repeatable() && !x.w.Holds(int(u.fd)) || u.quiet() {
			return u
		}
		u.closedWhileIdle()
	}
}

// failed handles a failed attempt. Depending on decideRetry, the request is retried, waits, or ends with an error.
func (x *exchange) failed(kind failureKind, err error) {
	u := x.up
	b := u.b
	code := u.resetCode()
	err = x.explain(kind, err)
	if x.responseStarted || x.c.via.sub != nil && kind.isFinal() { // a subrequest decides itself what follows
		x.recordFailure(b, kind, err)
		if x.passReset(code) {
			return
		}
		x.rec.setTermination(kind.termination(x.responseStarted))
		x.logFailure(b, kind, err, 0)
		x.fail(502)
		return
	}
	if x.c.via.sub != nil && kind == connClosed && u.reused {
		x.redial() // a sign-in keeps its one retry for a backend that really fails
		return
	}
	pool := x.pool.pool.view.Load()
	next := x.afterFailure(pool, b, failure{
		kind: kind, err: err, sent: x.requestSent, reused: u.reused,
		streamReset: code != 0 && !u.stream.conn.conn.GoAwayReceived(),
		repeatable:  x.repeatable(), replayable: x.replayable, pinned: x.pinnedTo(b), tcp: x.raw,
		hedged: x.hedgedConn != nil, hurried: x.hurried(),
	})
	if next.wait {
		return
	}
	if next.same {
		next.reserved, u.reserved = u.reserved, false
	}
	x.recordFailure(b, kind, err)
	x.dropUpstream()
	if !next.none() {
		x.pool = pool
		x.redispatch(next.pickResult)
		return
	}
	if x.hedgedConn != nil {
		x.up, x.hedgedConn = x.hedgedConn, nil
		return
	}
	if x.passReset(code) || x.beginPause(next.pause) {
		return
	}
	if next.status == 504 {
		x.c.count().timeout.Add(1)
	} else {
		x.c.count().badGateway.Add(1)
	}
	x.rec.setTermination(kind.termination(x.responseStarted))
	x.logFailure(b, kind, err, next.status)
	x.fail(next.status)
}

// recordFailure records a failure of the backend, unless it has only declined the request.
func (x *exchange) recordFailure(b *Backend, kind failureKind, err error) {
	if kind == connClosed && errors.Is(err, unix.ECONNREFUSED) {
		return // an HTTP/2 backend has refused the stream, or sent GOAWAY: see readStream
	}
	b.recordFailure(&b.slots.at(x.w.slot).count, &x.pool.cfg.Outlier, kind, err, x.w.Now()-x.since)
}

// dropUpstream closes the exchange's backend connection, if it has one.
func (x *exchange) dropUpstream() {
	x.load.earlier = x.backendTime()
	u := x.up
	x.up = nil
	switch {
	case u == nil:
	case x.gotResponseByte:
		u.release(false)
	default:
		u.abandon()
	}
}

// maxPaused is how many requests of one loop may pause between two attempts.
const maxPaused = 4096

// retryPause is the wait of a request between two attempts.
type retryPause struct {
	x      *exchange
	length time.Duration
	timer  loop.Timer
}

// beginPause makes the request wait before its next attempt. It does nothing and returns false if length is 0, or if
// maxPaused requests of this loop are pausing already.
func (x *exchange) beginPause(length time.Duration) bool {
	if length == 0 || x.w.paused >= maxPaused {
		return false
	}
	x.pause = &retryPause{x: x, length: length}
	x.w.paused++
	x.w.Wheel.Set(&x.pause.timer, x.pause, x.w.Now()+length)
	return true
}

// endPause is called whenever the request stops waiting, for any reason.
func (x *exchange) endPause() {
	if x.pause != nil {
		x.w.Wheel.Stop(&x.pause.timer)
		x.w.paused--
		x.pause = nil
	}
}

// Expired implements loop.Expirer.
func (p *retryPause) Expired() {
	x, c := p.x, p.x.c
	x.endPause()
	x.pool = x.pool.pool.view.Load()
	x.redispatch(x.pickAfterPause(x.pool, p.length))
	c.run()
}
