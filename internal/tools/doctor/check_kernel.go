package doctor

import (
	"fmt"
	"slices"
	"strings"
)

// Feature is a part of nftables that a kernel may lack. Its text says which kernels have it.
type Feature string

// The features that [Collect] tries.
const (
	OwnedTables      Feature = "owned tables (Linux 5.12)"
	PersistentTables Feature = "persistent tables (Linux 6.9)"
	InetIngress      Feature = "the ingress hook of the inet family (Linux 5.10)"
	Egress           Feature = "the egress hook (Linux 5.16)"
	Fwd              Feature = "the fwd statement (CONFIG_NFT_FWD_NETDEV)"
	NAT              Feature = "address translation (CONFIG_NFT_NAT)"
	Fib              Feature = "the fib expression (CONFIG_NFT_FIB_INET)"
)

// features says what the missing features mean for this configuration. It is silent about those that it does not use.
func features(f Facts) (all []Finding) {
	w := f.Wanted
	if len(w.VIPs) == 0 {
		return nil
	}
	add := func(id, level, why string, needs ...Feature) {
		var lacks []string
		for _, feature := range needs {
			if slices.Contains(f.Lacks, feature) {
				lacks = append(lacks, string(feature))
			}
		}
		if len(lacks) > 0 {
			all = append(all, Finding{
				ID: id, Level: level, What: fmt.Sprintf("the kernel is %d.%d, and its nftables lacks %s", f.Kernel[0], f.Kernel[1], strings.Join(lacks, " and ")),
				Why: why, Fix: "see docs/reference/known-limits.md",
			})
		}
	}
	if w.NAT {
		add("kernel-no-nat", Error, `frontends with mode "nat" cannot serve`, InetIngress, NAT)
	}
	if w.Voters {
		add("kernel-no-fence", Error, `a balancer with policy "safety" does not start`, InetIngress, Fib)
	}
	if w.Forward {
		add("kernel-no-forward", Error, `frontends with mode "forward" cannot serve`, Fwd)
	} else if len(w.Frontends) > 0 && !w.Hook {
		add("kernel-no-forward", Note, "a handover breaks connections, and spread stays off", Fwd)
	}
	add("old-kernel", Note, flushCost(w), OwnedTables)
	if (w.NAT || w.Forward) && !slices.Contains(f.Lacks, OwnedTables) {
		add("kernel-twin-tables", Note, "each table is kept twice, so packets at layer 4 take more processor time; no connection is lost by that", PersistentTables)
	}
	add("kernel-no-rehearsal", Note, "'tandem rehearse' cannot cut a link, and a pause of the other balancer can reset clients that are connecting", OwnedTables, Egress)
	return all
}

// flushCost says what a flush of the ruleset does to tables without an owner.
func flushCost(w Wanted) string {
	cost := "'nft flush ruleset', as in a reload of the firewall, removes Tandem's tables until the keeper has put them back; "
	if w.NAT || w.Forward {
		cost += "busy connections at layer 4 are reset"
	} else {
		cost += "busy connections that are forwarded to another balancer are reset"
	}
	if w.Voters {
		cost += ", and the VIP is not fenced meanwhile"
	}
	return cost
}
