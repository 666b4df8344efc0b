package proxy

import (
	"maps"
	"slices"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
)

// finishViews makes the views of all pools into those that other proxies may know. Nobody may follow a pool that a
// reload has only prepared. complete says that the proxy has the whole lists of backends. p.reporting is held.
func (p *Process) finishViews(views map[string]ipc.PoolView, complete bool) {
	maps.DeleteFunc(views, func(name string, _ ipc.PoolView) bool { return p.preparedPools[name] })
	for name, view := range views {
		view.Complete = complete
		views[name] = view
	}
}

func (p *Process) allPoolViews() map[string]ipc.PoolView {
	views := map[string]ipc.PoolView{}
	for pool := range p.core.Pools() {
		p.addView(views, pool, new(pool.Summary()))
	}
	return views
}

// addView adds what other proxies must know of a pool, if it ends connections.
func (p *Process) addView(views map[string]ipc.PoolView, pool *lbcore.Pool, summary *lbcore.PoolSnapshot) {
	if !summary.CloseOnDown {
		return
	}
	v := ipc.PoolView{Present: summary.Present, OnBackup: summary.OnBackup}
	v.Stays = summary.Failback == lbcore.FailbackNever
	if configured := p.setup.Load().pools[summary.Name]; configured != nil {
		v.Listing = configured.Listing
	}
	for b := range pool.Backends() {
		if b.State != lbcore.StateDown && b.State != lbcore.StateMaint && b.Reason == "" {
			v.Up = append(v.Up, b.ID)
		}
		v.Servers = appendServers(v.Servers, b.ID)
		v.Local = v.Local || !b.Backup && ipc.IsLocal(ipc.ServerOf(b.ID))
	}
	views[summary.Name] = v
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
	own := viewsOf(p.start, p.allPoolViews())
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
	all := p.allPoolViews()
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
