// Package budget decides how far the proxy reads ahead, and what it does near its memory budget. It measures nothing
// and has no clock. All sizes are in bytes.
package budget

import "time"

// Budget is how much memory the proxy may use.
//
//	0 ─────────── low ─── full ─── critical ─── Budget
//	              60 %    80 %     90 %
//
// As the memory in use approaches low, transfers read less and less ahead: see Share. From full on, connections are
// closed or refused: see Plan.
type Budget int64

// Of returns the effective budget of a process. used is the memory that the process has now. available is how much more
// it can get, given the host's other processes, such as an old proxy that still drains. The result is used plus
// available, capped at configured. It is never less than a quarter of configured, since dropping the last clients would
// not save the host.
func Of(configured, used, available int64) Budget {
	return Budget(min(configured, max(configured/4, used+min(available, configured))))
}

func (b Budget) low() int64      { return int64(b) / 5 * 3 }
func (b Budget) full() int64     { return int64(b) / 5 * 4 }
func (b Budget) critical() int64 { return int64(b) / 10 * 9 }

// backlogRoom is how much memory all stalled connections together may hold without being closed, unless memory is
// critical. Closing them for so little memory would gain nothing.
func (b Budget) backlogRoom() int64 { return int64(b) / 20 }

// MaxGrowth is the most that Growth returns. A window of half this size carries a gigabit per second at a round trip of
// 100 ms.
const MaxGrowth = 32 << 20

// Growth returns by how much the flow-control windows of one connection may grow.
func (b Budget) Growth(used int64) int64 { return min(max(0, b.low()-used)/4, MaxGrowth) }

// Low reports whether the proxy must save memory where it can.
func (b Budget) Low(used int64) bool { return used >= b.low() }

// Full reports whether the proxy must close stalled connections.
func (b Budget) Full(used int64) bool { return used >= b.full() }

const (
	fillRate    = 2 << 30 // bytes per second: about the fastest that connections fill buffers
	minInterval = 20 * time.Millisecond
	maxInterval = time.Second
)

// Interval returns the time until the next measurement. It is short enough that the rest of the budget cannot be used
// up meanwhile.
func (b Budget) Interval(used int64) time.Duration {
	seconds := min(float64(int64(b)-used)/fillRate, maxInterval.Seconds())
	return max(minInterval, time.Duration(seconds*float64(time.Second)))
}
