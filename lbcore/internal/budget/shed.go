package budget

import (
	"cmp"
	"slices"
	"time"
)

// State says how well a connection passes on its backlog, the bytes that wait in it. When memory runs out, connections
// are shed (closed) in the order of these states.
type State uint8

const (
	Stalled  State = iota // its backlog has hardly moved for stallTime
	Starting              // it has a backlog, but has moved less than startBytes, so little work would be lost
	Moving                // it has a backlog, and makes progress
	Settled               // no more than a few messages wait, so closing it frees little
	states
)

const (
	minBacklog = 16 << 10
	startBytes = 1 << 20
	// stallTime must be long, because a slow client's kernel reopens its TCP window only after about 100 kB were read.
	stallTime = 5 * time.Second
	// A connection counts as stalled unless it moves at least 1/progressPart of its backlog within stallTime.
	progressPart = 8
)

// Sample is one measurement of a client's connection, with its requests and their connections to backends.
type Sample struct {
	Held    int64 // the memory that closing it frees
	Backlog int64 // the part of Held that waits to be passed on
	Moved   int64 // all bytes sent to and received from the client so far
}

// History is what must be remembered of a connection's samples.
type History struct {
	backlogged bool
	progressAt time.Duration
	moved      int64 // Sample.Moved at progressAt
}

// Conn is a connection as a Plan needs it.
type Conn struct {
	Held  int64
	State State
}

// Add judges a connection by its latest sample.
func (h *History) Add(now time.Duration, s Sample) Conn {
	if s.Backlog < minBacklog {
		*h = History{}
		return Conn{s.Held, Settled}
	}
	if !h.backlogged || s.Moved-h.moved >= s.Backlog/progressPart {
		*h = History{backlogged: true, progressAt: now, moved: s.Moved}
	}
	switch {
	case now-h.progressAt >= stallTime:
		return Conn{s.Held, Stalled}
	case s.Moved < startBytes:
		return Conn{s.Held, Starting}
	}
	return Conn{s.Held, Moving}
}

// Plan is what to do until the next measurement.
type Plan struct {
	Shed   []int // the indices of the connections to close
	Pause  bool  // new connections must wait until the connections in Shed are closed
	Refuse bool  // refuse new connections: memory is full, and closing backlogged ones would not free enough
}

// Plan decides which connections to close. Stalled connections go first. Next go transfers that have just begun, so
// that small requests are still served. The others go only if the whole budget is exceeded. Within one state, the
// connection that holds the most memory goes first.
//
// Plan stops closing connections that are not stalled once all remaining ones hold at most a quarter of the budget. So
// clients are still served if something else, such as a large configuration, fills the budget.
func (b Budget) Plan(used int64, conns []Conn) (p Plan) {
	if !b.Full(used) {
		return p
	}
	var held [states]int64
	var indices [states][]int
	for i, c := range conns {
		held[c.State] += c.Held
		indices[c.State] = append(indices[c.State], i)
	}
	quarter := int64(b) / 4
	p.Refuse = held[Settled] > quarter && b.Full(used-held[Stalled]-held[Starting]-held[Moving])
	all := held[Stalled] + held[Starting] + held[Moving] + held[Settled]
	// shed adds connections in state s to p.Shed, the largest first. It starts only if used is above the mark "from".
	// It stops when used has fallen to the mark "to", or when the remaining connections hold at most keep bytes in all.
	shed := func(s State, from, to, keep int64) {
		if used <= from {
			return
		}
		slices.SortFunc(indices[s], func(i, j int) int { return cmp.Compare(conns[j].Held, conns[i].Held) })
		for _, i := range indices[s] {
			if used <= to || all <= keep {
				return
			}
			p.Shed = append(p.Shed, i)
			used -= conns[i].Held
			all -= conns[i].Held
		}
	}
	if held[Stalled] > b.backlogRoom() || used > b.critical() {
		shed(Stalled, b.low(), b.low(), 0)
	}
	shed(Starting, b.critical(), b.full(), quarter)
	shed(Moving, int64(b), int64(b), quarter)
	shed(Settled, int64(b), int64(b), quarter)
	p.Pause = len(p.Shed) > 0 && !p.Refuse
	return p
}
