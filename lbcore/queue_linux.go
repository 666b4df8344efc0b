package lbcore

import "github.com/tandem-lb/tandem/lbcore/internal/loop"

// queueEntry is a request that waits in its pool's queue, as its own loop sees it.
type queueEntry struct {
	waiter
	x     *exchange // nil once the request has stopped waiting
	timer loop.Timer
}

// enqueue queues the request until a backend has room. If the queue is full, the client gets a 503.
func (x *exchange) enqueue() {
	p := x.pool.pool
	n := &p.slots[x.w.slot]
	e := &queueEntry{x: x}
	e.want, e.arrived, e.proceed = x.pickRequest, max(x.headDoneAt, x.rec.startAt), e.admitted
	if !p.queue.join(&e.waiter, *x.pool.cfg.Queue) {
		n.queueFull.Add(1)
		x.c.count().queueFull.Add(1)
		x.rec.setTermination(byServer, inQueue, "queue_full")
		x.sendError(503)
		return
	}
	n.queued.Add(1)
	x.queued = e
	x.w.Wheel.Set(&e.timer, e, x.w.Now()+x.pool.cfg.QueueTimeout)
	x.w.engine.wakeQueue(p) // a backend may have got room since this request found all of them full
}

// leaveQueue is called whenever the request stops waiting, for any reason.
func (x *exchange) leaveQueue() {
	if e := x.queued; e != nil {
		x.pool.pool.queue.leave(&e.waiter)
		x.w.Wheel.Stop(&e.timer)
		x.queued, e.x = nil, nil
	}
}

// admitted sends the request to the backend that queue.admit has picked.
func (e *queueEntry) admitted() {
	x := e.x
	if x == nil { // it has ended since
		e.got.unreserve()
		return
	}
	c := x.c
	x.leaveQueue()
	x.pool = x.pool.pool.view.Load()
	x.redispatch(e.got)
	c.run()
}

// Expired implements loop.Expirer.
func (e *queueEntry) Expired() {
	x, c := e.x, e.x.c
	x.leaveQueue()
	x.pool.slots[x.w.slot].queueTimeout.Add(1)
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
		for _, admitted := range p.queue.admit(p, w.slot, &w.scratch) {
			if own := e.workers[admitted.want.slot]; own == w {
				admitted.proceed()
			} else {
				own.Post(admitted.proceed)
			}
		}
	})
}
