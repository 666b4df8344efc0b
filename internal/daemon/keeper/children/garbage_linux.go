package children

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/trim"
)

const (
	// A heap with up to smallHeap bytes in use, as that of an idle keeper, is collected often. That takes far less than
	// the time between two adverts.
	smallHeap         = 8 << 20
	smallHeapInterval = 20 * time.Second
	// largeHeapInterval is the longest time between two collections of any other heap, as in the Go runtime.
	largeHeapInterval = 2 * time.Minute
)

// collecting is held during a deliberate garbage collection, and while a thread has the usual priority. The garbage
// collector waits for each thread in a loop, at real-time priority. With one processor, that thread would get no time
// until the kernel interrupts the loop, after up to a second.
var collecting sync.Mutex

// setPercent sets GOGC permanently, and returns the previous value. atUsualPriority changes it only for a moment.
func setPercent(to int) (was int) {
	collecting.Lock()
	defer collecting.Unlock()
	return debug.SetGCPercent(to)
}

// CollectSmallHeap keeps an idle keeper from growing, until ctx ends. The runtime's own collections are rare, so that
// they seldom delay an advert when the heap is large.
func CollectSmallHeap(ctx context.Context) {
	trim.Run(ctx, func() {
		if heapInUse() <= smallHeap {
			collectOnOneThread()
		}
	})
}

// collectOnOneThread lets only one thread run Go code during a collection. Otherwise up to two threads wait in a loop for
// a third to finish sweeping. At real-time priority they can keep it, and the rest of the host, from the processors for a
// whole time slice of 0.1 s.
func collectOnOneThread() {
	collecting.Lock()
	defer collecting.Unlock()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	if heapInUse() <= smallHeap {
		debug.FreeOSMemory()
	} else {
		runtime.GC() // returning much memory to the kernel would keep the only thread from the adverts
	}
}

// CollectAfter frees what the decoding of a message of this size has left, if that is much. The runtime would let the heap grow to
// many times its peak. With one processor, CollectAlone sees to it.
func CollectAfter(size int) {
	if size <= smallHeap || runtime.NumCPU() == 1 {
		return
	}
	collecting.Lock()
	defer collecting.Unlock()
	debug.FreeOSMemory()
}

// CollectAlone makes all collections, until ctx ends: at the intervals above, and whenever the heap has grown by growth
// bytes. It is for hosts with one processor, where the Go runtime must not collect by itself: see collectOnOneThread.
func CollectAlone(ctx context.Context, growth uint64) {
	defer setPercent(setPercent(-1))
	tick := time.Tick(time.Second)
	for left, collectedAt := heapSize(), time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		interval := largeHeapInterval
		if heapInUse() <= smallHeap {
			interval = smallHeapInterval
		}
		if heapSize() < left+growth && time.Since(collectedAt) < interval {
			continue
		}
		collectOnOneThread()
		left, collectedAt = heapSize(), time.Now()
	}
}

// heapInUse returns the bytes that the last collection has found in use.
func heapInUse() uint64 { return readMetric("/gc/heap/live:bytes") }

// heapSize returns the bytes of all objects, including garbage.
func heapSize() uint64 { return readMetric("/memory/classes/heap/objects:bytes") }

func readMetric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
