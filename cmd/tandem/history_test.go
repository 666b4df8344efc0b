package main

import (
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
)

func TestTheHistoryAdmitsThatGoingBackIsOverdue(t *testing.T) {
	now := time.Unix(1000, 0)
	for left, want := range map[time.Duration]string{8 * time.Second: "undone in 8s", -8 * time.Second: "not undone yet"} {
		h := historyOutput{Trial: &rollout.Version{Number: 3}, ConfirmBy: now.Add(left)}
		if got := h.text(now); !strings.Contains(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
