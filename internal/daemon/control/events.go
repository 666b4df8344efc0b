package control

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/hook/template"
	"github.com/tandem-lb/tandem/membership"
)

var (
	memberEvents = map[membership.EventKind]string{
		membership.EventJoin: hook.MemberJoin, membership.EventUpdate: hook.MemberUpdate, membership.EventLeave: hook.MemberLeave,
		membership.EventFail: hook.MemberFailed, membership.EventConflict: hook.Conflict,
	}
	conflictReasons = []string{"conflict-lost", "foreign-owner"} // reasons used by the election
)

// cleanups has the groups that drain as backups. Such a group only removes a VIP that it has kept through a fault.
type cleanups map[string]bool

// includes reports whether a transition begins or ends such a cleanup. It must see each transition.
func (c cleanups) includes(t *ipc.Transition) bool {
	ends := c[t.Group] && t.To == hook.Backup
	c[t.Group] = t.From == hook.Backup && t.To == hook.Draining
	return ends || c[t.Group]
}

func hookMember(m membership.Member) hook.Member {
	out := hook.Member{Name: m.Name, Role: m.Meta.Role.String(), Addr: netip.AddrPortFrom(m.Addr, m.Port), Tags: m.Meta.Tags}
	for _, a := range m.Meta.Apps {
		out.Apps = append(out.Apps, hook.App{Pool: a.Pool, Addr: a.Addr, Weight: a.Weight, Drain: a.Drain})
	}
	return out
}

func userEvent(ev membership.UserEvent) hook.Event {
	return hook.Event{Name: hook.User, UserEvent: ev.Name, Payload: ev.Payload, Sender: ev.From}
}

// backendEvents compares two reports of a proxy and returns the changes. A new backend counts as down until its first
// check, which is not an event. A removed backend counts as down, and so does one in maintenance.
func backendEvents(was, is []poolBackends, now time.Time) []hook.Event {
	type key struct{ pool, id string }
	before := make(map[key]status.BackendState)
	for _, pool := range was {
		for _, b := range pool.Backends {
			before[key{pool.Name, b.ID}] = b.State
		}
	}
	var out []hook.Event
	add := func(name, pool string, b status.Backend) {
		out = append(out, hook.Event{Name: name, Time: b.Since, Pool: pool, Backend: b.ID, Addr: b.Addr, Reason: b.Reason})
	}
	for _, pool := range is {
		for _, b := range pool.Backends {
			if b.State == status.BackendMaint {
				continue
			}
			old := before[key{pool.Name, b.ID}]
			delete(before, key{pool.Name, b.ID})
			switch {
			case b.State == old:
			case b.State == status.BackendUp:
				add(hook.BackendUp, pool.Name, b)
			case b.State == status.BackendDown && old.Healthy():
				add(hook.BackendDown, pool.Name, b)
			}
		}
	}
	for _, pool := range was {
		for _, b := range pool.Backends {
			if before[key{pool.Name, b.ID}].Healthy() {
				b.Since, b.Reason = now, "it is no longer in the pool"
				add(hook.BackendDown, pool.Name, b)
			}
		}
	}
	return out
}

// configuredNames returns the names in the lists, also those that backends share. lists may be nil.
func configuredNames(lists *ipc.Pools) status.Names {
	names := status.Names{}
	if lists == nil {
		return names
	}
	for _, pool := range lists.Pools {
		for i := range pool.Backends {
			if b := &pool.Backends[i]; b.Name != "" {
				names[[2]string{pool.Name, b.ID}] = b.Name
			}
		}
	}
	return names
}

// templateData assembles the data for templates. It leaves out values that change without being news, such as counters.
func templateData(node string, seen snapshot, lists *ipc.Pools) template.Data {
	d := template.Data{Node: node, VIPs: []netip.Addr{}, Members: []template.Member{}, Pools: []template.Pool{}}
	if seen.keeper != nil {
		for _, g := range seen.keeper.Groups {
			d.VIPs = append(d.VIPs, g.VIPs...)
		}
		d.Active = len(seen.keeper.Groups) == 0 || seen.keeper.Groups[0].State == hook.Active
	}
	tags := make(map[string]map[string]string) // by backend
	for _, m := range seen.members {
		if !m.State.Present() {
			continue
		}
		d.Members = append(d.Members, template.Member{Name: m.Name, Role: m.Meta.Role.String(), Host: m.Addr.String(), Tags: m.Meta.Tags})
		for nth := range m.Meta.Apps {
			tags[m.AppID(nth)] = m.Meta.Tags
		}
	}
	states := make(map[[2]string]string)
	if seen.proxy != nil {
		for _, p := range seen.proxy.Pools {
			for _, b := range p.Backends {
				states[[2]string{p.Name, b.ID}] = string(b.State)
			}
		}
	}
	for _, p := range lists.Pools {
		if p.Name == settings.StatsPool { // it is in no configuration, and its port is another one after each restart
			continue
		}
		out := template.Pool{Name: p.Name, Backends: []template.Backend{}}
		for _, b := range p.Backends {
			state, known := states[[2]string{p.Name, b.ID}]
			if !known || state == string(status.BackendMaint) {
				state = "down" // until its first check
			}
			host := b.Addr.Addr().String()
			if b.Socket != "" {
				host = "unix:" + b.Socket
			}
			out.Backends = append(out.Backends, template.Backend{
				Name: strings.TrimPrefix(b.ID, staticPrefix), Host: host, Port: int(b.Addr.Port()),
				Weight: b.Weight, State: state, Drain: b.Drain || b.StickyOnly, Tags: tags[b.ID],
			})
		}
		d.Pools = append(d.Pools, out)
	}
	return d
}

// vipsOf returns the VIPs of a group.
func vipsOf(k *ipc.KeeperState, group string) []netip.Addr {
	if k == nil {
		return nil
	}
	i := slices.IndexFunc(k.Groups, func(g status.Group) bool { return g.Name == group })
	if i < 0 {
		return nil
	}
	return k.Groups[i].VIPs
}
