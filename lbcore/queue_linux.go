package lbcore

import (
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// queue is one loop's requests that wait for a backend of a pool, in the order in which they came.
type queue struct {
	queueKey
	w           *worker
	first, last *exchange
	timer       loop.Timer // fires at the deadline of the first request
}

// queueKey names one of the two queues that a loop can have for a pool. The deferred queue holds the POSTs whose
// clients have given up. These requests are still sent, but after those in the normal queue. Otherwise the next clients
// would wait behind them and give up, too, and an app that was slow once would never catch up.
type queueKey struct {
	pool     *Pool
	deferred bool
}

// maxOvertakes is how many normal requests in a row may get a backend ahead of the deferred requests (see queueKey).
// Without this limit, a pool that is always busy would never get the deferred ones. The count restarts whenever a
// client gives up, since an overloaded pool needs all its capacity to catch up.
const maxOvertakes = 16

// maxOvertime is how much longer than QueueTimeout a deferred request may wait; see queue.deadline.
const maxOvertime = time.Minute

// queueEntry is a request's place in a queue.
type queueEntry struct {
	queue      *queue // nil: the request does not wait
	next, prev *exchange
	until      time.Duration
}

// enqueue queues the request until a backend has room. If the queue is full, the client gets a 503.
func (x *exchange) enqueue() {
	p := x.pool.pool
	n := &p.slots[x.w.slot]
	if !p.startWaiting(*x.pool.cfg.Queue) {
		n.queueFull.Add(1)
		x.c.count().queueFull.Add(1)
		x.rec.setTermination(byServer, inQueue, "queue_full")
		x.sendError(503)
		return
	}
	n.queued.Add(1)
	n.waiting.Add(1)
	x.joinQueue(queueKey{pool: p}, x.w.Now()+x.pool.cfg.QueueTimeout)
	p.wakeQueues() // a backend may have got room since this request found all of them full
}

// deferInQueue moves a queued request to the deferred queue if its client has given up. A PUT or DELETE keeps its
// place, since running it late could overwrite what its client has written since. If the deferred queue is full, every
// request keeps its place.
func (x *exchange) deferInQueue() {
	q, until := x.queued.queue, x.queued.until
	if q == nil || q.deferred || x.effect != anyEffect || !x.outlivesClient() || !gaveUp(x.closedAfter()) {
		return
	}
	if q.pool.deferred.Add(1) > int64(*x.pool.cfg.Queue) {
		q.pool.deferred.Add(-1)
		return
	}
	x.unlinkFromQueue()
	x.joinQueue(queueKey{q.pool, true}, until)
	q.pool.overtakes.Store(0)
	q.pool.wakeQueues() // x may have been the last normal request, in which case the deferred ones may go on
}

// joinQueue puts the request into a queue, with the deadline until. The normal queue is in order of arrival. The
// deferred queue is sorted by deadline, so a request goes before those that arrived later.
func (x *exchange) joinQueue(key queueKey, until time.Duration) {
	q := x.w.queues[key]
	if q == nil {
		q = &queue{queueKey: key, w: x.w}
		x.w.queues[key] = q
	}
	x.queued = queueEntry{queue: q, prev: q.last, until: until}
	for e := &x.queued; key.deferred && e.prev != nil && e.prev.queued.until > until; {
		e.prev, e.next = e.prev.queued.prev, e.prev
	}
	if prev := x.queued.prev; prev != nil {
		prev.queued.next = x
	} else {
		q.first = x
	}
	if next := x.queued.next; next != nil {
		next.queued.prev = x
	} else {
		q.last = x
	}
	x.w.Wheel.Set(&q.timer, q, q.deadline())
}

// leaveQueue is called whenever the request stops waiting, for any reason.
func (x *exchange) leaveQueue() {
	q := x.queued.queue
	if q == nil {
		return
	}
	x.unlinkFromQueue()
	q.pool.slots[q.w.slot].waiting.Add(-1)
	if q.deferred {
		q.pool.deferred.Add(-1)
	}
	q.pool.stopWaiting()
}

func (x *exchange) unlinkFromQueue() {
	q := x.queued.queue
	if prev := x.queued.prev; prev != nil {
		prev.queued.next = x.queued.next
	} else {
		q.first = x.queued.next
	}
	if next := x.queued.next; next != nil {
		next.queued.prev = x.queued.prev
	} else {
		q.last = x.queued.prev
	}
	x.queued = queueEntry{}
	if q.first == nil {
		q.w.Wheel.Stop(&q.timer)
		delete(q.w.queues, q.queueKey)
	}
}

// maxSkipped bounds how many queued requests one call of serve may skip. serve skips a request that is restricted to
// some backends, all of which are full. A sticky cookie or a strict hash restricts a request to one backend, and a
// retry is restricted to the backends that it has not tried.
const maxSkipped = 256

// serve sends waiting requests as long as there is room for them.
func (q *queue) serve() {
	passed := 0
	for x := q.first; x != nil && passed < maxSkipped && q.hasTurn(x); {
		next := x.queued.next
		x.pool = q.pool.view.Load()
		got := x.pool.pick(x.pickRequest)
		switch {
		case !got.full:
			x.leaveQueue()
			q.countTurn()
			c := x.c
			x.redispatch(got)
			c.run()
		case x.preferred == nil && len(x.tried) == 0 && !x.pool.cfg.Hash.Strict:
			return // all backends are full, so no other request can go on either
		default:
			passed++
		}
		x = next
	}
}

// hasTurn reports whether x, a request in this queue, may get a backend now. A normal request always may. A deferred
// request may in three cases: no normal request waits, maxOvertakes requests have gone ahead of the deferred ones, or
// deferred requests hold too many connections (see crowds).
func (q *queue) hasTurn(x *exchange) bool {
	return !q.deferred || q.pool.onlyDeferredWait() || q.pool.overtakes.Load() >= maxOvertakes || q.crowds(x.c)
}

// countTurn records that a request of this queue has got a backend, for use by hasTurn and deadline.
func (q *queue) countTurn() {
	q.pool.turnAt.Store(int64(q.w.Now()))
	if q.deferred {
		q.pool.overtakes.Store(0)
	} else if q.pool.deferred.Load() > 0 {
		q.pool.overtakes.Add(1)
	}
}

// deadline returns when the first request in the queue times out. A deferred request must not time out just because it
// has let others go first. So its QueueTimeout restarts whenever any queued request gets a backend, which adds at most
// maxOvertime in total. There is no such extension if the deferred queue is more than half full, or if connections are
// scarce (see crowds): deferred requests would then be in the way of the others.
func (q *queue) deadline() time.Duration {
	until, cfg := q.first.queued.until, q.first.pool.cfg
	if !q.deferred || q.pool.deferred.Load() > int64(*cfg.Queue/2) || q.crowds(q.first.c) {
		return until
	}
	return min(max(until, time.Duration(q.pool.turnAt.Load())+cfg.QueueTimeout), until+maxOvertime)
}

// crowds reports whether deferred requests, which keep their client connections open, are crowding out new clients. For
// each connection limit that applies to c, it checks whether they may hold more connections than are still free.
func (q *queue) crowds(c *client) bool {
	deferred, cfg, w := q.pool.deferred.Load(), &c.f.view.Load().cfg, c.w
	tight := func(open int64, limit int) bool { return limit > 0 && min(deferred, open) > int64(limit)-open }
	return tight(c.f.open(), cfg.MaxConn) || tight(w.total.Load(), w.maxConns) || tight(w.engine.open(), w.engine.maxConns) ||
		c.countedBits != 0 && tight(int64(c.f.conns.Open(c.countedKey())), cfg.Sources.MaxConn)
}

// Expired implements loop.Expirer.
func (q *queue) Expired() {
	for x := q.first; x != nil && q.deadline() <= q.w.Now(); x = q.first {
		c := x.c
		x.leaveQueue()
		q.pool.slots[q.w.slot].queueTimeout.Add(1)
		c.count().queueTimeout.Add(1)
		x.rec.setTermination(byServerTimeout, inQueue, "queue_timeout")
		x.sendError(503)
		c.run()
	}
	if q.first != nil {
		q.w.Wheel.Set(&q.timer, q, q.deadline())
	}
}

// wakeQueues makes each loop that has requests waiting for p serve its queues. It may be called from any goroutine.
func (e *engine) wakeQueues(p *Pool) {
	for _, w := range e.workers {
		if p.slots[w.slot].waiting.Load() > 0 && !w.wakePosted.Swap(true) {
			w.Post(w.serveQueues)
		}
	}
}

// serveWaiting lets queued requests go on. It runs on the loop, outside of any exchange.
func (w *worker) serveWaiting() {
	w.wakePosted.Store(false)
	for _, deferred := range []bool{true, false} { // deferred queues come first, but hasTurn usually holds them back
		for _, q := range w.queues {
			if q.deferred == deferred {
				q.serve()
			}
		}
	}
}
