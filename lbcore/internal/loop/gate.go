package loop

import "time"

const (
	// standstill is the time between two rounds from which the loop has not only slept: its process was paused, or got no
	// processor.
	standstill = 400 * time.Millisecond
	// catchUp is how long timers wait after a standstill.
	catchUp = 50 * time.Millisecond
)

// timerGate decides in which rounds the timers run, so that a peer is not blamed for the loop's own delay. It is pure.
//
// A full batch means that more events are waiting, and they may have come in time. And a round that stood still has set
// its timers by a clock that was read before: a connection that it began at its end is overdue at once.
type timerGate struct {
	last      time.Duration // when the previous round began
	heldUntil time.Duration // 0: no standstill since the timers ran
	putOff    uint32        // full rounds since the timers ran
	manual    bool          // the jumps of a manual clock are no standstill
}

// open reports whether the timers run in the round that began at now. They wait for at most maxPutOff full rounds, and
// for one standstill, so they also run in a loop that is always behind.
func (g *timerGate) open(now time.Duration, full bool, maxPutOff uint32) bool {
	if now-g.last >= standstill && g.heldUntil == 0 && !g.manual {
		g.heldUntil = now + catchUp
	}
	g.last = now
	if now < g.heldUntil {
		return false
	}
	if full && g.putOff < maxPutOff {
		g.putOff++
		return false
	}
	g.heldUntil, g.putOff = 0, 0
	return true
}
