package overrides

import (
	"cmp"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// AddTo adds the overrides and the failed apps to a status. known has the lists before the overrides.
func (s *Store) AddTo(st *status.Status, members []membership.Member, known *ipc.Pools) {
	all := s.snapshot()
	addOverrides(st, all, known)
	st.Failed = all.failedApps(members, known)
}

// addOverrides adds the overrides of backends. It also adds a backend that a command has just changed and that the proxy
// has not reported since, because the next command looks its name up in the status.
func addOverrides(s *status.Status, hs table, known *ipc.Pools) {
	if known == nil {
		return
	}
	lists := make(map[string][]ipc.Backend, len(known.Pools))
	for _, l := range known.Pools {
		lists[l.Name] = l.Backends
	}
	for i := range s.Pools {
		pool := &s.Pools[i]
		whole := hs[overrideKey{pool.Name, WholePool}]
		pool.InMaintenance = whole.State == stateMaint
		restoreOrder(pool.Backends, lists[pool.Name])
		index := make(map[string]int, len(pool.Backends))
		for at, b := range pool.Backends {
			index[b.ID] = at
		}
		for _, b := range lists[pool.Name] {
			at, there := index[b.ID]
			if there {
				shown := &pool.Backends[at]
				shown.Name, shown.ZeroWeight = b.Name, b.StickyOnly
				if shown.State == stateMaint { // whether that still holds is decided below
					shown.State, shown.Reason = status.BackendDown, "not checked yet"
				}
			}
			h := hs.of(pool.Name, b.ID)
			if changed := cmp.Or(h.At, whole.At); !there && (!h.undone() || !changed.IsZero()) {
				at = len(pool.Backends)
				pool.Backends = append(pool.Backends, status.Backend{
					ID: b.ID, Name: b.Name, Addr: b.Addr, Socket: b.Socket, Weight: cmp.Or(h.Weight, b.Weight),
					State: status.BackendDown, Reason: "not checked yet", Since: changed,
				})
			}
			if h.undone() {
				continue
			}
			by := h.service()
			switch by.State {
			case stateMaint:
				pool.Backends[at].State, pool.Backends[at].Reason = stateMaint, ""
				pool.Backends[at].Since = h.At
			case stateDrain, api.StickyDrain:
				pool.Backends[at].Since = h.At
			}
			if by.ZeroWeight { // the proxy may not have reported it yet
				pool.Backends[at].Weight, pool.Backends[at].Share = 0, 0
			}
			pool.Backends[at].Override = &status.Override{State: status.BackendState(by.State), Weight: h.Weight, MaxConn: h.MaxConn, Addr: h.Addr, OwnWeight: b.Weight, Who: by.Who, Node: h.Node, At: h.At}
		}
	}
}

// restoreOrder gives the backends in maintenance, which the proxy reports last, their places in the list. HAProxy's tools
// know a server by its number.
func restoreOrder(reported []status.Backend, list []ipc.Backend) {
	if n := len(reported); n == 0 || reported[n-1].State != stateMaint {
		return
	}
	place := make(map[string]int, len(list))
	for i, b := range list {
		place[b.ID] = i
	}
	slices.SortStableFunc(reported, func(a, b status.Backend) int { return place[a.ID] - place[b.ID] })
}
