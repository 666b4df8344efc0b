package budget

import (
	"math/bits"
	"time"
)

// Left alone, the kernel buffers megabytes between a fast sender and a slow receiver. So a transfer begins with its
// share of the free memory, and once its receiver holds it up, reads ahead only what that takes in aheadTime. That much
// may wait in each of three places: the sender's socket, the proxy, and the receiver's socket.
const (
	pacePeriod = 100 * time.Millisecond
	aheadTime  = 50 * time.Millisecond

	// paceFrom is how much a transfer moves before it is paced, and firstAhead how much it reads at once until then.
	// A single large read can make the kernel grow a buffer to megabytes.
	paceFrom   = 12 << 10
	firstAhead = 16 << 10
	// MinAhead is the smallest share. Smaller reads would cost more processor time than they save memory.
	MinAhead = 8 << 10
	// slowAhead is enough for any slow receiver.
	slowAhead = 32 << 10
	// MaxAhead is the largest share. It is enough for the fastest receiver, and takes a usual response off its backend
	// at once.
	MaxAhead = 2 << 20

	// windowGain is a window in multiples of what passes in a round trip. A sender may double its rate, and learns of
	// the window a round trip late.
	windowGain = 4
)

// Share returns how far one transfer may read ahead, beside that many busy ones. Those of a burst start
// before the next measurement, each with a smaller share, so the first ones must leave most of the room.
func (b Budget) Share(used, busy int64) int {
	room := max((b.low()-used)/16, int64(b)/128)
	return powerOfTwo(min(max(room/(busy+1), MinAhead), MaxAhead))
}

// powerOfTwo rounds down, so that reads fit the proxy's buffers.
func powerOfTwo(n int64) int { return 1 << (bits.Len64(uint64(n)) - 1) }

// Pace follows one direction of a request or a tunnel. The zero value is a transfer that has just begun.
type Pace struct {
	ahead int           // 0: the transfer is too small to matter so far
	since time.Duration // when this period began
	moved int64         // the total at that time
}

// Progress is what is known about a transfer before a read.
type Progress struct {
	Now    time.Duration
	Moved  int64 // in total
	Waited bool  // the receiver has held it up until now
	Share  int   // see Budget.Share
}

// Ahead returns how much to read at once, and how much the receiver's socket may hold unsent.
func (p *Pace) Ahead(share int) int {
	if !p.Large() {
		return min(firstAhead, share)
	}
	return min(p.ahead, share)
}

// Large reports whether the transfer has moved enough to be paced.
func (p *Pace) Large() bool { return p.ahead > 0 }

// Slowed reports whether the transfer reads less ahead than a new one does while memory is ample.
func (p *Pace) Slowed() bool { return p.Large() && p.ahead < MaxAhead }

// Due reports whether Update must be called. For a small transfer it never is.
func (p *Pace) Due(t Progress) bool {
	if !p.Large() {
		return t.Moved >= int64(min(paceFrom, t.Share/2))
	}
	return t.Now-p.since >= pacePeriod || min(p.passes(t, aheadTime), int64(t.Share)) >= 2*int64(p.ahead)
}

// passes returns how much the transfer moves in d. A burst counts as if it had taken a whole period.
func (p *Pace) passes(t Progress, d time.Duration) int64 {
	return int64(float64(t.Moved-p.moved) * float64(d) / float64(max(t.Now-p.since, pacePeriod)))
}

// Update adapts Ahead, and returns the receive window for a sender with that round trip. The kernel's own tuning would
// go by the most that was ever read in one round trip, which for a near sender is a single burst.
func (p *Pace) Update(t Progress, rtt time.Duration) (window int) {
	ahead := t.Share
	if !p.Large() {
		p.since, p.moved = t.Now, t.Moved
	} else if t.Waited || t.Now-p.since < pacePeriod {
		ahead = min(ahead, powerOfTwo(min(max(p.passes(t, aheadTime), slowAhead), MaxAhead)))
	}
	p.ahead = ahead
	inFlight := min(windowGain*p.passes(t, rtt), int64(t.Share)*(MaxGrowth/MaxAhead))
	if t.Now-p.since >= pacePeriod {
		p.since, p.moved = t.Now, t.Moved
	}
	return p.ahead + int(inFlight)
}
