package election

import (
	"math/rand/v2"
	"testing"
	"time"
)

// A tracked service fails ten times, each time for less than the grace period.
func TestE15OnlyAServiceThatKeepsCrashingAloneLosesTheVIP(t *testing.T) {
	const up, down, grace = 128, 3, 3200 * time.Millisecond
	const s, ms = time.Second, time.Millisecond
	type span struct{ least, most time.Duration }
	series := []struct {
		name     string
		down, up span
		onBoth   int // so many of the first failures
		survives int
	}{
		{"long failures", span{2600 * ms, 3 * s}, span{0, 55 * s}, 0, 2},
		{"long failures, but seldom", span{2600 * ms, 3 * s}, span{61 * s, 90 * s}, 0, 10},
		{"short failures, most of the time", span{s, 2400 * ms}, span{0, 1900 * ms}, 0, 2},
		{"short failures now and then", span{0, 2400 * ms}, span{5 * s, 30 * s}, 0, 10},
		{"failures on both hosts", span{0, 3 * s}, span{0, 30 * s}, 10, 10},
		{"long failures, the first on both hosts", span{2600 * ms, 3 * s}, span{0, 55 * s}, 1, 3},
	}
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 0))
		draw := func(d span) time.Duration { return d.least + 1 + time.Duration(rng.Int64N(int64(d.most-d.least))) }
		cfg := testConfig()
		cfg.LastResort = down
		m, peer := newActive(t, cfg), backupAdvert()
		spend := func(d time.Duration, own, peers uint8) {
			peer.Fitness = peers
			m.Step(m.now, from("b", 2, peer))
			m.Step(m.now, map[uint8]Event{up: Fitness{up}, down: ProvisionalFitness{down, grace}}[own])
			for end := m.now.Add(d); m.now.Before(end) && m.state == Active; m.Tick(m.now) {
				m.Step(m.now.Add(DefaultAdvertInterval), from("b", 2, peer))
			}
		}
		tc := series[seed%uint64(len(series))]
		survived := 0
		for ; survived < 10; survived++ {
			if spend(draw(tc.down), down, up); survived < tc.onBoth {
				spend(draw(span{0, 10 * s}), down, down)
				spend(draw(tc.down), down, up)
			}
			if m.state != Active {
				break
			}
			spend(draw(tc.up), up, up)
		}
		if survived != tc.survives {
			t.Errorf("seed %d, %s: the VIP stayed for %d failures, want %d", seed, tc.name, survived, tc.survives)
		}
	}
}
