package membership

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// This file applies Config.Admit. The source of a connection or a datagram is checked before memberlist sees it. But an
// admitted member can still gossip about hosts that are not admitted, so a balancer also checks the addresses within
// gossip.

var errNotAdmitted = errors.New("without a gossip key, that address may not join")

// seedAddrs holds the addresses of the configured seeds, which are always admitted. It is safe for concurrent use.
type seedAddrs struct {
	mu     sync.Mutex
	byText map[string][]netip.AddrPort // keyed by seed.text; a DNS name has the addresses of its last lookup
}

// configure replaces the seeds. A name that was a seed before keeps the addresses of its last lookup.
func (a *seedAddrs) configure(seeds []seed) {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := make(map[string][]netip.AddrPort, len(seeds))
	for _, s := range seeds {
		if next[s.text] = a.byText[s.text]; s.addr.IsValid() {
			next[s.text] = []netip.AddrPort{s.addr}
		}
	}
	a.byText = next
}

// resolved stores the addresses of a seed, if it is a configured one.
func (a *seedAddrs) resolved(s seed, addrs []netip.AddrPort) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, configured := a.byText[s.text]; configured {
		a.byText[s.text] = addrs
	}
}

func (a *seedAddrs) contains(addr netip.Addr) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for addrs := range maps.Values(a.byText) {
		if slices.ContainsFunc(addrs, func(at netip.AddrPort) bool { return at.Addr() == addr }) {
			return true
		}
	}
	return false
}

// admits reports whether this node gossips with a host. In an agent, the caller must not hold c.mu.
func (c *Cluster) admits(addr netip.Addr) bool {
	if c.cfg.Admit == nil || c.cfg.Admit(addr) || c.seedAddrs.contains(addr) {
		return true
	}
	return c.cfg.Meta.Role == RoleAgent && c.agentAdmits(addr)
}

// agentAdmits reports whether an agent gossips with a host that Config.Admit rejects. The balancers decide who is a
// member, so the agent admits the address of every live member. If Config.Admit accepts none of the balancers, the
// agent is on another network and cannot tell from which addresses they send, so it refuses nobody.
func (c *Cluster) agentAdmits(addr netip.Addr) bool {
	c.mu.Lock()
	known := c.table.entry.byAddr[addr] > 0
	c.mu.Unlock()
	if known {
		return true
	}
	balancers, _ := c.watched()
	return !slices.ContainsFunc(balancers, func(b endpoint) bool { return c.cfg.Admit(b.addr.Addr()) })
}

// turnsAway reports whether the host at addr is refused. It records a refused host in the log and for TurnedAway.
func (c *Cluster) turnsAway(addr netip.Addr) bool {
	if c.admits(addr) {
		return false
	}
	if c.turnedAway.add(addr, time.Now()) {
		c.log.Warn("a host is turned away: gossip has no key, and the host is in none of the admitted subnets", "host", addr,
			"remedy", "if it is yours, give all members a gossip key")
	}
	return true
}

// refusesMember reports whether a balancer ignores gossip about a member, because of the addresses that it claims.
func (c *Cluster) refusesMember(addr netip.Addr, meta *Meta) bool {
	if c.cfg.Meta.Role != RoleBalancer {
		return false
	}
	return c.turnsAway(addr) || meta.AdvertAddr.IsValid() && c.turnsAway(meta.AdvertAddr.Addr())
}

// TurnedAway returns the hosts that Config.Admit has kept out within the last minute or so: at most 16, sorted.
func (c *Cluster) TurnedAway() []netip.Addr { return c.turnedAway.list(time.Now()) }
