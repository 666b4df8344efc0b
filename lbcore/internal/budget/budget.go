// Package budget decides what the proxy does near its memory budget. It measures nothing and has no clock. All sizes
// are in bytes.
package budget

import (
	"cmp"
	"slices"
	"time"
)

// Budget is how much memory the proxy may use.
//
//	0 ─────────── low ─── full ─── Budget
//	              60 %    80 %
//
// From low on, the proxy reads less ahead. From full on, it closes connections with a backlog until it is back at low.
// The others stay: if they alone make it full, new ones are refused. The rest is for what arrives between two
// measurements.
type Budget int64

// Of returns the budget of a process that uses used, if other processes leave it available more. The configured budget
// shrinks to what there is, but not below a quarter: giving up the last client would not save the host.
func Of(configured, used, available int64) Budget {
	return Budget(min(configured, max(configured/4, used+min(available, configured))))
}

func (b Budget) low() int64 { return int64(b) / 5 * 3 }

// backlogRoom is what connections with a backlog may hold even beyond full. Each healthy download has one.
func (b Budget) backlogRoom() int64 { return int64(b) / 20 }

// MaxGrowth is the Growth of a large budget. Half of it carries a gigabit per second at a round trip of 100 ms.
const MaxGrowth = 32 << 20

// Growth returns by how much the windows of one connection may grow.
func (b Budget) Growth(used int64) int64 { return min(max(0, b.low()-used)/4, MaxGrowth) }

// Low reports whether the proxy must read less ahead.
func (b Budget) Low(used int64) bool { return used >= b.low() }

// Full reports whether the proxy must close connections.
func (b Budget) Full(used int64) bool { return used >= int64(b)/5*4 }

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

// Conn describes a client's connection, with its requests and their connections to backends.
type Conn struct {
	Held    int64         // the memory that closing it frees
	Backlog int64         // the part of Held that waits to be passed on
	Moved   int64         // to and from the client, since the last measurement
	Quiet   time.Duration // for how long the client has done next to nothing, while no backend kept it waiting
}

const (
	minBacklog = 32 << 10
	maxQuiet   = time.Second
)

// Backlogged reports whether more than a few messages wait.
func (c Conn) Backlogged() bool { return c.Backlog >= minBacklog }

// Slow reports whether the connection has a backlog that does not move on.
func (c Conn) Slow() bool {
	return c.Backlogged() && (c.Quiet >= maxQuiet || c.Moved < c.Backlog)
}

// waste grows with the time that the connection needs to move what it holds.
func (c Conn) waste() float64 { return float64(c.Held) / float64(c.Moved+minBacklog) }

// Plan is what to do until the next measurement.
type Plan struct {
	Shed   []int // the indices of the connections to close
	Pause  bool  // new connections must wait, until those are closed
	Refuse bool  // there is no room for new connections, and none will be made
}

// Plan sheds slow connections first, and among these the ones that waste most. It sheds or refuses others only while
// connections of their kind hold more than a quarter of the budget. So if a large configuration alone fills the budget,
// clients are still served. A connection without a backlog is shed only while the whole budget is exceeded.
func (b Budget) Plan(used int64, conns []Conn) (p Plan) {
	if !b.Full(used) {
		return p
	}
	var backlogged, settled int64 // held by the connections with a backlog, and without
	for _, c := range conns {
		if c.Backlogged() {
			backlogged += c.Held
		} else {
			settled += c.Held
		}
	}
	share := int64(b) / 4
	p.Refuse = settled > share && b.Full(used-backlogged)
	if backlogged <= b.backlogRoom() && used <= int64(b) {
		return p
	}
	p.Pause = backlogged > share && !p.Refuse
	for _, i := range shedOrder(conns) {
		c := conns[i]
		switch {
		case used <= b.low():
			return p
		case c.Slow(), c.Backlogged() && backlogged > share:
			backlogged -= c.Held
		case used > int64(b) && backlogged+settled > share:
			settled -= c.Held // from here on, only the sum matters
		default:
			return p
		}
		p.Shed = append(p.Shed, i)
		used -= c.Held
	}
	return p
}

// rank is lower for a connection that is shed earlier.
func (c Conn) rank() int {
	switch {
	case c.Slow():
		return 0
	case c.Backlogged():
		return 1
	}
	return 2
}

// shedOrder returns the indices of the connections.
func shedOrder(conns []Conn) []int {
	order := make([]int, len(conns))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int {
		x, y := conns[i], conns[j]
		return cmp.Or(cmp.Compare(x.rank(), y.rank()), cmp.Compare(y.waste(), x.waste()))
	})
	return order
}
