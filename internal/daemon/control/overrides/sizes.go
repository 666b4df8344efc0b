package overrides

import (
	"slices"
	"time"
)

// sizeMemory is for how many seconds the size of a pool is remembered.
const sizeMemory = 120

// sizeHistory remembers how large a pool has been lately. The size just before a failure would not do as what the pool had:
// a replacement often joins before gossip has found its predecessor dead.
type sizeHistory struct {
	sizes  []int          // one for each second, the oldest first
	second int64          // of the last one, in Unix time
	ages   map[string]int // by backend, how many seconds have begun since it joined
}

// record notes the backends of the pool, and for how many failed apps it still waits.
func (h *sizeHistory) record(backends []string, failed int, now time.Time) {
	passed := 0
	if len(h.sizes) == 0 || now.Unix() != h.second {
		h.sizes = append(h.sizes[max(0, len(h.sizes)+1-sizeMemory):], 0)
		h.second, passed = now.Unix(), 1
	}
	h.sizes[len(h.sizes)-1] = len(backends) + failed
	ages := make(map[string]int, len(backends))
	for _, id := range backends {
		age, known := h.ages[id]
		if known {
			age += passed
		}
		ages[id] = age
	}
	h.ages = ages
}

// usual returns the median size of the pool while a backend was in it, or the last size if that is smaller; 0: unknown.
func (h *sizeHistory) usual(backend string) int {
	age, known := h.ages[backend]
	if !known {
		return 0
	}
	last := len(h.sizes) - 1
	sorted := slices.Sorted(slices.Values(h.sizes[max(0, last-age):]))
	return min(sorted[len(sorted)/2], h.sizes[last])
}
