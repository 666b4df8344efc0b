package election

import (
	"testing"
	"time"
)

// The backup's host is so busy that its keeper is never awake for a whole active-down interval.
func TestE14ABackupThatIsPausedAgainAndAgainStillTakesOver(t *testing.T) {
	const interval, paused, awake = 20 * time.Millisecond, 100 * time.Millisecond, 30 * time.Millisecond
	const within = time.Second + 3*(paused+awake)
	for fault, do := range map[string]func(active *simNode){
		"the active loses power": (*simNode).powerLoss,
		"its keeper is killed":   (*simNode).kill,
	} {
		for seed := range uint64(10) {
			w, active, backup := settledPair(seed, interval)
			var stall func()
			stall = func() {
				backup.pause(paused, false)
				w.after(paused+awake, stall)
			}
			stall()
			before := w.claims()
			if w.run(w.now.Add(5*time.Second + w.upTo(paused+awake))); w.claims() != before {
				t.Fatalf("seed %d: the backup has claimed beside an active that is well", seed)
			}
			do(active)
			w.run(w.now.Add(within))
			if g := backup.groups[0]; w.err != nil || g.state != Active {
				t.Fatalf("seed %d: %s, and %v later the backup is %v; %v", seed, fault, within, g.state, w.err)
			}
		}
	}
}
