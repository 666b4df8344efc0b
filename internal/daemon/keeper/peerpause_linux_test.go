package keeper

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
)

func TestAPauseIsToldFromACutAStallAndARestart(t *testing.T) {
	for name, c := range map[string]struct {
		boot, seq, atOnce uint64
		want              time.Duration
	}{
		"stood still": {1, 11, 3, 1980 * ms},
		"cut off":     {1, 110, 1, 0},
		"held back":   {1, 11, 100, 0},
		"restarted":   {2, 11, 1, 0},
	} {
		var last activeAdvert
		now, h := time.Now(), election.Heard{Boot: 1, Seq: 10, Interval: 20 * ms, Group: election.GroupAdvert{State: election.Active}}
		got := last.observe(now, h)
		for h.Boot, h.Seq = c.boot, c.seq; h.Seq < c.seq+c.atOnce; h.Seq++ {
			got += last.observe(now.Add(2000*ms), h)
		}
		if got += last.observe(now.Add(2020*ms), h); got != c.want {
			t.Errorf("%s for 2 s: got a pause of %v, want %v", name, got, c.want)
		}
	}
}

// The host of a frozen keeper goes on answering, and its connections are given up all the same in the end.
func TestAPauseIsReportedWithTheLossOfItsConnections(t *testing.T) {
	for pause, want := range map[time.Duration]bool{20 * time.Second: false, 50 * time.Second: true} {
		atSite(t, layout{}, func(t *testing.T, s *site) {
			s.lb1.stalled = true
			if s.run(pause); s.lb2.activeAdvert.givenUp != want {
				t.Errorf("connections lost in a pause of %v: got %v, want %v", pause, !want, want)
			}
			s.lb1.resume()
		})
	}
}
