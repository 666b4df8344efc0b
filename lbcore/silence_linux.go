package lbcore

import (
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// This file has what requests do while their backend does not answer. health.go explains the policy, and defines the
// times.

// pinnedTo reports whether the request must keep waiting for b, because its session is there (see sticksTo). If b has
// no health checks, nothing would declare it down, so the request is pinned only until the connect timeout. With a
// strict hash it stays pinned even then, and fails rather than move.
func (x *exchange) pinnedTo(b *Backend) bool {
	expired := b.unchecked.Load() && !x.pool.cfg.Hash.Strict && x.w.Now()-x.since >= x.pool.cfg.Timeouts.Connect
	return !expired && x.sticksTo(b, x.pool.cfg)
}

// hedge begins a second connection, to another backend, because the first connection takes too long. The connection
// that is established first serves the request (RFC 8305 does the same for the addresses of one host). The second
// connection counts as a retry. If it gets no answer either, a further connection takes its place.
func (x *exchange) hedge() {
	u, pool := x.up, x.pool.pool.view.Load()
	next := x.afterDelay(pool, u.b, x.pinnedTo(u.b))
	if next.none() {
		return
	}
	if x.hedgedConn == nil {
		x.hedgedConn, x.up = u, nil
	}
	x.dropUpstream()
	x.pool = pool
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
		u.abandon()
	}
}

// checkSilence asks the kernel why no byte of the response has come.
func (x *exchange) checkSilence() {
	u, now := x.up, x.w.Now()
	x.silenceCheckAt = 0
	peer := loop.PeerOf(u.socket())
	age := now - u.lastActivity
	// On an HTTP/2 connection, the unacknowledged bytes may belong to a later request.
	ofLaterStream := u.stream != nil && peer.Unacknowledged+unackedAfter/2 < age
	switch {
	case peer.Unacknowledged > 0 && !ofLaterStream:
		x.awaitAck(unackedRequest{waited: min(peer.Unacknowledged, age), rtt: peer.RTT})
	case u.b.gone():
		x.awaitLostBackend(max(peer.Probes, int(peer.Unacknowledged/time.Second)))
	case !u.reused && u.stream == nil:
		x.awaitWorker()
	}
}

// awaitAck handles a request that the backend's host has not acknowledged.
func (x *exchange) awaitAck(r unackedRequest) {
	u, b := x.up, x.up.b
	x.silenceCheckAt = x.w.Now() + r.recheckIn()
	if r.waited < r.lateAt() {
		return
	}
	if u.slot().lastRead < u.lastActivity {
		r.silent = b.status.Load().suspect || b.gone()
		b.reportLate()
	}
	r.mustStay = x.pinnedTo(b) || (b.pool.view.Load().allSuspect && !b.gone())
	if r.leaves() {
		x.failed(unacked, errUnacked)
	}
}

// awaitLostBackend handles an acknowledged request whose backend is down, or has left its pool. The app may still be
// working on the request. Only the connection's own keep-alive probes tell a busy host from a dead one. unanswered is
// how many of these probes have got no answer.
func (x *exchange) awaitLostBackend(unanswered int) {
	if !x.repeatable() {
		return
	}
	u := x.up
	x.silenceCheckAt = x.w.Now() + time.Second/2
	if !x.probing {
		x.probing = true
		u.noReuse = true
		loop.ProbePeer(u.socket())
	}
	if hostIsGone(!u.b.status.Load().up, unanswered) {
		x.failed(declaredDown, errEnded)
	}
}

// backendSuspect is called when b has become suspect. Each request that is still connecting to b also tries another
// backend: see hedge.
func (w *worker) backendSuspect(b *Backend) {
	w.eachWaiting(b, func(u *upstream) {
		if u.connecting && u.x.up == u {
			u.x.hedge()
		}
	})
}

// backendGone is called when b is down, or has left its pool. Requests that b cannot have received go to other
// backends.
func (w *worker) backendGone(b *Backend) {
	w.closeIdle(b)
	st := b.status.Load()
	w.eachWaiting(b, func(u *upstream) {
		switch {
		case !u.connecting:
			u.x.checkSilence()
		case st.suspect || !st.up:
			u.failed(declaredDown, errEnded)
		}
	})
}

// eachWaiting calls f with the connections to b on which no byte of a response has come. f may close its connection.
func (w *worker) eachWaiting(b *Backend, f func(*upstream)) {
	for u := b.slots.at(w.slot).conns.busy.first; u != nil; {
		next := u.next
		if x := u.x; x != nil && !x.gotResponseByte {
			c := x.c
			f(u)
			c.run()
		}
		u = next
	}
}
