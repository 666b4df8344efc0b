package overrides

import (
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

// An override hangs on the names of a pool and a backend, which a new file may change. So it also notes which servers they
// stand for. A balancer that lacks these names finds the servers under its own, and keeps both entries alike. That needs no
// knowledge of the former file, so it also works after a restart, and between balancers whose files differ.

const (
	// maxPlace bounds each list of a place. The diff of two configurations warns beyond the same bound.
	maxPlace = 16
	// searchTime is how long the servers of an override are looked for, since their new names may not resolve at once.
	searchTime = 10 * time.Minute
)

// place says what the names of an override stand for. It is immutable.
type place struct {
	Servers []string  `json:"servers"`          // the backend's, or the first ones of a whole pool
	Beside  []string  `json:"beside,omitempty"` // other pools that have them too, and so are not this one under a new name
	Lost    time.Time `json:"lost,omitzero"`    // since when they have not been found
}

// FollowRenames passes overrides on to the names that their backends and pools have in these lists of one configuration.
func (s *Store) FollowRenames(lists *ipc.Pools, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.all) > 0 && s.all.followRenames(lists, now) {
		chans.Wake(s.dirty)
	}
}

func (hs table) followRenames(lists *ipc.Pools, now time.Time) (changed bool) {
	a := newAtlas(lists, hs)
	var copies []Override
	for key, h := range hs {
		at := h.Place
		switch heir, found := a.heirOf(h); {
		case a.has(key):
			at = a.placeOf(key)
		case found:
			at = &place{Servers: at.Servers, Beside: at.Beside}
			if other, known := hs[heir]; !known || h.newer(other) {
				copies = append(copies, h.renamed(heir, a.placeOf(heir)))
			} else if other.newer(h) { // or what was undone would return when the undoing is forgotten
				copies = append(copies, other.renamed(key, at))
			}
		case at == nil:
		case at.Lost.IsZero():
			at = &place{at.Servers, at.Beside, now}
		case now.Sub(at.Lost) > searchTime:
			at = nil
		}
		if !reflect.DeepEqual(at, h.Place) {
			h.Place, changed = at, true
			hs[key] = h
		}
	}
	return hs.merge(copies, now) || changed
}

func (h Override) renamed(to overrideKey, at *place) Override {
	h.Pool, h.Backend, h.Place = to.pool, to.backend, at
	return h
}

// atlas says where one configuration has the servers that overrides are about.
type atlas struct {
	pools   map[string][]ipc.Backend
	servers map[string][]overrideKey
}

func newAtlas(lists *ipc.Pools, hs table) atlas {
	a := atlas{map[string][]ipc.Backend{}, map[string][]overrideKey{}}
	for _, p := range lists.Pools {
		a.pools[p.Name] = p.Backends
	}
	for key, h := range hs {
		wanted := a.serversOf(key)
		if h.Place != nil {
			wanted = append(wanted, h.Place.Servers...)
		}
		for _, server := range wanted {
			a.servers[server] = nil
		}
	}
	for _, p := range lists.Pools {
		for i := range p.Backends {
			id := p.Backends[i].ID
			if keys, wanted := a.servers[ipc.ServerOf(id)]; wanted {
				a.servers[ipc.ServerOf(id)] = append(keys, overrideKey{p.Name, id})
			}
		}
	}
	return a
}

func (a atlas) hasPool(name string) bool {
	_, has := a.pools[name]
	return has
}

// has reports whether the key names a pool, or a backend from the file.
func (a atlas) has(key overrideKey) bool {
	return key.backend == WholePool && a.hasPool(key.pool) || slices.Contains(a.servers[ipc.ServerOf(key.backend)], key)
}

func (a atlas) serversOf(key overrideKey) (servers []string) {
	backends := []ipc.Backend{{ID: key.backend}}
	if key.backend == WholePool {
		backends = a.pools[key.pool]
	}
	for i := 0; i < len(backends) && len(servers) < maxPlace; i++ {
		if server := ipc.ServerOf(backends[i].ID); server != "" {
			servers = append(servers, server)
		}
	}
	return servers
}

// placeOf returns nil if servers cannot tell the key from others.
func (a atlas) placeOf(key overrideKey) *place {
	p := &place{Servers: a.serversOf(key)}
	for _, server := range p.Servers {
		for _, other := range a.servers[server] {
			switch {
			case other.pool != key.pool && !slices.Contains(p.Beside, other.pool):
				if p.Beside = append(p.Beside, other.pool); len(p.Beside) > maxPlace {
					p.Beside = []string{WholePool} // no pool has this name, so only a new spelling is followed
					return p
				}
			case other.pool == key.pool && other != key && key.backend != WholePool: // two sites at one address
				return nil
			}
		}
	}
	if len(p.Servers) == 0 {
		return nil
	}
	return p
}

// heirOf returns the names that an override has in this configuration, if there is no doubt about them.
func (a atlas) heirOf(h Override) (heir overrideKey, found bool) {
	renamed := !a.hasPool(h.Pool)
	if h.Place == nil || renamed && slices.ContainsFunc(h.Place.Beside, func(pool string) bool { return !a.hasPool(pool) }) {
		return heir, false
	}
	for _, server := range h.Place.Servers {
		for _, key := range a.servers[server] {
			if key.pool != h.Pool && (!renamed || slices.Contains(h.Place.Beside, key.pool)) {
				continue
			}
			if h.Backend == WholePool {
				key.backend = WholePool
			}
			if found && key != heir {
				return heir, false
			}
			heir, found = key, true
		}
	}
	return heir, found
}
