package membership_test

import (
	"net/netip"

	"github.com/tandem-lb/tandem/membership"
)

// What release 5ffb9af exports beyond the first release, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ func(*membership.Cluster) [][]byte = (*membership.Cluster).Keys
	var _ func(*membership.Cluster, [][]byte) error = (*membership.Cluster).Rebase
	var _ func(*membership.Cluster) []netip.Addr = (*membership.Cluster).Strangers
	_ = map[bool]int{false: 0, membership.DefaultPort == 7946: 1}
	_ = map[bool]int{false: 0, membership.DefaultWeight == 100: 1}
	_ = map[bool]int{false: 0, membership.EventConflict == 5: 1}
	_ = map[bool]int{false: 0, membership.EventFail == 4: 1}
	_ = map[bool]int{false: 0, membership.EventJoin == 1: 1}
	_ = map[bool]int{false: 0, membership.EventLeave == 3: 1}
	_ = map[bool]int{false: 0, membership.EventUpdate == 2: 1}
	_ = map[bool]int{false: 0, membership.MaxApps == 16: 1}
	_ = map[bool]int{false: 0, membership.MaxEventPayload == 8192: 1}
	_ = map[bool]int{false: 0, membership.MaxKeys == 16: 1}
	_ = map[bool]int{false: 0, membership.MaxMeta == 512: 1}
	_ = map[bool]int{false: 0, membership.MaxPayload == 65536: 1}
	_ = map[bool]int{false: 0, membership.MaxQuestion == 61440: 1}
	_ = map[bool]int{false: 0, membership.MaxRelay == 1200: 1}
	_ = map[bool]int{false: 0, membership.MaxRelayFanout == 8: 1}
	_ = map[bool]int{false: 0, membership.MaxWeight == 256: 1}
	_ = map[bool]int{false: 0, membership.MinWeight == 1: 1}
	_ = map[bool]int{false: 0, membership.RoleAgent == 2: 1}
	_ = map[bool]int{false: 0, membership.RoleBalancer == 1: 1}
	_ = map[bool]int{false: 0, membership.StateAlive == 1: 1}
	_ = map[bool]int{false: 0, membership.StateFailed == 3: 1}
	_ = map[bool]int{false: 0, membership.StateLeft == 4: 1}
	_ = map[bool]int{false: 0, membership.StateSuspect == 2: 1}
}
