package apply

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
)

func TestHealthSaysWhetherARestartWouldCostTheMajority(t *testing.T) {
	ready, starting, silent := status.Voter{Answers: true}, status.Voter{Answers: true, Starting: true}, status.Voter{}
	safety := &outline{cluster: config.Cluster{Voters: make(config.Voters, 3)}}
	for name, c := range map[string]struct {
		own, peer, witness status.Voter
		ready, needed      bool
	}{
		"all vote":               {ready, ready, ready, true, false},
		"it has just started":    {starting, ready, ready, false, false},
		"its peer has just done": {ready, starting, ready, true, true},
		"the witness is dead":    {ready, ready, silent, true, true},
	} {
		c.own.Name, c.peer.Name, c.witness.Name = "lb1", "lb2", "witness"
		votes := &status.Votes{Majority: 2, Voters: []status.Voter{c.own, c.peer, c.witness}}
		st := &status.Status{Node: "lb1", Groups: []status.Group{{State: "backup", Votes: votes}}}
		if h := healthOf(st, safety, safety, time.Minute); h.Ready != c.ready || h.Needed != c.needed {
			t.Errorf("%s: %+v", name, h)
		}
	}
}
