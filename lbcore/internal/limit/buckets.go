// Package limit counts what each source does: its requests, by a token bucket, and its open connections. It is
// pure except for its locks: the caller passes the time, and any goroutine may call. In steady state, nothing
// is allocated.
//
// All loops of a process share one [Buckets] and one [Conns], so that a limit holds for the process. Both are split
// into shards, each with its own lock, which is held only to look at a few entries. A hash with a secret seed spreads
// the sources over the shards.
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

// Key identifies a source, such as a client's IPv4 address or IPv6 network. Keys with the same address but different
// values of Of are counted separately.
type Key struct {
	hi, lo uint64
	Of     uint32 // chosen by the caller: the number of a limit, or the length of the IPv6 prefix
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
	every time.Duration // the time in which one token is refilled, rounded up so that the rate is never exceeded
	room  time.Duration // the time in which an empty bucket is refilled completely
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

// take takes one token from a bucket at the time now. The argument full is the time at which the bucket will be full
// again, and the result then is the new value of that time. If the bucket is empty, nothing is taken, and wait is the
// time until the next token.
//
// This is the generic cell rate algorithm (GCRA), in which that time is the whole state of a bucket. take first caps
// the time at now + r.room + r.Cost(debt), where debt counts the tokens that other processes have taken beyond the
// burst. A later time can only come from another rate, or from a loop whose clock is ahead.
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

// The minimum, default and maximum number of sources that a Buckets has room for.
const (
	MinSources     = 1 << 10
	DefaultSources = 1 << 16
	MaxSources     = 1 << 22
)

// ways is the number of entries in a set. The table is set-associative: a source's hash selects one set, and the source
// may use any entry in it. Each set has its own lock.
const ways = 8

// blockSets is how many sets form a block. Each block has one flag in Buckets.used, so that Collect can skip idle
// blocks.
const blockSets = 64

// Buckets holds the token buckets of sources, a bounded number of them: 32 bytes for each.
//
// A source whose bucket is full needs no entry, so an entry is free again as soon as its bucket has refilled. If a new
// source finds no free entry in its set, the source with the fullest bucket in that set is forgotten. So in a flood of
// addresses that each send a few requests, those addresses evict each other, and not the sources that have used up
// their bucket. A source that was forgotten is treated as a new one. So a table that is too small makes a limit looser,
// never stricter: no source can cause others to be refused.
type Buckets struct {
	seed maphash.Seed
	sets []set         // the length is a power of two
	used []atomic.Bool // for each block of sets: a token was taken there since the last Collect

	keepsLow bool // see NewKeyBuckets
}

type set struct {
	mu      sync.Mutex
	entries [ways]entry
}

// entry is the token bucket of one source. It is free for reuse once the time in its field full has passed, so the zero
// value is free.
type entry struct {
	hi, lo uint64 // hi, lo and of are the Key, spelled out so that taken and debt fit into a Key's padding
	of     uint32
	taken  uint16        // tokens taken since the last Collect
	debt   uint16        // tokens beyond the burst that other processes have taken
	full   time.Duration // when the bucket will be full again
}

func (e *entry) key() Key { return Key{e.hi, e.lo, e.of} }

func (e *entry) is(k Key) bool { return e.lo == k.lo && e.hi == k.hi && e.of == k.Of }

// NewBuckets makes room for n sources, MinSources to MaxSources, rounded up to a power of two. Hashing does not spread
// the sources quite evenly: some sets are already full when the table is half full.
func NewBuckets(n int) *Buckets {
	sets := blockSets
	for sets*ways < n {
		sets *= 2
	}
	return &Buckets{seed: maphash.MakeSeed(), sets: make([]set, sets), used: make([]atomic.Bool, sets/blockSets)}
}

func (b *Buckets) setOf(k Key) uint64 { return k.hash(b.seed) & uint64(len(b.sets)-1) }

// Take takes one token from the bucket of source k, which refills at rate r, and returns 0. If the bucket is empty, it
// returns the time until the next token. All callers must measure now from the same origin.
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

// find returns the entry of k. If k has no entry, find returns the entry to evict: the one with the fullest bucket,
// which is a free entry if the set has any.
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

	others atomic.Pointer[map[Key]int32] // each source's connections in other processes; the map is replaced, never changed
}

type connPart struct {
	mu   sync.Mutex
	open map[Key]int32
	_    [40]byte // padding, so that cores that use neighbouring parts do not share a cache line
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

// Enter counts a new connection of source k. The argument most limits k's connections in all processes together. If k
// has already reached that limit, Enter returns false and counts nothing.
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

// Open returns how many connections k has in this process.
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
