package trim

import (
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"
)

func TestMemoryIsFreedOnlyAfterGrowthAndNeverForLong(t *testing.T) {
	const live, length = 5 << 20, 10 * time.Minute
	for name, c := range map[string]struct {
		growth uint64 // in each second
		takes  time.Duration
		want   int
	}{
		"no growth":         {0, time.Millisecond, 1},
		"slow growth":       {minGrowth / 64, time.Millisecond, 10},
		"fast growth":       {minGrowth, 0, 60},
		"a slow collection": {minGrowth, 30 * time.Millisecond, 10},
		"a paused host":     {minGrowth, 20 * time.Second, 5},
	} {
		synctest.Test(t, func(t *testing.T) {
			freedAt, freed := time.Now(), make(chan struct{}, 1000)
			size := func() uint64 { return live + c.growth*uint64(time.Since(freedAt)/time.Second) }
			go run(t.Context(), size, func() {
				time.Sleep(c.takes)
				freedAt = time.Now()
				freed <- struct{}{}
			})
			synctest.Sleep(length)
			if len(freed) != c.want {
				t.Errorf("%s: %d collections in %v, want %d", name, len(freed), length, c.want)
			}
		})
	}
}

func TestFreedMemoryNoLongerCounts(t *testing.T) {
	const size = 16 << 20
	garbage := make([]byte, size)
	before := mapped()
	runtime.KeepAlive(garbage)
	debug.FreeOSMemory()
	if after := mapped(); after > before-size/2 {
		t.Errorf("%d bytes count before %d are freed, and %d afterwards", before, size, after)
	}
}
