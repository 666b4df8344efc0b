package lbcore

// countEnding adds an exchange that has ended to the Endings of its pool and its backends.
func (x *exchange) countEnding() {
	if x.pool == nil {
		return
	}
	r, pool := &x.rec, &x.pool.slots[x.w.slot].endings
	repeated := r.retries
	for _, b := range x.tried {
		if b != r.backend && repeated > 0 {
			repeated--
			pool.moved.Add(1)
			b.slots[x.w.slot].count.endings.moved.Add(1)
		}
	}
	x.countEndingIn(pool, repeated)
	if r.backend != nil {
		x.countEndingIn(&r.backend.slots[x.w.slot].count.endings, repeated)
	}
}

func (x *exchange) countEndingIn(n *endingCounts, repeated int) {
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
	if repeated > 0 {
		n.repeated.Add(uint64(repeated))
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
