package alarm

import (
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestATimerFollowsFakeTimeAndSetsTheKernelsToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timer, began := NewTimer(0), time.Now()
		defer timer.Close()
		timer.Reset(time.Hour)
		if after := (<-timer.C).Sub(began); after != time.Hour {
			t.Errorf("it fired after %v, want an hour", after)
		}
		var left unix.ItimerSpec
		timer.sets.Control(func(fd uintptr) { unix.TimerfdGettime(int(fd), &left) })
		if d := time.Duration(left.Value.Nano()); d.Round(time.Hour) != time.Hour {
			t.Errorf("the kernel's timer has %v left, want about an hour", d)
		}
		if err := timer.kernel.SetDeadline(time.Time{}); err != nil {
			t.Errorf("the runtime does not poll it: %v", err)
		}
	})
}
