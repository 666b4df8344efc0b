package lbcore

// countEnding adds an exchange that has ended to the Endings of its pool and its backend.
func (x *exchange) countEnding() {
	if x.pool == nil {
		return
	}
	x.countEndingIn(&x.pool.slots[x.w.slot].endings)
	if b := x.rec.backend; b != nil {
		x.countEndingIn(&b.slots[x.w.slot].count.endings)
	}
}

// countAttempt counts an attempt on b that is about to begin. It adds to either requests or repeated, and a snapshot sums them.
// So the difference between its Requests and Repeated never falls.
func (x *exchange) countAttempt(b *Backend) {
	pool, n := &x.pool.slots[x.w.slot].endings, &b.slots[x.w.slot].count
	switch last := x.rec.backend; {
	case last == nil, !x.isRetry():
		n.requests.Add(1)
	case last == b:
		pool.repeated.Add(1)
		n.endings.repeated.Add(1)
	default:
		pool.moved.Add(1)
		last.slots[x.w.slot].count.endings.moved.Add(1)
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
