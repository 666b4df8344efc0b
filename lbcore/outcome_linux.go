package lbcore

import (
	"bytes"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// A request's outcome is counted when the request ends. A tunnel may last for days, so its outcome is counted as soon
// as it is known.

// minPatience is how long a client must have waited to count as one that gave up. Browsers cancel many requests sooner,
// and some clients close their sending side right after the request.
const minPatience = 500 * time.Millisecond

// countOutcome counts the exchange for its frontend, pool and backend. Only the first call has an effect.
func (x *exchange) countOutcome() {
	if x.rec.counted {
		return
	}
	x.rec.counted = true
	o := x.outcome()
	if x.mayBeHarmless(o) && !x.pool.pool.addDeparture(x.rec.backend, x.w.Now()) {
		o = outcomeNone
	}
	failed := o != outcomeServed && o != outcomeNone
	x.countEndedLoad(failed)
	if failed {
		x.countRuleError()
	}
	if o == outcomeNone {
		return
	}
	x.c.count().outcomes[o].Add(1)
	if x.pool != nil {
		x.pool.slots.at(x.w.slot).outcomes[o].Add(1)
	}
	if b := x.rec.backend; b != nil {
		b.slots.at(x.w.slot).count.outcomes[o].Add(1)
	}
}

// mayBeHarmless reports whether the outcome o can also occur with a healthy app: the client leaves while the app has
// its request, or a response of unknown length falls silent.
func (x *exchange) mayBeHarmless(o outcome) bool {
	if x.rec.connectedAt == 0 || x.rec.backend == nil {
		return false
	}
	streaming := x.rec.responseAt != 0 && x.resp.Body.Kind != http1.Length
	return o == outcomeGaveUp || o == outcomeTimeout && streaming
}

func isEventStream(p *http1.Response) bool {
	return p.Status == 200 && bytes.HasPrefix(p.Get("content-type"), []byte("text/event-stream"))
}

// countTunnelOutcome counts a tunnel's outcome once the client has received a byte, or once the client has sent bytes
// and the backend has closed its side. If the client closes its side first, the count waits up to Timeouts.HalfClose
// for the backend to answer or close.
func (x *exchange) countTunnelOutcome() {
	switch t := &x.tunnel; {
	case x.rec.counted:
	case x.rec.out > 0, t.backendDone && x.rec.in > 0:
		x.countOutcome()
	case t.clientDone && x.halfCloseDeadline == 0:
		x.halfCloseDeadline = x.w.Now() + x.view.cfg.Timeouts.HalfClose
	}
}

// awaitsOutcome reports whether a tunnel's outcome is still to be counted, at the latest at its halfCloseDeadline.
func (x *exchange) awaitsOutcome() bool { return !x.rec.counted && x.halfCloseDeadline != 0 }

// waited returns how long the client has waited for its response: until it closed its sending side, or else until now.
func (x *exchange) waited() time.Duration {
	end := x.w.Now()
	if x.halfCloseDeadline != 0 {
		end = x.halfCloseDeadline - x.view.cfg.Timeouts.HalfClose
	}
	return end - max(x.headDoneAt, x.rec.startAt)
}

func (x *exchange) outcome() outcome {
	r := &x.rec
	who, phase := r.flags[0], r.flags[1]
	switch {
	case r.reason == sourceBlocked.reason():
		return outcomeNone
	case x.raw && x.tunnel.open:
		return x.tcpOutcome()
	case x.gaveUp():
		return outcomeGaveUp
	case r.reason == "no_backend" && x.pool != nil && x.pool.pool.keepsShare.Load():
		return outcomeNone
	case r.reason == "no_backend":
		return outcomeNoBackend
	case phase == inQueue:
		return outcomeQueueLimit
	case who == byServerTimeout && !r.eventStream:
		return outcomeTimeout
	case who == byServer, r.reason == "bad_gateway":
		return outcomeBadGateway
	case who == byProxy && r.status == 503, r.reason == "memory" && x.headDoneAt != 0:
		return outcomeProxyError
	case r.status == 0, r.responseAt == 0 && r.status >= 400: // no response, or a refusal of our own
		return outcomeNone
	case r.status >= 500:
		return outcomeAppError
	}
	return outcomeServed
}

// gaveUp reports whether the client went away while it waited for the head of the response.
func (x *exchange) gaveUp() bool {
	if x.headDoneAt == 0 && !x.raw {
		return false
	}
	if x.responseStarted { // the client may have left earlier: closing its side does not stop the response
		return x.halfCloseDeadline != 0 && x.waited() >= minPatience
	}
	left := x.rec.flags[0] == byClient || x.rec.flags[0] == byClientTimeout
	connected := x.up != nil && !x.up.connecting
	uploading := connected && !x.toBackend.done && !x.upstreamPending()
	return left && !uploading && x.w.Now()-max(x.headDoneAt, x.rec.startAt) >= minPatience
}

// tcpOutcome returns the outcome of a TCP connection, whose protocol is unknown. The connection has failed if the
// client has sent bytes and received none. The exception is protocols such as syslog, whose servers never answer, and
// only close the connection after the client has.
func (x *exchange) tcpOutcome() outcome {
	r, t := &x.rec, &x.tunnel
	neverAnswers := r.backend.slots.at(x.w.slot).count.bytesIn.Load() == 0
	switch {
	case r.out > 0:
		return outcomeServed
	case r.flags[0] == byServer:
		return outcomeBadGateway
	case r.in == 0:
		return outcomeNone
	case t.backendDone && !t.clientDone:
		return outcomeBadGateway
	case neverAnswers && (t.backendDone || !t.clientDone):
		return outcomeNone
	case x.waited() >= minPatience:
		return outcomeGaveUp
	}
	return outcomeNone
}

// countEnding adds an exchange that has ended to the Endings of its pool and its backend.
func (x *exchange) countEnding() {
	if x.pool == nil {
		return
	}
	x.countEndingIn(&x.pool.slots.at(x.w.slot).endings)
	if b := x.rec.backend; b != nil {
		x.countEndingIn(&b.slots.at(x.w.slot).count.endings)
	}
}

// countAttempt counts an attempt on b that is about to begin. A retry on the same backend increments b's counter
// repeated, and any other attempt its counter requests. A snapshot reports the sum of the two as Requests. Since an
// attempt changes only one of them, Requests minus Repeated never decreases between snapshots.
func (x *exchange) countAttempt(b *Backend) {
	pool, n := &x.pool.slots.at(x.w.slot).endings, &b.slots.at(x.w.slot).count
	switch last := x.rec.backend; {
	case last == nil, !x.isRetry() && !x.redialed:
		n.requests.Add(1)
	case last == b:
		pool.repeated.Add(1)
		n.endings.repeated.Add(1)
	default:
		pool.moved.Add(1)
		last.slots.at(x.w.slot).count.endings.moved.Add(1)
		n.requests.Add(1)
	}
}

func (x *exchange) countEndingIn(n *endingCounts) {
	r := &x.rec
	switch who, phase := r.flags[0], r.flags[1]; {
	case who == byClient:
		n.clientAborts.Add(1)
	case who != byServer && who != byServerTimeout:
	case phase == inConnect, phase == inQueue:
		n.notConnected.Add(1)
	case phase == inData:
		n.serverAborts.Add(1)
	}
	if r.status >= 500 && r.responseAt == 0 {
		n.ownErrors.Add(1)
	}
	if r.connectedAt != 0 {
		began := max(x.headDoneAt, r.startAt)
		n.observe(&Times{
			Queue:    r.firstAttemptAt - began,
			Connect:  r.connectedAt - r.firstAttemptAt,
			Response: r.responseAt - r.connectedAt,
			Total:    x.w.Now() - r.startAt,
		})
	}
}
