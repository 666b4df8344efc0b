package doctor

import (
	"errors"
	"net/netip"

	"github.com/tandem-lb/tandem/internal/sys/nft"
	"golang.org/x/sys/unix"
)

// trial is a table with one rule, which needs a feature.
type trial struct {
	feature Feature
	family  nft.Family
	flags   nft.TableFlags
	chain   nft.Chain
	rule    nft.Part
}

func trials() []trial {
	self := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	return []trial{
		{OwnedTables, nft.Inet, nft.Owned, nft.Chain{Hook: nft.HookIn}, nft.Accept},
		{PersistentTables, nft.Inet, nft.Owned | nft.Persistent, nft.Chain{Hook: nft.HookIn}, nft.Accept},
		{InetIngress, nft.Inet, 0, nft.Chain{Hook: nft.HookInetIngress, Device: "lo"}, nft.Accept},
		{Egress, nft.Netdev, 0, nft.Chain{Hook: unix.NF_NETDEV_EGRESS, Device: "lo"}, nft.Accept},
		{Fwd, nft.Netdev, 0, nft.Chain{Hook: nft.HookIngress, Device: "lo"}, nft.ForwardTo(1, self)},
		{NAT, nft.Inet, 0, nft.Chain{Hook: nft.HookPostrouting, NAT: true}, nft.IP4.SNAT(self)},
		{Fib, nft.Inet, 0, nft.Chain{Hook: nft.HookPrerouting}, nft.ToLocal},
	}
}

// lackedFeatures asks the kernel whether it would take each trial. No rule comes into force.
func lackedFeatures(w Wanted) (lacks []Feature, _ error) {
	conn, err := nft.Open()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	const name = "tandem-doctor"
	for _, t := range trials() {
		if t.feature == NAT && !w.NAT { // it would load connection tracking
			continue
		}
		var b nft.Batch
		t.chain.Name = name
		b.Table(t.family, name, t.flags)
		b.Chain(t.family, name, t.chain)
		b.Rule(t.family, name, name, t.rule)
		if err := conn.Check(&b); errors.Is(err, nft.ErrUnsupported) || errors.Is(err, nft.ErrNotFound) || errors.Is(err, unix.EINVAL) {
			lacks = append(lacks, t.feature)
		} else if err != nil {
			return lacks, err
		}
	}
	return lacks, nil
}
