package limit

import (
	"encoding/binary"
	"math"
	"time"
)

// Several processes can enforce one limit together. Each process decides on its requests alone. From time to time, in
// the background, it reports what it has allowed and learns what the other processes have allowed.

// Source returns the key's address in the form of netip.Addr.As16. For an IPv6 network, this is its first address.
func (k Key) Source() (a [16]byte) {
	binary.BigEndian.PutUint64(a[:8], k.hi)
	binary.BigEndian.PutUint64(a[8:], k.lo)
	return a
}

// Cost returns how long it takes to refill n tokens.
func (r Rate) Cost(n int) time.Duration { return time.Duration(n) * r.every }

// Collect calls f with each source that has taken tokens since the last call, and the number of those tokens. f must be
// quick, and must not use b.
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

// CollectAll is like Collect, but calls f with each source whose bucket is not full, and the time until that bucket is
// full.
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

// Lower charges k's bucket for the requests that other processes have allowed. The argument full is the time at which
// the bucket will be full again by their count. Lower postpones that time for the tokens that were taken here since the
// last Collect. It never adds tokens. If the processes together have allowed too much, the bucket goes into debt.
func (b *Buckets) Lower(k Key, r Rate, full, now time.Duration) {
	s := &b.sets[b.setOf(k)]
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(k)
	if !e.is(k) {
		// Do not evict another source's bucket if that one is emptier than k's would be, or must be kept.
		if full <= max(now, e.full) || b.mustKeep(e, r, now) {
			return
		}
		*e = entry{hi: k.hi, lo: k.lo, of: k.Of}
	}
	full = min(full, now+r.room+r.Cost(math.MaxUint16)) + r.Cost(int(e.taken))
	if full > e.full {
		e.full, e.debt = full, uint16(min(max(0, full-now-r.room+r.every-1)/r.every, math.MaxUint16))
	}
}

// Collect calls f with each source that has connections in this process, and the number of those connections. f must be
// quick, and must not use c.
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

// SetOthers says how many connections the sources have in other processes. c keeps the map, so the caller must not
// change it afterwards.
func (c *Conns) SetOthers(open map[Key]int32) { c.others.Store(&open) }
