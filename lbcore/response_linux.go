package lbcore

import (
	"errors"
	"syscall"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// errorPage returns the local reply with this status. Its body is the pool's error page, or else the frontend's, or
// else a line of text.
func (x *exchange) errorPage(status int) http1.LocalReply {
	page := x.view.cfg.ErrorPages[status]
	if x.pool != nil {
		if own, has := x.pool.cfg.ErrorPages[status]; has {
			page = own
		}
	}
	return http1.LocalReply{Status: status, Type: page.Type, Body: page.Body, NoStore: true}
}

// sendError sends the error page for a status.
func (x *exchange) sendError(status int) {
	x.reply(x.errorPage(status))
	x.sendLocalReply()
}

// sendFilterReply sends the response that a filter has made. in has the bytes that came after the request's head. Any
// part of the request's body in it is dropped. x.req must not be used afterwards.
func (x *exchange) sendFilterReply(in []byte) {
	x.prepareEarlyCORS()
	_, rest, err := x.toBackend.frame(x.w.wbuf[:0], in, false)
	x.savePipelined(rest)
	if err != nil {
		x.countInvalid(err)
		x.reply(x.errorPage(err.Status))
	}
	x.sendLocalReply()
}

// sendLocalReply sends the response that was last passed to reply.
func (x *exchange) sendLocalReply() {
	a := &x.w.localReply
	x.dropHedgedConn()
	x.suspended = 0
	if x.raw {
		x.refuseRaw()
		return
	}
	// A local reply never announces keep-alive, so an HTTP/1.0 connection must be closed after it.
	x.keepAlive = x.minor > 0 && x.toBackend.done && x.mayKeepAlive()
	x.responseStarted, x.toClient.done = true, true
	x.rec.status = a.Status
	x.rec.setTermination(byLocalReply, inRequest, "") // unless another reason was recorded before
	x.c.count().responses[a.Status/100].Add(1)
	x.matchLocalReply(a)
	a.CloseConn, a.HeadOnly, a.Set = !x.keepAlive, x.headOnly, x.responseChanges(nil)
	out := append(x.w.get(len(a.Location)+len(a.Challenge)+len(a.Body)+a.Set.Len()+smallBuffer), x.toClient.unwritten()...)
	x.toClient.free(x.w)
	x.toClient.out = appendLocalReply(out, a)
}

// appendLocalReply appends the response a to dst. An error without a configured page gets a line of text as its body.
func appendLocalReply(dst []byte, a *http1.LocalReply) []byte {
	if a.NoStore && a.Body == nil {
		return http1.AppendError(dst, a)
	}
	return http1.AppendLocalReply(dst, a)
}

// maxInterim is the greatest number of 1xx responses to one request. Each of them gives the backend more time, so
// without a bound a request could last for ever.
const maxInterim = 100

var (
	errManyInterim = errors.New("too many interim responses")
	errEarlySwitch = errors.New("switched protocols before it had the whole request")
)

// readResponse reads from the backend, and passes on the response. It is called only when nothing waits for the
// client, so that a slow client stops the backend. It reports whether there may be more to do.
func (x *exchange) readResponse() bool {
	limit := x.downloadLimit()
	if more, ok := x.spliceResponse(limit); ok {
		return more
	}
	u := x.up
	if !x.responseStarted || x.toClient.filter != nil {
		limit = min(limit, firstRead)
	}
	if s := x.c.via.stream; s != nil {
		limit = min(limit, s.readLimit())
	}
	buf := x.w.readBuffer(limit)
	if len(x.partialHead) > 0 {
		x.partialHead = x.w.grow(x.partialHead, smallBuffer/4)
		buf = x.partialHead[len(x.partialHead):cap(x.partialHead)]
	}
	last := u.lastActivity
	n, ok, errno := u.read(buf)
	switch {
	case !ok:
		if x.toClient.filter != nil { // the backend has sent nothing more for now
			x.deliver(http1.AppendChunk(x.w.wbuf[:0], x.toClient.transform(nil, false, true)))
		}
		return false
	case n == 0:
		x.upstreamClosed(errno)
		return true
	case len(x.partialHead) > 0:
		u.lastActivity = last // further parts of a head do not restart the timeout
	}
	x.gotResponseByte = true
	data := buf[:n]
	if len(x.partialHead) > 0 {
		x.partialHead = x.partialHead[:len(x.partialHead)+n]
		data = x.partialHead
	}
	x.forwardResponse(data)
	return true
}

// forwardResponse parses bytes from the backend, and sends them to the client. It uses all of data: what the client does
// not take is kept in x.toClient.out.
func (x *exchange) forwardResponse(data []byte) {
	out := x.w.wbuf[:0]
	for !x.responseStarted {
		n, err := x.resp.Parse(data, &x.view.limits, http1.RequestInfo{Head: x.headOnly, Upgrade: x.upgrade})
		if err != nil {
			x.deliver(out)
			x.failed(malformed, explained{err, "it has " + x.resp.Explain(err)})
			return
		}
		if n == 0 {
			x.savePartialHead(data)
			x.deliver(out)
			return
		}
		if err := x.checkResponse(); err != nil {
			x.deliver(out)
			x.failed(malformed, err)
			return
		}
		if x.quotesEarlierBody() {
			x.deliver(out)
			x.withholdResponse()
			return
		}
		x.toClient.live = x.treatsAsLive()
		out = x.forwardResponseHead(out)
		data = data[n:]
	}
	if x.resp.Upgrade != nil {
		x.deliver(append(out, data...))
		x.w.put(x.partialHead)
		x.partialHead = nil
		x.openTunnel()
		return
	}
	out, data, err := x.toClient.frame(out, data, x.up.readable)
	if len(data) > 0 {
		if x.toClient.done && x.endedCleanly() && x.mayReuse(x.up) {
			x.up.noteSurplus(data)
		}
		x.up.noReuse = true
	}
	if !x.toClient.done {
		x.releaseBackends()
	}
	if s := x.c.via.stream; s != nil {
		x.toClient.passEnd(s.s)
	}
	x.deliver(out) // out may point into x.partialHead, so deliver it before that is freed
	x.w.put(x.partialHead)
	x.partialHead = nil
	if err != nil {
		x.failed(malformed, err)
	}
}

// checkResponse returns why the response in x.resp cannot be passed on, although it is well-formed.
func (x *exchange) checkResponse() error {
	switch {
	case x.resp.Interim():
		if x.interim++; x.interim > maxInterim {
			return errManyInterim
		}
	case x.resp.Upgrade != nil && (!x.toBackend.done || x.upstreamPending()):
		return errEarlySwitch
	}
	return nil
}

// savePartialHead stores an incomplete head in x.partialHead. If x.partialHead is not empty, data must be a part of it.
func (x *exchange) savePartialHead(data []byte) {
	switch {
	case len(data) == 0: // the next head has not begun yet
		x.w.put(x.partialHead)
		x.partialHead = nil
	case len(x.partialHead) > 0:
		x.partialHead = x.partialHead[:copy(x.partialHead, data)]
	default:
		x.partialHead = append(x.w.get(len(data)+smallBuffer/4), data...)
	}
}

// forwardResponseHead appends the head in x.resp to out, in the form for the client. If it is the final one, the body is
// next.
func (x *exchange) forwardResponseHead(out []byte) []byte {
	p := &x.resp
	final := !p.Interim()
	x.keepAlive = x.mayKeepAlive()
	if final && !x.toBackend.done {
		x.keepAlive = false // the rest of the request would have to be read and dropped
	}
	r := http1.ResponseOptions{Minor: x.minor, KeepAlive: x.keepAlive, Date: x.w.httpDate(), Trailers: true, Stream: x.betweenStreams()}
	body := p.Body
	if final {
		r.Lines = x.filterResponse()
		r.Set = x.responseChanges(p)
		if p.ConnAuth() {
			x.up.makePrivate(x.c.conn())
		}
	}
	framing := r.Framing(p)
	// If the client left while its request was queued, any byte sent to it provokes a reset, which aborts the request.
	// So the first interim response, such as "100 Continue", is not sent to such a client. Later ones are, so that the
	// reset stops an app that would report its progress for ever.
	if final || !x.leftInQueue || x.interim > 1 {
		out = http1.AppendResponse(out, p, &r)
	}
	class := min(p.Status/100, 5)
	x.c.count().responses[class].Add(1)
	x.up.count().responses[class].Add(1)
	x.pool.slots.at(x.w.slot).responses[class].Add(1)
	if final {
		x.countResponseLoad(p.Status)
		x.responseStarted = true
		if !x.toBackend.pending() { // once a final response has begun, there is no retry, so the request can be freed
			x.replayable = false
			x.toBackend.free(x.w)
		}
		x.up.b.observeResponse(class, &x.pool.cfg.Outlier)
		x.rec.status, x.rec.responseAt = p.Status, x.w.Now()
		x.rec.eventStream = body.Kind != http1.Length && isEventStream(p)
		took := x.w.Now() - x.since
		x.up.observeResponseTime(took)
		x.up.count().latency.observe(took)
		x.pool.slots.at(x.w.slot).latency.observe(took)
		x.toClient.framing = framing.Kind
		x.toClient.body.Reset(body, 0, true)
		x.toClient.body.KeepTrailers()
		x.expectResponseTrailers(body)
		if framing.Kind == http1.UntilClose {
			x.keepAlive = false
			x.c.guard()
		}
	}
	return out
}

// deliver sends bytes to the client, and keeps those that the client does not take.
func (x *exchange) deliver(out []byte) {
	if len(out) == 0 {
		return
	}
	n := 0
	if x.c.writable {
		n = x.c.write(out, x.toClient.done && !x.keepAlive)
	}
	x.toClient.buffer(x.w, out[n:])
}

// upstreamClosed is called when the backend's connection has ended. errno is 0 if it ended in order.
func (x *exchange) upstreamClosed(errno syscall.Errno) {
	x.up.noReuse = true
	var err error = errno
	if errno == 0 {
		err = errEnded
	}
	switch {
	case !x.gotResponseByte:
		if errno == 0 && x.closedBeforeRequest() {
			x.requestSent = false
		}
		x.failed(connClosed, err)
	case !x.responseStarted:
		x.failed(malformed, err)
	case x.mayEndWithoutTrailers():
		x.endWithoutTrailers()
	case errno == 0 && x.toClient.body.EOF() == nil:
		x.toClient.done = true
		if x.toClient.framing == http1.Chunked {
			end := x.w.wbuf[:0]
			if x.toClient.filter != nil {
				end = http1.AppendChunk(end, x.toClient.transform(nil, true, true))
			}
			x.deliver(append(end, http1.LastChunk...))
		}
	default:
		x.failed(malformed, err)
	}
}
