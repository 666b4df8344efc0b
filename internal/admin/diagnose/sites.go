package diagnose

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

const ownKeys = "stop the copy, delete its key files, make new ones with 'tandem keygen', and give those to its machines (docs/operate/machines.md has the steps)"

// otherSites reports the balancers of other sites that have this site's keys.
func (f *finder) otherSites() {
	own, _ := f.c.Find(f.c.Node)
	if own.Status == nil || len(own.Status.Adverts.OtherSites) == 0 {
		return
	}
	var all []string
	merged := false
	for _, o := range own.Status.Adverts.OtherSites {
		all = append(all, fmt.Sprintf("%s at %v (VIP %v)", o.Node, o.Addr, o.VIP))
		merged = merged || slices.ContainsFunc(f.fresh(), func(v status.NodeView) bool { return v.Addr.Addr() == o.Addr })
	}
	if merged {
		f.add("other-site", true, ownKeys, "Another site has the same keys, and gossip has joined the two: %s. Apps may get the requests of both.", names(all))
		return
	}
	f.add("other-site", false, ownKeys+"; if it is no copy, add its address to cluster.join",
		"Another site has the same keys: %s. The two are kept apart, but whoever has one of them can command the other.", names(all))
}

const ifCopy = "; if one is a clone that is meant for another site, stop it instead (docs/operate/machines.md)"

// clonedAgents reports agents that share a name.
func (f *finder) clonedAgents() {
	own, _ := f.c.Find(f.c.Node)
	if own.Status == nil {
		return
	}
	var all []string
	for _, m := range own.Status.Members {
		if m.Role == "agent" && m.Namesake.IsValid() {
			all = append(all, fmt.Sprintf("%s (at %v and %v)", m.Name, m.Addr.Addr(), m.Namesake.Addr()))
		}
	}
	if len(all) > 0 {
		f.add("same-agent-name", true, "give each host or agent a name of its own, and restart the agent"+ifCopy,
			"Two agents are called %s: only the first gets requests, and the second takes its place when that restarts.", names(all))
	}
}

// electorate returns the cluster without the balancers whose group of that name has none of the answering balancer's VIPs.
// Those hold an election of their own.
func electorate(c status.Cluster, group string) status.Cluster {
	own, _ := c.Find(c.Node)
	c.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(v status.NodeView) bool { return disjoint(own.Group(group), v.Group(group)) })
	return c
}

// disjoint reports whether both groups have VIPs, and share none.
func disjoint(a, b *status.Group) bool {
	return a != nil && b != nil && len(a.VIPs) > 0 && len(b.VIPs) > 0 &&
		!slices.ContainsFunc(a.VIPs, func(vip netip.Addr) bool { return slices.Contains(b.VIPs, vip) })
}

// election looks at the election of a group.
func (f *finder) election(group string) {
	among := finder{c: electorate(f.c, group)}
	among.blockedPorts(group)
	if split := among.network(group); !split { // the adverts, by which the rest is judged, do not count then
		among.group(group)
	}
	f.all = append(f.all, among.all...)
	for _, v := range f.fresh() {
		if _, takesPart := among.c.Find(v.Node); !takesPart && !setupOf(f.c).applying {
			f.add("other-vip", true, "if one of them is a copy that shall be a site of its own, give it its own cluster.join and keys (docs/operate/machines.md); otherwise give both the same VIP",
				"%s has %s in place of the VIP of %s: neither can stand in for the other, but they share their apps.", v.Node, vipsOf(*v.Group(group)), f.c.Node)
		}
	}
}

// orDismiss continues the advice to bring a balancer back.
func orDismiss(c status.Cluster, node string) string {
	if own, _ := c.Find(c.Node); own.Status != nil && own.Status.HasVoter(node) {
		return "; if it is gone for good, take it out of cluster.voters, and then: tandem dismiss " + phrase.ForShell(node)
	}
	return "; if it is gone for good: tandem dismiss " + phrase.ForShell(node)
}
