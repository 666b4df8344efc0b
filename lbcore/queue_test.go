package lbcore

import (
	"slices"
	"testing"
	"time"
)

func TestTheQueueKeepsTheOrderOfArrival(t *testing.T) {
	var q queue
	waiters := map[time.Duration]*waiter{}
	for _, arrived := range []time.Duration{3, 5, 1, 4, 6, 2} { // 1, 4 and 2 were delayed elsewhere
		waiters[arrived] = &waiter{arrived: arrived}
		if !q.join(waiters[arrived], 6) {
			t.Fatal("the queue is full too early")
		}
	}
	if q.join(new(waiter), 6) {
		t.Error("the queue exceeds its limit")
	}
	q.leave(waiters[4])
	q.leave(waiters[4])
	var order []time.Duration
	for w := q.first; w != nil; w = w.next {
		order = append(order, w.arrived)
	}
	if want := []time.Duration{1, 2, 3, 5, 6}; !slices.Equal(order, want) || q.length.Load() != 5 {
		t.Errorf("%d requests wait in the order %v, want %v", q.length.Load(), order, want)
	}
}

func TestTheQueueServesOthersBehindManyWhoWaitForOneBackend(t *testing.T) {
	p := testProxy(t)
	sticky := &StickyConfig{Cookie: "lb", Secrets: [][]byte{make([]byte, 16)}}
	if err := p.SetPools([]PoolConfig{{Name: "web", MaxConn: 1, Sticky: sticky}}); err != nil {
		t.Fatal(err)
	}
	pool := p.Pool("web")
	set(t, pool, at("stuck", 1), at("idle", 2))
	for _, b := range pool.backends {
		b.status.Store(&healthStatus{up: true, checked: time.Now()})
	}
	pool.refresh()
	stuck, idle := pool.backends[0], pool.backends[1]
	stuck.reserve()
	var q queue
	for user := range uint64(5000) {
		q.join(&waiter{want: pickRequest{preferred: stuck, key: user}}, MaxQueue)
	}
	q.join(&waiter{want: pickRequest{preferred: idle}}, MaxQueue)
	if admitted := q.admit(pool, 0, nil); len(admitted) != 1 || admitted[0].got.b != idle {
		t.Errorf("%d requests go on, want the one for the idle backend", len(admitted))
	}
}
