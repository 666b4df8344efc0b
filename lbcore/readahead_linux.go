package lbcore

import (
	"cmp"

	"github.com/tandem-lb/tandem/lbcore/internal/budget"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// Before each read of a body or a tunnel, the relay asks budget.Pace how much it may read ahead of the receiver. This
// file sizes the buffers of the sender's and the receiver's sockets to match. An HTTP/2 stream has no socket of its
// own; its flow-control window does the same job.

// readAhead is the part of a relay that limits how far it reads ahead of its receiver.
type readAhead struct {
	pace budget.Pace
	// spool is extra room, in bytes, in the receive buffer of the backend's socket. It lets the app finish its response
	// although the client is slow. See budget.Budget.Spool.
	spool int

	live  bool // the data may be a live stream: a tunnel, or a response for which treatsAsLive is true
	burst budget.Burst
	lags  bool // the client has fallen behind, so the relay is in worker.lagging

	// The following fields record the state at the last call of readAhead.endTurn.
	moved   uint64
	waiting bool // data was waiting for the receiver
	busy    bool // the relay is counted in engine.busyRelays
}

// noSocket is the result of ownSocket for an HTTP/2 stream, which shares the socket of its connection, and for a
// subclient.
const noSocket = -1

func (c *client) ownSocket() int {
	if c.via.stream != nil {
		return noSocket
	}
	return int(c.fd)
}

func (u *upstream) ownSocket() int {
	if u.stream != nil {
		return noSocket
	}
	return int(u.fd)
}

// downloadLimit returns how much to read from the backend now.
func (x *exchange) downloadLimit() int {
	return x.toClient.readLimit(x.w, x.rec.out, x.up.ownSocket(), x.c.ownSocket())
}

// uploadLimit returns how much to read from the client now.
func (x *exchange) uploadLimit() int {
	return x.toBackend.readLimit(x.w, x.rec.in, x.c.ownSocket(), x.up.ownSocket())
}

func (r *relay) readLimit(w *worker, moved uint64, sender, receiver int) int {
	t := budget.Progress{Now: w.Now(), Moved: int64(moved), Waited: r.waiting, Share: w.engine.readAheadShare()}
	if r.pace.Due(t) {
		t.Rest = r.body.Rest()
		buffer, isTCP := loop.ReceiveBufferOf(sender)
		if window := r.pace.Update(t, buffer.RTT); isTCP {
			buffer.Fit(window, r.spool)
		}
		if receiver != noSocket {
			r.limitUnsent(w, receiver)
		}
	}
	return r.pace.Ahead(t.Share)
}

// limitUnsent limits how many unsent bytes the kernel may hold in the receiver's socket.
func (r *readAhead) limitUnsent(w *worker, receiver int) {
	limit := r.pace.Ahead(w.engine.readAheadShare())
	if r.lags {
		limit = max(limit, w.engine.lagRoom(r.live)-r.spool)
	}
	loop.LimitUnsent(receiver, limit)
}

// readBuffer returns the loop's buffer for a read of at most limit bytes.
func (w *worker) readBuffer(limit int) []byte { return w.rbuf[:min(limit, readSize)] }

// endTurn updates the read-ahead state of both directions. It is called when the exchange has to wait for an event.
func (x *exchange) endTurn() {
	x.toClient.endTurn(x.w, x.rec.out, x.clientPending())
	if x.up != nil {
		x.spoolResponse()
	}
	x.toBackend.endTurn(x.w, x.rec.in, x.up != nil && x.upstreamPending())
}

// treatsAsLive reports whether the response is handled as a live stream rather than a download. A live stream gets
// extra buffer space (readAhead.spool) only for bursts. Audio and video may be either kind. They count as live only if
// the client has a socket of its own, since the data can then wait in that socket instead.
func (x *exchange) treatsAsLive() bool {
	l := x.resp.Liveness()
	return l == http1.Live || l == http1.MayBeLive && x.c.ownSocket() != noSocket
}

// spoolResponse enlarges socket buffers for the part of the response that a slow client has not received yet, so that
// the app can finish sooner.
func (x *exchange) spoolResponse() {
	r, sender := &x.toClient, x.up.ownSocket()
	bursts := r.live && r.burst.Lasts(x.w.Now(), x.up.readable)
	if !r.waiting || !r.pace.Large() || r.done || sender == noSocket {
		return
	}
	switch {
	case bursts:
		r.growSpool(x.w, sender, budget.BurstRoom(loop.Buffered(sender)))
	case !r.live && r.spool == 0:
		r.growSpool(x.w, sender, cmp.Or(r.body.Rest(), budget.UnknownRest))
	}
	// Endless streams may have used up the memory for spools. A download that got no spool is then buffered in the
	// client's socket instead, but only near the end of its body. Doing so earlier would not free the app any sooner,
	// and would make the app wait longer between its writes.
	foundNoRoom := r.spool == 0 && r.body.Rest() <= budget.UnknownRest
	if client := x.c.ownSocket(); (r.live || foundNoRoom) && !r.lags && !r.hasWholeSpool(x.w) && client != noSocket {
		x.w.lagging.add(x.w, &r.readAhead, client)
		r.limitUnsent(x.w, client)
	}
}

// hasWholeSpool reports whether r.spool has reached its maximum. Such a relay gets no extra buffer in the client's
// socket, which leaves more of that memory (budget.Budget.LagRoom) to other relays.
func (r *readAhead) hasWholeSpool(w *worker) bool {
	b, _ := w.engine.spoolBudget()
	return int64(r.spool) >= b.LargestSpool()
}

// growSpool enlarges r.spool, and with it the receive buffer of the socket sender, if the memory budget allows. rest is
// how many more bytes are expected. Call it only while r.busy is true, since engine.spooled sums the spools of busy
// relays only.
func (r *readAhead) growSpool(w *worker, sender int, rest int64) {
	spool := w.engine.spool(rest, r.spool)
	if spool <= r.spool {
		return
	}
	w.engine.spooled.Add(int64(spool - r.spool))
	r.spool = spool
	if buffer, isTCP := loop.ReceiveBufferOf(sender); isTCP {
		buffer.Fit(0, spool)
		loop.OfferWindow(sender)
	}
}

// endTurn counts a relay as busy while it waits for its receiver or moves data in bulk. Only busy relays divide the
// memory for reading ahead, so quiet tunnels do not reduce the share of the others.
func (r *readAhead) endTurn(w *worker, moved uint64, waiting bool) {
	r.setBusy(w, waiting || r.pace.Large() && moved-r.moved >= budget.MinAhead)
	r.waiting, r.moved = waiting, moved
}

func (r *readAhead) setBusy(w *worker, busy bool) {
	switch {
	case busy && !r.busy:
		w.engine.busyRelays.Add(1)
		w.engine.spooled.Add(int64(r.spool))
	case !busy && r.busy:
		w.engine.busyRelays.Add(-1)
		w.engine.spooled.Add(-int64(r.spool))
	}
	r.busy = busy
}
