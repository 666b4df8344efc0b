package lbcore

import (
	"sync"
	"sync/atomic"
	"time"
)

// queue holds the requests that wait for a backend of a pool, oldest first. All loops share it, so that a write never
// overtakes an earlier one that waits on another loop.
type queue struct {
	length atomic.Int64 // changed only while mu is held

	mu          sync.Mutex
	first, last *waiter
	woken       bool // a loop has been asked to call admit, and has not done so yet
}

// waiter is a request's place in a queue.
type waiter struct {
	want    pickRequest
	arrived time.Duration // when the proxy got the request
	proceed func()        // called on the loop of want.slot, after admit has returned the waiter

	// The queue's mu guards these fields.
	next, prev *waiter
	linked     bool
	got        pickResult // the choice of admit
}

// join adds w, and returns false if the queue already holds limit requests. A request that was delayed elsewhere, such
// as a retry, goes before those that arrived later.
func (q *queue) join(w *waiter, limit int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.length.Load() >= int64(limit) {
		return false
	}
	q.length.Add(1)
	w.linked, w.prev = true, q.last
	for w.prev != nil && w.prev.arrived > w.arrived {
		w.prev, w.next = w.prev.prev, w.prev
	}
	q.link(w.prev, w)
	q.link(w, w.next)
	return true
}

// link makes two waiters neighbours. nil stands for an end of the queue.
func (q *queue) link(before, after *waiter) {
	if before != nil {
		before.next = after
	} else {
		q.first = after
	}
	if after != nil {
		after.prev = before
	} else {
		q.last = before
	}
}

// leave removes w, unless admit has done so.
func (q *queue) leave(w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.linked {
		q.remove(w)
	}
}

func (q *queue) remove(w *waiter) {
	q.link(w.prev, w.next)
	w.next, w.prev, w.linked = nil, nil, false
	q.length.Add(-1)
}

// wake returns the slot of the loop that is to call admit. ok is false if nobody waits, or if a loop has been asked
// already.
func (q *queue) wake() (slot int, ok bool) {
	if q.length.Load() == 0 {
		return 0, false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.woken || q.first == nil {
		return 0, false
	}
	q.woken = true
	return q.first.want.slot, true
}

// maxSkipped bounds, for each loop of the proxy, how many different restrictions one call of admit may skip.
const maxSkipped = 256

// restriction says to which backends a request is restricted. A sticky cookie or a strict hash restricts a request to one
// backend, and a retry is restricted to the backends that it has not tried. The zero value is no restriction.
type restriction struct {
	sticky *Backend
	key    uint64
	retry  *waiter
}

func (w *waiter) restriction(cfg *PoolConfig) restriction {
	switch {
	case len(w.want.tried) > 0:
		return restriction{retry: w}
	case cfg.Hash.Strict:
		return restriction{sticky: w.want.preferred, key: w.want.key}
	}
	return restriction{sticky: w.want.preferred}
}

// admit picks backends for waiting requests as long as there is room. It removes these requests from the queue, and
// returns them. slot and scratch are those of the calling loop.
func (q *queue) admit(p *Pool, slot int, scratch *[]*Backend) (admitted []*waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.woken = false
	v := p.view.Load()
	// Room may appear at any moment. It must not go to a request if an earlier one with the same restriction was skipped.
	skipped := map[restriction]bool{}
	for w, next := q.first, (*waiter)(nil); w != nil && len(skipped) < maxSkipped*len(p.slots); w = next {
		next = w.next
		want, only := w.want, w.restriction(v.cfg)
		if skipped[only] {
			continue
		}
		want.slot, want.scratch = slot, scratch
		switch w.got = v.pick(want); {
		case !w.got.full:
			q.remove(w)
			admitted = append(admitted, w)
		case only == restriction{}:
			return admitted // all backends are full, so no other request can go on either
		default:
			skipped[only] = true
		}
	}
	return admitted
}
