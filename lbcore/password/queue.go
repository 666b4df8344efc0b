package password

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

const (
	maxWaiting = 1024            // the most attempts that the queue holds
	maxWait    = 5 * time.Second // the longest that an attempt may wait
	// The counts of attempts per source are reset after countFor, or when maxSources sources have been counted.
	countFor   = time.Minute
	maxSources = 1 << 16
)

// attempt is a password that waits for its comparison.
type attempt struct {
	id     digestKey // equal for equal names, hashes and passwords
	hashes []string
	known  bool
	word   string
	done   func(Verdict)

	source netip.Prefix
	rank   int // how many attempts the source had made before this one; lower ranks go first
	since  time.Time
}

// queue orders attempts so that sources with few attempts go first. It has no clock and no lock.
type queue struct {
	waiting  []*attempt // sorted by rank; within a rank, the oldest comes first
	attempts map[netip.Prefix]int
	resetAt  time.Time
}

// sourceOf returns the source under which a client's attempts are counted: its IPv4 address, or its IPv6 /64, since one
// host may use all addresses of that network.
func sourceOf(a netip.Addr) netip.Prefix {
	a = a.Unmap()
	p, _ := a.Prefix(min(a.BitLen(), 64)) // cannot fail, since the length never exceeds a.BitLen()
	return p
}

// push adds an attempt. If the queue overflows, push removes and returns the last attempt in it, which may be the new
// one.
func (q *queue) push(now time.Time, a *attempt) (dropped *attempt) {
	if !now.Before(q.resetAt) || len(q.attempts) >= maxSources {
		q.attempts, q.resetAt = map[netip.Prefix]int{}, now.Add(countFor)
	}
	a.rank, a.since = q.attempts[a.source], now
	q.attempts[a.source]++
	i, _ := slices.BinarySearchFunc(q.waiting, a.rank+1, func(o *attempt, rank int) int { return cmp.Compare(o.rank, rank) })
	if q.waiting = slices.Insert(q.waiting, i, a); len(q.waiting) > maxWaiting {
		dropped = q.waiting[maxWaiting]
		q.waiting = slices.Delete(q.waiting, maxWaiting, maxWaiting+1)
	}
	return dropped
}

// pop removes and returns the first attempt, or nil.
func (q *queue) pop() *attempt {
	if len(q.waiting) == 0 {
		return nil
	}
	a := q.waiting[0]
	q.waiting = slices.Delete(q.waiting, 0, 1)
	return a
}

// remove removes and returns the attempts that match.
func (q *queue) remove(match func(*attempt) bool) (removed []*attempt) {
	q.waiting = slices.DeleteFunc(q.waiting, func(a *attempt) bool {
		is := match(a)
		if is {
			removed = append(removed, a)
		}
		return is
	})
	return removed
}

// refund stops counting an attempt against its source.
func (q *queue) refund(a *attempt) {
	if q.attempts[a.source] > 0 {
		q.attempts[a.source]--
	}
}
