package election

import (
	"errors"
	"slices"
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

// The backup is never awake for long enough to listen and then finish a claim.
func TestE14AStarvedBackupTakesOverWithinSeconds(t *testing.T) {
	const ms = time.Millisecond
	for _, paused := range []time.Duration{70 * ms, 300 * ms, 950 * ms} {
		for _, awake := range []time.Duration{3 * ms, 10 * ms, 22 * ms, 30 * ms} {
			for seed := range uint64(4) {
				w, active, backup := starvedPair(t, seed, paused, awake, seed%2 == 1)
				active.powerLoss()
				w.run(w.now.Add(5 * time.Second))
				if g := backup.groups[0]; w.err != nil || g.state != Active || g.fenced {
					t.Fatalf("seed %d, paused %v, awake %v: got %v, fenced %v, want an active that answers; %v",
						seed, paused, awake, g.state, g.fenced, w.err)
				}
				m := backup.groups[0].machine
				woken := m.now.Add(paused)
				m.Step(woken, Paused{For: paused})
				if !slices.ContainsFunc(m.Tick(woken.Add(ms)), func(a Action) bool { _, ok := a.(Announce); return ok }) {
					t.Fatalf("seed %d, paused %v, awake %v: the new active announces nothing after a pause", seed, paused, awake)
				}
			}
		}
	}
}

// starvedPair returns a pair whose backup has been starved for 20 s, and has left the healthy active alone.
func starvedPair(t *testing.T, seed uint64, paused, awake time.Duration, losesFrames bool) (w *world, active, backup *simNode) {
	w, active, backup = settledPair(seed, 20*time.Millisecond)
	w.maxWork = 15 * time.Millisecond
	var stall func()
	stall = func() {
		backup.pause(paused, false)
		if losesFrames {
			w.after(paused-1, func() { backup.inbox = nil })
		}
		w.after(paused+awake, stall)
	}
	stall()
	before := w.claims()
	if w.run(w.now.Add(20*time.Second + w.upTo(paused))); w.claims() != before {
		t.Fatalf("seed %d, paused %v, awake %v: the backup has claimed beside a healthy active", seed, paused, awake)
	}
	return w, active, backup
}

func TestE14ABackupThatNeverRunsForAWholeRoundTripTakesOver(t *testing.T) {
	const ms = time.Millisecond
	for _, paused := range []time.Duration{70 * ms, 100 * ms, 300 * ms} {
		for _, awake := range []time.Duration{ms / 2, ms} {
			for seed := range uint64(6) {
				w, active, backup := starvedPair(t, seed, paused, awake, false)
				active.powerLoss()
				w.run(w.now.Add(5 * time.Second))
				if g := backup.groups[0]; w.err != nil || g.state != Active {
					t.Fatalf("seed %d, paused %v, awake %v: got %v, want active; %v", seed, paused, awake, g.state, w.err)
				}
			}
		}
	}
}

// Such a backup hears its neighbours now and then, but hardly ever the active.
func TestE14ABackupThatLosesItsFramesInEachPauseLeavesTheActiveAlone(t *testing.T) {
	for seed := range uint64(6) {
		starvedPair(t, seed, 300*time.Millisecond, 100*time.Microsecond, true)
	}
}

// starve plays a backup whose active has died, and returns how long it takes to become active. The backup runs for a
// moment after each pause. So it reads a neighbour's reply only after the next pause, and the first five claims are
// interrupted. Only every nth pause is reported, because the others begin while the caller is at work.
func starve(m *Machine, pause time.Duration, nth int, neighbourReplies bool) (took time.Duration, faults int) {
	began, claims := m.now, 0
	var results []Event
	for round := 1; m.state != Active && m.now.Sub(began) < time.Minute; round++ {
		now := m.now.Add(pause + time.Millisecond)
		var actions []Action
		if round%nth == 0 {
			actions = m.Step(now, Paused{For: pause})
		}
		for _, ev := range results {
			actions = append(actions, m.Step(now, ev)...)
		}
		results = nil
		for _, a := range append(actions, m.Tick(now.Add(time.Microsecond))...) {
			switch a := a.(type) {
			case Solicit:
				if neighbourReplies {
					results = append(results, Received{At: now.Add(pause)})
				}
			case Claim:
				result := Claimed{Token: a.Token}
				if claims++; claims <= 5 {
					result.Err, result.Interrupted = errors.New("too late"), true
				}
				results = append(results, result)
			case Release:
				results = append(results, Released{Token: a.Token})
			case Changed:
				if a.To == Fault {
					faults++
				}
			}
		}
	}
	return m.now.Sub(began), faults
}

func TestE14ABackupThatRunsOnlyForMomentsTakesOverUnlessItIsDeaf(t *testing.T) {
	const ms = time.Millisecond
	for _, pause := range []time.Duration{90 * ms, 100 * ms, 170 * ms, 300 * ms} {
		for nth := 1; nth <= 3; nth++ {
			for _, receives := range []bool{true, false} {
				_, _, backup := starvedPair(t, 1, pause, 3*ms, false)
				m := backup.groups[0].machine
				switch took, faults := starve(m, pause, nth, receives); {
				case receives && (took > 5*time.Second || faults > 1):
					t.Errorf("pauses of %v, one in %d reported: got %v after %v and %d faults", pause, nth, m.state, took, faults)
				case !receives && m.claimEpoch != 0:
					t.Errorf("pauses of %v, one in %d reported: a deaf backup has claimed", pause, nth)
				}
			}
		}
	}
}
