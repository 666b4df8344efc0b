package status

import (
	"net/netip"
	"slices"
	"time"
)

// Votes is what one balancer knows of the voters of a group, with policy "safety".
type Votes struct {
	Voters   []Voter `json:"voters"`   // in the order of the configuration
	Majority int     `json:"majority"` // how many votes the holder of the VIPs needs
	Spare    int     `json:"spare"`    // how many more voters may fail; below 0: this balancer cannot get a majority
	Backed   bool    `json:"backed"`   // a majority backs this balancer
}

// Voter is a balancer or a witness.
type Voter struct {
	Name     string         `json:"name"`
	Addr     netip.AddrPort `json:"addr"`
	Answers  bool           `json:"answers"`
	Starting bool           `json:"starting,omitempty"`  // it answers, but has just started and does not vote yet
	Backs    string         `json:"backs,omitempty"`     // the balancer that has its vote
	HeardAgo time.Duration  `json:"heard_ago,omitempty"` // 0: it has never answered
}

// Ready returns the names of the voters whose votes this balancer can ask for.
func (v *Votes) Ready() (names []string) {
	for _, voter := range v.Voters {
		if voter.Answers && !voter.Starting {
			names = append(names, voter.Name)
		}
	}
	return names
}

// HasVoter reports whether one of the voters has that name.
func (s *Status) HasVoter(name string) bool {
	return slices.ContainsFunc(s.Groups, func(g Group) bool {
		return g.Votes != nil && slices.ContainsFunc(g.Votes.Voters, func(v Voter) bool { return v.Name == name })
	})
}
