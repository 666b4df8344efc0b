package diagnose

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

// countsAnew says whether epochs began again with the claim at an index. They do when all balancers were down at once,
// while the timeline stays on disk. It shows in the claiming node's own entries: the node has started since it last knew
// an epoch, and the claim's is no higher.
func countsAnew(entries []status.Entry, at int) bool {
	claim, started := entries[at], false
	for _, e := range slices.Backward(entries[:at]) {
		switch {
		case e.Kind != timeline.KindState || e.Node != claim.Node || e.Group != claim.Group:
		case e.Epoch > 0:
			return started && claim.Epoch <= e.Epoch
		case e.Leaves(status.GroupInit):
			started = true
		}
	}
	return false
}
