package diagnose

import (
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
		f.add(detailed, false, addKeys, "No keys on %s: any host in their subnets can %s, %s.", names(noGossipKey), canJoin, canRule)
	} else {
		if len(noBalancerKey) > 0 {
			f.add(detailed, false, addKeys, "No balancer key on %s: any app can %s.", names(noBalancerKey), canRule)
		}
		if len(noGossipKey) > 0 {
			f.add(detailed, false, addKeys, "No gossip key on %s: any host in their subnets can %s.", names(noGossipKey), canJoin)
		}
	}
	if hosts := turnedAway(c); len(hosts) > 0 {
		f.add(detailed, false, "for a host of yours, add keys, or name its network in allow of its pool",
			"Without a gossip key, hosts outside the balancers' subnets are turned away: %s.", names(hosts))
	}
	return f.all
}

// turnedAway returns the hosts that a balancer has lately kept out because of their address.
func turnedAway(c status.Cluster) (hosts []string) {
	for _, v := range c.Nodes {
		if v.Status == nil || !v.Fresh() {
			continue
		}
		for _, addr := range v.Status.Gossip.TurnedAway {
			if !slices.Contains(hosts, addr.String()) {
				hosts = append(hosts, addr.String())
			}
		}
	}
	return hosts
}
