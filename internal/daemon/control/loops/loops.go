// Package loops finds the backends through which requests would go in circles. It is pure.
//
// Such a backend's address is a frontend of the balancers. That alone is no fault: a frontend may pass requests on to
// another one, or to itself under another host name. So the package makes up a request for each way into the backend's
// pool, and follows it through the rules. A backend loops only if one of these requests comes back to it again and again.
//
// The proxy has no part in this, since it never learns of such a backend.
package loops

import (
	"cmp"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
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

// Finder remembers its last result, since lists are made far more often than they change. The zero value is ready.
type Finder struct {
	searched graph
	found    []link
}

// Remove takes the backends that loop out of lists, and returns them. It does not change the slices of backends.
func (f *Finder) Remove(lists *ipc.Pools, site Site) (removed []Loop) {
	if g := newGraph(lists, site); !reflect.DeepEqual(g, f.searched) {
		f.searched, f.found = g, g.loops()
	}
	for _, l := range f.found {
		pool := &lists.Pools[slices.IndexFunc(lists.Pools, func(p ipc.PoolBackends) bool { return p.Name == l.pool })]
		pool.Backends = slices.DeleteFunc(slices.Clone(pool.Backends), func(b ipc.Backend) bool {
			if b.ID == l.id {
				removed = append(removed, Loop{l.pool, b, l.to.name})
			}
			return b.ID == l.id
		})
	}
	return removed
}

// frontend has either routes or relays.
type frontend struct {
	name   string
	at     netip.AddrPort
	udp    bool
	routes *settings.Routes
	relays map[string]string // the pool for each settings.Relay.ServerName
}

// link is a backend that is a frontend.
type link struct {
	pool, id string
	host     string // the backend's name; empty: it has none
	addr     netip.Addr
	to       *frontend
}

// graph is the links, with what is needed to follow them. Without links it is zero.
type graph struct {
	links []link
	own   []netip.Prefix
}

func newGraph(lists *ipc.Pools, site Site) (g graph) {
	byPort := frontendsByPort(site)
	var own []netip.Prefix
	isOurs := func(addr netip.Addr) bool {
		if own == nil {
			own = site.Own()
		}
		return addr.IsLoopback() || slices.Contains(site.Shared, addr) ||
			slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Addr() == addr })
	}
	for _, pool := range lists.Pools {
		for i := range pool.Backends {
			b := &pool.Backends[i]
			addr, candidates := b.Addr.Addr().Unmap(), byPort[b.Addr.Port()]
			if len(candidates) == 0 {
				continue
			}
			for _, udp := range []bool{false, true} {
				if f := listenerAt(candidates, addr, udp); f != nil && (f.at.Addr() == addr || isOurs(addr)) {
					g.links, g.own = append(g.links, link{pool.Name, b.ID, b.Host, addr, f}), own
				}
			}
		}
	}
	return g
}

func frontendsByPort(site Site) map[uint16][]*frontend {
	byListen, byPort := map[string]*frontend{}, map[uint16][]*frontend{}
	add := func(listen string, f *frontend) {
		f.at = settings.ListenAddr(listen)
		byListen[listen], byPort[f.at.Port()] = f, append(byPort[f.at.Port()], f)
	}
	for i := range site.Routes {
		r := &site.Routes[i]
		add(r.Listen, &frontend{name: r.Frontend, routes: r})
	}
	for i := range site.Pools {
		for _, r := range site.Pools[i].Relays {
			if byListen[r.Listen] == nil || byListen[r.Listen].relays == nil {
				add(r.Listen, &frontend{name: r.Frontend, udp: r.UDP, relays: map[string]string{}})
			}
			byListen[r.Listen].relays[r.ServerName] = site.Pools[i].Name
		}
	}
	return byPort
}

// listenerAt returns the frontend that would take what is sent to addr, if this host had that address; or nil.
func listenerAt(all []*frontend, addr netip.Addr, udp bool) (found *frontend) {
	for _, f := range all {
		if f.udp == udp && settings.Covers(f.at.Addr(), addr) && (found == nil || f.at.Addr() == addr) {
			found = f
		}
	}
	return found
}

// loops returns links without which no loop is left. Of a circle it takes the one that is least likely to be meant, so
// that a chain of frontends goes on serving its other pools.
func (g graph) loops() (found []link) {
	byIntent := func(a, b link) int { return cmp.Compare(a.intent(), b.intent()) }
	suspects := slices.SortedStableFunc(slices.Values(g.links), byIntent)
	g.links = slices.Clone(g.links)
	for _, l := range suspects {
		for slices.Contains(g.links, l) {
			circle := g.circleThrough(l)
			if circle == nil {
				break
			}
			cut := slices.MinFunc(circle, byIntent)
			found = append(found, cut)
			g.links = slices.DeleteFunc(g.links, func(o link) bool { return o.pool == cut.pool && o.id == cut.id })
		}
	}
	return found
}

// intent is higher the more clearly the configuration asks for a frontend of the balancers.
func (l link) intent() int {
	switch isWritten := strings.HasPrefix(l.id, status.StaticPrefix) && !strings.Contains(l.id, "/"); {
	case isWritten && l.addr.IsLoopback():
		return 3
	case isWritten:
		return 2
	case l.addr.IsLoopback(): // as for the name localhost
		return 1
	}
	return 0
}
