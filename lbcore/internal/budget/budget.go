// Package budget decides how far the proxy reads ahead, and what it does near its memory budget. It measures nothing
// and has no clock. All sizes are in bytes.
package budget

import "time"

// Budget is how much memory the proxy may use.
//
//	0 ─────────── low ─── full ─── critical ─── Budget
//	              60 %    80 %     90 %
//
// On the way to low, transfers read less and less ahead: see Share. From full on, connections are closed or refused: see Plan.
type Budget int64

// Of returns the budget of a process that uses used, if other processes leave it available more. The configured budget
// shrinks to what there is, but not below a quarter: giving up the last client would not save the host. An old proxy that
// still drains is such a process.
func Of(configured, used, available int64) Budget {
	return Budget(min(configured, max(configured/4, used+min(available, configured))))
}

func (b Budget) low() int64      { return int64(b) / 5 * 3 }
func (b Budget) full() int64     { return int64(b) / 5 * 4 }
func (b Budget) critical() int64 { return int64(b) / 10 * 9 }

// backlogRoom is what stalled connections may hold even beyond full. Closing so few would gain nothing.
func (b Budget) backlogRoom() int64 { return int64(b) / 20 }

// MaxGrowth is the Growth of a large budget. Half of it carries a gigabit per second at a round trip of 100 ms.
const MaxGrowth = 32 << 20

// Growth returns by how much the windows of one connection may grow.
func (b Budget) Growth(used int64) int64 { return min(max(0, b.low()-used)/4, MaxGrowth) }

// Low reports whether the proxy must save memory where it can.
func (b Budget) Low(used int64) bool { return used >= b.low() }

// Full reports whether the proxy must close stalled connections.
func (b Budget) Full(used int64) bool { return used >= b.full() }

const (
	fillRate    = 2 << 30 // per second: about the fastest that connections fill buffers
	minInterval = 20 * time.Millisecond
	maxInterval = time.Second
)

// Interval returns when to measure again: before the budget can have been spent.
func (b Budget) Interval(used int64) time.Duration {
	seconds := min(float64(int64(b)-used)/fillRate, maxInterval.Seconds())
	return max(minInterval, time.Duration(seconds*float64(time.Second)))
}
