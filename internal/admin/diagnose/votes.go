package diagnose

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
		remedies = map[string]string{}   // likewise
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
				remedies[voter.Name] = restoreVoter(f.c, voter)
			}
		}
		slices.Sort(list)
		policy := "the voters " + strings.Join(list, ", ")
		policies[policy] = append(policies[policy], v.Node)
		if g.Votes.Spare < 0 && !f.justStarted() {
			f.add("no-majority", true, restoreVoters(f.c, g.Votes),
				"%s reaches %d of %d voters and needs %d, so it cannot hold %s.", v.Node, len(g.Votes.Ready()), len(list), g.Votes.Majority, join(g.VIPs))
		}
	}
	if len(policies) > 1 {
		var has []string
		for _, policy := range slices.Sorted(maps.Keys(policies)) {
			has = append(has, names(policies[policy])+" with "+policy)
		}
		f.add("voters-differ", true, change(f.c, "write the same policy and voters", "cluster.voters"),
			"The balancers disagree on who votes, so a split could make two owners: %s.", strings.Join(has, "; "))
	}
	if f.justStarted() {
		return
	}
	for _, voter := range slices.Sorted(maps.Keys(unheard)) {
		f.add("voter-silent", false, remedies[voter], "The voter %s does not answer %s.", voter, names(unheard[voter]))
	}
	if f.lacksSpareVote(group) {
		holder := f.holder(group)
		f.add("no-spare-vote", true, restoreVoters(f.c, holder.Votes),
			"No spare vote for %s: the failure of %s is an outage.", join(holder.VIPs), strings.Join(holder.Votes.Ready(), " or "))
	}
}

// holder returns the group as the balancer reports it that a majority backs; nil if there is none.
func (f *finder) holder(group string) *status.Group {
	for _, v := range f.fresh() {
		if g := v.Group(group); g != nil && g.Votes != nil && g.Votes.Backed {
			return g
		}
	}
	return nil
}

// lacksSpareVote reports whether the active balancer needs every vote that it has. Just after a start that is normal.
func (f *finder) lacksSpareVote(group string) bool {
	holder := f.holder(group)
	return holder != nil && holder.Votes.Spare == 0 && !f.justStarted()
}
