package control

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

type appKey struct{ pool, id string }

// orphans are the apps that [dropFailed] and [restarts] keep in their pools without an agent.
type orphans map[appKey]status.Orphan

// findOrphans returns the orphans in lists that were just computed from the other arguments.
func findOrphans(lists *ipc.Pools, pools []settings.Members, members []membership.Member, r *restarts) orphans {
	all := orphans{}
	for _, last := range r.apps {
		if !last.missed.IsZero() {
			all[appKey{last.app.Pool, last.id}] = status.Orphan{Until: last.missed.Add(restartGrace), EndsSessions: true}
		}
	}
	failed := map[string]*membership.Member{}
	for i := range members {
		if m := &members[i]; m.State == membership.StateFailed && m.Meta.Role == membership.RoleAgent {
			failed[m.Name] = m
		}
	}
	if len(failed) == 0 {
		return all
	}
	for _, list := range lists.Pools {
		for _, b := range list.Backends {
			m, key := failed[membership.AppMember(b.ID)], appKey{list.Name, b.ID}
			if _, bridged := all[key]; m == nil || bridged {
				continue
			}
			o := status.Orphan{Vanished: !m.Meta.Unattended}
			o.EndsSessions = slices.ContainsFunc(pools, func(p settings.Members) bool { return p.Name == list.Name && p.CloseOnDown })
			switch {
			case b.Unreachable:
			case b.AwaitsAgent:
				o.Until = m.Since.Add(refuteTime)
			default:
				o.Until = m.Since.Add(failedGrace)
			}
			all[key] = o
		}
	}
	return all
}

// addTo marks the orphans in a status, except those that an operator has taken out of service.
func (all orphans) addTo(s *status.Status) {
	for _, pool := range s.Pools {
		for i := range pool.Backends {
			b := &pool.Backends[i]
			if o, found := all[appKey{pool.Name, b.ID}]; found && (b.Override == nil || b.Override.State == "") {
				marked := o // so that only orphans allocate
				b.Orphan = &marked
			}
		}
	}
}
