package rollout

import (
	"strings"
	"testing"
	"time"
)

// draining returns a pair that is undoing a version, and whose restarts wait so long for a connection.
func draining(t *testing.T, d time.Duration) *world {
	w := newWorld(t, 2)
	w.mustApply(0, "vip", confirm)
	w.machines[0].drain, w.machines[1].drain = d, d
	w.pass(70 * time.Second)
	return w
}

func TestOnlyAForcedCommandCutsTheConnectionsThatHoldUpARestart(t *testing.T) {
	for _, c := range []struct{ force, dry, cuts bool }{{}, {force: true, dry: true}, {force: true, cuts: true}} {
		w := draining(t, 4*time.Minute)
		began := w.now
		w.mustApply(0, "other", func(o *Order) { o.Force, o.DryRun = c.force, c.dry })
		if took := w.now.Sub(began); took < 30*time.Second != c.cuts || w.outages > 0 {
			t.Errorf("%+v: it took %v, with %d outages", c, took, w.outages)
		}
	}
}

func TestAForcedRollbackToNoVersionCutsNoConnection(t *testing.T) {
	w := draining(t, 4*time.Minute)
	began := w.now
	_, err := w.rollback(0, 99, force)
	if took := w.now.Sub(began); err == nil || !strings.Contains(err.Error(), "there is no version 99") || took >= sayWaitAfter {
		t.Errorf("after %v: %v", took, err)
	}
}

func TestACommandDoesNotWaitForARestartWithoutEnd(t *testing.T) {
	w := draining(t, time.Hour)
	began := w.now
	_, err := w.apply(0, "other")
	if took := w.now.Sub(began); err == nil || !strings.Contains(err.Error(), "is changing its configuration") || took > 5*time.Minute+stepLimit+time.Second {
		t.Errorf("after %v: %v", took, err)
	}
}
