package lab

import "time"

// Quality is what a cable does to frames, in each direction. The zero value passes all of them at once.
type Quality struct {
	Delay time.Duration // so the round trip is twice as long
	Loss  float64       // the share of the frames that is lost, 0 to 1
	Seed  uint64        // chooses these frames
	Rate  int           // bits per second; 0: no limit
	// Drop, if not nil, chooses further frames to lose. It is called for one frame at a time.
	Drop func(frame []byte) bool
}

// needsLine reports whether the frames must pass a line. The kernel can only lose a share of them.
func (q Quality) needsLine() bool { return q.Delay > 0 || q.Rate > 0 || q.Drop != nil }

// maxQueueTime is how long a frame may wait for the rate. One that would wait longer is lost.
const maxQueueTime = 100 * time.Millisecond

// line is one direction of a cable, for the frames that Quality.Loss has left. It is pure.
type line struct {
	Quality
	busyUntil time.Time // when the rate has let all frames pass
}

// admit returns when a frame that enters now arrives, or false if it is lost.
func (l *line) admit(now time.Time, frame []byte) (time.Time, bool) {
	wait := max(l.busyUntil.Sub(now), 0)
	switch {
	case wait > maxQueueTime, l.Drop != nil && l.Drop(frame):
		return time.Time{}, false
	case l.Rate > 0:
		wait += time.Duration(8*len(frame)) * time.Second / time.Duration(l.Rate)
	}
	l.busyUntil = now.Add(wait)
	return l.busyUntil.Add(l.Delay), true
}
