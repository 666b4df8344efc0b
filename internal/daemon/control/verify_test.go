package control

import (
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestOnlyAFreshFailureOfAMembersAppIsAReasonToProbe(t *testing.T) {
	now := time.Now()
	got := failingMembers([]status.Pool{{Backends: []status.Backend{
		{ID: "good", State: "up", CheckedAt: now},
		{ID: "first", State: "up", Reason: "timeout of 1s", CheckedAt: now},
		{ID: "several:3000", State: "down", Reason: "timeout of 1s", CheckedAt: now},
		{ID: "old", State: "down", Reason: "timeout of 1s", CheckedAt: now.Add(-time.Minute)},
		{ID: "unchecked", State: "down", Reason: "not checked yet"},
		{ID: staticPrefix + "10.0.0.1:80", State: "down", Reason: "timeout of 1s", CheckedAt: now},
	}}}, now)
	if want := []string{"first", "several"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
