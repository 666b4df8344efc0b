package control

import (
	"cmp"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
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
