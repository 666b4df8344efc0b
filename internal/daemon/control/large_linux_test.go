package control

import (
	"log/slog"
	"runtime"
	"testing"
	"time"
)

func TestGarbageIsCollectedAfterALargeReport(t *testing.T) {
	forced := func() uint32 {
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.NumForcedGC
	}
	p := newProcess(nil, new(slog.LevelVar), slog.New(slog.DiscardHandler))
	defer p.pools.resolver.names.Close()
	_, report := largeSite(largeReport, 1)
	before := forced()
	p.handleProxy(nil, report, nil)
	for end := time.Now().Add(time.Minute); forced() == before; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("no collection followed")
		}
	}
}
