package keeper

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// weather describes how the cables of a site stall.
type weather struct {
	at          string // "switch": all at the same time; "ports": each by itself; or the name of one balancer
	way         string // "in", "out" or "both"
	length, gap time.Duration
}

func drawWeather(rng *rand.Rand) weather {
	w := weather{
		at:     oneOf(rng, "switch", "ports", "ports", "ports", "ports", "lb1", "lb2"),
		way:    oneOf(rng, "both", "both", "both", "in", "out"),
		length: oneOf(rng, 100*ms, 300*ms, 500*ms, 800*ms, 1200*ms, 1500*ms),
	}
	w.gap = oneOf(rng, w.length/20, w.length/2, w.length, 2*w.length)
	return w
}

// stall begins weather that lasts for a total time.
func (s *site) stall(rng *rand.Rand, w weather, total time.Duration) {
	drawn := drawStalls(rng, w.length, w.gap, total)
	for _, b := range s.all {
		if w.at == "ports" {
			drawn = drawStalls(rng, w.length, w.gap, total)
		} else if w.at != "switch" && w.at != b.hostname {
			continue
		}
		if w.way != "out" {
			b.cable.in = drawn
		}
		if w.way != "in" {
			b.cable.out = drawn
		}
	}
}

// longestSilence returns the longest time in the coming period for which a balancer gets no answer from another.
func (s *site) longestSilence(period time.Duration) (longest time.Duration) {
	for _, a := range s.all {
		for _, b := range s.all {
			var last time.Time
			for asked := time.Now(); a != b && time.Until(asked) < period; asked = asked.Add(10 * ms) {
				answered := a.cable.in.pass(b.cable.out.pass(b.cable.in.pass(a.cable.out.pass(asked))))
				if !last.IsZero() {
					longest = max(longest, answered.Sub(last))
				}
				last = answered
			}
		}
	}
	return longest
}

// backupsClaimedTogether reports whether two of three balancers have replaced the third without hearing each other.
// Each has then seen what it would see if both others had lost their power. An active forwards to only one peer.
func (s *site) backupsClaimedTogether() bool {
	claims := make(map[uint64][]*balancer) // by epoch
	for _, b := range s.all {
		for _, t := range b.loop.transitions.recent {
			if t.To == election.Active.String() {
				claims[t.Epoch] = append(claims[t.Epoch], b)
			}
		}
	}
	for epoch, all := range claims {
		wasActive := func(b *balancer) bool { return slices.Contains(claims[epoch-1], b) }
		if len(slices.DeleteFunc(slices.Clone(all), wasActive)) > 1 {
			return true
		}
	}
	return false
}

// However often the VIP moves, a session lives as long as its balancer, if no silence exceeds pause_time.
func TestAStallingNetworkCutsNoSession(t *testing.T) {
	const total = 15 * time.Second
	forSeeds(t, func(t *testing.T, rng *rand.Rand) {
		l := oneOf(rng, layout{}, layout{}, layout{trio: true}, layout{twoNetworks: true}, layout{vip: "spread = true"})
		w := drawWeather(rng)
		t.Logf("%+v, %v", l, []any{w.at, w.way, w.length, w.gap})
		atSite(t, l, func(t *testing.T, s *site) {
			s.startSessions(rng, total, oneOf(rng, time.Second, 8*time.Second))
			s.run(time.Second)
			for s.stall(rng, w, total); s.longestSilence(total) > s.config.Proxy.PauseTime; {
				s.stall(rng, w, total)
			}
			s.run(total + w.length)
			s.until("one balancer is active, and the others are its backups", s.isCalm)
			s.until("the active forwards no more", func() bool { return s.owner.table.Load() == nil || l.vip != "" })
			if t.Logf("%d sessions, %d moves", s.sessions, s.moves-1); s.sessions < 30 {
				t.Errorf("only %d clients could connect", s.sessions)
			}
			if len(s.cuts) > 0 && s.backupsClaimedTogether() {
				t.Logf("a known limit: three balancers had sessions, and %d were cut", len(s.cuts))
				return
			}
			for _, cut := range s.cuts {
				t.Error(cut)
			}
		})
	})
}

func TestAFlappingCarrierCutsNoSession(t *testing.T) {
	const total = 15 * time.Second
	forSeeds(t, func(t *testing.T, rng *rand.Rand) {
		l := oneOf(rng, layout{}, layout{}, layout{twoNetworks: true}, layout{vip: "spread = true"})
		length := oneOf(rng, 100*ms, 300*ms, 500*ms, 800*ms)
		gap := oneOf(rng, length, 2*length, 4*length)
		t.Logf("%+v, down for %v, up for %v", l, length, gap)
		atSite(t, l, func(t *testing.T, s *site) {
			s.startSessions(rng, total, 8*time.Second)
			s.run(time.Second)
			for _, b := range s.all {
				b.flap(drawStalls(rng, length, gap, total))
			}
			s.run(total + length)
			s.until("one balancer is active, and the others are its backups", s.isCalm)
			if t.Logf("%d sessions, %d moves", s.sessions, s.moves-1); s.sessions < 10 {
				t.Errorf("only %d clients could connect", s.sessions)
			}
			for _, cut := range s.cuts {
				t.Error(cut)
			}
		})
	})
}

// stallFor makes a balancer's cable stall once, from now on.
func (b *balancer) stallFor(d time.Duration) {
	once := stalls{{time.Now(), time.Now().Add(d)}}
	b.cable = cable{once, once}
}

// failover returns how long it takes until the active is replaced after a power loss.
func (s *site) failover() time.Duration {
	lost := s.owner
	lost.losePower()
	return s.until("a spare has the VIP", func() bool { return s.owner != lost })
}

func TestRuleFailoverIsSlowOnlyWhileNeedlessMovesRepeat(t *testing.T) {
	for _, tc := range []struct {
		stalls, moves int
		calm          time.Duration
		least, most   time.Duration
	}{
		{1, 1, 0, 60 * ms, 100 * ms},
		{9, 2, 0, 2900 * ms, 3100 * ms},
		{2, 2, time.Minute, 60 * ms, 100 * ms},
	} {
		atSite(t, layout{}, func(t *testing.T, s *site) {
			for range tc.stalls {
				s.owner.stallFor(2 * time.Second)
				s.run(10 * time.Second)
			}
			s.rests(tc.calm)
			if claims := s.owner.machine.Status().Epoch - 1; int(claims) != tc.moves {
				t.Errorf("%d stalls: got %d claims, want %d", tc.stalls, claims, tc.moves)
			}
			if d := s.owner.state(time.Now()).Damping; (d != nil) != (tc.least > time.Second) || d != nil && d.Moves != tc.moves {
				t.Errorf("%d stalls, and calm for %v: the status says %+v", tc.stalls, tc.calm, d)
			}
			if took := s.failover(); took < tc.least || took > tc.most {
				t.Errorf("%d stalls, and calm for %v: failover took %v, want %v to %v", tc.stalls, tc.calm, took, tc.least, tc.most)
			}
		})
	}
}

// A backup takes over, is cut off too, and resumes when the ports return. Those are two claims in one outage.
func TestRuleASwitchThatFailsPortByPortDoesNotSlowFailoverDown(t *testing.T) {
	for _, l := range []layout{{}, {trio: true}, {twoNetworks: true}, {trio: true, twoNetworks: true}} {
		atSite(t, l, func(t *testing.T, s *site) {
			for _, b := range s.all {
				b.front = dead
				s.run(150 * ms)
			}
			s.run(2300 * ms)
			for _, b := range s.all {
				b.front = port{}
			}
			s.run(10 * time.Second)
			for _, b := range s.all {
				if d := b.machine.Damping(); d.Wait > 0 {
					t.Errorf("%+v, %s: got %+v, want no damping", l, b.hostname, d)
				}
			}
		})
	}
}

// To lb2, the two stalls are one silence, in which both balancers have claimed the VIP.
func TestRuleTwoStallsThatOverlapAreDamped(t *testing.T) {
	const (
		length  = 210 * ms // an active notices a backup's silence from 200 ms on, and neither calls itself isolated yet
		overlap = 40 * ms
	)
	for phase := time.Duration(0); phase < 80*ms; phase += 10 * ms { // between two adverts of the backup
		atSite(t, layout{}, func(t *testing.T, s *site) {
			s.run(phase)
			from := time.Now().Add(length - overlap)
			second := stalls{{from, from.Add(length)}}
			s.lb1.stallFor(length)
			s.lb2.cable = cable{second, second}
			s.run(5 * time.Second)
			if claims := s.owner.machine.Status().Epoch - 1; claims != 2 {
				t.Fatalf("phase %v: got %d claims, want 2: %v", phase, claims, s)
			}
			for _, b := range s.all {
				if d := b.machine.Damping(); d.Moves != 2 {
					t.Errorf("phase %v, %s: got %+v, want damping after 2 moves", phase, b.hostname, d)
				}
			}
		})
	}
}

func TestRuleARehearsalDoesNotSlowFailoverDown(t *testing.T) {
	atSite(t, layout{}, func(t *testing.T, s *site) {
		for range 4 {
			b := s.owner
			b.inLoop(func() { b.loop.rehearsals.beginsAt = time.Now().Add(faultDelay) })
			s.run(faultDelay)
			b.stallFor(2 * time.Second)
			s.run(20 * time.Second)
			for _, b := range s.all {
				if d := b.machine.Damping(); d.Wait > 0 {
					t.Fatalf("%s: got %+v, want no damping", b.hostname, d)
				}
			}
		}
	})
}

func TestRuleTheVIPLeavesAFlappingLinkDespiteDamping(t *testing.T) {
	atSite(t, layout{}, func(t *testing.T, s *site) {
		for flap := range 4 {
			b := s.owner
			b.front = dead
			b.setCarrier(false)
			s.run(2 * time.Second)
			b.front = port{}
			b.setCarrier(true)
			if s.run(8 * time.Second); s.owner == b {
				t.Fatalf("after flap %d, the VIP is still on that link: %v", flap+1, s)
			}
		}
	})
}

// At some of these moments, lb1 has just proved that it can receive, and is about to claim.
func TestRuleADrainSurvivesACarrierThatIsLostDuringATakeover(t *testing.T) {
	for after := time.Duration(0); after <= 100*ms; after += 20 * ms {
		atSite(t, layout{}, func(t *testing.T, s *site) {
			s.lb1.openSession(time.Minute)
			s.lb1.stallFor(time.Second)
			s.run(15 * time.Second)
			if state := s.lb1.machine.State(); state != election.Draining {
				t.Fatalf("lb1 is %v, want draining", state)
			}
			s.lb2.losePower()
			s.lb1.flap(stalls{{time.Now().Add(after), time.Now().Add(after + 300*ms)}})
			if s.run(2 * time.Second); s.owner != s.lb1 || len(s.cuts) > 0 {
				t.Errorf("carrier lost after %v: %v, cut %q; want lb1 active, and nothing cut", after, s, s.cuts)
			}
		})
	}
}

// A keeper that has adopted the VIP without a carrier has heard no neighbour, so nothing might ever end its isolation.
func TestRuleAClaimIsSkippedOnlyIfANeighbourHasAnswered(t *testing.T) {
	for _, answered := range []bool{true, false} {
		atSite(t, layout{}, func(t *testing.T, s *site) {
			claim := make(chan func(context.Context) event, 1)
			s.lb1.setCarrier(false)
			s.lb1.inLoop(func() {
				s.lb1.segment.everAnswered = answered
				claim <- s.lb1.actionFunc(election.Claim{})
			})
			s.run(ms)
			if _, skipped := (<-claim)(t.Context()).(claimSkipped); skipped != answered {
				t.Errorf("a neighbour has answered: %v; the claim is skipped: %v", answered, skipped)
			}
		})
	}
}

func TestRuleAPreferredBalancerThatKeepsStallingWaitsAMinute(t *testing.T) {
	atSite(t, layout{}, func(_ *testing.T, s *site) {
		s.prefer(s.lb1)
		for range 2 {
			s.untilActive(s.lb1)
			s.run(5 * time.Second)
			s.lb1.stallFor(2 * time.Second)
			s.run(3 * time.Second)
		}
		s.rests(time.Minute)
		s.untilActive(s.lb1)
	})
}

func TestRuleAThirdBalancerLeavesTheVIPToTwoThatHaveSessions(t *testing.T) {
	atSite(t, layout{trio: true}, func(t *testing.T, s *site) {
		s.lb1.openSession(time.Minute)
		s.lb1.stallFor(2500 * ms)
		s.run(500 * ms)
		s.lb2.openSession(time.Minute)
		s.lb2.stallFor(2200 * ms)
		if s.run(10 * time.Second); s.sessions != 2 || len(s.cuts) > 0 {
			t.Errorf("of %d sessions: %q", s.sessions, s.cuts)
		}
	})
}

func TestRuleAnActiveThatWasUnreachableKeepsItsSessionsForPauseTime(t *testing.T) {
	for stall, cuts := range map[time.Duration]int{3 * time.Second: 0, 7 * time.Second: 1} {
		atSite(t, layout{twoNetworks: true}, func(t *testing.T, s *site) {
			s.lb1.openSession(time.Minute)
			s.lb1.stallFor(stall)
			s.lb1.cable.in = nil
			s.takeover()
			why := s.lb1.machine.Status().Reason
			if s.run(10 * time.Second); why.Why != election.WhyNotUseful || len(s.cuts) != cuts {
				t.Errorf("after a stall of %v, and a yield as %v: got %q, want %d cuts", stall, why, s.cuts, cuts)
			}
		})
	}
}

// A probe ends the session of a client that cannot answer.
func TestRuleNoClientIsProbedWhenTheSwitchReboots(t *testing.T) {
	for _, l := range []layout{{}, {twoNetworks: true}, {vip: "spread = true"}} {
		for _, down := range []time.Duration{5 * time.Second, 25 * time.Second, 5 * time.Minute} {
			atSite(t, l, func(t *testing.T, s *site) {
				s.lb1.proxy.holds(20)
				s.lb1.front, s.lb2.front = dead, dead
				if s.run(down); s.lb1.proxy.clients.Draining || s.lb2.proxy.clients.Draining {
					t.Errorf("%+v, down for %v: a proxy drains, and so probes its clients", l, down)
				}
				s.lb1.front, s.lb2.front = port{}, port{}
				if s.run(10 * time.Second); s.lb1.proxy.probes > 0 || !s.lb1.acceptsPackets() {
					t.Errorf("%+v, down for %v: got %d probes, want none, and the VIP still on lb1: %v", l, down, s.lb1.proxy.probes, s)
				}
			})
		}
	}
}

// A probe would end the sessions of clients that are still cut off, and so have not seen the prompt to reconnect.
func TestRuleABalancerPingsTheClientsThatAPeerHasReset(t *testing.T) {
	atSite(t, layout{vip: "spread = true"}, func(t *testing.T, s *site) {
		for _, tc := range []struct {
			down  time.Duration
			pings int
		}{{2 * time.Second, 0}, {8 * time.Second, 1}, {8 * time.Second, 1}} {
			proxy := &s.lb2.proxy
			s.lb2.front, proxy.probes, proxy.pings = dead, 0, 0
			s.run(tc.down)
			s.lb2.front = port{}
			s.run(2 * time.Second) // lb1 forwards to it again
			early := proxy.pings
			if s.run(10 * time.Second); early > 0 || proxy.pings != tc.pings || proxy.probes > 0 {
				t.Errorf("cut off for %v: got %d probes and %d pings, %d of them early; want only %d pings", tc.down, proxy.probes, proxy.pings, early, tc.pings)
			}
		}
	})
}

// The ping could leave when the link returns, and its answer would meet a peer that does not forward yet.
func TestRuleABalancerPingsNoClientWhileItIsCutOff(t *testing.T) {
	atSite(t, layout{vip: "spread = true"}, func(t *testing.T, s *site) {
		s.lb2.front = dead
		s.run(8 * time.Second)
		s.lb2.front, s.lb2.proxy.pings = port{}, 0
		s.until("a ping is planned", func() bool { return !s.lb2.pingAt.IsZero() })
		s.lb2.front = dead
		if s.run(10 * time.Second); s.lb2.proxy.pings > 0 {
			t.Errorf("got %d pings, want none", s.lb2.proxy.pings)
		}
	})
}

// The peer cannot report that it has reset them.
func TestRuleABalancerPingsItsClientsWhenItReturnsToADeadPeer(t *testing.T) {
	atSite(t, layout{}, func(t *testing.T, s *site) {
		s.lb1.proxy.holds(20)
		s.run(5 * time.Second)
		s.lb1.front, s.lb1.proxy.pings = dead, 0
		s.run(10 * time.Second)
		s.lb1.front, s.lb2.front = port{}, dead
		if s.run(10 * time.Second); s.lb1.proxy.pings != 1 || s.lb1.proxy.probes > 0 {
			t.Errorf("got %d probes and %d pings, want one ping", s.lb1.proxy.probes, s.lb1.proxy.pings)
		}
	})
}
