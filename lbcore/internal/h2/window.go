package h2

import "time"

// A stream moves at most one window of bytes in each round trip. So its receive window grows with the number of bytes
// that its reader takes in one round trip, as in TCP's autotuning. If a stream is not read, or the round trip is short,
// the window stays at Config.StreamWindow.

// windowGain is the size of the window, as a multiple of the bytes read in one round trip. The margin is needed because
// a sender may double its rate in each round trip, and learns of a new window one round trip late.
const windowGain = 4

// tuning is how far the window of a stream has grown.
type tuning struct {
	growth int64         // bytes by which the window exceeds Config.StreamWindow
	total  int64         // all bytes of the body that were read
	recent int64         // bytes read in the current round trip
	since  time.Duration // when the current round trip began
}

// tune is called when n bytes of the body were read.
func (s *Stream) tune(now time.Duration, n int) {
	c, t := s.c, &s.tuning
	if c.cfg.Growth == nil || c.rtt == 0 || s.recvEnded || s.closed {
		return
	}
	growth := t.growth
	if now-t.since >= c.rtt {
		growth -= min(growth, t.recent/windowGain) // shrink a little; the code below grows the window again if needed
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

// mostGrowth returns the limit for this stream's growth: half of the allowance (Config.Growth) that the other streams
// have not used, so that a later stream can grow, too.
func (s *Stream) mostGrowth() int64 {
	c := s.c
	all := c.cfg.Growth()
	if c.cfg.FixedConnWindow {
		all = min(all, int64(c.cfg.ConnWindow))
	}
	others := c.growth - s.tuning.growth
	return max(0, all-others) / 2
}

// setGrowth sets by how much the stream's window exceeds Config.StreamWindow. The connection's window changes by the
// same amount, unless it is fixed. A window cannot be taken back, so it shrinks through smaller WINDOW_UPDATEs.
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
