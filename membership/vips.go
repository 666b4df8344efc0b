package membership

import (
	"net/netip"
	"slices"
)

// maxLearned limits the VIPs that an agent remembers. It exceeds MaxVIPs because the balancers announce different VIPs
// while a VIP is being changed.
const maxLearned = 2 * MaxVIPs

// learnVIPs makes an agent remember the VIPs of the live balancers, if one of the events is about a balancer. When all
// balancers are gone, the agent keeps the last VIPs, since new balancers will be reachable at them. The caller must
// hold c.mu.
func (c *Cluster) learnVIPs(events []Event) {
	if c.cfg.Meta.Role != RoleAgent || !slices.ContainsFunc(events, func(ev Event) bool { return ev.Member.Meta.Role == RoleBalancer }) {
		return
	}
	var vips []netip.AddrPort
	for _, m := range c.table.members() {
		if m.Meta.Role == RoleBalancer && m.State.Present() {
			vips = append(vips, m.Meta.VIPs...)
		}
	}
	if len(vips) > 0 {
		c.vips = firstDistinct(maxLearned, vips)
	}
}

// learnedVIPs returns the VIPs that learnVIPs has remembered. The caller must not change the slice.
func (c *Cluster) learnedVIPs() []netip.AddrPort {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.vips
}

// firstDistinct returns the first n different addresses of the lists.
func firstDistinct(n int, lists ...[]netip.AddrPort) (out []netip.AddrPort) {
	for _, addr := range slices.Concat(lists...) {
		if len(out) < n && !slices.Contains(out, addr) {
			out = append(out, addr)
		}
	}
	return out
}
