package control

import (
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// Without a gossip key a member proves nothing, so only its address counts. It must be in one of this host's subnets, or
// in a network that the configuration names with allow.

// keyless decides who takes part in a cluster without a gossip key.
type keyless struct {
	inOwnSubnet func(netip.Addr) bool
}

// admits reports whether a host may be a member.
func (k keyless) admits(start *ipc.ControlStart, addr netip.Addr) bool {
	allows := func(pool settings.Members) bool { return within(pool.Allow, addr) }
	return k.inOwnSubnet(addr) || within(start.Labels.Allow, addr) || slices.ContainsFunc(start.Pools, allows)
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
