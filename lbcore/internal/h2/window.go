package h2

import "time"

// A stream moves at most its window in each round trip. So the window follows what the stream's reader has taken in one
// round trip, as TCP's does. That of a stream that is not read, or whose peer is near, stays at Config.StreamWindow.

// windowGain is the window in multiples of that. A sender may double its rate, and learns of the window a round trip late.
const windowGain = 4

// tuning is how far the window of a stream has grown.
type tuning struct {
	growth int64         // beyond Config.StreamWindow
	total  int64         // bytes that were read
	recent int64         // those of this round trip
	since  time.Duration // when it began
}

// tune is called when n bytes of the body were read.
func (s *Stream) tune(now time.Duration, n int) {
	c, t := s.c, &s.tuning
	if c.cfg.Growth == nil || c.rtt == 0 || s.recvEnded || s.closed {
		return
	}
	growth := t.growth
	if now-t.since >= c.rtt {
		growth -= min(growth, t.recent/windowGain) // what is still needed comes back below
		t.since = now
		t.recent = 0
	}
	t.total += int64(n)
	t.recent += int64(n)
	base := int64(c.cfg.StreamWindow)
	if keepsUp := t.total > base && int64(s.src.unread()) < base; keepsUp {
		growth = max(growth, windowGain*t.recent-base)
	}
	if growth > 0 {
		growth = min(growth, s.mostGrowth())
	}
	s.setGrowth(growth)
}

// mostGrowth is half of what the other streams leave, so that a later stream can grow, too.
func (s *Stream) mostGrowth() int64 {
	c := s.c
	all := c.cfg.Growth()
	if c.cfg.FixedConnWindow {
		all = min(all, int64(c.cfg.ConnWindow))
	}
	others := c.growth - s.tuning.growth
	return max(0, all-others) / 2
}

// setGrowth changes the windows of the stream and its connection alike. A window shrinks by withholding credit.
func (s *Stream) setGrowth(growth int64) {
	c := s.c
	more := growth - s.tuning.growth
	s.tuning.growth = growth
	s.unreturned += more
	c.growth += more
	if !c.cfg.FixedConnWindow {
		c.unreturned += more
	}
}
