package rollout

import (
	"slices"
	"testing"
)

func TestAnOldFailureIsNamedOnlyIfItsPoolIsEmpty(t *testing.T) {
	replica := FailedCheck{"db", "b", "it is a replica"}
	last, added := FailedCheck{"api", "b", "timeout"}, FailedCheck{"web", "b", "connection refused"}
	before := Health{Failing: []FailedCheck{last, {"db", "b", "timeout"}}}
	now := Health{Faults: []string{EmptyPool("api")}, Failing: []FailedCheck{last, replica, added}}
	if got, want := now.failingSince(before), []FailedCheck{added, last}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestABackendThatRecoversIsNotSaidToFailForNoReason(t *testing.T) {
	if got, want := (FailedCheck{Pool: "web", Backend: "b"}).String(), "b of pool web is still down after failed checks"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
