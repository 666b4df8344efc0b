// Package trim returns a process's unused memory to the kernel. The Go runtime alone lets even the smallest heap grow to
// 4 MB, and keeps for minutes what a start or a reload has needed for a moment.
package trim

import (
	"context"
	"runtime/metrics"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
)

const (
	// interval is the time between two readings of the memory in use.
	interval = 2 * time.Second
	// minGrowth is how many bytes make a collection worth its processor time.
	minGrowth = 512 << 10
	// After a collection, Run waits restFactor times as long as it has taken, and at least minRest.
	restFactor = 2000
	minRest    = 10 * time.Second
	// maxRest limits that wait, since a collection seems to take long on a host that was busy or paused.
	maxRest = 2 * time.Minute
)

// Run calls free, such as [runtime/debug.FreeOSMemory], whenever the process has grown, until ctx ends.
func Run(ctx context.Context, free func()) { run(ctx, mapped, free) }

func run(ctx context.Context, size func() uint64, free func()) {
	var least uint64 // since the last collection
	for wait := interval; chans.Sleep(ctx, wait); {
		now := size()
		if least, wait = min(least, now), interval; now < least+minGrowth {
			continue
		}
		began := time.Now()
		free()
		least, wait = size(), min(max(minRest, restFactor*time.Since(began)), maxRest)
	}
}

// mapped returns the bytes that the runtime has from the kernel.
func mapped() uint64 {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64() - samples[1].Value.Uint64()
}
