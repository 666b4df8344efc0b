package limit

import (
	"encoding/binary"
	"time"
)

// KeyOfDigest returns the Key for a digest. The Key's Source method returns the digest again.
func KeyOfDigest(d [16]byte, of uint32) Key {
	return Key{hi: binary.BigEndian.Uint64(d[:8]), lo: binary.BigEndian.Uint64(d[8:]), Of: of}
}

// NewKeyBuckets is NewBuckets for keys that a client can make up at no cost. All keys must be used with the same Rate.
//
// Such a table never forgets a bucket that is more than half empty, however many keys come. If all buckets in the set
// of a new key are that low, the table has no room for the key: see Peek.
func NewKeyBuckets(n int) *Buckets {
	b := NewBuckets(n)
	b.keepsLow = true
	return b
}

// mustKeep reports whether e must not be evicted for another key. A table from NewKeyBuckets keeps each bucket that is
// more than half empty or has no whole token left.
func (b *Buckets) mustKeep(e *entry, r Rate, now time.Duration) bool {
	left := e.full - now
	return b.keepsLow && (left > r.room/2 || left > r.room-r.every)
}

// Peek returns the wait that Take would return, but takes no token. hasRoom is false if the table has no room for k;
// Take would then let k pass without counting it.
func (b *Buckets) Peek(k Key, r Rate, now time.Duration) (wait time.Duration, hasRoom bool) {
	s := &b.sets[b.setOf(k)]
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(k)
	if !e.is(k) {
		return 0, !b.mustKeep(e, r, now)
	}
	// Store the capped time. After a change of the rate, e.full may lie far beyond the cap. Each call would then cap it
	// relative to a later now, and the wait would not shrink.
	e.full = r.cut(e.full, now, e.debt)
	_, wait = r.take(e.full, now, e.debt)
	return wait, true
}
