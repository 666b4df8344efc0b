package h2

import "time"

// An urgent stream cannot overtake bytes that are already in Out or in the kernel's send buffer. So on a slow link, few
// bytes should be queued there. A fast link needs a longer queue, because small writes cost more per byte.
const (
	pacePeriod = 100 * time.Millisecond
	// aheadTime is the longest time that the link should need to send the queued bytes.
	aheadTime = 50 * time.Millisecond
	minAhead  = 16 << 10
	// paceFrom is how much a connection may send before it is paced. Until then Out is the only bound.
	paceFrom = 16 << 10
	// maxFill is how far streams may fill Out. The rest is reserved for control frames. The owner stops reading at
	// MaxOut, so without this reserve it would not read the frames of a peer that downloads slowly.
	maxFill = MaxOut - 1<<10
)

// pace measures how fast bodies leave.
type pace struct {
	ahead int
	since time.Duration
	sent  uint64 // the value of Conn.Sent at the time since
}

// Pace adapts how far streams may fill Out to the speed of the link. Call it before Out is sent. ahead is how many
// unsent bytes the kernel should hold, and changed says whether that differs from the last result. ahead grows by
// doubling, but only while it is below the limit most.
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
