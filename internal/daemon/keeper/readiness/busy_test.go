package readiness

import (
	"testing"
	"time"
)

func TestBusyBackendsDoNotMakeTheActiveLessFit(t *testing.T) {
	for busy, want := range map[int]uint8{3: 255, 0: NoBackend} {
		var e Evaluator
		f := Facts{
			Active: true, Peers: []Peer{{Name: "lb2", Fitness: 255, LivePools: 1}},
			Backends: Backends{Total: 3, Pools: 1, Busy: busy, BusyPools: min(busy, 1)},
		}
		now := time.Now()
		e.Evaluate(now, f)
		if v := e.Evaluate(now.Add(time.Minute), f); v.Fitness != want || v.LivePools != 0 {
			t.Errorf("all down, %d busy: got fitness %d and %d live pools, want %d and none", busy, v.Fitness, v.LivePools, want)
		}
	}
}
