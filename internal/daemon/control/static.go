package control

import (
	"maps"
	"reflect"
	"slices"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// staticLists keeps the lists that were made of configured backends, since all lists are computed each second. Its key
// is the first element of a configuration's slice, which never changes. nil keeps nothing.
type staticLists map[*settings.StaticBackend][]ipc.Backend

// newStaticLists makes the lists of those pools whose backends need no lookup.
func newStaticLists(pools []settings.Members) staticLists {
	lists := make(staticLists, len(pools))
	for _, p := range pools {
		if len(p.Backends) > 0 && !hasNames(p) {
			lists[&p.Backends[0]] = staticList(p.Backends)
		}
	}
	return lists
}

// of returns the list of a pool's static backends. The caller may append to it, but must not change it.
func (l staticLists) of(backends []settings.StaticBackend) []ipc.Backend {
	if len(backends) > 0 {
		if list, kept := l[&backends[0]]; kept {
			return list
		}
	}
	return staticList(backends)
}

func staticList(backends []settings.StaticBackend) []ipc.Backend {
	list := make([]ipc.Backend, len(backends))
	for i, b := range backends {
		var id string
		switch {
		case b.Socket != "":
			id = staticPrefix + "unix:" + b.Socket
		case b.Host != "":
			id = namedID(b) + b.Addr.String()
		default:
			id = staticPrefix + b.Addr.String()
		}
		list[i] = ipc.Backend{
			ID: id, Name: b.Name, Addr: b.Addr, Socket: b.Socket, Host: certifiedName(b.Host), Weight: b.Weight, MaxConn: b.MaxConn, Backup: b.Backup,
			StickyOnly: b.StickyOnly, Cookie: b.Cookie, Unchecked: b.Unchecked, CheckPort: b.CheckPort,
		}
	}
	return list
}

// hasNames reports whether a pool has a backend whose address must be looked up.
func hasNames(p settings.Members) bool {
	for i := range p.Backends {
		if p.Backends[i].Host != "" {
			return true
		}
	}
	return false
}

// sameLists reports whether a proxy that has a needs no b.
func sameLists(a, b *ipc.Pools) bool {
	return a != nil && a.Reload == b.Reload && a.Partial == b.Partial && a.ReloadPartial == b.ReloadPartial &&
		maps.Equal(a.MaxConn, b.MaxConn) && reflect.DeepEqual(a.Labelled, b.Labelled) &&
		slices.EqualFunc(a.Pools, b.Pools, func(a, b ipc.PoolBackends) bool {
			return a.Name == b.Name && a.InMaintenance == b.InMaintenance && sameBackends(a.Backends, b.Backends) && sameBackends(a.Maint, b.Maint)
		})
}

func sameBackends(a, b []ipc.Backend) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0] || slices.Equal(a, b))
}
