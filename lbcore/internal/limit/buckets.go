// Package limit counts what each source does: its requests, by a token bucket, and its open connections. It is
// pure except for its locks: the caller passes the time, and any goroutine may call. In steady state, nothing
// is allocated.
//
// All loops of a process share one [Buckets] and one [Conns], so that a limit holds for the process. Each of
// them has many parts with a lock of their own, which is held only to look at a few entries. A hash with a
// secret seed spreads the sources over the parts.
package limit

import (
	"encoding/binary"
	"hash/maphash"
	"math"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// DefaultPrefix6 is how many leading bits of an IPv6 address tell sources apart. A subscriber gets at least a
// /64, and can send from any address in it.
const DefaultPrefix6 = 64

// Key is a source. Keys that differ in Of are different whatever their address.
type Key struct {
	hi, lo uint64
	Of     uint32 // which limit this counts for, or by how long a prefix
}

// KeyOf returns the source that the address a belongs to. a is in the form of As16. The source is all of an
// IPv4 address, or the first prefix6 bits of an IPv6 address, 1 to 128.
func KeyOf(a [16]byte, prefix6 int, of uint32) Key {
	k := Key{hi: binary.BigEndian.Uint64(a[:8]), lo: binary.BigEndian.Uint64(a[8:]), Of: of}
	switch {
	case netip.AddrFrom16(a).Is4In6():
	case prefix6 <= 64:
		k.hi &= ^uint64(0) << (64 - prefix6)
		k.lo = 0
	default:
		k.lo &= ^uint64(0) << (128 - prefix6)
	}
	return k
}

// hash says where in a table the key belongs.
func (k Key) hash(seed maphash.Seed) uint64 { return maphash.Comparable(seed, k) }

// Rate is a route.Rate, ready for use; the zero value is no limit.
type Rate struct {
	every time.Duration // until one token comes back, rounded up so that the rate is never exceeded
	room  time.Duration // until the whole burst is back
}

// NewRate makes a Rate of r, which must be within its bounds. nil means no limit.
func NewRate(r *route.Rate) Rate {
	if r == nil {
		return Rate{}
	}
	every := (r.Per + time.Duration(r.Count) - 1) / time.Duration(r.Count)
	return Rate{every: every, room: every * time.Duration(r.Burst)}
}

// On reports whether there is a limit.
func (r Rate) On() bool { return r.every > 0 }

// take takes one token from a bucket at the time now. full is the time at which the bucket will be full again,
// and then is its new value. If the bucket is empty, nothing is taken, and wait is the time until the next
// token.
//
// This is GCRA, which needs only one word for a bucket: the time at which it will be full again, at most room
// and debt tokens from now. A later time comes from another rate, or from a loop whose clock is ahead, and is cut to that.
func (r Rate) take(full, now time.Duration, debt uint16) (then, wait time.Duration) {
	full = r.cut(full, now, debt)
	if late := full + r.every - now - r.room; late > 0 {
		return full, late
	}
	return full + r.every, 0
}

func (r Rate) cut(full, now time.Duration, debt uint16) time.Duration {
	return min(max(full, now), now+r.room+r.Cost(int(debt)))
}

// Bounds of the sources that a Buckets remembers.
const (
	MinSources     = 1 << 10
	DefaultSources = 1 << 16
	MaxSources     = 1 << 22
)

// ways is how many sources share a lock. They also share their places if there is no more room.
const ways = 8

// blockSets is how many sets share a mark that there is something to collect.
const blockSets = 64

// Buckets holds the token buckets of sources, a bounded number of them: 32 bytes for each.
//
// A source whose bucket is full needs no entry, so an entry is free again as soon as the whole burst is back.
// If there is no free entry for a new source, the source with the fullest bucket in the same place is
// forgotten. So a flood of addresses that have each asked a little pushes out its own kind, and not the sources
// that have used up their bucket. A source that was forgotten is treated as a new one. So a table that is too
// small makes a limit looser, never stricter: no source can cause others to be refused.
type Buckets struct {
	seed maphash.Seed
	sets []set         // a power of two
	used []atomic.Bool // by block: a token was taken since Collect

	keepsLow bool // see NewKeyBuckets
}

type set struct {
	mu      sync.Mutex
	entries [ways]entry
}

// entry is free once the time full has passed. So the zero value is free.
type entry struct {
	hi, lo uint64 // with of, its Key, whose padding the counters use
	of     uint32
	taken  uint16        // tokens since Collect
	debt   uint16        // tokens beyond the burst that other processes have taken
	full   time.Duration // when the whole burst is back
}

func (e *entry) key() Key { return Key{e.hi, e.lo, e.of} }

func (e *entry) is(k Key) bool { return e.lo == k.lo && e.hi == k.hi && e.of == k.Of }

// NewBuckets makes room for n sources, MinSources to MaxSources, rounded up to a power of two. Hashing does not
// spread them quite evenly: some places are full when half of the table is.
func NewBuckets(n int) *Buckets {
	sets := blockSets
	for sets*ways < n {
		sets *= 2
	}
	return &Buckets{seed: maphash.MakeSeed(), sets: make([]set, sets), used: make([]atomic.Bool, sets/blockSets)}
}

func (b *Buckets) setOf(k Key) uint64 { return k.hash(b.seed) & uint64(len(b.sets)-1) }

// Take lets the source k do one thing under rate r, at the time now. All callers must count now from the same
// moment. If k must wait, wait is how long, and else 0.
func (b *Buckets) Take(k Key, r Rate, now time.Duration) (wait time.Duration) {
	i := b.setOf(k)
	s := &b.sets[i]
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(k)
	if !e.is(k) {
		if b.mustKeep(e, r, now) {
			return 0
		}
		*e = entry{hi: k.hi, lo: k.lo, of: k.Of}
	}
	if e.full, wait = r.take(e.full, now, e.debt); wait > 0 {
		return wait
	}
	if used := &b.used[i/blockSets]; e.taken == 0 && !used.Load() {
		used.Store(true)
	}
	e.taken, e.debt = min(e.taken, math.MaxUint16-1)+1, 0
	return 0
}

// find returns the entry of k. If it has none, it gets the entry of the fullest bucket, which is a free one if
// there is any.
func (s *set) find(k Key) *entry {
	least := &s.entries[0]
	for i := range s.entries {
		e := &s.entries[i]
		if e.is(k) {
			return e
		}
		if e.full < least.full {
			least = e
		}
	}
	return least
}

// connParts is how many locks a Conns has.
const connParts = 64

// Conns counts the open connections of sources. An entry exists only as long as a connection does. So there are
// never more entries than connections, and Conns needs no other bound and forgets no source.
type Conns struct {
	seed  maphash.Seed
	parts [connParts]connPart

	others atomic.Pointer[map[Key]int32] // connections elsewhere; the map never changes
}

type connPart struct {
	mu   sync.Mutex
	open map[Key]int32
	_    [40]byte // keeps the next part, of another core, out of the cache line
}

// NewConns makes an empty Conns.
func NewConns() *Conns {
	c := &Conns{seed: maphash.MakeSeed()}
	for i := range c.parts {
		c.parts[i].open = make(map[Key]int32)
	}
	return c
}

func (c *Conns) part(k Key) *connPart { return &c.parts[k.hash(c.seed)%connParts] }

// Enter counts a connection of k. If k already has most connections, here and elsewhere, it returns false and counts
// nothing.
func (c *Conns) Enter(k Key, most int) bool {
	if others := c.others.Load(); others != nil {
		most -= int((*others)[k])
	}
	p := c.part(k)
	p.mu.Lock()
	defer p.mu.Unlock()
	n := p.open[k]
	if int(n) >= most {
		return false
	}
	p.open[k] = n + 1
	return true
}

// Open returns how many connections k has here.
func (c *Conns) Open(k Key) int {
	p := c.part(k)
	p.mu.Lock()
	defer p.mu.Unlock()
	return int(p.open[k])
}

// Leave undoes an Enter that reported true.
func (c *Conns) Leave(k Key) {
	p := c.part(k)
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := p.open[k]; n > 1 {
		p.open[k] = n - 1
	} else {
		delete(p.open, k)
	}
}
