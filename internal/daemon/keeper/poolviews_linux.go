package keeper

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

// poolViewLife is how long a peer's report on its backend pools stays valid. Peers resend it every readinessInterval.
const poolViewLife = 3 * readinessInterval

// poolViews exchanges the state of backend pools between balancers, for pools that set close_on_down or failback. It
// lets all proxies agree on when to close the connections to a failed backend, and on which single backend currently
// gets all connections (ipc.PoolView.Present).
//
// The active node of the first VIP group chooses that backend. The choice is made by that node's serving proxy, the
// proxy process that accepts new connections.
type poolViews struct {
	own    map[string]ipc.PoolView // the local serving proxy's latest report, by pool; kept if the proxy restarts
	sent   map[string]ipc.PoolView
	sentAt time.Time
	peers  map[peers.ID]peerPools // each peer's latest report; at most peers.Max entries

	choices choices
	file    *choiceFile // nil: there is no state directory
}

// peerPools is a peer's latest report on its backend pools, with the time at which it arrived.
type peerPools struct {
	pools map[string]ipc.PoolView
	at    time.Time
	met   map[string]bool // by the local name of a pool: see peerChoice.met
}

// restore begins with the choices that an earlier keeper has stored. adopted says that its proxy is still running. That
// proxy knows the present servers, and may have chosen others meanwhile.
func (v *poolViews) restore(now time.Time, stored map[string]ipc.Choice, adopted bool) {
	v.choices.byPool = stored
	v.own = make(map[string]ipc.PoolView, len(stored))
	for name, choice := range stored {
		v.own[name] = ipc.PoolView{Present: choice.Server, Stays: true}
		if !adopted {
			v.choices.impose(now, name)
		}
	}
}

// setOwn stores the local serving proxy's report on the pools. If the report lists no healthy or chosen backend for a
// pool, the previous choice is kept. A newly started proxy may not have learned yet which backend is in use.
func (v *poolViews) setOwn(pools map[string]ipc.PoolView) {
	for name, view := range pools {
		if view.Present == "" && len(view.Up) == 0 {
			view.Present = v.own[name].Present
			pools[name] = view
		}
	}
	v.own = pools
	v.choices.keepOnly(pools)
}

// forPeers returns this node's view of each pool, reduced to the fields that are sent to peers.
func (v *poolViews) forPeers() map[string]ipc.PoolView {
	out := make(map[string]ipc.PoolView, len(v.own))
	for name, own := range v.own {
		out[name] = ipc.PoolView{Up: own.Up, Present: own.Present, Listing: own.Listing, Choice: v.choices.byPool[name]}
	}
	return out
}

// encode returns the message for the peers, or nil if it is too long. If it does not fit, it first loses the
// listings, and then all pools but those with failback = "never". Balancers that see the same servers up choose alike in
// the other pools.
func (v *poolViews) encode() []byte {
	views := v.forPeers()
	b, err := json.Marshal(views)
	if len(b) > peers.MaxPools {
		for name, view := range views {
			view.Listing = settings.Listing{}
			views[name] = view
		}
		b, err = json.Marshal(views)
	}
	if len(b) > peers.MaxPools {
		maps.DeleteFunc(views, func(name string, _ ipc.PoolView) bool { return !v.own[name].Stays })
		b, err = json.Marshal(views)
	}
	if err != nil || len(b) > peers.MaxPools {
		return nil
	}
	return b
}

// handlePoolViews stores a peer's report on its backend pools.
func (l *loop) handlePoolViews(from peers.ID, b []byte) {
	got := peerPools{at: time.Now(), met: l.poolViews.peers[from].met}
	if got.met == nil {
		got.met = map[string]bool{}
	}
	if err := json.Unmarshal(b, &got.pools); err != nil {
		l.log.Debug("a peer's view of the pools cannot be read", "peer", from.Node, "err", err)
		return
	}
	if l.poolViews.peers == nil {
		l.poolViews.peers = make(map[peers.ID]peerPools)
	}
	remember(l.poolViews.peers, from, got)
}

// reportOf returns a peer's latest report, and whether that is still valid.
func (v *poolViews) reportOf(p election.Peer, now time.Time) (peerPools, bool) {
	got := v.peers[peers.ID{Node: p.Node, Boot: p.Boot}]
	return got, !p.Silent && now.Sub(got.at) <= poolViewLife
}

// updateChoices settles the present server of each pool with failback = "never". chooses says whether this balancer makes
// the choices.
func (v *poolViews) updateChoices(now time.Time, others []election.Peer, chooses bool) {
	for name, own := range v.own {
		if !own.Stays {
			continue
		}
		var reports []peerChoice
		for _, p := range others {
			got, valid := v.reportOf(p, now)
			if theirs, has := got.pools[ipc.Counterpart(name, v.own, got.pools)]; valid && has {
				reports = append(reports, peerChoice{view: theirs, active: p.State == election.Active, met: got.met[name]})
				got.met[name] = true
			}
		}
		v.choices.update(now, name, own, chooses, reports)
	}
}

// merged returns the view of each pool to send to a local proxy. A view lists the backends that fit peers see as up,
// and names the backend that gets all connections. It also says whether the proxy must use that backend, or may choose
// another.
//
// active is true if this node is active. serving is true for the proxy that accepts new connections, and false for an
// older proxy that is draining.
func (v *poolViews) merged(now time.Time, others []election.Peer, active, serving bool) map[string]ipc.PoolView {
	out := make(map[string]ipc.PoolView, len(v.own))
	for name, own := range v.own {
		view := ipc.PoolView{Present: own.Present, Follow: !serving}
		if _, imposed := v.choices.imposed[name]; imposed {
			view.Present, view.Follow = v.choices.byPool[name].Server, true
		}
		for _, p := range others {
			got, valid := v.reportOf(p, now)
			if !valid {
				continue
			}
			theirs := own.Shared(got.pools[ipc.Counterpart(name, v.own, got.pools)])
			if p.Fitness > readiness.Unable {
				view.Up = append(view.Up, theirs.Up...)
			}
			if !active && p.State == election.Active && theirs.Present != "" {
				view.Present = theirs.Present
				view.Follow = true
			}
		}
		slices.Sort(view.Up)
		out[name] = view
	}
	return out
}

// reconcilePoolViews sends this node's view of the backend pools to the peers, and the peers' views to each local
// proxy.
func (l *loop) reconcilePoolViews(now time.Time) {
	v := &l.poolViews
	var st election.Status
	if len(l.groups) > 0 && len(v.own) > 0 {
		st = l.groups[0].machine.Status()
	}
	v.updateChoices(now, st.Peers, st.State == election.Active || len(l.groups) == 0)
	chosen := v.choices.unsaved
	if v.choices.unsaved = false; chosen && v.file != nil {
		v.file.save(maps.Clone(v.choices.byPool))
	}
	if len(v.own) == 0 {
		return
	}
	if chosen || !reflect.DeepEqual(v.own, v.sent) || now.Sub(v.sentAt) >= readinessInterval {
		v.sent = maps.Clone(v.own)
		v.sentAt = now
		if b := v.encode(); b != nil {
			l.peers.Broadcast(peers.Message{Pools: b})
		}
	}
	l.supervisor.Proxies.SetPeerViews(func(serving bool) map[string]ipc.PoolView {
		return v.merged(now, st.Peers, st.State == election.Active, serving)
	})
}
