package lbcore

import (
	"bytes"
	"errors"
	"regexp"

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

// closeWithoutTimeWait closes a connection that has served its last request. The backend gets all bytes and an
// orderly end. Once it has acknowledged that, the kernel sends a reset and frees the port. A minute in TIME-WAIT would
// use up all ports at 500 such requests a second.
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

// quotesEarlierBody reports whether the response in x.resp reveals the body of the connection's previous request. An app
// may accept a request without reading its body. A simple server, such as Python's, then takes that body for the
// beginning of the next request. It refuses that as malformed, with a reason phrase such as
//
//	Unsupported method ('password=secretGET')
//
// in which our method is not the first thing that is quoted.
func (x *exchange) quotesEarlierBody() bool {
	p := &x.resp
	if p.Status != 400 && p.Status != 501 || p.KeepAlive || !x.up.carriedBody {
		return false
	}
	quote := quotedInReason.FindSubmatch(p.Reason)
	return quote != nil && bytes.LastIndex(quote[1], bytes.TrimRight(x.method[:], "\x00")) > 0
}

var quotedInReason = regexp.MustCompile(`\(['"](.*)['"]\)$`)

var errUnreadBody = errors.New("it has taken the body of a request for the next request")

// withholdResponse drops a response that quotes an earlier body. A request that only reads is sent again.
func (x *exchange) withholdResponse() {
	x.up.b.stopSharing(errUnreadBody.Error())
	if !x.repeatable() {
		x.failed(malformed, errUnreadBody)
		return
	}
	x.savePartialHead(nil)
	x.gotResponseByte, x.resent = false, true
	x.redial()
}

// redial sends the request to the same backend again, on a new connection. That does not count as a retry.
func (x *exchange) redial() {
	u := x.up
	on := pickResult{b: u.b, reserved: u.reserved}
	u.reserved = false
	x.dropUpstream()
	x.redialed = true
	x.startAttempt(on)
}
