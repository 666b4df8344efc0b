package proxy

import (
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
)

// poolViews returns what other proxies must know of the pools that end connections.
func (p *Process) poolViews(summary lbcore.Snapshot) map[string]ipc.PoolView {
	views := map[string]ipc.PoolView{}
	for i := range summary.Pools {
		pool := &summary.Pools[i]
		if !pool.CloseOnDown {
			continue
		}
		v := ipc.PoolView{Present: pool.Present}
		for b := range p.backendsOf(pool.Name) {
			if b.State != lbcore.StateDown && b.Reason == "" {
				v.Up = append(v.Up, b.ID)
			}
		}
		views[pool.Name] = v
	}
	return views
}

// setPeerViews gives each pool what the other proxies know of it.
func (p *Process) setPeerViews(views map[string]ipc.PoolView) {
	for _, configured := range p.start.Pools {
		if pool := p.core.Pool(configured.Name); pool != nil {
			pool.SetPeerView(lbcore.PeerView(views[configured.Name]))
		}
	}
}
