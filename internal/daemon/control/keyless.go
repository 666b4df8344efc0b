package control

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// Without a gossip key a member proves nothing, so only its address counts. It must be in one of this host's subnets, or
// in a network that the configuration names with allow. A pool that lists its servers takes agents only from the latter.
// Backups do not count for that, since a pool of agents may list a server for an apology.

// keyless decides who takes part in a cluster without a gossip key.
type keyless struct {
	inOwnSubnet func(netip.Addr) bool
}

// admits reports whether a host may be a member.
func (k keyless) admits(start *ipc.ControlStart, addr netip.Addr) bool {
	allows := func(pool settings.Members) bool { return within(pool.Allow, addr) }
	return k.inOwnSubnet(addr) || within(start.Labels.Allow, addr) || slices.ContainsFunc(start.Pools, allows)
}

// refusalReason says why a pool does not take the apps of the agent at addr; "" if it may take them.
func (k keyless) refusalReason(pool *settings.Members, addr netip.Addr) string {
	switch {
	case within(pool.Allow, addr):
		return ""
	case len(pool.Allow) == 0 && slices.ContainsFunc(pool.Backends, func(b settings.StaticBackend) bool { return !b.Backup }):
		return "gossip has no key, and the pool lists its servers; add keys, or name the agent's network in the pool's allow"
	case !k.inOwnSubnet(addr):
		return "gossip has no key, and its agent is in none of this balancer's subnets; add keys, or name the agent's network in the pool's allow"
	}
	return ""
}

// siftApps returns the members without the addresses of those apps that their pools do not take, and the reasons. It
// does not change members.
func (k keyless) siftApps(pools []settings.Members, members []membership.Member) (sifted []membership.Member, refused []refusal) {
	byName := make(map[string]*settings.Members, len(pools))
	for i := range pools {
		byName[pools[i].Name] = &pools[i]
	}
	sifted = slices.Clone(members)
	for i, m := range members {
		for nth, app := range m.Meta.Apps {
			pool := byName[app.Pool]
			if pool == nil || !cmp.Or(app.Addr, app.Failing).IsValid() {
				continue
			}
			reason := k.refusalReason(pool, m.Addr)
			if reason == "" {
				continue
			}
			apps := slices.Clone(sifted[i].Meta.Apps)
			apps[nth].Addr, apps[nth].Failing = netip.AddrPort{}, netip.AddrPort{}
			sifted[i].Meta.Apps = apps
			if m.State.Present() {
				refused = append(refused, refusal{m.AppID(nth), app.Pool, reason, notAdmitted})
			}
		}
	}
	return sifted, refused
}

// siftLabels returns the members without the labels of those that were admitted only for a pool. It does not change members.
func (k keyless) siftLabels(labels settings.Labels, members []membership.Member) []membership.Member {
	if len(labels.Allow) > 0 { // which decides by itself
		return members
	}
	sifted := slices.Clone(members)
	for i, m := range members {
		if m.Meta.Labels != "" && !k.inOwnSubnet(m.Addr) {
			sifted[i].Meta.Labels = ""
		}
	}
	return sifted
}
