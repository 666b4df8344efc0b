package proxy

import (
	"maps"
	"slices"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
)

// poolViews returns what other proxies must know of the pools that end connections. Nobody may follow a pool that a reload has
// only prepared. complete says that the proxy has the whole lists of backends. p.reporting is held.
func (p *Process) poolViews(summary lbcore.Snapshot, complete bool) map[string]ipc.PoolView {
	views := p.allPoolViews(summary)
	maps.DeleteFunc(views, func(name string, _ ipc.PoolView) bool { return p.preparedPools[name] })
	for name, view := range views {
		view.Complete = complete
		views[name] = view
	}
	return views
}

func (p *Process) allPoolViews(summary lbcore.Snapshot) map[string]ipc.PoolView {
	views := map[string]ipc.PoolView{}
	for i := range summary.Pools {
		pool := &summary.Pools[i]
		if !pool.CloseOnDown {
			continue
		}
		v := ipc.PoolView{Present: pool.Present, Stays: pool.Failback == lbcore.FailbackNever, OnBackup: pool.OnBackup}
		if s := p.setup.Load(); s != nil && s.pools[pool.Name] != nil {
			v.Listing = s.pools[pool.Name].Listing
		}
		for b := range p.backendsOf(pool.Name) {
			if b.State != lbcore.StateDown && b.State != lbcore.StateMaint && b.Reason == "" {
				v.Up = append(v.Up, b.ID)
			}
			v.Servers = appendServers(v.Servers, b.ID)
			v.Local = v.Local || !b.Backup && ipc.IsLocal(ipc.ServerOf(b.ID))
		}
		views[pool.Name] = v
	}
	return views
}

// appendServers appends the servers that these IDs name.
func appendServers(servers []string, ids ...string) []string {
	for _, id := range ids {
		if server := ipc.ServerOf(id); server != "" {
			servers = append(servers, server)
		}
	}
	return servers
}

// viewsOf returns those of the views that belong to a configuration.
func viewsOf(start *ipc.ProxyStart, all map[string]ipc.PoolView) map[string]ipc.PoolView {
	views := map[string]ipc.PoolView{}
	for i := range start.Pools {
		if v, has := all[start.Pools[i].Name]; has {
			views[start.Pools[i].Name] = v
		}
	}
	return views
}

// setPeerViews gives each pool what the other proxies know of it. A retired proxy may have older names for them.
func (p *Process) setPeerViews(views map[string]ipc.PoolView) {
	own := viewsOf(p.start, p.allPoolViews(p.core.Summary()))
	for _, configured := range p.start.Pools {
		if pool := p.core.Pool(configured.Name); pool != nil {
			v := views[ipc.Counterpart(configured.Name, own, views)]
			pool.SetPeerView(lbcore.PeerView{Up: v.Up, UpAt: appendServers(nil, v.Up...), Present: v.Present, PresentAt: ipc.ServerOf(v.Present), Follow: v.Follow})
		}
	}
}

func (p *Process) setPreparedPools(pools []settings.Pool) {
	p.reporting.Lock()
	defer p.reporting.Unlock()
	p.preparedPools = map[string]bool{}
	for i := range pools {
		p.preparedPools[pools[i].Name] = true
	}
}

// passOnPools lets each pool that next renames go on with its present server and its sessions. If a frontend goes from a
// removed pool with one writer to a new one, that is a renaming whatever their servers are.
func (p *Process) passOnPools(next *ipc.ProxyStart) {
	all := p.allPoolViews(p.core.Summary())
	before, after := viewsOf(p.start, all), viewsOf(next, all)
	for name, view := range before {
		heir := ipc.Counterpart(name, before, after)
		if heir == name {
			continue
		}
		if ipc.Counterpart(heir, after, before) != name {
			heir = ""
		}
		if other := nextWriter(name, p.start, next); view.Present != "" && p.preparedPools[other] {
			heir = other
		}
		if heir != "" {
			p.core.Pool(heir).Succeed(p.core.Pool(name))
		}
	}
}

// nextWriter returns the pool with one writer that next gives a frontend of this pool, or "".
func nextWriter(pool string, now, next *ipc.ProxyStart) string {
	for _, f := range next.Frontends {
		if slices.ContainsFunc(now.Frontends, func(o settings.Frontend) bool { return o.Listen == f.Listen && o.Pool == pool }) &&
			slices.ContainsFunc(next.Pools, func(o settings.Pool) bool { return o.Name == f.Pool && o.Failback != "" }) {
			return f.Pool
		}
	}
	return ""
}
