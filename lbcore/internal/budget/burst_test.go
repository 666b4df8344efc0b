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

func TestClientsThatLagShareOneRoom(t *testing.T) {
	for _, b := range []Budget{64 << 20, 1 << 30, 8 << 30} {
		for _, lagging := range []int64{1, 20, 200, 10000} {
			for live, all := range map[bool]int64{true: int64(b) / 32, false: int64(b) / 8} {
				if room := int64(b.LagRoom(0, lagging, live)); room != min(all/lagging, b.LargestSpool()) {
					t.Errorf("with %d MiB, each of %d clients (live: %v) gets %d bytes", b>>20, lagging, live, room)
				}
			}
		}
		if room := b.LagRoom(int64(b), 1, false); room != 0 {
			t.Errorf("with no memory left, a client gets %d bytes", room)
		}
	}
}
