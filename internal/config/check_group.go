package config

import (
	"fmt"
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/iproute"
)

// What belongs to a VIP group besides its addresses: the routes that move with it, and the tracks that count for it.

// routes returns the routes of a VIP. seen contains those of the VIPs before it: with a route in two groups, one that
// leaves would take it away from the other.
func (c *checker) routes(raw list, seen map[iproute.Route]position) (all []iproute.Route) {
	for _, t := range raw.V {
		r, err := iproute.Parse(t.V)
		if err != nil {
			c.add(t.At, fmt.Sprintf("%q is not a route: %v", t.V, err), `write it as for 'ip route add', as in "10.8.0.0/16 via 192.168.42.1"`)
			continue
		}
		reportDuplicate(&c.report, seen, r, t.At, "the route "+r.String())
		all = append(all, r)
	}
	return all
}

// trackGroups reports tracks for groups that do not exist.
func (c *checker) trackGroups(raw *rawConfig) {
	for _, t := range raw.Track {
		for _, g := range t.Groups.V {
			c.requireGroup(g.At, g.V)
		}
	}
}

// requireGroup reports the name of a group that has no VIP.
func (c *checker) requireGroup(at position, group string) {
	var groups []string
	for _, v := range c.cfg.VIPs {
		groups = append(groups, v.Group)
	}
	if !c.partial && !slices.Contains(groups, group) {
		c.add(at, fmt.Sprintf("no VIP is in the group %q", group), didYouMean(group, groups))
	}
}

// CountsFor reports whether a failure of the track lowers the fitness for this VIP group.
func (t Track) CountsFor(group string) bool {
	return len(t.Groups) == 0 || slices.Contains(t.Groups, group)
}
