package lbcore

import (
	"errors"
	"slices"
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
	requestSent         bool          // a byte of the request was given to the kernel
	upstreamWriteClosed bool          // the backend takes no more of the request
	ackCheckAt          time.Duration // when to check whether the backend has acknowledged the request; 0: no more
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
		if len(x.tried) > 0 {
			x.countRetry()
		}
		x.startAttempt(got)
	case got.full:
		x.enqueue()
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
	got := x.pickWithout(append(x.tried, b))
	if got.b == nil && !got.full && v.wait && x.hedgedConn == nil && !x.resent {
		// The others were only slow to accept the request or to acknowledge it. That may be over, and b is probably lost.
		got = x.pickWithout([]*Backend{b})
	}
	if got.b == nil && v.same && b.available() {
		got = pickResult{b: b, reserved: x.up.reserved} // the new attempt keeps the place
		x.up.reserved = false
	}
	if got.b == nil && !got.full && !v.wait && x.hedgedConn == nil {
		got = x.pickSlow(b)
	}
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
	for _, b := range slices.Concat(v.avail, v.silent) {
		if b == failed || b != x.slow && contains(x.tried, b) {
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
	if x.rec.backend = b; x.rec.firstAttemptAt == 0 {
		x.rec.firstAttemptAt = x.since
	}
	n := &b.slots[x.w.slot].count
	n.requests.Add(1)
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
	x.ackCheckAt = x.rec.connectedAt + unackedAfter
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

// userTimeout returns how long sent bytes may stay unacknowledged (TCP_USER_TIMEOUT), since a host that lost its
// power sends no reset. A request that may be repeated waits no longer than a handshake would. For others,
// giving up early does not help. It would also do harm: a backend that reads a body slowly closes its window,
// and Linux takes that for silence.
func (x *exchange) userTimeout() time.Duration {
	if x.repeatable() {
		return x.pool.cfg.Timeouts.Connect
	}
	return x.pool.cfg.Timeouts.Server
}

// idleConn returns an idle connection to b, or nil. A retry gets a new connection, since all idle ones may have failed
// together. So does a request that could not be repeated if the idle connection turns out to be closing.
func (x *exchange) idleConn(b *Backend) *upstream {
	if len(x.tried) > 0 || x.raw || x.pool.cfg.SendProxy != 0 {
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
// declaredDown).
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
	}
	v := decideRetry(f, *x.pool.cfg.Retries)
	next := x.pickForRetry(b, v)
	if x.hedgedConn != nil || kind == unacked {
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
	if x.passReset(code) || v.retry && x.pauseForRetry(b, kind) {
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
	b.recordFailure(&b.slots[x.w.slot].count, &x.pool.cfg.Outlier, kind, err)
}

// dropUpstream closes the exchange's backend connection, if it has one.
func (x *exchange) dropUpstream() {
	if u := x.up; u != nil {
		x.up = nil
		u.release(false)
	}
}

// In a LAN a connection takes less than a millisecond, and sent bytes are acknowledged within 40 ms, the longest
// delay that Linux allows itself. If it takes much longer, the backend's host has probably lost its power.
const (
	// hedgeAfter is how long a connection attempt may take before a second one begins, to another backend.
	hedgeAfter = 50 * time.Millisecond
	// hedgeFactor is how many times as long as its last handshake took a distant backend gets instead.
	hedgeFactor = 3
	// unackedAfter is how long a request may stay unacknowledged before it is sent to another backend, too.
	unackedAfter = 60 * time.Millisecond
	// maxMoveAge is the greatest age of requests that are moved because another request was not acknowledged. If a
	// backend has worked on a response for longer, the response is worth waiting for, until checks have taken the
	// backend down.
	maxMoveAge = time.Second
)

// hedge begins a second connection, to another backend, because the first one takes so long. The connection that
// is established first serves the request (RFC 8305 does the same for the addresses of one host). The second
// one counts as a retry. If that is silent, too, a further one takes its place.
func (x *exchange) hedge() {
	u := x.up
	if len(x.tried) >= *x.pool.cfg.Retries || !x.mayRetry() {
		return
	}
	next := x.pickWithout(append(x.tried, u.b))
	if next.b == nil {
		return
	}
	x.tried, x.slow = append(x.tried, u.b), u.b
	if x.hedgedConn == nil {
		x.hedgedConn, x.up = u, nil
	}
	x.dropUpstream()
	x.pool = x.pool.pool.view.Load()
	x.dispatchTo(next)
}

// hedgeWon keeps u, which connected first, and drops the other connection.
func (x *exchange) hedgeWon(u *upstream) {
	if x.hedgedConn == u {
		x.hedgedConn, x.up = x.up, u
		x.rec.backend = u.b
	}
	x.dropHedgedConn()
}

// dropHedgedConn gives up the other connection of a hedged attempt, if there is one.
func (x *exchange) dropHedgedConn() {
	if u := x.hedgedConn; u != nil {
		x.hedgedConn = nil
		u.release(false)
	}
}

// checkAcked checks whether the backend has acknowledged the request. If not, and if nothing has come from it on any
// connection of this loop since then, the whole backend is suspected.
func (x *exchange) checkAcked() {
	u, now := x.up, x.w.Now()
	x.ackCheckAt = 0
	waited, rtt := loop.Unacknowledged(u.socket())
	waited = min(waited, now-u.lastActivity)
	if enough := max(unackedAfter, 2*rtt+unackedAfter/2); waited > 0 && waited < enough {
		x.ackCheckAt = now + enough - waited
		return
	}
	if waited == 0 {
		return
	}
	if u.slot().lastRead < u.lastActivity {
		u.b.markSuspect()
	}
	x.failed(unacked, errUnacked)
}

// backendSuspect moves the requests that wait for b to other backends, if they are new and may be repeated.
func (w *worker) backendSuspect(b *Backend) {
	for u := b.slots[w.slot].conns.busy.first; u != nil; {
		next := u.next
		if x := u.x; x.up == u && !x.gotResponseByte && w.Now()-x.since < maxMoveAge {
			c := x.c
			switch {
			case u.connecting:
				x.hedge()
			case x.repeatable() && !x.upstreamPending():
				x.failed(unacked, errUnacked)
			}
			c.run()
		}
		u = next
	}
}
