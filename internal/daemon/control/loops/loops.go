// Package loops finds the backends whose address is a frontend of the balancers. It is pure.
//
// That alone is no fault: a frontend may pass requests on to another one, or to itself under another host name. So such
// a backend is only marked, and the proxy counts how often each request comes back. TCP and UDP cannot carry a count. But
// their frontends have no rules, so the configuration shows which backends lead nowhere but back, and those are removed.
package loops

import (
	"net/netip"
	"slices"
	"sync"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// Site is what decides where a request goes.
type Site struct {
	Routes []settings.Routes // with those from labels
	Pools  []settings.Members

	Shared []netip.Addr          // the VIPs, and the addresses of the other balancers
	Own    func() []netip.Prefix // this host's addresses; called only if a backend has the port of a frontend
}

// Loop is a backend that leads back to its own pool.
type Loop struct {
	Pool     string
	Backend  ipc.Backend
	Frontend string // which listens at the backend's address
}

// Guard sets OwnFrontend in the lists. It takes out the backends through which TCP or UDP would loop, and returns them.
// It does not change the slices of backends.
func Guard(lists *ipc.Pools, site Site) (removed []Loop) {
	g := newGraph(lists, site)
	isFrontend := func(b ipc.Backend) bool {
		return g.frontendAt(b.Addr, false) != nil || g.frontendAt(b.Addr, true) != nil
	}
	for i := range lists.Pools {
		pool := &lists.Pools[i]
		if !slices.ContainsFunc(pool.Backends, isFrontend) {
			continue
		}
		var kept []ipc.Backend
		for _, b := range pool.Backends {
			b.OwnFrontend = g.frontendAt(b.Addr, false) != nil
			if f := g.loopAt(pool.Name, b.Addr); f != nil {
				removed = append(removed, Loop{pool.Name, b, f.name})
			} else {
				kept = append(kept, b)
			}
		}
		pool.Backends = kept
	}
	return removed
}

type frontend struct {
	name   string
	listen string
	at     netip.AddrPort
	udp    bool
	pools  []string // nil: it speaks HTTP
}

// graph says where frontends and pools lead.
type graph struct {
	byPort    map[uint16][]*frontend
	relays    map[string][]settings.Relay // by pool
	backends  map[string][]ipc.Backend    // by pool; only of those with relays
	shared    []netip.Addr
	own       func() []netip.Prefix
	httpPools func() map[string]bool
}

func newGraph(lists *ipc.Pools, site Site) *graph {
	g := &graph{
		byPort: map[uint16][]*frontend{}, relays: map[string][]settings.Relay{}, backends: map[string][]ipc.Backend{},
		shared: site.Shared, own: sync.OnceValue(site.Own),
		httpPools: sync.OnceValue(func() map[string]bool { return poolsOf(site.Routes) }),
	}
	add := func(f *frontend) *frontend {
		f.at = settings.ListenAddr(f.listen)
		g.byPort[f.at.Port()] = append(g.byPort[f.at.Port()], f)
		return f
	}
	for i := range site.Routes {
		add(&frontend{name: site.Routes[i].Frontend, listen: site.Routes[i].Listen})
	}
	byListen := map[string]*frontend{}
	for i := range site.Pools {
		p := &site.Pools[i]
		for _, r := range p.Relays {
			g.relays[p.Name] = p.Relays
			if byListen[r.Listen] == nil {
				byListen[r.Listen] = add(&frontend{name: r.Frontend, listen: r.Listen, udp: r.UDP})
			}
			byListen[r.Listen].pools = append(byListen[r.Listen].pools, p.Name)
		}
	}
	for _, p := range lists.Pools {
		if g.relays[p.Name] != nil {
			g.backends[p.Name] = p.Backends
		}
	}
	return g
}

// poolsOf returns the pools that frontends for HTTP use.
func poolsOf(all []settings.Routes) map[string]bool {
	used := map[string]bool{}
	for i := range all {
		f := &all[i]
		used[f.Pool] = true
		for k := range f.Rules {
			used[f.Rules[k].Pool] = true
			for _, share := range f.Rules[k].Split {
				used[share.Pool] = true
			}
		}
		for k := range f.Filters {
			if a := f.Filters[k].ForwardAuth; a != nil {
				used[a.Pool] = true
			}
		}
	}
	return used
}

// frontendAt returns the frontend that takes what is sent to an address, or nil.
func (g *graph) frontendAt(to netip.AddrPort, udp bool) (found *frontend) {
	addr := to.Addr().Unmap()
	for _, f := range g.byPort[to.Port()] {
		switch {
		case f.udp != udp:
		case f.at.Addr() == addr:
			return f
		case settings.Covers(f.at.Addr(), addr) && g.isOurs(addr):
			found = f
		}
	}
	return found
}

func (g *graph) isOurs(addr netip.Addr) bool {
	return addr.IsLoopback() || addr.IsUnspecified() || slices.Contains(g.shared, addr) ||
		slices.ContainsFunc(g.own(), func(p netip.Prefix) bool { return p.Addr() == addr })
}

// loopAt returns the frontend at a backend's address, if all that the pool sends there comes back; or else nil.
func (g *graph) loopAt(pool string, addr netip.AddrPort) (f *frontend) {
	ways := g.relays[pool]
	if len(ways) > 0 && g.httpPools()[pool] {
		ways = append(slices.Clip(ways), settings.Relay{})
	}
	for _, way := range ways {
		if f = g.frontendAt(addr, way.UDP); f == nil {
			return nil
		}
		// A frontend chooses the same pool again, unless the pool has added TLS.
		sameChoice := f.listen == way.Listen && way.ServerName != settings.NoTLS
		if !sameChoice && !g.onlyLeadsTo(pool, f) {
			return nil
		}
	}
	return f
}

// onlyLeadsTo reports whether connections to a frontend reach the pool, and cannot reach an app or HTTP before it.
func (g *graph) onlyLeadsTo(pool string, first *frontend) (reached bool) {
	seen := map[*frontend]bool{first: true}
	for todo := []*frontend{first}; len(todo) > 0; todo = todo[1:] {
		f := todo[0]
		if f.pools == nil {
			return false
		}
		for _, name := range f.pools {
			if name == pool {
				reached = true
				continue
			}
			if len(g.backends[name]) == 0 { // its apps may be about to join
				return false
			}
			for _, b := range g.backends[name] {
				switch next := g.frontendAt(b.Addr, f.udp); {
				case next == nil:
					return false
				case !seen[next]:
					seen[next], todo = true, append(todo, next)
				}
			}
		}
	}
	return reached
}
