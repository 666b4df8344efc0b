package election_test

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/election/quorum"
)

// What release 140785cc exports beyond the earlier releases, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ election.Action = *new(election.Canvass)
	var _ election.Action = *new(election.Hold)
	_ = election.Canvass{Request: *new(quorum.Request)}
	var _ func(election.Canvass, []byte) []byte = election.Canvass.Seal
	_ = election.Config{Group: *new(string), Node: *new(string), Boot: *new(uint64), Addr: *new(netip.Addr), Priority: *new(uint8), AdvertInterval: *new(time.Duration), RestInterval: *new(time.Duration), Preempt: *new(bool), LastResort: *new(uint8), Majority: *new(*election.Majority), SettleTimeout: *new(time.Duration), AnswerTimeout: *new(time.Duration), RetryInterval: *new(time.Duration), HoldDown: *new(time.Duration), DrainDeadline: *new(time.Duration), DrainLinger: *new(time.Duration), NewFor: *new(time.Duration)}
	_ = map[bool]int{false: 0, election.DefaultLease == 350000000: 1}
	var _ election.Event = *new(election.Unsuited)
	var _ election.Event = *new(election.Voted)
	var _ func(election.HandedOver) bool = election.HandedOver.NeedsForce
	_ = election.Handover{ID: *new(uint64), To: *new(string), Force: *new(bool)}
	_ = election.Hold{Until: *new(time.Time), Drain: *new(bool)}
	var _ func(*election.Machine) (quorum.Status, bool) = (*election.Machine).Quorum
	_ = election.Majority{Voters: *new([]string), Lease: *new(time.Duration)}
	_ = election.Peer{Node: *new(string), Boot: *new(uint64), Addr: *new(netip.Addr), State: *new(election.State), Claiming: *new(bool), Priority: *new(uint8), Fitness: *new(uint8), Epoch: *new(uint64), Interval: *new(time.Duration), Heard: *new(time.Time), Patience: *new(time.Duration), Path: *new(election.Path), Silent: *new(bool), Hearing: *new(election.Hearing), Wire: *new(election.Wire), LastResort: *new(bool), Useless: *new(bool)}
	_ = election.Unsuited{Why: *new(map[string]string)}
	_ = election.Voted{Vote: *new(quorum.Vote)}
	var _ func(election.Voted, []byte) []byte = election.Voted.Seal
	_ = map[bool]int{false: 0, election.WhyNoMajority == 22: 1}
}
