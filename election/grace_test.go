package election

import (
	"math/rand/v2"
	"testing"
	"time"
)

// A tracked service fails ten times, each time for less than the grace period.
func TestE15OnlyAServiceThatKeepsCrashingAloneLosesTheVIP(t *testing.T) {
	const up, down, grace = 128, 3, 3200 * time.Millisecond
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 0))
		upTo := func(d time.Duration) time.Duration { return 1 + time.Duration(rng.Int64N(int64(d))) }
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
		onBoth, seldom := seed%3 == 1, seed%3 == 2
		survived := 0
		for ; survived < 10; survived++ {
			if spend(upTo(3*time.Second), down, up); onBoth {
				spend(upTo(10*time.Second), down, down)
				spend(upTo(3*time.Second), down, up)
			}
			if m.state != Active {
				break
			}
			if spend(upTo(30*time.Second), up, up); seldom {
				spend(time.Minute, up, up)
			}
		}
		want := 2
		if onBoth || seldom {
			want = 10
		}
		if survived != want {
			t.Errorf("seed %d, on both hosts: %v, seldom: %v: the VIP stayed for %d failures, want %d",
				seed, onBoth, seldom, survived, want)
		}
	}
}
