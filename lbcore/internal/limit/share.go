package limit

import (
	"encoding/binary"
	"math"
	"time"
)

// Several processes can keep one limit together. Each decides alone, and now and then, beside the requests, reports
// what it has allowed and learns what the others have.

// Source returns the first address of a source, in the form of As16.
func (k Key) Source() (a [16]byte) {
	binary.BigEndian.PutUint64(a[:8], k.hi)
	binary.BigEndian.PutUint64(a[8:], k.lo)
	return a
}

// Cost returns how long n tokens take to come back.
func (r Rate) Cost(n int) time.Duration { return time.Duration(n) * r.every }

// Collect calls f with each source that has taken tokens since the last call, and their number. f must be quick, and must
// not use b.
func (b *Buckets) Collect(f func(k Key, tokens int)) {
	for block := range b.used {
		if !b.used[block].Swap(false) {
			continue
		}
		b.each(block, func(e *entry) {
			if e.taken > 0 {
				f(e.key(), int(e.taken))
				e.taken = 0
			}
		})
	}
}

// CollectAll is like Collect, but calls f with each source whose bucket is not full, and the time until it is.
func (b *Buckets) CollectAll(now time.Duration, f func(k Key, fullIn time.Duration)) {
	for block := range b.used {
		b.each(block, func(e *entry) {
			if e.full > now {
				f(e.key(), e.full-now)
				e.taken = 0
			}
		})
	}
}

func (b *Buckets) each(block int, f func(*entry)) {
	for i := block * blockSets; i < (block+1)*blockSets; i++ {
		s := &b.sets[i]
		s.mu.Lock()
		for j := range s.entries {
			f(&s.entries[j])
		}
		s.mu.Unlock()
	}
}

// Lower empties a bucket so far that it is not full before the given time, without the tokens that have not been collected
// yet. It never fills one. If the processes together have allowed too much, the bucket is in debt.
func (b *Buckets) Lower(k Key, r Rate, full, now time.Duration) {
	s := &b.sets[b.setOf(k)]
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(k)
	if !e.is(k) {
		if full <= max(now, e.full) || b.mustKeep(e, r, now) { // the bucket in its place is emptier, or must stay
			return
		}
		*e = entry{hi: k.hi, lo: k.lo, of: k.Of}
	}
	full = min(full, now+r.room+r.Cost(math.MaxUint16)) + r.Cost(int(e.taken))
	if full > e.full {
		e.full, e.debt = full, uint16(min(max(0, full-now-r.room+r.every-1)/r.every, math.MaxUint16))
	}
}

// Collect calls f with each source that has connections here, and their number. f must be quick, and must not use c.
func (c *Conns) Collect(f func(k Key, open int)) {
	for i := range c.parts {
		p := &c.parts[i]
		p.mu.Lock()
		for k, n := range p.open {
			f(k, int(n))
		}
		p.mu.Unlock()
	}
}

// SetOthers says how many connections the sources have elsewhere. c keeps the map.
func (c *Conns) SetOthers(open map[Key]int32) { c.others.Store(&open) }
