package readiness

import (
	"testing"
	"time"
)

func TestABackupHidesARepairThatTheActiveIsAboutToGet(t *testing.T) {
	broken, repaired := Backends{Up: 1, Total: 4, LivePools: 1, Pools: 2}, Backends{Up: 4, Total: 4, LivePools: 2, Pools: 2}
	const before = base + (255-base)/4
	for name, c := range map[string]struct {
		then    func(*Facts)
		after   time.Duration
		fitness uint8
		pools   int
	}{
		"the active waits for it":  {func(*Facts) {}, time.Minute, before, 1},
		"the active gets worse":    {func(f *Facts) { f.Peers[0].Fitness = NoBackend }, 0, before, 1},
		"the active has it":        {func(f *Facts) { f.Peers[0].Fitness, f.Peers[0].LivePools = 255, 2 }, 0, 255, 2},
		"the active cannot serve":  {func(f *Facts) { f.Peers[0].Fitness = Unable }, 0, 255, 2},
		"the active is gone":       {func(f *Facts) { f.Peers = nil }, 0, 255, 2},
		"the backup gets worse":    {func(f *Facts) { f.Backends = Backends{Total: 4, Pools: 2} }, 0, NoBackend, 0},
		"the apply ends":           {func(f *Facts) { f.Applying = false }, 0, 255, 2},
		"the apply takes too long": {func(*Facts) {}, maxHeadStart, 255, 2},
	} {
		var e Evaluator
		now := time.Now()
		f := Facts{Backends: broken, Peers: []Peer{{Name: "lb1", Active: true, Fitness: before, LivePools: 1}}}
		e.Evaluate(now, f)
		f.Applying, f.Backends = true, repaired
		e.Evaluate(now, f)
		c.then(&f)
		if v := e.Evaluate(now.Add(c.after), f); v.Fitness != c.fitness || v.LivePools != c.pools {
			t.Errorf("%s: fitness %d and %d live pools, want %d and %d", name, v.Fitness, v.LivePools, c.fitness, c.pools)
		}
	}
}

func TestABackupHidesTheRepairOfATrack(t *testing.T) {
	var e Evaluator
	f := Facts{NoFrontend: true, FailingTracks: []Track{{Name: "dns", Weight: 100}}, Peers: []Peer{{Name: "lb1", Active: true, Fitness: TracksFail}}}
	e.Evaluate(time.Now(), f)
	f.Applying, f.FailingTracks = true, nil
	if v := e.Evaluate(time.Now(), f); v.Fitness != TracksFail {
		t.Errorf("the fitness is %d, want that of the active balancer", v.Fitness)
	}
}
