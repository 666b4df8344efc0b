package lbcore

import (
	"errors"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

var errEnded = errors.New("connection ended")

// attempt is the state of one try on one backend.
type attempt struct {
	pool                *poolView
	up                  *upstream // nil before the first attempt and after the last
	since               time.Duration
	requestSent         bool          // a byte of the request was given to the kernel
	upstreamWriteClosed bool          // the backend takes no more of the request
	silenceCheckAt      time.Duration // when to call checkSilence; 0: no more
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
	n := &x.pool.slots[x.w.slot]
	n.requests.Add(1)
	n.retryWindow.request(x.w.Now())
	if u := x.privateConn(nil); u != nil { // the client has signed in on this connection
		if ok, held := u.b.reserve(); ok {
			x.startAttempt(pickResult{b: u.b, reserved: held})
			return
		}
	}
	if x.pool.pool.waiting.Load() > 0 { // requests that wait already come first
		x.enqueue()
		return
	}
	x.dispatchTo(x.pick())
}

// pick looks for a backend on which the request was not tried.
func (x *exchange) pick() pickResult {
	return x.pool.pick(pickRequest{slot: x.w.slot, key: x.key, preferred: x.preferred, tried: x.tried, scratch: &x.w.scratch})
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
	case x.w.Now() < x.pool.awaitedUntil && x.canPause():
		x.pauseForRetry(nil, failure{})
	default:
		x.pool.slots[x.w.slot].noBackend.Add(1)
		x.c.count().noBackend.Add(1)
		x.rec.setTermination(byServer, inConnect, "no_backend")
		x.sendError(503)
	}
}

// mayRetry spends some of the pool's retry budget, if there is any left.
func (x *exchange) mayRetry() bool {
	b := x.pool.cfg.RetryBudget
	n := &x.pool.slots[x.w.slot]
	if b == nil || n.retryWindow.retry(x.w.Now(), b, len(x.pool.slots)-1) {
		return true
	}
	n.retriesRefused.Add(1)
	return false
}

func (x *exchange) isRetry() bool { return len(x.tried) > 0 || x.pausedFor > 0 }

func (x *exchange) countRetry() {
	x.rec.retries++
	x.c.count().retries.Add(1)
	x.pool.slots[x.w.slot].retries.Add(1)
}

// pickForRetry picks the backend for the next attempt, after one on b has failed.
func (x *exchange) pickForRetry(b *Backend, v retryDecision) pickResult {
	if !v.retry || !v.free && !x.mayRetry() {
		return pickResult{}
	}
	if v.stay {
		return x.pickSame()
	}
	got := x.pickWithout(append(x.tried, b))
	if got.b == nil && !got.full && v.wait && x.hedgedConn == nil && !x.resent {
		// The others were only slow to accept the request or to acknowledge it. That may be over, and b is probably lost.
		got = x.pickWithout([]*Backend{b})
	}
	if got.b == nil && v.same && b.available() {
		got = x.pickSame()
	}
	if got.b == nil && !got.full && !v.wait && x.hedgedConn == nil {
		got = x.pickSlow(b)
	}
	return got
}

// pickSame passes the backend of this attempt on to the next one, with its place within maxconn.
func (x *exchange) pickSame() pickResult {
	got := pickResult{b: x.up.b, reserved: x.up.reserved}
	x.up.reserved = false
	return got
}

// pickWithout picks from the pool as it is now.
func (x *exchange) pickWithout(backends []*Backend) pickResult {
	return x.pool.pool.view.Load().pick(pickRequest{slot: x.w.slot, key: x.key, tried: backends, scratch: &x.w.scratch})
}

// pickSlow is the last resort after a backend has failed: another one that is up, and was only too slow for this request or
// for others.
func (x *exchange) pickSlow(failed *Backend) pickResult {
	v := x.pool.pool.view.Load()
	for _, b := range slices.Concat(v.avail, v.avoided) {
		if b == failed || b != x.slow && contains(x.tried, b) {
			continue
		}
		if ok, held := b.reserve(); ok {
			return pickResult{b: b, reserved: held}
		}
	}
	return pickResult{}
}

// pickSpare returns a backup for a request that was refused and cannot wait any longer, if all ordinary backends are suspect.
func (x *exchange) pickSpare(failed *Backend) pickResult {
	v := x.pool.pool.view.Load()
	if !x.replayable || *v.cfg.Retries == 0 || v.trustsAnotherThan(failed) {
		return pickResult{}
	}
	for _, b := range v.spares {
		if b == failed || contains(x.tried, b) {
			continue
		}
		if ok, held := b.reserve(); ok {
			return pickResult{b: b, reserved: held}
		}
	}
	return pickResult{}
}

// startAttempt sends the request to a backend. Only a first attempt may use a kept connection.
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
	n := &b.slots[x.w.slot].count
	n.current.Add(1)
	u := x.idleConn(b)
	if u != nil {
		u.reserved = on.reserved
		n.reused.Add(1)
	} else if u = x.w.connect(on, x); u == nil {
		return // it has failed, and that was handled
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
func (x *exchange) repeatable() bool { return x.idempotent && !x.hasBody }

// userTimeout returns how long sent bytes may stay unacknowledged (TCP_USER_TIMEOUT). It outlasts the pool's timeouts,
// since the kernel would give the connection up without telling the backend.
func (x *exchange) userTimeout() time.Duration {
	t := &x.pool.cfg.Timeouts
	return max(t.Connect, t.Server) + time.Second
}

// idleConn returns an idle connection to b, or nil. A retry gets a new connection, since all idle ones may have failed
// together. So does a request that could not be repeated if the idle connection turns out to be closing.
func (x *exchange) idleConn(b *Backend) *upstream {
	if x.isRetry() || x.raw || x.pool.cfg.SendProxy != 0 {
		return nil
	}
	if x.pool.cfg.http2() {
		if x.connAuth {
			return nil // other clients must not use that connection
		}
		return x.w.openStream(b, x.pool.tls != nil)
	}
	for {
		u := x.privateConn(b)
		if u == nil {
			u = x.w.popIdle(b)
		}
		if u != nil && (u.tls != nil) != (x.pool.tls != nil) { // made before a reload
			u.close()
			continue
		}
		if u == nil || x.repeatable() || u.quiet() {
			return u
		}
		u.close()
	}
}

// failed handles a failed attempt. It tries another backend, gives the request up, or keeps waiting (only after
// declaredDown and unacked).
func (x *exchange) failed(kind failureKind, err error) {
	u := x.up
	b := u.b
	code := u.resetCode()
	if x.responseStarted {
		x.recordFailure(b, kind, err)
		if x.passReset(code) {
			return
		}
		x.rec.setTermination(kind.termination(x.responseStarted))
		x.fail(502)
		return
	}
	f := failure{
		kind: kind, sent: x.requestSent, reused: u.reused,
		streamReset: code != 0 && !u.stream.conn.conn.GoAwayReceived(),
		repeatable:  x.repeatable(),
		replayable:  x.replayable,
		attempts:    len(x.tried) + 1, resent: x.resent,
		pinned: x.pinnedTo(b), silence: kind.isSilence(err), backendGone: b.gone(),
		refused: kind == connectFailed && isRefusal(err),
		unread:  kind == connClosed && !u.reused && errors.Is(err, unix.ECONNRESET),
	}
	v := decideRetry(f, *x.pool.cfg.Retries)
	mayPause := x.mayPause(f, v)
	var next pickResult
	if awaitsOwn := mayPause && f.pinned && (f.refused || f.unread); !awaitsOwn {
		next = x.pickForRetry(b, v)
	}
	if next == (pickResult{}) && f.refused && !mayPause {
		next = x.pickSpare(b)
	}
	if x.hedgedConn != nil || (kind == unacked && !f.backendGone) {
		next.full = false // another attempt is still running: wait for it, not for a free place
	}
	if v.wait && next.b == nil && !next.full {
		return
	}
	x.recordFailure(b, kind, err)
	x.dropUpstream()
	x.tried = append(x.tried, b)
	if kind == unacked {
		x.slow = b
	} else if x.slow == b {
		x.slow = nil
	}
	x.resent = x.resent || f.mayHaveActed()
	if next.b != nil || next.full {
		x.pool = x.pool.pool.view.Load()
		x.dispatchTo(next)
		return
	}
	if x.hedgedConn != nil {
		x.up, x.hedgedConn = x.hedgedConn, nil
		return
	}
	if x.passReset(code) {
		return
	}
	if mayPause {
		x.pauseForRetry(b, f)
		return
	}
	if v.status == 504 {
		x.c.count().timeout.Add(1)
	} else {
		x.c.count().badGateway.Add(1)
	}
	x.rec.setTermination(kind.termination(x.responseStarted))
	x.fail(v.status)
}

// recordFailure records a failure of the backend, unless it has only declined the request.
func (x *exchange) recordFailure(b *Backend, kind failureKind, err error) {
	if kind == connClosed && err == unix.ECONNREFUSED {
		return // it has refused a stream, or left with GOAWAY: see readStream
	}
	b.recordFailure(&b.slots[x.w.slot].count, &x.pool.cfg.Outlier, kind, err, x.w.Now()-x.since)
}

// dropUpstream closes the exchange's backend connection, if it has one.
func (x *exchange) dropUpstream() {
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
