package control

import (
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/membership"
)

// freshFailure is how long a failed check is a reason to probe the app's agent: until the proxy's next report.
const freshFailure = 2 * time.Second

// failingMembers returns the members with an app that is suspect, or whose check has just failed. Their hosts may be gone.
func failingMembers(pools []status.Pool, now time.Time) (names []string) {
	for i := range pools {
		for j := range pools[i].Backends {
			b := &pools[i].Backends[j]
			failed := b.Reason != "" && now.Sub(b.CheckedAt) < freshFailure
			if (failed || b.Suspect) && !strings.HasPrefix(b.ID, staticPrefix) {
				names = append(names, membership.AppMember(b.ID))
			}
		}
	}
	return names
}
