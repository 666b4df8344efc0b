package diagnose

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// seenByPeers returns what the other balancers have found out about the way between clients and this one.
func seenByPeers(c status.Cluster, group, node string) obstacle {
	for _, v := range c.Nodes {
		g := v.Group(group)
		if g == nil || !v.Fresh() {
			continue
		}
		for _, p := range g.Peers {
			switch {
			case p.Node != node || !v.Status.Hears(p):
			case p.MissingRoute != "":
				return obstacle{why: p.MissingRoute, do: addRoute(node)}
			case p.FailedHandover != "":
				return obstacle{why: node + " has served no clients after the last handover", do: mendHandover(c, group, v.Node, node)}
			}
		}
	}
	return obstacle{}
}

func addRoute(node string) string {
	return "give " + node + " that route; compare 'ip route' and 'ip -6 route' on both"
}

func inspectPath(node string) string {
	return "on " + node + ", look at its routes, its firewall, the published ports of containers, and ARP inspection at its switch port"
}

// mendHandover says what to do about a handover that has failed, whether or not it was undone.
func mendHandover(c status.Cluster, group, from, to string) string {
	if isAt(c, group, to) {
		return handBack(c, group, from) + "; then " + inspectPath(to)
	}
	return inspectPath(to) + "; then: " + handovers(c, move{group, to})
}

func handBack(c status.Cluster, group, to string) string {
	command := handovers(c, move{group, to})
	if v, _ := c.Find(to); v.Fresh() && !v.Status.Maint.IsZero() {
		return "tandem maint off, on " + to + "; " + command
	}
	return command
}

func leadNetwork(c status.Cluster, group, back string) string {
	return handBack(c, group, back) + "; then look for ARP inspection, or turn ARP suppression off at the balancers' switches (Linux: neigh_suppress off)"
}

// network reports what keeps clients from a balancer that is well itself. It returns whether the VIP's network has split.
func (f *finder) network(group string) (split bool) {
	var routeless []string
	for _, v := range f.fresh() {
		g := v.Group(group)
		if g == nil {
			continue
		}
		if g.Strays {
			f.addOn(v.Node, "not-followed", true, leadNetwork(f.c, group, v.Node),
				"The network has not followed the handover of %s to %s: clients still come to %s, which keeps the VIP for them.", vipsOf(*g), g.Active, v.Node)
		}
		for _, p := range g.Peers {
			switch {
			case p.Split && !split:
				split = true
				f.add("segment-split", true, "look at the switches between their interfaces "+g.Interface+", and at their uplinks",
					"%s and %s no longer hear each other on the network of %s, but only on another one: clients may reach just one of them.", v.Node, p.Node, vipsOf(*g))
			case !v.Status.Hears(p):
			case p.MissingRoute != "" && !slices.Contains(routeless, p.Node):
				routeless = append(routeless, p.Node)
				f.addOn(p.Node, "no-return-route", true, addRoute(p.Node), "%s: it cannot answer clients behind a router.", p.MissingRoute)
			case p.FailedHandover != "":
				f.addOn(p.Node, "handover-failed", true, mendHandover(f.c, group, v.Node, p.Node), "The last handover of %s has failed: %s.", vipsOf(*g), p.FailedHandover)
			}
		}
	}
	return split
}
