package client

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// LogSize is how many requests a [Log] keeps: the latest 2 minutes at one per
// 2 ms. Older ones are forgotten.
const LogSize = 1 << 16

// Log is the bounded record of a load. [Load.Run] fills it, and any goroutine may
// read it.
type Log struct {
	zero time.Time

	mu      sync.Mutex // protects what follows
	ring    []Request  // at most LogSize, in order of completion
	next    int        // where the next one goes once the ring is full
	settled time.Duration
}

// NewLog returns an empty log whose times count from zero, which must carry a
// monotonic reading ([time.Now]).
func NewLog(zero time.Time) *Log { return &Log{zero: zero} }

// Now returns the present time on the log's clock.
func (l *Log) Now() time.Duration { return time.Since(l.zero) }

// Requests returns a copy of all requests in the log, in order of completion.
func (l *Log) Requests() []Request {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]Request, 0, len(l.ring))
	out = append(out, l.ring[l.next:]...)
	return append(out, l.ring[:l.next]...)
}

// Since returns a copy of the requests that ended at t or later, in order of
// completion.
func (l *Log) Since(t time.Duration) []Request {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := len(l.ring)
	back := 0
	for back < n && l.ring[(l.next-1-back+2*n)%n].End >= t {
		back++
	}
	out := make([]Request, 0, back)
	for i := back; i > 0; i-- {
		out = append(out, l.ring[(l.next-i+n)%n])
	}
	return out
}

// Calm returns the names of the apps that answered within the last d. It returns
// nil unless all requests of that time went well, and they were at least half of
// what a load with the default interval sends.
func (l *Log) Calm(d time.Duration) map[string]bool {
	good, from := 0, map[string]bool{}
	for _, r := range l.Since(l.Now() - d) {
		switch {
		case r.Fail == Skipped:
		case !r.Good():
			return nil
		default:
			good++
			from[r.From] = true
		}
	}
	if good < int(d/defaultInterval)/2 {
		return nil
	}
	return from
}

// Settled is the time up to which the record is complete: every request that
// was due before it has ended and is in the log.
func (l *Log) Settled() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.settled
}

// AwaitSettled waits until the record is complete up to t, for a minute at most. A count that ends at [Log.Settled]
// leaves out a request that hangs, and all that came after it.
func (l *Log) AwaitSettled(ctx context.Context, t time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for l.Settled() < t {
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for the last requests: %w", ctx.Err())
		case <-time.After(defaultInterval):
		}
	}
	return nil
}

func (l *Log) add(r Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.ring) < LogSize {
		l.ring = append(l.ring, r)
		return
	}
	l.ring[l.next] = r
	l.next = (l.next + 1) % LogSize
}

func (l *Log) setSettled(t time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.settled = t
}
