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
// From low on, the proxy reads less ahead. From full on, it closes connections until it is back at low. The rest is
// for what arrives between two measurements.
type Budget int64

// Of returns the budget of a process that uses used, if other processes leave it available more. The configured budget
// shrinks to what there is, but not below a quarter: giving up the last client would not save the host.
func Of(configured, used, available int64) Budget {
	return Budget(min(configured, max(configured/4, used+min(available, configured))))
}

func (b Budget) low() int64 { return int64(b) / 5 * 3 }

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

// Slow reports whether the connection holds memory without making use of it.
func (c Conn) Slow() bool {
	return c.Quiet >= maxQuiet || c.Backlog >= minBacklog && c.Moved < c.Backlog
}

// waste grows with the time that the connection needs to move what it holds.
func (c Conn) waste() float64 { return float64(c.Held) / float64(c.Moved+minBacklog) }

// Plan is what to do until the next measurement.
type Plan struct {
	Shed  []int // the indices of the connections to close
	Pause bool  // new connections must wait
}

// Plan sheds slow connections first, and among these the ones that waste most. It sheds others only while connections
// hold more than a quarter of the budget. So if a large configuration alone fills the budget, clients are still served.
func (b Budget) Plan(used int64, conns []Conn) (p Plan) {
	if !b.Full(used) {
		return p
	}
	var held int64
	order := make([]int, len(conns))
	for i, c := range conns {
		order[i] = i
		held += c.Held
	}
	slices.SortFunc(order, func(i, j int) int {
		switch x, y := conns[i], conns[j]; {
		case x.Slow() == y.Slow():
			return cmp.Compare(y.waste(), x.waste())
		case x.Slow():
			return -1
		}
		return 1
	})
	share := int64(b) / 4
	p.Pause = held > share
	for _, i := range order {
		c := conns[i]
		if used <= b.low() || !c.Slow() && held <= share {
			break
		}
		p.Shed = append(p.Shed, i)
		used, held = used-c.Held, held-c.Held
	}
	return p
}
