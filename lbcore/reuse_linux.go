package lbcore

import (
	"bytes"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"golang.org/x/sys/unix"
)

// This file decides when a backend connection may serve another client. In HTTP/1, only its position ties a response
// to its request. So bytes that one exchange leaves behind would become part of the next client's exchange.

// sharesConnections reports whether a connection to b may serve several clients. One that begins with a PROXY header
// may not, since the header names one client.
func (v *poolView) sharesConnections(b *Backend) bool {
	return v.cfg.SendProxy == 0 && !v.cfg.CloseAfterResponse && !b.sentSurplus.Load()
}

// needsOwnConnection reports whether the request must not share an HTTP/2 connection with other requests.
func (x *exchange) needsOwnConnection() bool { return x.connAuth || x.pool.cfg.CloseAfterResponse }

// mayLeaveBytes reports whether the exchange is of a kind after which apps often leave bytes on the connection. They
// send a body in response to HEAD, go on in the protocol that they have declined, or do not read the body of a request
// that they refuse or that should have none.
func (x *exchange) mayLeaveBytes() bool {
	bodyMayBeUnread := x.hasBody && (x.rec.status >= 300 || x.effect == onlyReads)
	return x.headOnly || len(x.upgrade) > 0 || bodyMayBeUnread
}

// endedCleanly reports whether the backend has got the whole request, and is willing to take another one.
func (x *exchange) endedCleanly() bool {
	return x.resp.KeepAlive && x.toBackend.done && !x.upstreamWriteClosed && !x.upstreamPending()
}

// mayReuse reports whether u may serve another request after this exchange.
func (x *exchange) mayReuse(u *upstream) bool {
	if u.owner != nil { // its client needs this very connection, also after a 401
		return true
	}
	return x.pool.sharesConnections(u.b) && !x.mayLeaveBytes()
}

// closeWithoutTimeWait closes a connection that has served its last request. The kernel frees its port as soon as the
// backend has acknowledged the end. A minute in TIME-WAIT would use up all ports at 500 such requests a second.
func (u *upstream) closeWithoutTimeWait() {
	if u.token != 0 && u.b.socket == "" {
		loop.SetInt(int(u.fd), unix.IPPROTO_TCP, unix.TCP_LINGER2, -1)
	}
	u.close()
}

// noteSurplus handles bytes that no request has asked for, on a connection that was to be reused. Two kinds are nobody's
// data: an empty line after a body, and the 408 with which some servers close an idle connection.
func (u *upstream) noteSurplus(data []byte) {
	_, status, _ := bytes.Cut(data, []byte(" "))
	timesOut := bytes.HasPrefix(data, []byte("HTTP/1.")) && bytes.HasPrefix(status, []byte("408"))
	if len(bytes.TrimSpace(data)) > 0 && !timesOut {
		u.b.stopSharing("it has sent bytes after the end of a response")
	}
}

// stopSharing makes each connection to b serve one request only.
func (b *Backend) stopSharing(cause string) {
	if b.pool.view.Load().sharesConnections(b) && !b.sentSurplus.Swap(true) {
		b.pool.proxy.log.Warn("connections to a backend are not reused any more", b.logAttrs("cause", cause)...)
		b.pool.proxy.notifyChange()
	}
}

// An app may also ignore the body of a request that it accepts. Its server then takes that body for the beginning of the
// next request, refuses that as malformed, and may quote it. A request that only reads is therefore sent again after
// such a refusal. If the new connection brings another status, the refusal was about the earlier body.

// droppedResponse is such a refusal. It is the zero value if the request has met none.
type droppedResponse struct {
	from   *Backend
	status int
}

// mayQuoteEarlierBody reports whether the response in x.resp may be such a refusal, and the request may be sent again.
func (x *exchange) mayQuoteEarlierBody() bool {
	refusesAsMalformed := (x.resp.Status == 400 || x.resp.Status == 501) && !x.resp.KeepAlive
	return refusesAsMalformed && x.up.carriedBody && x.up.owner == nil && x.repeatable() && x.interim == 0
}

// repeatOnNewConnection drops the response in x.resp, and sends the request to the same backend again.
func (x *exchange) repeatOnNewConnection() {
	u := x.up
	on := pickResult{b: u.b, reserved: u.reserved}
	u.reserved = false
	x.dropUpstream()
	x.savePartialHead(nil)
	x.dropped, x.gotResponseByte, x.resent = droppedResponse{u.b, x.resp.Status}, false, true
	x.leave(u.b, false)
	x.dispatchTo(on)
}

// compareWithDropped is called for the final response in x.resp.
func (x *exchange) compareWithDropped() {
	if x.dropped.from == x.up.b && x.dropped.status != x.resp.Status {
		x.up.b.stopSharing("it has taken the body of a request for the next request")
	}
}
