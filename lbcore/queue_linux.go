package lbcore

import (
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"github.com/tandem-lb/tandem/lbcore/internal/overload"
)

// queueEntry is a request that waits in its pool's queue or has passed through it, as its own loop sees it.
type queueEntry struct {
	waiter
	x     *exchange // nil once the request has stopped waiting
	timer loop.Timer
}

// queued reports whether the request waits in its pool's queue.
func (x *exchange) queued() bool { return x.queueEntry != nil && x.queueEntry.x != nil }

// enqueue queues the request until a backend has room. If the queue is full, the client gets a 503.
func (x *exchange) enqueue() {
	x.leaveQueue() // a retry may have passed through it before
	p, only := x.pool.pool, x.pool.restrictionOf(x.pickRequest)
	e := &queueEntry{x: x}
	e.want, e.host, e.arrived, e.proceed = x.pickRequest, x.hostKey, max(x.headDoneAt, x.rec.startAt), e.decided
	e.writes = !x.repeatable()
	limit, timeout := *x.pool.cfg.Queue, x.pool.cfg.QueueTimeout
	if e.spared = x.pool.holdsByFoundLimit(only); e.spared {
		// Those settings are meant for MaxConn. The request must not fail where the app's listen queue would have kept it.
		limit, timeout = MaxQueue, max(timeout, x.serverTimeout())
	}
	switch refused := p.queue.join(&e.waiter, only, limit, x.w.Now()); refused {
	case &e.waiter:
		x.refuseAsFull()
		return
	case nil:
	default:
		x.w.engine.workers[refused.want.slot].Post(refused.proceed)
	}
	p.slots.at(x.w.slot).queued.Add(1)
	x.queueEntry = e
	x.w.Wheel.Set(&e.timer, e, x.w.Now()+timeout)
	x.w.engine.wakeQueue(p) // a backend may have got room since this request found all of them full
}

// holdsByFoundLimit reports whether a request that queues now does so because of a limit that the proxy has found.
func (v *poolView) holdsByFoundLimit(only restriction) bool {
	configured := only.awaits != nil && only.awaits.maxConn() > 0
	return v.pool.foundLimits.Load() > 0 && len(v.avail) > 0 && !configured
}

// leaveQueue makes the queue forget the request, whether it still waits or not.
func (x *exchange) leaveQueue() {
	if e := x.queueEntry; e != nil {
		e.stopWaiting()
		x.pool.pool.queue.leave(&e.waiter, x.w.Now())
		x.queueEntry = nil
	}
}

func (e *queueEntry) stopWaiting() {
	if e.x != nil {
		e.x.w.Wheel.Stop(&e.timer)
		e.x = nil
	}
}

// reportLeaving tells the queue that the client has left or closed its side, if the request has had to queue.
func (x *exchange) reportLeaving() {
	if x.queueEntry == nil || x.responseStarted || x.raw {
		return
	}
	// Browsers cancel many reads early. Writes count sooner, since they stay in the queue and can jam it.
	patience := x.waited()
	if !gaveUp(patience) || patience < minPatience && !x.outlivesClient() {
		patience = 0
	}
	if x.pool.pool.queue.clientLeft(&x.queueEntry.waiter, patience, x.w.Now()) && x.repeatable() {
		x.leaveQueue() // nobody wants the response, so the request only waits for its timeout
	}
}

// decided carries out the queue's verdict.
func (e *queueEntry) decided() {
	x := e.x
	if x == nil { // it has ended since
		e.got.unreserve()
		return
	}
	c := x.c
	e.stopWaiting()
	switch e.verdict {
	case admitted:
		x.pool = x.pool.pool.view.Load()
		x.redispatch(e.got)
	case queueFull:
		x.refuseAsFull()
	case shed:
		x.refuseAsLate()
	}
	c.run()
}

func (x *exchange) refuseAsFull() {
	x.pool.slots.at(x.w.slot).queueFull.Add(1)
	x.c.count().queueFull.Add(1)
	x.rec.setTermination(byServer, inQueue, "queue_full")
	x.sendError(503)
}

func (x *exchange) refuseAsLate() {
	x.pool.slots.at(x.w.slot).shed.Add(1)
	x.c.count().shed.Add(1)
	x.rec.setTermination(byServerTimeout, inQueue, "overload")
	page := x.errorPage(503)
	page.RetryAfter = int(overload.Window / time.Second)
	x.reply(page)
	x.sendLocalReply()
}

// Expired implements loop.Expirer.
func (e *queueEntry) Expired() {
	x, c := e.x, e.x.c
	x.leaveQueue()
	x.pool.slots.at(x.w.slot).queueTimeout.Add(1)
	c.count().queueTimeout.Add(1)
	x.rec.setTermination(byServerTimeout, inQueue, "queue_timeout")
	x.sendError(503)
	c.run()
}

// wakeQueue lets the queued requests of p go on, as far as there is room. Any goroutine may call it, AFTER a backend has
// gained room. A request joins the queue BEFORE it calls wakeQueue itself, so no wake-up is lost.
func (e *engine) wakeQueue(p *Pool) {
	slot, ok := p.queue.wake()
	if !ok {
		return
	}
	w := e.workers[slot]
	w.Post(func() {
		for _, decided := range p.queue.admit(p.view.Load(), w.Now(), w.slot, &w.scratch) {
			if own := e.workers[decided.want.slot]; own == w {
				decided.proceed()
			} else {
				own.Post(decided.proceed)
			}
		}
	})
}
