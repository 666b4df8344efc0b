package lbcore

import (
	"math"
	"sync"
	"time"
)

// A client that leaves is no failure while others are served: browsers cancel long polls and searches all the time. It is
// one when client after client leaves and nobody is served between them, far longer than is usual there.

const (
	minStreakTime  = 2 * time.Second // a page that is closed cancels all its requests at once
	streakMargin   = 4               // how many times as long as the usual streak one must be
	maxUsualStreak = 25              // so that an outage does not become usual
	streakHalfLife = 30 * time.Minute
)

// departures follows the clients that leave one pool or backend. The zero value is ready, and all loops share it.
type departures struct {
	mu          sync.Mutex
	served      uint64        // how many clients had been served when the streak began
	streak      float64       // how many have left since
	usual       float64       // the longest of the earlier streaks, which fades
	first, last time.Duration // of the streak
}

// add notes a client that leaves, and reports whether that is a failure. served counts all clients served so far.
func (d *departures) add(served uint64, now time.Duration) (failure bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if served > d.served || d.streak == 0 {
		d.usual = min(max(d.usual, d.streak), maxUsualStreak)
		d.served, d.streak, d.first = served, 0, now
	}
	d.usual *= math.Exp2(-float64(now-d.last) / float64(streakHalfLife))
	d.streak, d.last = d.streak+1, now
	return d.streak > streakMargin*d.usual && now-d.first >= minStreakTime
}

// addDeparture is [departures.add] for a pool and one of its backends. The pool tells sooner if all of them hang.
func (p *Pool) addDeparture(b *Backend, now time.Duration) (failure bool) {
	var byPool, byBackend uint64
	for i := range p.slots {
		byPool += p.slots[i].outcomes[outcomeServed].Load()
	}
	for i := range b.slots {
		byBackend += b.slots[i].count.outcomes[outcomeServed].Load()
	}
	failure = p.departures.add(byPool, now)
	return b.departures.add(byBackend, now) || failure
}
