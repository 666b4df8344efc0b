package diagnose

import (
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestBalancersWithOtherVotersAreReported(t *testing.T) {
	for list, reported := range map[string]bool{"w lb2 lb1": false, "lb1 lb2 x": true} {
		c := pair()
		for i, names := range []string{"lb1 lb2 w", list} {
			votes := &status.Votes{Majority: 2, Spare: 1, Backed: i == 0}
			for name := range strings.FieldsSeq(names) {
				votes.Voters = append(votes.Voters, status.Voter{Name: name, Answers: true})
			}
			c.Nodes[i].Status.Groups[0].Votes = votes
		}
		all := Of(c)
		if slices.ContainsFunc(all, func(t Trouble) bool { return t.Bad && strings.Contains(t.What, "disagree on who votes") }) != reported || !reported && len(all) > 0 {
			t.Errorf("%s: %+v", list, all)
		}
	}
}
