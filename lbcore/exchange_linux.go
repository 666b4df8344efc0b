package lbcore

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// exchange is one request and its response, from the first byte of the request to the last byte of the response.
type exchange struct {
	w *worker
	c *client

	// These fields survive from one request on the connection to the next. The buffer named in holds the bytes that
	// were read from the client but not used yet. The other fields are kept only to reuse their memory.
	in      []byte
	req     http1.Request
	resp    http1.Response
	upgrade []byte // the protocols in the request's Upgrade header

	corsChanges *http1.Fields // the CORS changes to the response's headers; valid if cors.policy is set

	loadKey [maxPathKey]byte // the request's host and path: see loadState

	poolSettings poolView // see releaseBackends

	requestState
}

// requestState is the part of an exchange that is cleared after each request. Its fields are grouped by direction.
type requestState struct {
	view          *frontendView // see releaseRouting
	targetPool    *Pool         // the pool that is to serve the request; nil if there is none
	responseEdits *http1.Fields // headers to set on the final response
	rule          *matchedRule  // the rule that the request matches; nil if it matches none

	filters    filterChain
	nextFilter int    // index in filters.request
	suspended  uint64 // the id of the ticket with which a filter has suspended the request; 0: not suspended
	headLen    int    // the length of the head in exchange.in, while the request is suspended
	target     []byte // the rewritten request target; empty: the backend gets the client's target
	filterState

	// From the client.
	pipelined  bool          // exchange.in holds the beginning of the next request
	raw        bool          // not HTTP: the connection becomes a tunnel (ModeTCP)
	headDoneAt time.Duration // when the request's head was complete; 0 if the head was refused
	// source is the client's address. Behind a trusted proxy, it is the address that the proxy has named. It is the
	// zero value if no limit needs it.
	source netip.Addr

	// Facts about the request that are still needed when its head's bytes are gone.
	method                   [8]byte // padded with zeros, or cut
	effect                   effect
	headOnly, wantsKeepAlive bool
	schemeNamed, namedHTTPS  bool // whether a trusted proxy has named the scheme, and whether it named https
	minor                    int
	hostName                 string // see serverName
	hostKey                  hostKey

	// To the backend. While replayable is true, toBackend.out still holds all of the request that was read so far, so a
	// retry can send it again.
	toBackend  relay
	replayable bool
	hasBody    bool
	trailers   bool // the request's trailers are passed on
	grpc       bool // a gRPC call: both sides may send at any time

	vouchedToPool reservedHeaders // from vouchedHeaders.byPool; set only if trailers is true

	attempt
	retryState
	queueEntry   *queueEntry // nil unless the request waits in the pool's queue, or has passed through it
	pause        *retryPause // nil unless the request is waiting for its next retry
	signInPaused bool        // the request has waited for a sign-in service that restarts or is slow
	hedgedConn   *upstream   // the earlier of two racing connection attempts: see hedge
	redialed     bool        // the request must not get a kept connection again: see redial
	connAuth     bool        // the request authenticates the connection (NTLM, Negotiate): see upstream.makePrivate

	// From the backend.
	partialHead     []byte // the bytes so far of a response head that is still incomplete
	interim         int    // 1xx responses so far
	gotResponseByte bool   // the backend has sent at least one byte of a response
	responseStarted bool   // the head of the final response was passed on

	// To the client.
	toClient          relay
	keepAlive         bool          // the client's connection stays open after this response
	clientRate        rateMeter     // how far the client lags behind the minimum rate
	delivery          delivery      // what the client has acknowledged while the exchange waits for it
	lastActivity      time.Duration // when the client last sent or received bytes
	halfCloseDeadline time.Duration // when to stop waiting for a response, if the client has closed its sending side
	leftInQueue       bool          // the client had closed its side while the request was queued

	tunnel tunnel
	rec    logRecord
	load   loadState
}

// reset forgets everything except the bytes of the next request.
func (x *exchange) reset() {
	x.dropHedgedConn()
	x.leaveQueue()
	x.endPause()
	x.leavePendingLoads()
	if x.tunnel.open {
		x.countTunnelEnd()
	}
	if len(x.partialHead) > 0 {
		x.resp.Reset()
	}
	x.toBackend.reset(x.w)
	x.toClient.reset(x.w)
	x.w.put(x.partialHead)
	x.w.put(x.rec.text)
	x.upgrade = x.upgrade[:0]
	if x.pool == &x.poolSettings {
		x.poolSettings = poolView{}
	}
	clear(x.matches)
	matches := x.matches[:0]
	x.requestState = requestState{}
	x.matches = matches
}

// pump moves as many bytes as possible, in both directions. It reports whether there may be more to do.
func (x *exchange) pump() bool {
	if x.raw {
		return x.pumpRaw()
	}
	waits := x.clientPending()
	switch {
	case waits && x.flush():
		return true
	case waits && (x.toClient.done || x.c.via.stream == nil):
		return false
	case x.toClient.done:
		x.end()
		return true
	}
	// With HTTP/2, a client that does not read its response may still send its request: gRPC streams both ways.
	more := false
	if u := x.up; u != nil && !u.connecting {
		if x.upstreamPending() {
			more = x.flushRequest()
		} else if !x.toBackend.done && x.c.readable && !x.upstreamWriteClosed {
			more = x.readBody()
		}
	}
	if u := x.up; u != nil && u.readable && !u.connecting && !waits {
		more = x.readResponse() || more
	}
	return more
}

// acknowledge sends TCP acknowledgements at once, so that a peer without TCP_NODELAY does not hold back the rest of its
// message. For an HTTP/2 stream, its connection takes care of that.
func (x *exchange) acknowledge() {
	if c := x.c; !x.toBackend.done && c.via.stream == nil {
		x.w.Acknowledge(int(c.fd))
	}
	if u := x.up; u != nil && !x.toClient.done && !u.connecting && u.stream == nil {
		x.w.Acknowledge(int(u.fd))
	}
}

// clientPending reports whether bytes wait to be written to the client.
func (x *exchange) clientPending() bool {
	return x.toClient.pending() || x.c.tlsPending()
}

// upstreamPending reports whether bytes wait to be written to the backend.
func (x *exchange) upstreamPending() bool {
	return x.toBackend.pending() || x.up.tlsPending()
}

// flush writes pending bytes to the client.
func (x *exchange) flush() bool {
	if !x.c.writable {
		return false
	}
	if x.c.tlsPending() {
		return x.c.flushTLS()
	}
	if len(x.toClient.out) == x.toClient.written {
		x.toClient.pipe = x.c.drainPipe(x.toClient.pipe)
		return x.toClient.pipe == nil
	}
	return x.toClient.advance(x.w, x.c.write(x.toClient.unwritten(), x.toClient.done && !x.keepAlive))
}

// arm sets the timers for whatever the exchange waits for now. It also acknowledges the bytes received so far.
func (x *exchange) arm() {
	x.acknowledge()
	c, u, now := x.c, x.up, x.w.Now()
	open := x.grpc && !x.toBackend.done // in an open gRPC call, either side may send next
	forClient := x.clientPending() || !open && x.waitsForRequestBody()
	timeout, minRate := x.clientLimits()
	x.clientRate.advance(now, forClient, minRate)
	switch {
	case forClient:
		x.w.Wheel.Set(&c.timer, c, min(now+timeout-x.clientRate.lag, x.delivery.nextCheck(now, timeout)))
	case c.eof && !x.responseStarted:
		x.armHalfClose()
	case c.unregistered():
		x.w.Wheel.Set(&c.timer, c, now+registerAfter)
	default:
		x.w.Wheel.Stop(&c.timer)
	}
	switch {
	case u == nil || u.connecting:
	case forClient:
		u.lastActivity = now
		x.w.Wheel.Stop(&u.timer)
	case open:
		x.w.Wheel.Set(&u.timer, u, u.lastActivity+max(x.view.cfg.Timeouts.Tunnel, x.ownClientTimeout))
	default:
		at := u.lastActivity + x.serverTimeout()
		if x.silenceCheckAt != 0 && !x.gotResponseByte {
			at = min(at, x.silenceCheckAt)
		}
		x.w.Wheel.Set(&u.timer, u, at)
	}
}

// waitsForRequestBody reports whether the backend is ready for more of the request's body, which the client has yet
// to send.
func (x *exchange) waitsForRequestBody() bool {
	connected := x.up != nil && !x.up.connecting
	return connected && !x.toBackend.done && !x.upstreamWriteClosed && !x.upstreamPending()
}

// armHalfClose bounds the wait of a client that has closed its sending side, and may have left.
func (x *exchange) armHalfClose() {
	if x.halfCloseDeadline == 0 {
		x.halfCloseDeadline = x.w.Now() + x.view.cfg.Timeouts.HalfClose
		x.reportLeaving()
	}
	x.leftInQueue = x.leftInQueue || x.queued()
	if x.leftInQueue && x.outlivesClient() {
		// The request must reach an app, and the app must not take it for cancelled.
		x.w.Wheel.Stop(&x.c.timer)
	} else {
		x.w.Wheel.Set(&x.c.timer, x.c, x.halfCloseDeadline)
	}
}

// clientTimeout is called when the client may have taken too long.
func (x *exchange) clientTimeout() {
	if x.clientKeepsUp() {
		return
	}
	x.delivery = delivery{}
	x.clientRate = rateMeter{} // restart the timeout, so that the client has time to receive our response
	if s := x.c.via.stream; s != nil && s.starvedByOthers(x.clientLimits()) {
		return
	}
	if x.clientPending() || x.responseStarted || x.c.eof {
		x.rec.setTermination(byClientTimeout, x.logPhase(), "client_timeout")
		x.c.resetAtClose() // otherwise the kernel would keep the unread response in memory
		x.c.abort()
		return
	}
	x.c.count().headerTime.Add(1)
	x.rec.setTermination(byClientTimeout, inData, "client_timeout")
	x.fail(408)
}

// mayKeepAlive reports whether the client's connection may stay open after this response. Even if the proxy wants to
// close the connection, it stays open while pipelined requests are waiting: after "Connection: close" they would be
// lost (RFC 9112, 9.6).
func (x *exchange) mayKeepAlive() bool {
	c := x.c
	if !x.wantsKeepAlive || !c.mustReconnect() {
		return x.wantsKeepAlive
	}
	return x.pipelined || x.toBackend.done && c.readable && x.hasPipelined()
}

// fail gives the request up. If no response has begun, it sends an error. Otherwise it cuts the connection.
func (x *exchange) fail(status int) {
	x.dropUpstream()
	if x.responseStarted {
		x.c.count().cut.Add(1)
		switch c := x.c; {
		case !c.hasSocket():
			c.close()
		case x.toClient.framing == http1.UntilClose: // only a reset tells that the response is not whole
			c.resetAfterDelivery(c.timeouts().Client)
		default:
			c.closeAfterDelivery(c.timeouts().Client)
		}
		return
	}
	x.sendError(status)
}

// countLatency adds the duration of a request that has ended normally to the frontend's histogram.
func (x *exchange) countLatency() {
	if x.headDoneAt != 0 {
		x.c.count().latency.observe(x.w.Now() - x.headDoneAt)
		x.countRuleLatency(x.w.Now() - x.headDoneAt)
	}
}

// end finishes the exchange, once the whole response has been written to the client's socket.
func (x *exchange) end() {
	c := x.c
	x.countLatency()
	x.log()
	unread, wait := !x.toBackend.done, phaseLinger
	if unread && x.headDoneAt != 0 {
		wait = phaseUpload
	}
	if u := x.up; u != nil {
		clean := x.endedCleanly()
		x.up = nil
		u.release(clean)
	}
	keep, next := x.keepAlive && x.toBackend.done, x.pipelined
	mayBeSending := x.wantsKeepAlive // the client may be sending its next request already
	x.reset()
	switch {
	case !keep:
		c.finish(unread || next || mayBeSending, wait)
	case next:
		x.pipelined = true
		c.next()
	default:
		c.w.freeExchange(x)
		c.x = nil
		c.next()
	}
}
