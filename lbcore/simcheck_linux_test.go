package lbcore

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

var simScenes = flag.Uint64("scenes", 400, "how many scenes TestSimulation draws")

// Each subtest is named after its seed.
func TestSimulation(t *testing.T) {
	for seed := range *simScenes {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSim(t, drawScene(seed))
				for _, r := range s.play() {
					for _, rule := range simRules {
						if !rule.holds(s, r) {
							t.Fatalf("broken: %s\n%+v\n%+v", rule.name, s.simScene, *r)
						}
					}
				}
				for _, b := range s.backends {
					if n := b.reservations.Load(); n != 0 {
						t.Errorf("backend %s: %d places within maxconn were not given back\n%+v", b.id, n, s.simScene)
					}
				}
			})
		})
	}
}

// simSlack covers a request's last pause, its turn in the queue, and its work.
const simSlack = maxRestartPause + 400*time.Millisecond

var simRules = []struct {
	name  string
	holds func(*sim, *simRequest) bool
}{
	{"a short restart fails no request", func(s *sim, r *simRequest) bool {
		return !s.restartsWithin(simWait) || r.Served >= 0
	}},
	{"a short restart moves no sticky user, and uses no backup", func(s *sim, r *simRequest) bool {
		if !s.restartsWithin(simWait) || s.MaintAt > 0 {
			return true
		}
		return r.Served < s.Apps && (!s.Sticky || r.Own < 0 || r.Served == r.Own)
	}},
	{"a short restart moves no hashed user", func(s *sim, r *simRequest) bool {
		placedByHash := s.Policy == "hash" && s.MaintAt == 0 && s.MaxConn == 0 // a full backend passes its users on
		moved := r.Own >= 0 && r.Served != r.Own
		return !s.restartsWithin(simWait) || !placedByHash || !moved
	}},
	{"with close_on_down, a backend that is down gets nothing", func(s *sim, r *simRequest) bool {
		return !s.CloseOnDown || !slices.ContainsFunc(r.Deliveries, func(d simDelivery) bool {
			return d.States[d.App] == StateDown && s.Policy != "hash" // see publishDelay
		})
	}},
	{"a request waits rather than fails while its backend is up", func(s *sim, r *simRequest) bool {
		return !s.restartsWithin(9*time.Second) || s.Unchecked || s.Fault != simRestart || r.Served >= 0
	}},
	{"the wait belongs to the outage, and an open port earns no second one", func(s *sim, r *simRequest) bool {
		met := s.outageMetBy(r.Ended)
		if !s.staysAway() || !s.anotherCanServe() || met == 0 {
			return true
		}
		return r.Ended <= max(r.Began, met+simWait)+simSlack
	}},
	{"a request that no app has got goes to one that can serve", func(s *sim, r *simRequest) bool {
		left := r.POST && r.Paused && r.Ended > r.Began+s.Patience
		return !s.staysAway() || !s.anotherCanServe() || left || len(r.Deliveries) > 0
	}},
	{"a backup gets no session while a primary is up", func(s *sim, r *simRequest) bool {
		return !s.keepsWriter() || !slices.ContainsFunc(r.Deliveries, func(d simDelivery) bool {
			return d.App == s.Apps && slices.Contains(d.States[:s.Apps], StateUp) && s.Policy != "hash" // see publishDelay
		})
	}},
	{"a writer changes no sooner than its checks say", func(s *sim, r *simRequest) bool {
		ejects := s.Outlier && (s.Fault == simDrops || s.Fault == simCrashLoop || s.Unchecked)
		return !s.keepsWriter() || ejects || r.Served != s.Apps || r.Ended >= s.FaultAt+s.checksNeed()
	}},
	{"no POST is sent twice, and no GET three times", func(_ *sim, r *simRequest) bool {
		return len(r.Deliveries) <= 1 || !r.POST && len(r.Deliveries) == 2
	}},
	{"no POST that has waited for a restart is sent after its client has left", func(s *sim, r *simRequest) bool {
		late := len(r.Deliveries) > 0 && r.Deliveries[0].At > r.Began+s.Patience+time.Millisecond
		return !r.POST || !r.Paused || !late
	}},
	{"maintenance and ejection empty no pool", func(s *sim, r *simRequest) bool {
		return s.Fault != simDrops || len(r.Deliveries) > 0
	}},
	{"a pool that is down answers at once", func(s *sim, r *simRequest) bool {
		return slices.Contains(r.States, StateUp) || r.Ended == r.Began || s.Policy == "hash" // see publishDelay
	}},
	{"a backend is up for as long as its checks would pass", func(s *sim, r *simRequest) bool {
		return !s.restartsWithin(simWait) || r.States[0] == StateUp
	}},
	{"a backend that has ended goes down", func(s *sim, r *simRequest) bool {
		late := r.Began > s.FaultAt+max(s.checksNeed()+s.Interval, lastHopeTime)+s.Interval+restartInterval
		return s.Fault != simExit || s.Unchecked || !late || r.States[0] == StateDown
	}},
}

// checksNeed returns the shortest outage that regular checks can take for a failure.
func (s simScene) checksNeed() time.Duration { return time.Duration(s.Fall-1) * s.Interval }

// restartsWithin reports whether the apps are back within d, before their checks or their clients give them up.
func (s simScene) restartsWithin(d time.Duration) bool {
	restarts := s.Fault == simRestart || s.Fault == simRolling
	return restarts && s.Length < min(d, s.checksNeed(), s.Patience-maxSignInSilence-simSlack)
}

// outageMetBy returns the first of the refusals that the proxy has met until then, without a gap of ten seconds.
func (s *sim) outageMetBy(end time.Duration) (first time.Duration) {
	for i, at := range s.refusals {
		if at <= end && (i == 0 || at-s.refusals[i-1] > 10*time.Second) {
			first = at
		}
	}
	return first
}

func (s simScene) staysAway() bool { return s.Fault == simExit || s.Fault == simCrashLoop }

func (s simScene) keepsWriter() bool { return s.Clients == simTCP || s.CloseOnDown }

// anotherCanServe reports whether the first app's requests can go elsewhere while it is up.
func (s simScene) anotherCanServe() bool {
	return s.Apps == 3 || s.Apps == 2 && s.MaintAt == 0 || s.Backup && !s.keepsWriter()
}
