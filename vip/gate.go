package vip

import (
	"sync/atomic"
	"time"
)

// Gate decides, immediately before each frame is sent, whether this node may still speak for its
// addresses. Use its Allow as [Config.Gate].
//
// It is closed until the first Stamp. Call Stamp in each round of the election's loop, after the loop has read all
// heartbeats (adverts) from other nodes. So after a pause of the process or the machine, this node answers and
// announces nothing until its loop knows what happened meanwhile.
//
// All methods may be called from any goroutine and never block.
type Gate struct {
	limit, maxAge time.Duration
	clock         func() time.Duration // CLOCK_BOOTTIME: it runs on while the machine sleeps

	stamp atomic.Int64 // clock's reading at the last Stamp; 0 before the first
	shut  atomic.Bool

	refused [refusals]atomic.Uint64
}

// GateRefusals counts the frames that a Gate has refused, by reason.
type GateRefusals struct {
	Stale uint64 // Stamp had not been called within NewGate's limit
	Shut  uint64 // Shut was called
	Late  uint64 // the frame to be answered was older than maxAge
}

// refusal is why a frame may not be sent.
type refusal int

const (
	allowed refusal = iota
	refusedStale
	refusedShut
	refusedLate
	refusals
)

// NewGate returns a closed Gate. limit is how long the gate stays open after a Stamp. Choose half the time after which
// a peer takes over, but more than the scheduling delay of a goroutine on a busy machine. maxAge is the age beyond
// which a frame is no longer answered, counted from its arrival in the kernel; one advert interval is a good value.
// Both are raised to at least a millisecond.
func NewGate(limit, maxAge time.Duration) *Gate {
	return &Gate{limit: max(limit, time.Millisecond), maxAge: max(maxAge, time.Millisecond), clock: bootClock}
}

// Stamp notes that the election's loop is alive and has read the other nodes' heartbeats. That opens the gate for the
// limit given to NewGate, unless Shut was called.
func (g *Gate) Stamp() { g.stamp.Store(int64(max(1, g.clock()))) }

// Shut closes the gate until Open is called, even if Stamp is called meanwhile.
func (g *Gate) Shut() { g.shut.Store(true) }

// Open undoes Shut. Frames pass only if Stamp was also called recently.
func (g *Gate) Open() { g.shut.Store(false) }

// Allow reports whether a frame may be sent now, and counts the refusal if not. If the frame is a reaction to a
// received frame, triggered is when the kernel received that one. Otherwise it is zero.
func (g *Gate) Allow(triggered time.Time) bool {
	stamp := time.Duration(g.stamp.Load())
	var age time.Duration
	if !triggered.IsZero() {
		age = time.Since(triggered)
	}
	why := checkAllowed(g.shut.Load(), stamp != 0, g.clock()-stamp, g.limit, age, g.maxAge)
	if why != allowed {
		g.refused[why].Add(1)
	}
	return why == allowed
}

// checkAllowed makes the decision of Allow. It reads no clock and changes nothing.
func checkAllowed(shut, stamped bool, stampAge, limit, frameAge, maxAge time.Duration) refusal {
	switch {
	case shut:
		return refusedShut
	case !stamped || stampAge > limit:
		return refusedStale
	case frameAge > maxAge:
		return refusedLate
	}
	return allowed
}

// Refused returns how many frames Allow has refused so far.
func (g *Gate) Refused() GateRefusals {
	return GateRefusals{
		Stale: g.refused[refusedStale].Load(),
		Shut:  g.refused[refusedShut].Load(),
		Late:  g.refused[refusedLate].Load(),
	}
}
