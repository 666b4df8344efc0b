package h2

import "time"

// No stream can overtake bytes that are in Out or in the kernel. So few should wait there on a slow line, while a fast one
// needs many, or each would cost more.
const (
	pacePeriod = 100 * time.Millisecond
	// aheadTime is for how long the bytes that wait should keep the line busy, at most.
	aheadTime = 50 * time.Millisecond
	minAhead  = 16 << 10
	// paceFrom is how much a connection may send before it is paced. Until then Out is the only bound.
	paceFrom = 16 << 10
	// maxFill is how far streams fill Out. The rest is for control frames, so that a slow reader is still heard.
	maxFill = MaxOut - 1<<10
)

// pace measures how fast bodies leave.
type pace struct {
	ahead int
	since time.Duration
	sent  uint64 // Conn.Sent at that time
}

// Pace adapts Out to the speed of the line. It returns how many unsent bytes the kernel should hold, and whether that is
// new. It grows no further than most. Call it before Out is sent.
func (c *Conn) Pace(now time.Duration, most int) (ahead int, changed bool) {
	p := &c.pace
	if c.Sent < paceFrom {
		return 0, false
	}
	elapsed := now - p.since
	wanted := (c.Sent - p.sent) / uint64(max(elapsed, pacePeriod)/aheadTime)
	ahead = max(p.ahead, minAhead)
	if elapsed >= pacePeriod {
		ahead = minAhead
		p.since = now
		p.sent = c.Sent
	}
	for ahead < most && uint64(2*ahead) <= wanted {
		ahead *= 2
	}
	changed = ahead != p.ahead
	p.ahead = ahead
	c.fill = min(ahead, maxFill)
	return ahead, changed
}

// Full reports whether streams must wait until some of Out is sent.
func (c *Conn) Full() bool { return len(c.Out) >= c.fill }
