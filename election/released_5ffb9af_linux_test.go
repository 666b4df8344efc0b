package election_test

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// What release 5ffb9af exports beyond the first release, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	_ = map[bool]int{false: 0, election.Active == 2: 1}
	_ = election.Address{Addr: *new(netip.Addr)}
	_ = map[bool]int{false: 0, election.AllPaths == 7: 1}
	_ = map[bool]int{false: 0, election.Backup == 1: 1}
	_ = election.Config{Group: *new(string), Node: *new(string), Boot: *new(uint64), Addr: *new(netip.Addr), Priority: *new(uint8), AdvertInterval: *new(time.Duration), RestInterval: *new(time.Duration), Preempt: *new(bool), SettleTimeout: *new(time.Duration), AnswerTimeout: *new(time.Duration), RetryInterval: *new(time.Duration), HoldDown: *new(time.Duration), DrainDeadline: *new(time.Duration), DrainLinger: *new(time.Duration), NewFor: *new(time.Duration)}
	_ = election.Configured{Priority: *new(uint8), Preempt: *new(bool), DrainDeadline: *new(time.Duration), RestInterval: *new(time.Duration)}
	_ = map[bool]int{false: 0, election.DefaultAdvertInterval == 20000000: 1}
	_ = map[bool]int{false: 0, election.DefaultAnswerTimeout == 3000000000: 1}
	_ = map[bool]int{false: 0, election.DefaultDrainDeadline == 300000000000: 1}
	_ = map[bool]int{false: 0, election.DefaultDrainLinger == 2000000000: 1}
	_ = map[bool]int{false: 0, election.DefaultHoldDown == 10000000000: 1}
	_ = map[bool]int{false: 0, election.DefaultNewFor == 5000000000: 1}
	_ = map[bool]int{false: 0, election.DefaultPriority == 100: 1}
	_ = map[bool]int{false: 0, election.DefaultRetryInterval == 1000000000: 1}
	_ = map[bool]int{false: 0, election.DefaultSettleTimeout == 3000000000: 1}
	_ = map[bool]int{false: 0, election.Draining == 3: 1}
	_ = map[bool]int{false: 0, election.Fault == 4: 1}
	_ = election.FitnessUnknown{}
	_ = map[bool]int{false: 0, election.Init == 0: 1}
	var _ func(*election.Machine) time.Duration = (*election.Machine).Interval
	_ = map[bool]int{false: 0, election.MaxAdvertInterval == 10000000000: 1}
	_ = map[bool]int{false: 0, election.MaxDatagram == 1200: 1}
	_ = map[bool]int{false: 0, election.MaxGroups == 16: 1}
	_ = map[bool]int{false: 0, election.MaxNameLen == 63: 1}
	_ = map[bool]int{false: 0, election.MaxPeers == 32: 1}
	_ = map[bool]int{false: 0, election.MaxPriority == 254: 1}
	_ = map[bool]int{false: 0, election.MaxText == 200: 1}
	_ = map[bool]int{false: 0, election.MinAdvertInterval == 5000000: 1}
	_ = map[bool]int{false: 0, election.MsgAnswer == 8: 1}
	_ = map[bool]int{false: 0, election.MsgAsk == 7: 1}
	_ = map[bool]int{false: 0, election.MsgDrained == 6: 1}
	_ = map[bool]int{false: 0, election.MsgOffer == 1: 1}
	_ = map[bool]int{false: 0, election.MsgReady == 2: 1}
	_ = map[bool]int{false: 0, election.MsgRefuse == 3: 1}
	_ = map[bool]int{false: 0, election.MsgTake == 5: 1}
	_ = map[bool]int{false: 0, election.MsgUnable == 4: 1}
	_ = map[bool]int{false: 0, election.PathDirect == 1: 1}
	_ = map[bool]int{false: 0, election.PathRelay == 4: 1}
	_ = map[bool]int{false: 0, election.PathWire == 2: 1}
	_ = map[bool]int{false: 0, election.UnknownFor == 1000000000: 1}
	_ = map[bool]int{false: 0, election.WhyActiveSilent == 3: 1}
	_ = map[bool]int{false: 0, election.WhyClaimFailed == 10: 1}
	_ = map[bool]int{false: 0, election.WhyConflictLost == 5: 1}
	_ = map[bool]int{false: 0, election.WhyDeaf == 16: 1}
	_ = map[bool]int{false: 0, election.WhyFitter == 21: 1}
	_ = map[bool]int{false: 0, election.WhyForeignOwner == 9: 1}
	_ = map[bool]int{false: 0, election.WhyHandover == 19: 1}
	_ = map[bool]int{false: 0, election.WhyIsolated == 17: 1}
	_ = map[bool]int{false: 0, election.WhyNoActive == 2: 1}
	_ = map[bool]int{false: 0, election.WhyNotServing == 7: 1}
	_ = map[bool]int{false: 0, election.WhyNotUseful == 18: 1}
	_ = map[bool]int{false: 0, election.WhyPaused == 15: 1}
	_ = map[bool]int{false: 0, election.WhyPreempted == 8: 1}
	_ = map[bool]int{false: 0, election.WhyProbeFailed == 11: 1}
	_ = map[bool]int{false: 0, election.WhyReleaseFailed == 12: 1}
	_ = map[bool]int{false: 0, election.WhyResumed == 20: 1}
	_ = map[bool]int{false: 0, election.WhyRetry == 13: 1}
	_ = map[bool]int{false: 0, election.WhyShutdown == 14: 1}
	_ = map[bool]int{false: 0, election.WhyStarted == 1: 1}
	_ = map[bool]int{false: 0, election.WhyWithdrawn == 6: 1}
	_ = map[bool]int{false: 0, election.WhyYielded == 4: 1}
	_ = map[bool]int{false: 0, election.WireAnswers == 1: 1}
	_ = map[bool]int{false: 0, election.WireSilent == 2: 1}
	_ = map[bool]int{false: 0, election.WireUnknown == 0: 1}
}
