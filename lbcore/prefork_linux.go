package lbcore

import "time"

// Some servers, such as Apache's prefork, give each connection a worker for as long as it is open. If our kept-alive
// connections hold all workers, a new connection waits in the server's listen queue. So for each new connection whose
// answer is overdue, the proxy closes one kept-alive connection: an idle one, or else the next one that becomes idle.
// If the server was only slow, that costs one handshake.

// observeResponseTime updates the moving average of the backend's response time. The first request on a connection has
// less weight, since it may have waited for a worker.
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

// awaitWorker handles the first request on a connection when the backend's host has acknowledged it, but no response
// has come. Once the response is overdue, awaitWorker frees one of the server's workers.
func (x *exchange) awaitWorker() {
	x.up.b.reportWaiting()
	due := x.rec.connectedAt + x.up.slot().responseTime*3/2
	if x.w.Now() < due {
		x.silenceCheckAt = due
		return
	}
	x.w.engine.freeWorker(x.up.b)
}

// freeWorker asks the loops to close one kept-alive connection to b, which frees a worker of that server. Any goroutine
// may call it.
func (e *engine) freeWorker(b *Backend) {
	if b.workersWanted.Load() > b.inFlight() {
		// Only the requests in flight and one check can be waiting, and a worker is being freed for each.
		return
	}
	b.workersWanted.Add(1)
	for _, w := range e.workers {
		slot := b.slots[w.slot].Load()
		if slot == nil || slot.count.conns.Load() <= slot.count.current.Load() {
			continue
		}
		w.Post(func() {
			if u := slot.conns.idle.first; u != nil && b.takeWorkerWanted() {
				u.close()
			}
		})
	}
}

// takeWorkerWanted reports whether freeWorker still wants a connection to b closed, and if so decrements
// b.workersWanted. After a true result, the caller must close its connection to b.
func (b *Backend) takeWorkerWanted() bool {
	for n := b.workersWanted.Load(); n > 0; n = b.workersWanted.Load() {
		if b.workersWanted.CompareAndSwap(n, n-1) {
			return true
		}
	}
	return false
}

// exceedsFoundLimit reports whether b has requests in its listen queue, and may get no other for now. A kept connection
// would then only hold a worker.
func (b *Backend) exceedsFoundLimit() bool { return b.found.limit.Load() > 0 && !b.hasRoom() }
