package keeper

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// silences are the ways in which a balancer falls silent for a while.
var silences = map[string]func(*balancer, time.Duration){
	"its cable stalls": (*balancer).stallFor,
	"its host is paused": func(b *balancer, d time.Duration) {
		b.frozen = true
		b.site.after(d, b.resume)
	},
	"its frames are lost": func(b *balancer, d time.Duration) {
		b.front = dead
		b.site.after(d, func() { b.front = port{} })
	},
}

// The moves are those that clients see, so the return to the preferred balancer counts too.
func TestRuleStallsThatRecurStopMovingTheVIP(t *testing.T) {
	const s = time.Second
	for i, tc := range []struct {
		layout
		preempt        bool
		silence        string
		length, period time.Duration
	}{
		{layout{}, true, "its frames are lost", 150 * ms, 65 * s},
		{layout{}, true, "its host is paused", 150 * ms, 300 * s},
		{layout{}, true, "its cable stalls", 2 * s, 70 * s},
		{layout{}, false, "its cable stalls", 150 * ms, 65 * s},
		{layout{}, false, "its frames are lost", 110 * ms, 65 * s},
		{layout{}, false, "its host is paused", 600 * ms, 80 * s},
		{layout{trio: true}, true, "its frames are lost", 400 * ms, 65 * s},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(uint64(i), 0))
			atSite(t, tc.layout, func(t *testing.T, s *site) {
				most := 2
				if tc.preempt {
					s.prefer(s.lb1)
					most = 4
				}
				before := s.moves
				for range 3 {
					s.run(time.Duration(rng.Int64N(int64(time.Second))))
					victim := s.owner
					if tc.preempt {
						victim = s.lb1
					}
					silences[tc.silence](victim, tc.length)
					s.run(tc.period)
				}
				moves := s.moves - before
				if moves > most || tc.preempt && s.owner != s.lb1 {
					t.Errorf("%+v: got %d moves, want at most %d: %v", tc, moves, most, s)
				}
				if d := s.lb2.machine.Damping(); d.Moves != moves {
					t.Errorf("%+v: got %+v, want %d moves", tc, d, moves)
				}
				if took, most := s.failover(), min(4*(tc.length+40*ms), 3100*ms); took > most {
					t.Errorf("%+v: a failover took %v, want at most %v", tc, took, most)
				}
			})
		})
	}
}

// The adverts take the other network, so only its requests to the neighbours show the active that the stalls go on.
func TestRuleAnActiveStaysDampedWhileOnlyItsSegmentStalls(t *testing.T) {
	atSite(t, layout{twoNetworks: true}, func(t *testing.T, s *site) {
		before := s.moves
		for range 12 {
			s.owner.stallFor(1500 * ms)
			s.run(15 * time.Second)
		}
		if moves := s.moves - before; moves != 2 {
			t.Errorf("got %d moves, want 2: %v", moves, s)
		}
	})
}
