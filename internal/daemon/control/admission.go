package control

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/membership"
)

// closedTo says why a pool takes no app of the agent at addr; "" if it may take some. k is nil if gossip has a key.
//
// A key proves that an agent belongs to the site, but not that it has named the right pool. So a pool that lists its
// servers takes agents only by allow. Backups do not count, since a pool of agents may list a server for an apology.
func closedTo(pool *settings.Members, addr netip.Addr, k *keyless) string {
	isOrdinary := func(b settings.StaticBackend) bool { return !b.Backup }
	switch {
	case len(pool.Allow) == 0 && slices.ContainsFunc(pool.Backends, isOrdinary):
		return "the pool lists its servers; correct the agent's pool, or name the agent's network in the pool's allow"
	case k != nil && !within(pool.Allow, addr) && !k.inOwnSubnet(addr):
		return "gossip has no key, and its agent is in none of this balancer's subnets; add keys, or name the agent's network in the pool's allow"
	}
	return ""
}

// siftApps returns the members without the addresses of those apps whose pools are closed to them, and the reasons. The
// pools must be as configured, since a name without an address still lists a server. It does not change members.
func siftApps(pools []settings.Members, members []membership.Member, k *keyless) (sifted []membership.Member, refused []refusal) {
	index := askedPools(pools, members)
	sifted = slices.Clone(members)
	for i, m := range members {
		for nth, app := range m.Meta.Apps {
			pool := index[app.Pool]
			if pool < 0 || !cmp.Or(app.Addr, app.Failing).IsValid() {
				continue
			}
			reason := closedTo(&pools[pool], m.Addr, k)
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

// admissions returns, by member, what an agent is told of its apps that no pool takes.
func admissions(outside []status.Outside) map[string]protocol.Admission {
	all := map[string]protocol.Admission{}
	for _, o := range outside {
		if !o.Refused || o.Member == "" {
			continue
		}
		if all[o.Member].Refused == nil {
			all[o.Member] = protocol.Admission{Refused: map[string]string{}}
		}
		all[o.Member].Refused[o.App] = o.Why
	}
	return all
}
