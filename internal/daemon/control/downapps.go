package control

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// An agent withdraws an app that has crashed, so no proxy sees it go down. This file counts it as a backend that is down.

// downApps are those apps. The map is replaced, never changed.
type downApps map[appKey]status.Outside

// next returns the apps that are down now, and sets their Since in outside.
func (d downApps) next(outside []status.Outside, now time.Time) downApps {
	next := downApps{}
	for i := range outside {
		if o := &outside[i]; o.Down {
			key := appKey{o.Pool, o.App}
			o.Since = cmp.Or(d[key].Since, now)
			next[key] = *o
		}
	}
	return next
}

// among returns the apps that earlier lists had. The others are starting, or were down before.
func (d downApps) among(earlier *ipc.Pools) (apps []status.Outside) {
	if earlier == nil || len(d) == 0 {
		return nil
	}
	for _, pool := range earlier.Pools {
		for _, b := range pool.Backends {
			if o, down := d[appKey{pool.Name, b.ID}]; down {
				apps = append(apps, o)
			}
		}
	}
	return apps
}

// addTo counts them for their pools, except those that the proxy still reports.
func (d downApps) addTo(s *status.Status) {
	byPool := map[string]int{}
	for _, o := range d {
		byPool[o.Pool]++
	}
	for i := range s.Pools {
		p := &s.Pools[i]
		p.AppsDown = byPool[p.Name]
		for j := 0; p.AppsDown > 0 && j < len(p.Backends); j++ {
			if _, down := d[appKey{p.Name, p.Backends[j].ID}]; down {
				p.AppsDown--
			}
		}
	}
}

// lastAddrs has the last addresses of the apps of each member with several. Such an app is named after its port, which its
// agent no longer announces once it has crashed.
type lastAddrs map[string][]netip.AddrPort

// complete returns a copy of the members in which these apps have their names, and remembers the present addresses.
func (l *lastAddrs) complete(members []membership.Member) []membership.Member {
	last := *l
	*l = lastAddrs{}
	for i, m := range members {
		if len(m.Meta.Apps) < 2 {
			continue
		}
		if len(*l) == 0 {
			members = slices.Clone(members)
		}
		apps := slices.Clone(m.Meta.Apps)
		addrs := last[m.Name]
		if len(addrs) != len(apps) {
			addrs = make([]netip.AddrPort, len(apps))
		}
		for j := range apps {
			addrs[j] = cmp.Or(apps[j].Addr, apps[j].Failing, addrs[j])
			apps[j].Failing = addrs[j]
		}
		members[i].Meta.Apps = apps
		(*l)[m.Name] = addrs
	}
	return members
}
