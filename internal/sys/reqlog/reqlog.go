// Package reqlog has the records of a client that probes a site, and reads failures and outages from them. It is pure.
package reqlog

import (
	"errors"
	"slices"
	"syscall"
	"time"
)

// Kind says why a request failed. The zero Kind is a good answer.
type Kind string

// The ways a request can fail.
const (
	Refused     Kind = "refused"     // the connection was refused (RST to the SYN)
	Reset       Kind = "reset"       // the connection was reset after it stood
	Timeout     Kind = "timeout"     // no complete answer within the timeout
	Unreachable Kind = "unreachable" // no route, or no answer to ARP
	Status      Kind = "status"      // a complete answer that is not 2xx
	Truncated   Kind = "truncated"   // the connection closed before the answer was complete
	Malformed   Kind = "malformed"   // not an HTTP answer, or too large
	Overrun     Kind = "overrun"     // never sent: too many requests were open already
	Local       Kind = "local"       // the client itself could not: no port, no descriptor

	// Skipped was not sent either, because the client's own thread was late on a
	// busy machine, or because the client waits for earlier answers. It says
	// nothing about the site, and [Count] counts it separately.
	Skipped Kind = "skipped"
)

// Request is the result of one GET. Times are monotonic, counted from the start of
// the measurement.
type Request struct {
	Due   time.Duration // when the schedule wanted it to start
	Start time.Duration // when its connection was begun; Start − Due is the client's own lateness
	End   time.Duration // when its answer was complete, or it was given up
	Code  int           // HTTP status, 0 when none came
	From  string        // the app that answered; empty if unknown
	Fail  Kind          // empty when the answer was good
}

// Good reports whether the whole answer came and its status was 2xx.
func (r Request) Good() bool { return r.Fail == "" }

// Window is a stretch of a measurement's time, From included, To excluded.
type Window struct{ From, To time.Duration }

// Has reports whether t lies in w.
func (w Window) Has(t time.Duration) bool { return t >= w.From && t < w.To }

// Gap is a stretch without a good answer.
type Gap struct{ From, To time.Duration }

// Length of the gap.
func (g Gap) Length() time.Duration { return g.To - g.From }

// Outage is the longest gap between two successive good answers, by the time
// of their completion, that overlaps w.
//
// until is how far the record is complete: when no good
// answer follows the last one, the gap lasts until then at least. Before the
// first good answer ever, the gap begins at the first request that was due.
// Without any request there is no gap.
func Outage(reqs []Request, w Window, until time.Duration) Gap {
	if len(reqs) == 0 {
		return Gap{}
	}
	ends := make([]time.Duration, 0, len(reqs)+2)
	first := reqs[0].Due
	for _, r := range reqs {
		first = min(first, r.Due)
		if r.Good() {
			ends = append(ends, r.End)
		}
	}
	ends = append(ends, first)
	slices.Sort(ends)
	if last := ends[len(ends)-1]; until > last {
		ends = append(ends, until)
	}
	var longest Gap
	for i := 1; i < len(ends); i++ {
		g := Gap{ends[i-1], ends[i]}
		if g.From < w.To && g.To > w.From && g.Length() > longest.Length() {
			longest = g
		}
	}
	return longest
}

// Tally counts the requests of a window.
type Tally struct {
	Requests int            // ended in the window
	Failed   int            // of these, not good
	Late     int            // of these, started more than LateAfter too late
	Skipped  int            // not among these: never sent, because the machine was too busy
	Kinds    map[Kind]int   // Failed, by reason
	From     map[string]int // the good ones, by the app that answered
	Slowest  time.Duration  // longest Due → End among the good ones
}

// LateAfter is how far behind its schedule a request must start to count as late.
// The client then did not get its processor in time.
const LateAfter = 20 * time.Millisecond

// Count counts the requests that ended in w. If each window reaches from one fault
// to the next, a request counts for the last fault before its end, even if it was
// due earlier: that fault has broken it.
func Count(reqs []Request, w Window) Tally {
	t := Tally{Kinds: map[Kind]int{}, From: map[string]int{}}
	for _, r := range reqs {
		if !w.Has(r.End) {
			continue
		}
		if r.Fail == Skipped {
			t.Skipped++
			continue
		}
		t.Requests++
		if r.Start-r.Due > LateAfter {
			t.Late++
		}
		if !r.Good() {
			t.Failed++
			t.Kinds[r.Fail]++
			continue
		}
		t.From[r.From]++
		t.Slowest = max(t.Slowest, r.End-r.Due)
	}
	return t
}

// KindOf returns the Kind for an error of a socket, or [Local] if it does not know
// the error.
func KindOf(err error) Kind {
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return Refused
	case errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return Reset
	case errors.Is(err, syscall.ETIMEDOUT):
		return Timeout
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH), errors.Is(err, syscall.ENETDOWN):
		return Unreachable
	}
	return Local
}
