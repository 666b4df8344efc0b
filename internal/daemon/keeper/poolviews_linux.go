package keeper

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

// poolViewLife is how long a peer's view counts. It is repeated every readinessInterval.
const poolViewLife = 3 * readinessInterval

// poolViews lets all proxies agree on which connections of a pool end, and on its present backend. The serving proxy of
// the first group's active balancer chooses that backend, and all other proxies follow.
type poolViews struct {
	own    map[string]ipc.PoolView // of the serving proxy; it outlives that process
	sent   map[string]ipc.PoolView
	sentAt time.Time
	peers  map[peers.ID]peerPools // at most peers.Max
}

// peerPools is a peer's last message.
type peerPools struct {
	pools map[string]ipc.PoolView
	at    time.Time
}

// setOwn stores a report of the serving proxy. A new process may report before it has been told the present backend.
func (v *poolViews) setOwn(pools map[string]ipc.PoolView) {
	for name, view := range pools {
		if view.Present == "" && len(view.Up) == 0 {
			pools[name] = ipc.PoolView{Present: v.own[name].Present, Servers: view.Servers}
		}
	}
	v.own = pools
}

// forPeers returns what peers need of this balancer's view.
func (v *poolViews) forPeers() map[string]ipc.PoolView {
	out := make(map[string]ipc.PoolView, len(v.own))
	for name, own := range v.own {
		out[name] = ipc.PoolView{Up: own.Up, Present: own.Present}
	}
	return out
}

// handlePoolViews stores a peer's message.
func (l *loop) handlePoolViews(from peers.ID, b []byte) {
	got := peerPools{at: time.Now()}
	if err := json.Unmarshal(b, &got.pools); err != nil {
		l.log.Debug("a peer's view of the pools cannot be read", "peer", from.Node, "err", err)
		return
	}
	if l.poolViews.peers == nil {
		l.poolViews.peers = make(map[peers.ID]peerPools)
	}
	remember(l.poolViews.peers, from, got)
}

// merged returns what a proxy must know. active says that this balancer is; serving, that the proxy is the serving one.
func (v *poolViews) merged(now time.Time, others []election.Peer, active, serving bool) map[string]ipc.PoolView {
	out := make(map[string]ipc.PoolView, len(v.own))
	for name, own := range v.own {
		view := ipc.PoolView{Present: own.Present, Follow: !serving}
		for _, p := range others {
			got := v.peers[peers.ID{Node: p.Node, Boot: p.Boot}]
			if p.Silent || now.Sub(got.at) > poolViewLife {
				continue
			}
			theirs := got.pools[ipc.Counterpart(name, v.own, got.pools)]
			if p.Fitness > readiness.Unable {
				view.Up = append(view.Up, theirs.Up...)
			}
			if !active && p.State == election.Active && theirs.Present != "" {
				view.Present, view.Follow = theirs.Present, true
			}
		}
		slices.Sort(view.Up)
		out[name] = view
	}
	return out
}

// reconcilePoolViews sends this balancer's view to the peers, and theirs to each proxy.
func (l *loop) reconcilePoolViews(now time.Time) {
	v := &l.poolViews
	if len(v.own) == 0 {
		return
	}
	if !reflect.DeepEqual(v.own, v.sent) || now.Sub(v.sentAt) >= readinessInterval {
		v.sent, v.sentAt = maps.Clone(v.own), now
		if b, err := json.Marshal(v.forPeers()); err == nil && len(b) <= peers.MaxPools {
			l.peers.Broadcast(peers.Message{Pools: b})
		}
	}
	var st election.Status
	if len(l.groups) > 0 {
		st = l.groups[0].machine.Status()
	}
	l.supervisor.Proxies.SetPeerViews(func(serving bool) map[string]ipc.PoolView {
		return v.merged(now, st.Peers, st.State == election.Active, serving)
	})
}
