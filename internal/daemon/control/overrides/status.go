package overrides

import (
	"cmp"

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

// addOverrides adds the overrides of backends. It also adds backends that no proxy knows because they are in
// maintenance, or have only just left it.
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
		index := make(map[string]int, len(pool.Backends))
		for at, b := range pool.Backends {
			index[b.ID] = at
		}
		for _, b := range lists[pool.Name] {
			at, there := index[b.ID]
			if there {
				pool.Backends[at].Name = b.Name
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
			switch h.State {
			case stateMaint:
				pool.Backends[at].State, pool.Backends[at].Reason = stateMaint, ""
			case stateDrain:
				pool.Backends[at].Since = h.At
			}
			pool.Backends[at].Override = &status.Override{State: status.BackendState(h.State), Weight: h.Weight, MaxConn: h.MaxConn, Addr: h.Addr, OwnWeight: b.Weight, Who: h.Who, Node: h.Node, At: h.At}
		}
	}
}
