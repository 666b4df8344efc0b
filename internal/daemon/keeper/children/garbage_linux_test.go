package children

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestGarbageIsCollectedAlone(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // no other collection may start
	places := runtime.GOMAXPROCS(0)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		CollectAlone(ctx, 8<<20)
		close(done)
	}()
	var garbage []byte
	before := collections()
	testenv.Until(t, "garbage is collected", func() (bool, string) {
		garbage = make([]byte, 1<<20)
		return collections() != before, fmt.Sprintf("none, after %d more bytes", len(garbage))
	})
	stop()
	<-done
	if now := runtime.GOMAXPROCS(0); now != places {
		t.Errorf("%d threads may run at once, and %d before", now, places)
	}
}

func TestOnlyASmallHeapIsCollectedOften(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // no other collection may start
	alone := func(ctx context.Context) { CollectAlone(ctx, 1<<30) }
	for name, c := range map[string]struct {
		collect func(context.Context)
		inUse   int
		want    int64
	}{
		"small":                {CollectSmallHeap, 0, 1},         // it does not grow afterwards
		"large":                {CollectSmallHeap, smallHeap, 0}, // the runtime does it
		"small, one processor": {alone, 0, 15},
		"large, one processor": {alone, smallHeap, 2},
	} {
		inUse := make([]byte, c.inUse)
		runtime.GC()
		synctest.Test(t, func(t *testing.T) {
			before := collections()
			go c.collect(t.Context())
			time.Sleep(5*time.Minute + time.Second)
			if got := collections() - before; got != c.want {
				t.Errorf("%s: %d collections in five minutes, want %d", name, got, c.want)
			}
		})
		runtime.KeepAlive(inUse)
	}
}

// collections returns how often this process has collected its garbage.
func collections() int64 {
	var stats debug.GCStats
	debug.ReadGCStats(&stats)
	return stats.NumGC
}
