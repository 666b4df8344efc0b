package metrics

import (
	"fmt"
	"maps"
	"slices"

	"github.com/tandem-lb/tandem/election"
)

// Prometheus sees no increase in the first value of a series. So a counter must be there with 0 before its first event, for
// each value that its labels can have.

// withZeros returns counts, and 0 for each of the keys that it lacks.
func withZeros[K any](counts map[string]uint64, keys []K) map[string]uint64 {
	all := make(map[string]uint64, len(keys))
	for _, key := range keys {
		all[fmt.Sprint(key)] = 0
	}
	maps.Copy(all, counts)
	return all
}

var (
	claimReasons = []election.Why{
		election.WhyNoActive, election.WhyActiveSilent, election.WhyYielded, election.WhyHandover,
		election.WhyResumed, election.WhyUnbarred,
	}
	releaseReasons = []election.Why{
		election.WhyConflictLost, election.WhyWithdrawn, election.WhyNotServing, election.WhyPreempted,
		election.WhyShutdown, election.WhyPaused, election.WhyNotUseful, election.WhyHandover,
		election.WhyFitter, election.WhyAdopted, election.WhyBarred,
	}
	faultReasons = []election.Why{
		election.WhyForeignOwner, election.WhyClaimFailed, election.WhyProbeFailed, election.WhyReleaseFailed,
		election.WhyDeaf, election.WhyIsolated, election.WhyNoMajority,
	}
)

// transitionReasons says why a balancer may enter each state.
var transitionReasons = map[election.State][]election.Why{
	election.Init:     {election.WhyShutdown},
	election.Backup:   slices.Concat(releaseReasons, []election.Why{election.WhyStarted, election.WhyRetry}),
	election.Active:   claimReasons,
	election.Draining: slices.Concat(releaseReasons, faultReasons),
	election.Fault:    faultReasons,
}

var advertRefusals = []error{
	election.ErrShort, election.ErrLong, election.ErrMagic, election.ErrVersion,
	election.ErrFlags, election.ErrName, election.ErrBoot, election.ErrAddr,
	election.ErrInterval, election.ErrLate, election.ErrState, election.ErrFor,
	election.ErrEpoch, election.ErrGroups, election.ErrSealed, election.ErrUnsealed,
	election.ErrNonce, election.ErrKind, election.ErrTag, election.ErrSession,
	election.ErrSender, election.ErrSelf, election.ErrReplay, election.ErrPeers,
}
