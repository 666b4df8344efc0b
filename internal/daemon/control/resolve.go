package control

import (
	"cmp"
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/discovery"
)

// resolver replaces the names of backends by their addresses. The lock of its [poolSet] protects it.
type resolver struct {
	names *discovery.Watcher
	inUse map[string][]netip.Addr // by pool and backend
	stats func() netip.AddrPort   // where this process serves the statistics, from the first call on; invalid: it cannot
}

func newResolver(sources map[string]discovery.Source, changed func(), log *slog.Logger) *resolver {
	return &resolver{names: discovery.NewWatcher(sources, changed, log), inUse: map[string][]netip.Addr{}}
}

// watch sets the names to watch.
func (r *resolver) watch(configurations ...[]settings.Members) {
	names := map[string]bool{}
	for _, pools := range configurations {
		for _, m := range pools {
			for i := range m.Backends {
				if b := &m.Backends[i]; b.Host != "" {
					names[b.Lookup()] = true
				}
			}
		}
	}
	r.names.Set(names)
}

// pending reports whether the first lookup of a name in pools is still under way. Names that the same pool has in old
// do not count.
func (r *resolver) pending(pools, old []settings.Members) bool {
	had := make(map[string][]settings.StaticBackend, len(old))
	for _, m := range old {
		had[m.Name] = m.Backends
	}
	for _, m := range pools {
		for i := range m.Backends {
			if m.Backends[i].Host == "" {
				continue
			}
			name := m.Backends[i].Lookup()
			same := func(b settings.StaticBackend) bool { return b.Host != "" && b.Lookup() == name }
			if known := r.names.Name(name); known.Targets == nil && known.Err == nil && !slices.ContainsFunc(had[m.Name], same) {
				return true
			}
		}
	}
	return false
}

// namedID returns the ID of a backend that was found by name, without the address.
func namedID(b settings.StaticBackend) string {
	if b.Port == 0 {
		return staticPrefix + b.Host + "/"
	}
	return staticPrefix + b.Host + ":" + strconv.Itoa(int(b.Port)) + "/"
}

// recall takes over the addresses that a proxy got from an earlier control process, for names that were not looked up
// yet. So a restart of control takes no backend away while the name servers are silent.
func (r *resolver) recall(static []settings.Members, reported []status.Pool) {
	known := make(map[string][]discovery.Target) // by name
	byPool := backendsByPool(reported)
	for _, m := range static {
		for _, b := range m.Backends {
			if b.Host == "" {
				continue
			}
			prefix, backends := namedID(b), byPool[m.Name]
			for i := range backends {
				o := &backends[i]
				text, named := strings.CutPrefix(o.ID, prefix)
				if !named {
					continue
				}
				at, err := netip.ParseAddrPort(text)
				if err != nil {
					continue
				}
				t := discovery.Target{Addr: at.Addr()}
				if b.Port == 0 { // port and weight come with the address
					t.Port, t.Weight, t.Backup = at.Port(), o.Weight, o.Backup && !b.Backup
				}
				known[b.Lookup()] = append(known[b.Lookup()], t)
			}
		}
	}
	for name, targets := range known {
		r.names.Recall(name, targets)
	}
}

// resolve replaces names by addresses. Names without an address, and addresses where no backend can be, are returned as
// refusals.
func (r *resolver) resolve(static []settings.Members) (out []settings.Members, missing []refusal) {
	out, copied := static, false
	replace := func(i int, backends []settings.StaticBackend) {
		if !copied {
			out, copied = slices.Clone(static), true
		}
		out[i].Backends = backends
	}
	for i, m := range static {
		if m.Name == settings.StatsPool {
			if at := r.stats(); at.IsValid() {
				replace(i, []settings.StaticBackend{{Addr: at, Weight: 100, Unchecked: true}})
			}
		}
		if !hasNames(m) {
			continue
		}
		var all []settings.StaticBackend
		for _, b := range m.Backends {
			if b.Host == "" {
				all = append(all, b)
				continue
			}
			known, key, name := r.names.Name(b.Lookup()), m.Name+" "+namedID(b), strings.TrimPrefix(namedID(b), staticPrefix)
			if len(known.Targets) == 0 {
				why := "its name is being looked up"
				if known.Err != nil {
					why = known.Err.Error()
				}
				missing = append(missing, refusal{strings.TrimSuffix(name, "/"), m.Name, why, unresolved})
			}
			good := slices.DeleteFunc(slices.Clone(known.Targets), func(t discovery.Target) bool {
				at := netip.AddrPortFrom(t.Addr, cmp.Or(t.Port, b.Port))
				if ipc.UsableAddr(at) {
					return false
				}
				missing = append(missing, refusal{name + at.String(), m.Name, "no backend can be at " + at.String(), unresolved})
				return true
			})
			picked := discovery.Pick(good, b.Addresses, r.inUse[key])
			r.inUse[key] = nil
			for _, t := range picked {
				one := b
				one.Addr, one.Backup = netip.AddrPortFrom(t.Addr, cmp.Or(t.Port, b.Port)), b.Backup || t.Backup
				if t.Weight != 0 && !b.StickyOnly {
					one.Weight = t.Weight
				}
				all = append(all, one)
				r.inUse[key] = append(r.inUse[key], t.Addr)
			}
		}
		replace(i, all)
	}
	return out, missing
}
