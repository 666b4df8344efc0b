package metrics

import "github.com/tandem-lb/tandem/internal/admin/status"

// voteFamilies are metrics of policy "safety".
var voteFamilies = []family{
	{
		"tandem_vip_backed", gauge, "With policy \"safety\": 1 while a majority of the voters backs this node.", labels("group"),
		eachVotes(func(v *status.Votes) float64 { return truth(v.Backed) }),
	},
	{
		"tandem_vip_spare_voters", gauge, "With policy \"safety\": how many more voters may fail; below 0 this node cannot get a majority.", labels("group"),
		eachVotes(func(v *status.Votes) float64 { return float64(v.Spare) }),
	},
	{
		"tandem_vip_voter_up", gauge, "With policy \"safety\": 1 while the voter answers this node.", labels("group", "voter"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				if g.Votes == nil {
					continue
				}
				for _, voter := range g.Votes.Voters {
					add(truth(voter.Answers), g.Name, voter.Name)
				}
			}
		},
	},
}

// eachVotes makes a metric with one value for each group that has voters.
func eachVotes(value func(*status.Votes) float64) func(*status.Status, func(float64, ...string)) {
	return func(s *status.Status, add func(float64, ...string)) {
		for _, g := range s.Groups {
			if g.Votes != nil {
				add(value(g.Votes), g.Name)
			}
		}
	}
}
