package rollout

import (
	"strings"
	"testing"
	"time"
)

// The operator still sees the bad version at work, and means that one.
func TestARollbackThatWaitsForAnUndoingGoesNoFurtherBack(t *testing.T) {
	for _, forced := range []bool{false, true} {
		w := newWorld(t, 2)
		w.mustApply(0, "good")
		w.mustApply(0, "vip", confirm)
		w.machines[0].drain, w.machines[1].drain = 4*time.Minute, 4*time.Minute
		w.pass(70 * time.Second)
		if _, err := w.rollback(0, 0, func(o *Order) { o.Force = forced }); err == nil || !strings.Contains(err.Error(), "version 3 was being undone") {
			t.Errorf("forced %v: %v", forced, err)
		}
		w.allHave("good")
		if _, err := w.rollback(0, 0); err != nil {
			t.Errorf("the next rollback: %v", err)
		}
	}
}
