package lbcore

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/internal/limit"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// keyLimit is a route.Filter.KeyRate in the form that requests need. It is immutable except for the counts.
//
// Each limit has its own tables, so that the keys of one cannot displace those of another. The tables hold only digests.
type keyLimit struct {
	kind, name string // as route.Filter.RateKey returns them; a header's name is in lower case
	rate       limit.Rate
	salt       [sha256.Size]byte
	size       int
	keys       *limit.Buckets
	sources    *limit.Buckets // for requests without a key, and for keys that have no room
}

// newKeyLimits gives the entries of t their limits. One with the name and the key of an entry in was goes on with its
// counts. t and was may be nil.
func (t *filterTable) newKeyLimits(c *FrontendConfig, was *filterTable) {
	for e := range t.each(allFilters) {
		if e.KeyRate == nil {
			continue
		}
		l := &keyLimit{rate: limit.NewRate(e.KeyRate), size: c.Sources.Remembered}
		if l.kind, l.name = e.RateKey(); l.kind == route.KeyHeader {
			l.name = strings.ToLower(l.name)
		}
		l.salt = sha256.Sum256(fmt.Appendf(nil, "tandem limit by key %x %q %s %q", c.KeySecret, e.Name, l.kind, l.name))
		for old := range was.each(allFilters) {
			if o := old.keyLimit; o != nil && o.salt == l.salt && o.size == l.size {
				l.keys, l.sources = o.keys, o.sources
			}
		}
		if l.keys == nil {
			l.keys, l.sources = limit.NewKeyBuckets(l.size), limit.NewBuckets(l.size)
		}
		e.keyLimit = l
	}
}

// digest returns what stands for a value in the tables and between processes. Spellings that apps take for the same key
// have the same digest. ok is false if the value is empty. The result in scratch is for reuse.
func (l *keyLimit) digest(scratch, value []byte) (_ []byte, k limit.Key, ok bool) {
	scratch = append(scratch[:0], l.salt[:]...)
	switch {
	case l.kind == route.KeyCookie:
		scratch = appendUnescaped(scratch, bytes.Trim(value, " \t\""))
	case l.kind == route.KeyHeader && l.name == "authorization":
		scratch = append(scratch, tokenOf(value)...)
	default:
		scratch = append(scratch, value...)
	}
	sum := sha256.Sum256(scratch) // cut to half, so that it cannot be extended
	return scratch, limit.KeyOfDigest([16]byte(sum[:16]), 0), len(scratch) > len(l.salt)
}

// tokenOf returns the word after the scheme of an Authorization, or its only word. The case of the scheme is free, and
// many apps ignore what follows the token.
func tokenOf(authorization []byte) (token []byte) {
	words := 0
	for token = range bytes.FieldsSeq(authorization) {
		if words++; words == 2 {
			break
		}
	}
	return token
}

// appendUnescaped appends s with each %XX decoded.
func appendUnescaped(dst, s []byte) []byte {
	for i := 0; i < len(s); i++ {
		c := [1]byte{s[i]}
		if s[i] == '%' && i+2 < len(s) && isHex(s[i+1]) && isHex(s[i+2]) {
			_, _ = hex.Decode(c[:], s[i+1:i+3])
			i += 2
		}
		dst = append(dst, c[0])
	}
	return dst
}

func isHex(c byte) bool { return '0' <= c && c <= '9' || 'a' <= c|0x20 && c|0x20 <= 'f' }
