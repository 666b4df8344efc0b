package lbcore

import "time"

// Some servers, such as Apache's prefork, give each connection a worker for as long as it is open. A new connection then
// waits in their listen queue while our kept ones hold all workers. So for each new connection whose answer is overdue,
// one kept connection is closed: an idle one, or else the next one that becomes idle. If the server was only slow, that
// costs one handshake.

// observeResponseTime learns how long the backend usually takes. A first request counts little, since it may have waited
// for a worker.
func (u *upstream) observeResponseTime(took time.Duration) {
	switch s := u.slot(); {
	case s.responseTime == 0:
		s.responseTime = took
	case u.reused:
		s.responseTime += (took - s.responseTime) / 8
	default:
		s.responseTime += (took - s.responseTime) / 64
	}
}

// awaitWorker handles the first request on a connection, which is acknowledged but not answered.
func (x *exchange) awaitWorker() {
	due := x.rec.connectedAt + x.up.slot().responseTime*3/2
	if x.w.Now() < due {
		x.silenceCheckAt = due
		return
	}
	x.w.engine.freeWorker(x.up.b)
}

// freeWorker has one kept connection to b closed. Any goroutine may call it.
func (e *engine) freeWorker(b *Backend) {
	if b.workersWanted.Load() > b.inFlight() {
		return // no more than the requests and one check can be waiting
	}
	b.workersWanted.Add(1)
	for _, w := range e.workers {
		slot := &b.slots[w.slot]
		if slot.count.conns.Load() <= slot.count.current.Load() {
			continue
		}
		w.Post(func() {
			if u := slot.conns.idle.first; u != nil && b.takeWorkerWanted() {
				u.close()
			}
		})
	}
}

// takeWorkerWanted reports whether the caller should close its connection to b.
func (b *Backend) takeWorkerWanted() bool {
	for n := b.workersWanted.Load(); n > 0; n = b.workersWanted.Load() {
		if b.workersWanted.CompareAndSwap(n, n-1) {
			return true
		}
	}
	return false
}
