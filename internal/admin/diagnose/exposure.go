package diagnose

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// Exposure returns what strangers can do because a key is missing. It is shown above the findings of [Of], but is none of
// them: a pair without keys works.
func Exposure(c status.Cluster) []Trouble {
	var noGossipKey, noBalancerKey []string
	for _, v := range c.Nodes {
		if v.Status == nil || !v.Fresh() {
			continue
		}
		if !v.Status.Encrypted {
			noGossipKey = append(noGossipKey, v.Node)
		}
		if !v.Status.Authenticated && len(v.Status.Groups) > 0 { // without groups, the keeper has not reported yet
			noBalancerKey = append(noBalancerKey, v.Node)
		}
	}
	const (
		addKeys = "make keys with 'tandem keygen', and name them in [cluster] on every balancer"
		canJoin = "join as a backend"
		canRule = "take the VIP and take backends out"
	)
	f := &finder{c: c}
	if len(noGossipKey) > 0 && slices.Equal(noGossipKey, noBalancerKey) {
		f.add(detailed, false, addKeys, "No keys on %s: any host that reaches them can %s, %s.", names(noGossipKey), canJoin, canRule)
	} else {
		if len(noBalancerKey) > 0 {
			f.add(detailed, false, addKeys, "No balancer key on %s: any app can %s.", names(noBalancerKey), canRule)
		}
		if len(noGossipKey) > 0 {
			f.add(detailed, false, addKeys, "No gossip key on %s: any host that reaches them can %s.", names(noGossipKey), canJoin)
		}
	}
	if outside := outsiders(c); len(noGossipKey) > 0 && len(outside) > 0 {
		f.add(detailed, false, "make sure that each is yours; 'tandem members' lists all", "Joined without a key from outside the balancers' subnets: %s.", names(outside))
	}
	return f.all
}

// outsiders returns the present members whose address, or that of an app, is not in a subnet of the answering balancer.
// Those of the others do not count, since any host can claim to be a balancer.
func outsiders(c status.Cluster) (all []string) {
	own, _ := c.Find(c.Node)
	if own.Status == nil {
		return nil
	}
	var subnets []netip.Prefix
	for _, g := range own.Status.Groups {
		if g.Subnet.IsValid() {
			subnets = append(subnets, g.Subnet)
		}
	}
	subnets = append(subnets, own.Status.Gossip.Subnets...)
	for _, m := range own.Status.Members {
		if len(subnets) == 0 || m.Name == c.Node || m.State != status.MemberAlive && m.State != status.MemberSuspect {
			continue
		}
		addrs := []netip.Addr{m.Addr.Addr()}
		for _, app := range m.Apps {
			addrs = append(addrs, app.Addr.Addr())
		}
		for _, a := range addrs {
			if a.IsValid() && !slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(a) }) {
				all = append(all, fmt.Sprintf("%s (%v)", m.Name, a))
				break
			}
		}
	}
	return all
}
