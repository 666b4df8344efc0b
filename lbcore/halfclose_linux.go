package lbcore

// A client that has closed its sending side may have left, so it waits only for Timeouts.HalfClose. But a request that
// outlivesClient stays in the queue for its turn, and its time begins when it is sent.

// armHalfClose bounds the wait of such a client.
func (x *exchange) armHalfClose() {
	c, timeout := x.c, x.view.cfg.Timeouts.HalfClose
	if x.halfCloseDeadline == 0 {
		x.halfCloseDeadline = x.w.Now() + timeout
	}
	x.leftInQueue = x.leftInQueue || x.queued.queue != nil
	switch {
	case !x.leftInQueue || !x.outlivesClient():
		x.w.Wheel.Set(&c.timer, c, x.halfCloseDeadline)
	case x.queued.queue != nil, x.closePassed: // the queue and the backend have their own timeouts
		x.w.Wheel.Stop(&c.timer)
	default:
		x.w.Wheel.Set(&c.timer, c, x.since+timeout)
	}
}

// passCloseOn tells the app that the client of a queued request has left, and reports whether it could. The request keeps
// its place until the app lets go. Otherwise the queue would send the next one while the app still works on this one.
func (x *exchange) passCloseOn() bool {
	u := x.up
	sent := u != nil && !u.connecting && x.toBackend.done && !x.upstreamPending()
	if !x.leftInQueue || !x.outlivesClient() || !sent || x.responseStarted || u.stream != nil {
		return false
	}
	x.closePassed, x.upstreamWriteClosed = u.closeWrite(), true
	return x.closePassed
}
