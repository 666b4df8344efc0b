package loop

import "time"

const (
	// standstill is the shortest gap between two rounds that counts as a stall. The loop never sleeps this long, so its
	// process must have been paused or starved of CPU time.
	standstill = 400 * time.Millisecond
	// catchUp is how long timers wait after a standstill.
	catchUp = 50 * time.Millisecond
)

// timerGate decides in which rounds the timers run, so that a peer is not blamed for the loop's own delay. It is pure.
//
// Timers are held back in two cases. If epoll returned a full batch, more events are waiting, and they may have arrived
// before their timeouts. If the loop stalled during a round, that round set its timers from a clock reading taken
// before the stall, so a connection opened at the end of the round would time out at once.
type timerGate struct {
	last      time.Duration // when the previous round began
	heldUntil time.Duration // timers wait until this time after a stall; 0 if there was none since they last ran
	putOff    uint32        // number of rounds with a full batch since the timers last ran
	manual    bool          // the clock is manual, so its jumps do not count as standstills
}

// open reports whether the timers run in the round that began at now. full says that epoll returned a full batch of
// events in this round. Between two runs, the timers are held back for at most maxPutOff full rounds plus one catchUp
// period. So they still run in a loop that is always behind.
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
