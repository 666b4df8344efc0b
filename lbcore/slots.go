package lbcore

import (
	"iter"
	"sync/atomic"
)

// lazySlots has one T for each loop, and a last one for callers outside the loops. Each is allocated at its first use,
// so a pool or backend without requests costs only a word for each loop.
type lazySlots[T any] []atomic.Pointer[T]

// at returns slot i. Any goroutine may call it.
func (s lazySlots[T]) at(i int) *T {
	if slot := s[i].Load(); slot != nil {
		return slot
	}
	s[i].CompareAndSwap(nil, new(T))
	return s[i].Load()
}

// used yields the slots that have been allocated.
func (s lazySlots[T]) used() iter.Seq[*T] {
	return func(yield func(*T) bool) {
		for i := range s {
			if slot := s[i].Load(); slot != nil && !yield(slot) {
				return
			}
		}
	}
}
