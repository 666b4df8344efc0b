package connlimit

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
)

// strangerWeight is how many times as much the usage of a stranger counts as that of a known source. So many strangers
// with one connection each do not displace a known source with several, and a known source that takes everything still
// loses to a stranger.
const strangerWeight = 64

// strangerByteCost is how much of the limit of bytes a stranger's byte takes. So strangers can fill only a part of it.
const strangerByteCost = 4

// source is the unit among which connections and bytes are shared.
type source struct {
	prefix netip.Prefix
	known  bool
}

// sourceOf returns the source of an address. A stranger may have all addresses of an IPv6 /64, so these are one source.
func sourceOf(addr netip.Addr, known bool) source {
	bits := addr.BitLen()
	if addr.Is6() && !known {
		bits = 64
	}
	prefix, _ := addr.Prefix(bits) // the length fits the address
	return source{prefix, known}
}

// usage is what the unauthenticated connections of a source have taken.
type usage struct {
	source       source
	conns, bytes int
}

func (u *usage) weighted(n int) int {
	if u.source.known {
		return n
	}
	return n * strangerWeight
}

// entry is an open connection.
type entry struct {
	conn  net.Conn
	usage *usage // nil once it is authenticated or removed
	bytes int
}

// table decides which connections must be closed. It has no lock, clock or socket.
type table struct {
	maxConns, maxBytes int

	entries []*entry // oldest first
	sources map[source]*usage
	bytes   int
}

// add adds a connection. If that is one too many, it removes and returns the oldest unauthenticated connection of the
// source that has the most, which may be e.
func (t *table) add(e *entry, from source) (evicted *entry) {
	if e.usage = t.sources[from]; e.usage == nil {
		e.usage = &usage{source: from}
		t.sources[from] = e.usage
	}
	e.usage.conns++
	t.entries = append(t.entries, e)
	if len(t.entries) <= t.maxConns {
		return nil
	}
	return t.evict(func(a, b *entry) int {
		return cmp.Compare(a.usage.weighted(a.usage.conns), b.usage.weighted(b.usage.conns))
	})
}

// read counts n bytes from e. While all bytes together are too many, it removes the largest connection of the source
// that has sent the most. It returns those that it has removed.
func (t *table) read(e *entry, n int) (evicted []*entry) {
	if e.usage == nil {
		return nil
	}
	if !e.usage.source.known {
		n *= strangerByteCost
	}
	e.bytes += n
	e.usage.bytes += n
	t.bytes += n
	for t.bytes > t.maxBytes {
		evicted = append(evicted, t.evict(func(a, b *entry) int {
			return cmp.Or(cmp.Compare(a.usage.weighted(a.usage.bytes), b.usage.weighted(b.usage.bytes)), cmp.Compare(a.bytes, b.bytes))
		}))
	}
	return evicted
}

// evict removes the oldest of the unauthenticated connections that compare highest. There must be one.
func (t *table) evict(compare func(a, b *entry) int) (worst *entry) {
	for _, e := range t.entries {
		if e.usage != nil && (worst == nil || compare(e, worst) > 0) {
			worst = e
		}
	}
	t.remove(worst)
	return worst
}

// authenticate takes a connection out of its source's usage. It keeps its place, and is never evicted.
func (t *table) authenticate(e *entry) {
	u := e.usage
	if u == nil {
		return
	}
	e.usage = nil
	u.bytes -= e.bytes
	t.bytes -= e.bytes
	if u.conns--; u.conns == 0 {
		delete(t.sources, u.source)
	}
}

// remove frees the place of a connection, if it has one.
func (t *table) remove(e *entry) {
	t.authenticate(e)
	if i := slices.Index(t.entries, e); i >= 0 {
		t.entries = slices.Delete(t.entries, i, i+1)
	}
}
