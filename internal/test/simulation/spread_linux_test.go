package simulation

import (
	"fmt"
	"testing"
)

// A connection is pinned only after its balancer has reported it. Until then, the next active finds it by its slot.
func TestAnActiveThatLeavesATrioCostsNoYoungConnection(t *testing.T) {
	for _, what := range []string{"handover", "stop", "maintenance", "tracks", "backlink"} {
		for seed := range 3 {
			text := fmt.Sprintf("%d trio,spread burst %s:A+3s", seed, what)
			t.Run(text, func(t *testing.T) { parseSequence(t, text).test(t, false) })
		}
	}
}
