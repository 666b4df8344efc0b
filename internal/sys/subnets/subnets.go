// Package subnets says whether an address is in one of this host's own subnets.
package subnets

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// The interfaces are read again after these times. A new subnet must count soon, but a flood of datagrams from outside
// must not cost a system call for each.
const (
	afterMiss = time.Second
	afterHit  = time.Minute
	forAddrs  = 5 * time.Second // an address may move to another host
)

// own serves the whole process.
var own cache

// cache has the subnets of this host's interfaces. It is safe for concurrent use.
type cache struct {
	mu     sync.Mutex // protects what follows
	all    []netip.Prefix
	readAt time.Time
}

// Contain reports whether addr is in one of the subnets.
func Contain(addr netip.Addr) bool {
	addr = addr.Unmap().WithZone("")
	contains := func(p netip.Prefix) bool { return p.Contains(addr) }
	return slices.ContainsFunc(own.notOlderThan(afterHit), contains) || slices.ContainsFunc(own.notOlderThan(afterMiss), contains)
}

// List returns the subnets, without the link-local ones.
func List() []netip.Prefix {
	var all []netip.Prefix
	for _, p := range own.notOlderThan(afterHit) {
		if !p.Addr().IsLinkLocalUnicast() {
			all = append(all, p.Masked())
		}
	}
	return all
}

// Addrs returns this host's addresses, each with the length of its subnet. The caller must not change them.
func Addrs() []netip.Prefix { return own.notOlderThan(forAddrs) }

// notOlderThan returns the addresses, which the caller must not change. If the interfaces cannot be read, the former ones stay.
func (o *cache) notOlderThan(age time.Duration) []netip.Prefix {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Since(o.readAt) < age {
		return o.all
	}
	o.readAt = time.Now()
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return o.all
	}
	o.all = nil
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			o.all = append(o.all, p)
		}
	}
	return o.all
}
