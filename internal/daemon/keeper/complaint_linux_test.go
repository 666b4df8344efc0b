package keeper

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/election"
)

func TestAPeerThatHasAskedMoreHostsDoesNotDriveOffAWorkingActive(t *testing.T) {
	for _, tc := range []struct {
		name   string
		front  port
		yields bool
	}{
		{name: "hosts answer the active"},
		{name: "no host hears it", front: port{mute: true}, yields: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startSite(t, layout{twoNetworks: true}, 0)
				active := s.lb1
				active.front = tc.front
				for seq := range uint64(40) {
					active.inLoop(func() {
						complaint := election.Complaint{Group: active.name, Seq: 1000 + seq, For: time.Second, Hearing: election.Hearing{Gateway: true, Stations: 9}}
						active.step(election.Complained{Node: "lb2", Boot: active.peers.Boots["lb2"], Complaint: complaint})
					})
					s.run(50 * ms)
				}
				if got := active.machine.Status(); (got.Reason.Why == election.WhyNotUseful) != tc.yields {
					t.Errorf("after two seconds of complaints it is %v (%v); want that it yields: %v", got.State, got.Reason, tc.yields)
				}
			})
		})
	}
}

// With slow adverts, it has only three rounds before it believes a complaint. The first hosts that it asks may have left.
func TestAnActiveAsksEveryCandidateBeforeItYields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, layout{cluster: `advert_interval = "500ms"`, hosts: 5}, 0)
		segment := &s.lb1.segment
		s.lb1.front, segment.shared.roster = port{mute: true}, roster{}
		for range 3 {
			segment.solicit(election.Solicit{})
			s.run(10 * ms)
		}
		if asked := segment.shared.roster.hosts; len(asked) != 5 {
			t.Errorf("the hosts that it has asked: got %v, want all five", asked)
		}
	})
}
