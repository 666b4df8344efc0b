package loop

import "time"

// The dimensions of the wheel. A timer that is more than one turn away stays in its slot, and is skipped once in each
// turn until it is due.
const (
	tick      = 10 * time.Millisecond
	wheelSize = 4096 // ticks in a turn: 41 s
)

// Expirer is told that its timer's deadline has passed.
type Expirer interface{ Expired() }

// Timer is an entry of a Wheel, meant to be embedded in the struct that owns it. The zero value is a timer that is not
// set.
type Timer struct {
	next, prev *Timer
	deadline   int64 // in ticks
	owner      Expirer
}

// Active reports whether the timer is set.
func (t *Timer) Active() bool { return t.next != nil }

// Wheel is a hashed timer wheel: setting and stopping cost a few pointer writes
// whatever the number of timers. Times are durations since an origin of the
// caller's choice. It is not safe for concurrent use.
type Wheel struct {
	slots [wheelSize]Timer // each slot is the head of a circular list of timers
	now   int64            // the last tick that has been processed
	due   Timer            // head of the list of expired timers whose owners are about to be called
}

// NewWheel returns an empty wheel whose current time is now.
func NewWheel(now time.Duration) *Wheel {
	w := &Wheel{now: int64(now / tick)}
	for i := range w.slots {
		s := &w.slots[i]
		s.next, s.prev = s, s
	}
	return w
}

// Set schedules t for the time at, rounded up to a tick. The first Advance that reaches this time calls owner.Expired.
// If t is already set, the new deadline replaces the old one.
func (w *Wheel) Set(t *Timer, owner Expirer, at time.Duration) {
	deadline := max(int64((at+tick-1)/tick), w.now+1)
	if t.next != nil {
		if t.deadline == deadline {
			t.owner = owner
			return
		}
		w.Stop(t)
	}
	t.deadline, t.owner = deadline, owner
	head := &w.slots[deadline%wheelSize]
	t.prev, t.next = head.prev, head
	head.prev.next = t
	head.prev = t
}

// Stop unsets t; its owner will not be called.
func (w *Wheel) Stop(t *Timer) {
	if t.next == nil {
		return
	}
	t.prev.next, t.next.prev = t.next, t.prev
	t.next, t.prev, t.owner = nil, nil, nil
}

// Advance calls the owners of all timers whose deadline is at or before now. The owners may set and stop any timer.
func (w *Wheel) Advance(now time.Duration) {
	target := int64(now / tick)
	// Even after a long pause, one turn is enough, because it visits every slot.
	from := max(w.now+1, target-wheelSize+1)
	for slot := from; slot <= target; slot++ {
		w.now = max(w.now, slot)
		w.expire(&w.slots[slot%wheelSize], target)
	}
	w.now = max(w.now, target)
}

// expire calls the owners of the due timers in one slot. It first moves those timers to a separate list, so that an
// owner can set and stop any timer without disturbing the iteration.
func (w *Wheel) expire(head *Timer, target int64) {
	due := &w.due // a field, because a local list head would be allocated on the heap at each tick
	due.next, due.prev = due, due
	for t := head.next; t != head; {
		next := t.next
		if t.deadline <= target {
			t.prev.next, t.next.prev = t.next, t.prev
			t.prev, t.next = due.prev, due
			due.prev.next = t
			due.prev = t
		}
		t = next
	}
	for due.next != due {
		t := due.next
		owner := t.owner
		w.Stop(t)
		owner.Expired()
	}
}

// Each calls f with the owner of every timer that is set. f must not set or stop any timer.
func (w *Wheel) Each(f func(Expirer)) {
	for i := range w.slots {
		for t := w.slots[i].next; t != &w.slots[i]; t = t.next {
			f(t.owner)
		}
	}
}

// Next returns the time from now until the next tick at which a timer may be due, but at most limit.
func (w *Wheel) Next(now, limit time.Duration) time.Duration {
	for slot := w.now + 1; ; slot++ {
		wait := time.Duration(slot)*tick - now
		if wait >= limit {
			return limit
		}
		if head := &w.slots[slot%wheelSize]; head.next != head {
			return max(wait, 0)
		}
	}
}
