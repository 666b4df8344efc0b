package budget

import (
	"testing"
	"time"
)

func TestOnlyTheFirstMomentOfEachBacklogIsABurst(t *testing.T) {
	const ms = time.Millisecond
	var b Burst
	for _, c := range []struct {
		now           time.Duration
		backlog, want bool
	}{{0, false, false}, {100 * ms, true, true}, {349 * ms, true, true}, {350 * ms, true, false}, {900 * ms, false, false}, {901 * ms, true, true}} {
		if got := b.Lasts(c.now, c.backlog); got != c.want {
			t.Errorf("at %v: %v", c.now, got)
		}
	}
}

func TestABurstGetsAllTheRoomOnlyIfNoUsualStreamIsSoFast(t *testing.T) {
	inABurst := func(bitsPerSecond int64) int64 { return int64(float64(bitsPerSecond/8) * burstTime.Seconds()) }
	if camera, file := BurstRoom(inABurst(8e6)), BurstRoom(inABurst(30e6)); camera > 512<<10 || file != maxSpool {
		t.Errorf("a camera gets %d bytes, and a file %d", camera, file)
	}
}
