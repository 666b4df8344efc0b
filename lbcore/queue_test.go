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
