package trouble

import (
	"maps"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// votes looks for balancers that disagree on the voters of a group, and for voters that do not answer.
func (f *finder) votes(group string) {
	const availability = `policy "availability"`
	var (
		policies = map[string][]string{} // the balancers, by what they are configured with
		unheard  = map[string][]string{} // the balancers that do not hear a voter, by its name
		holder   *status.Group           // of the active balancer
	)
	for _, v := range f.c.Nodes {
		g := v.Group(group)
		switch {
		case g == nil || !v.Fresh():
			continue
		case g.Votes == nil:
			policies[availability] = append(policies[availability], v.Node)
			continue
		}
		var list []string
		for _, voter := range g.Votes.Voters {
			list = append(list, voter.Name+"="+voter.Addr.String())
			if !voter.Answers {
				unheard[voter.Name] = append(unheard[voter.Name], v.Node)
			}
		}
		slices.Sort(list)
		policy := "the voters " + strings.Join(list, ", ")
		policies[policy] = append(policies[policy], v.Node)
		if g.Votes.Backed {
			holder = g
		}
		if g.Votes.Spare < 0 && !f.justStarted() {
			f.add(true, "bring the other voters back; 'tandem status --node "+v.Node+"' lists them",
				"%s reaches %d of %d voters and needs %d, so it cannot hold %s.", v.Node, len(g.Votes.Ready()), len(list), g.Votes.Majority, join(g.VIPs))
		}
	}
	if len(policies) > 1 {
		var has []string
		for _, policy := range slices.Sorted(maps.Keys(policies)) {
			has = append(has, names(policies[policy])+" with "+policy)
		}
		f.add(true, "put the same policy and voters on all balancers, and restart them",
			"The balancers disagree on who votes, so a split could make two owners: %s.", strings.Join(has, "; "))
	}
	if f.justStarted() {
		return
	}
	for _, voter := range slices.Sorted(maps.Keys(unheard)) {
		f.add(false, "see whether it runs and has the key for this name, and open its UDP port", "The voter %s does not answer %s.", voter, names(unheard[voter]))
	}
	if holder != nil && holder.Votes.Spare == 0 {
		f.add(true, "bring the other voters back; 'tandem status' lists them",
			"No spare vote for %s: the failure of %s is an outage.", join(holder.VIPs), strings.Join(holder.Votes.Ready(), " or "))
	}
}
