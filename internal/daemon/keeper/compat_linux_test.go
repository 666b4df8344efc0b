package keeper

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
)

func TestAnOlderPeerThatSharesClientsDoesNotDriveOffAWorkingActive(t *testing.T) {
	for _, tc := range []struct {
		name   string
		peer   peers.Readiness
		shares bool
		front  port
		yields bool
	}{
		{name: "version 1.1 shares", shares: true},
		{name: "version 1.1 shares, and no host hears the active", shares: true, front: port{mute: true}, yields: true},
		{name: "version 1.1 is a plain backup", yields: true},
		{name: "version 1.2 shares", peer: peers.Readiness{Probes: true}, shares: true, yields: true},
		{name: "this version shares", peer: peers.Readiness{WatchesClients: true}, shares: true, yields: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newPair(t, "", 3, 0)
				active, from := s.lb1, peers.ID{Node: "lb2", Boot: s.lb2.boot}
				s.twoNetworks, active.front = true, tc.front
				active.forwarding.out.Carries = tc.shares
				for seq := range uint64(40) {
					active.after(0, func() {
						active.readiness.peers[from] = tc.peer
						complaint := election.Complaint{Group: active.name, Seq: 1000 + seq, For: time.Second, Hearing: election.Hearing{Gateway: true, Stations: 9}}
						active.step(active.discountComplaint(election.Complained{Node: from.Node, Boot: from.Boot, Complaint: complaint}))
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
