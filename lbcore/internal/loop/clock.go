package loop

import (
	"sync/atomic"
	"time"
)

// Clock is the time of one or more loops. Any goroutine may use it.
type Clock struct {
	origin  time.Time
	manual  bool
	elapsed atomic.Int64 // the current time of a manual clock, in nanoseconds
}

// NewClock returns a clock that follows real time.
func NewClock() *Clock { return &Clock{origin: time.Now()} }

// NewManualClock returns a clock for tests, which only Advance moves. It starts at one second, since callers may take
// the time 0 for "never".
func NewManualClock() *Clock {
	c := &Clock{manual: true}
	c.Advance(time.Second)
	return c
}

// Now returns the time since the clock's origin.
func (c *Clock) Now() time.Duration {
	if c.manual {
		return time.Duration(c.elapsed.Load())
	}
	return time.Since(c.origin)
}

// Advance moves a manual clock. A loop sees the new time in its next round: see Loop.Settle.
func (c *Clock) Advance(d time.Duration) { c.elapsed.Add(int64(d)) }
