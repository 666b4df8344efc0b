package limit

import (
	"encoding/binary"
	"time"
)

// KeyOfDigest returns the Key for a digest, whose Source is the same bytes again.
func KeyOfDigest(d [16]byte, of uint32) Key {
	return Key{hi: binary.BigEndian.Uint64(d[:8]), lo: binary.BigEndian.Uint64(d[8:]), Of: of}
}

// NewKeyBuckets is NewBuckets for keys that a client can make up at no cost. All must have the same Rate.
//
// Such a table never forgets a bucket that is more than half empty, however many keys come. If all buckets in the place of
// a new key are, that key has no room: see Peek.
func NewKeyBuckets(n int) *Buckets {
	b := NewBuckets(n)
	b.keepsLow = true
	return b
}

// mustKeep reports whether e may not give its place to another key.
func (b *Buckets) mustKeep(e *entry, r Rate, now time.Duration) bool {
	left := e.full - now
	return b.keepsLow && (left > r.room/2 || left > r.room-r.every)
}

// Peek returns what Take would, and takes nothing. If k has no room, Take would let it pass uncounted.
func (b *Buckets) Peek(k Key, r Rate, now time.Duration) (wait time.Duration, hasRoom bool) {
	s := &b.sets[b.setOf(k)]
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(k)
	if !e.is(k) {
		return 0, !b.mustKeep(e, r, now)
	}
	e.full = r.cut(e.full, now, e.debt) // or after a change of the rate, the wait would begin anew with each call
	_, wait = r.take(e.full, now, e.debt)
	return wait, true
}
