package reach_test

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/keeper/reach"
)

// noticeTime is what the manual promises for a port that was open to all.
const noticeTime = 30 * time.Second

func TestAChangedFirewall(t *testing.T) {
	const well, spare, moved, stays = "lb1 active", "lb1 active, lb2 blocked", "lb2 active, lb1 blocked", "lb1 active, lb1 blocked"
	var nobody netip.Addr
	for _, tc := range []struct {
		name                  string
		before, active, spare firewall
		client                netip.Addr
		want                  string
	}{
		{"closed on the spare", wideOpen, wideOpen, shut, nobody, spare},
		{"closed on an active without clients", wideOpen, shut, wideOpen, nobody, stays},
		{"closed on a busy active", wideOpen, shut, wideOpen, remote, moved},
		{"closed on both", wideOpen, shut, shut, remote, well},
		{"the spare admits only its subnet", wideOpen, wideOpen, onlySubnet, neighbour, spare},
		{"the active admits only its subnet", wideOpen, onlySubnet, wideOpen, remote, stays},
		{"the active drops reserved networks", wideOpen, noBogons, wideOpen, remote, stays},
		{"the same, and it has clients there", wideOpen, onlySubnet, wideOpen, neighbour, stays},
		{"the spare drops the VIP", wideOpen, wideOpen, exceptVIP, nobody, spare},
		{"the spare admits only the VIP", wideOpen, wideOpen, onlyVIP, nobody, well},
		{"the spare lacks the rule for the VIP", onlyVIP, onlyVIP, shut, nobody, spare},
		{"ufw on the spare alone", wideOpen, wideOpen, ufw(wideOpen), nobody, well},
		{"ufw, closed on the spare", ufw(wideOpen), ufw(wideOpen), ufw(shut), nobody, spare},
		{"ufw, closed on the active", ufw(wideOpen), ufw(shut), ufw(wideOpen), remote, moved},
		{"ufw, open for the VIP", wideOpen, ufw(onlyVIP), ufw(onlyVIP), remote, "lb1 active, lb2 untested"},
		{"ufw, closed for the VIP", ufw(wideOpen), ufw(exceptVIP), ufw(exceptVIP), remote, "lb1 active, lb2 untested"},
		{"a subnet's port, closed on the spare", onlySubnet, onlySubnet, shut, nobody, spare},
		{"a subnet's port, closed on the active", onlySubnet, shut, onlySubnet, neighbour, moved},
		{"a CDN's port", wideOpen, onlyCDN, onlyCDN, edge, well},
		{"a CDN's port, on the spare alone", wideOpen, wideOpen, onlyCDN, edge, spare},
		{"a CDN's port, closed on the spare", onlyCDN, onlyCDN, shut, edge, spare},
		{"the same with ufw", ufw(onlyCDN), ufw(onlyCDN), ufw(shut), edge, spare},
		{"a CDN's port, closed on both", onlyCDN, shut, shut, edge, well},
		{"the only client is banned on the active", wideOpen, banning(remote, wideOpen), wideOpen, remote, well},
		{"the only client is banned on the spare", wideOpen, wideOpen, banning(remote, wideOpen), remote, well},
		{"a subnet's only client is banned", onlySubnet, banning(neighbour, onlySubnet), onlySubnet, neighbour, well},
		{"a CDN's only client is banned", onlyCDN, banning(edge, onlyCDN), onlyCDN, edge, stays},
		{"the spare drops reserved networks", wideOpen, wideOpen, at80(noBogons), remote, well},
		{"a new port is opened on the spare first", shut, shut, wideOpen, remote, stays},
		{"each drops another port", wideOpen, shut, func(p packet) bool { return p.To.Port() != 443 }, nobody, "lb1 active, lb1 blocked, lb2 blocked"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			for seed := range uint64(15) {
				s := newSite(t, seed, tc.before, tc.before)
				if tc.client.IsValid() {
					s.clients = []netip.Addr{tc.client}
				}
				s.run(time.Minute + time.Duration(seed)*time.Second)
				s.want(well)
				s.lbs[0].Firewall, s.lbs[1].Firewall = tc.active, tc.spare
				if s.run(noticeTime); tc.client == edge {
					s.run(noticeTime)
				}
				for range 40 {
					s.want(tc.want)
					s.run(17 * time.Second)
				}
				s.lbs[0].Firewall, s.lbs[1].Firewall = wideOpen, wideOpen
				s.run(11 * time.Minute)
				s.want(tc.want[:len(well)])
			}
		})
	}
}

// randomFirewall returns rules of which the first that fits decides. None of them drops a packet because it is for the host.
func randomFirewall(r *rand.Rand) firewall {
	matches := []firewall{
		wideOpen,
		func(p packet) bool { return p.To.Port() == 80 },
		func(p packet) bool { return p.To.Addr() == vip },
		func(p packet) bool { return subnet.Contains(p.From) },
		func(p packet) bool { return cdn.Contains(p.From) },
		func(p packet) bool { return p.From.As4()[3] < 100 },
		func(p packet) bool { return !noBogons(p) },
	}
	policy := r.IntN(2) == 0
	f := func(packet) bool { return policy }
	for range r.IntN(5) {
		a, b, accept, rest := matches[r.IntN(len(matches))], matches[r.IntN(len(matches))], r.IntN(2) == 0, f
		f = func(p packet) bool { return a(p) && b(p) && accept || !(a(p) && b(p)) && rest(p) }
	}
	if r.IntN(2) == 0 {
		return ufw(f)
	}
	return f
}

func TestEqualFirewallsAreNeverSuspected(t *testing.T) {
	for seed := range uint64(500) {
		r, s := rand.New(rand.NewPCG(seed, 0)), newSite(t, seed, nil, nil, nil)
		s.clients = []netip.Addr{edge, neighbour, remote, edge}[:r.IntN(5)]
		for range 5 {
			f := randomFirewall(r)
			for _, b := range s.lbs {
				b.Firewall = f
			}
			s.round() // as before each planned move
			s.moveTo(s.lbs[r.IntN(3)])
			if s.run(time.Duration(r.IntN(300)) * time.Second); s.everDrops {
				t.Fatalf("seed %d: %+v", seed, s.report)
			}
		}
	}
}

func TestTheVIPComesToRestWhateverTheFirewallsAre(t *testing.T) {
	moves := 0
	for seed := range uint64(300) {
		r, s := rand.New(rand.NewPCG(seed, 0)), newSite(t, seed, nil, nil)
		s.clients = []netip.Addr{edge, neighbour, remote, edge}[:r.IntN(5)]
		s.run(time.Minute)
		s.lbs[0].Firewall, s.lbs[1].Firewall = randomFirewall(r), randomFirewall(r)
		if s.run(time.Hour); s.moves > 2 {
			t.Fatalf("seed %d: %d moves; %+v", seed, s.moves, s.report)
		}
		moves += s.moves
	}
	if moves == 0 {
		t.Error("no seed has moved the VIP")
	}
}

func TestAFaultThatFollowsTheVIPMovesItOnceFromEachBalancer(t *testing.T) {
	s := newSite(t, 1, nil, nil)
	s.clients = []netip.Addr{remote}
	s.run(time.Minute)
	for _, b := range s.lbs {
		b.Firewall = at80(func(p packet) bool { return !p.Local })
	}
	if s.run(48 * time.Hour); s.moves != 2 {
		t.Errorf("%d moves", s.moves)
	}
}

func TestRealFaultsOneAfterTheOtherEachMoveTheVIP(t *testing.T) {
	s := newSite(t, 1, nil, nil)
	s.clients = []netip.Addr{remote}
	for i := 1; i <= 6; i++ {
		s.run(time.Minute)
		broken := s.active
		broken.Firewall = shut
		if s.run(noticeTime); s.moves != i {
			t.Fatalf("%d moves after %d faults: %+v", s.moves, i, s.report)
		}
		broken.Firewall = nil
	}
}

func TestAReloadThatDropsEverythingForSecondsDoesNothing(t *testing.T) {
	s := newSite(t, 1, nil, nil)
	s.clients = []netip.Addr{remote}
	for i := range 60 {
		s.run(time.Minute + time.Duration(i)*time.Second)
		b := s.lbs[i%2]
		b.Firewall = func(packet) bool { return false }
		if s.run(9 * time.Second); s.moves > 0 || s.report.Of(b.name).Blocked > 0 {
			t.Fatalf("%d moves: %+v", s.moves, s.report)
		}
		b.Firewall = nil
	}
	if !s.everDrops {
		t.Error("no probe has met a reload")
	}
}

func TestAFloodThatUsesUpAFirewallsLimitMovesNothing(t *testing.T) {
	s := newSite(t, 1, nil, nil)
	s.clients = []netip.Addr{remote}
	s.run(time.Minute)
	s.flood, s.active.Firewall = 20, func(packet) bool { return false }
	s.run(time.Hour)
	s.want("lb1 active, lb1 blocked")
}

func TestAnActiveThatHasNeverPassedAnythingHandsOver(t *testing.T) {
	s := newSite(t, 1, func(packet) bool { return false }, nil)
	s.clients = []netip.Addr{remote}
	s.run(noticeTime)
	s.want("lb2 active, lb1 blocked")
}

func TestTheVIPGoesPastASpareWithTheSameFault(t *testing.T) {
	s := newSite(t, 1, nil, nil, nil)
	s.clients = []netip.Addr{remote}
	s.run(time.Minute)
	s.lbs[0].Firewall, s.lbs[1].Firewall = shut, shut
	s.run(noticeTime)
	s.want("lb3 active, lb1 blocked, lb2 blocked")
}

func TestALastResortGivesTheVIPBackAtOnce(t *testing.T) {
	s := newSite(t, 1, nil, shut)
	s.clients = []netip.Addr{remote}
	s.run(time.Minute)
	s.lbs[0].off = true
	s.moveTo(s.lbs[1])
	s.run(time.Hour)
	s.want("lb2 active, lb2 blocked")
	s.lbs[0].off = false
	s.round()
	s.want("lb1 active, lb2 blocked")
}

func TestABlockedSpareStaysBlockedThroughItsRestart(t *testing.T) {
	s := newSite(t, 1, nil, shut)
	s.run(time.Minute)
	for _, s.lbs[1].off = range []bool{true, false, true} {
		s.round()
		s.want("lb1 active, lb2 blocked")
	}
	s.run(time.Minute)
	s.want("lb1 active")
}

func TestUfwRulesThatNameAnAddressShowWithTheVIP(t *testing.T) {
	s := newSite(t, 1, ufw(wideOpen), ufw(exceptVIP))
	s.clients = []netip.Addr{remote}
	s.run(time.Minute)
	s.moveTo(s.lbs[1])
	s.run(noticeTime)
	s.want("lb1 active, lb2 untested")
	s.run(time.Hour)
	s.want("lb1 active, lb2 untested")

	s = newSite(t, 1, ufw(onlyVIP), ufw(wideOpen))
	s.run(time.Minute)
	s.moveTo(s.lbs[1])
	s.run(time.Hour)
	s.want("lb2 active, lb1 untested")
}

func TestProbesDoNotKeepALimitedClientOut(t *testing.T) {
	for _, spare := range []firewall{onlyCDN, shut} {
		s := newSite(t, 1, nil, ufw(spare))
		var hits []time.Time
		s.active.Firewall = ufw(at80(func(p packet) bool { // ufw limit
			if p.From != edge {
				return false
			}
			hits = append(slices.DeleteFunc(hits, func(at time.Time) bool { return s.now.Sub(at) > 30*time.Second }), s.now)
			if len(hits) >= 6 {
				hits = append(hits, s.now)
			}
			return len(hits) < 6
		}))
		s.run(time.Minute)
		for range 10 {
			s.active.Connect(edge, port(80))
		}
		for i := range 100 {
			if s.run(16 * time.Second); !s.active.Connect(edge, port(80)) && i > 6 {
				t.Fatalf("attempt %d is refused: %+v", i, s.report)
			}
		}
	}
}

func TestOfTwoSparesWithOneNameOnlyOneMayTakePart(t *testing.T) {
	s := newSite(t, 1, nil, nil)
	s.report, _ = s.active.tracker.Round(t.Context(), s.now, s.ports, []reach.Spare{{Name: "lb2"}, {Name: "lb2", Host: s.lbs[1]}})
	s.want("lb1 active")
}

func TestLostProbesAreNoFault(t *testing.T) {
	for i := range 2 {
		s := newSite(t, 1, nil, nil)
		s.run(time.Minute)
		s.lbs[i].Deaf = true
		s.run(noticeTime)
		s.want("lb1 active, lb2 untested")
	}
}

func TestAHealthyFirewallSeldomDropsAProbe(t *testing.T) {
	for name, f := range map[string]firewall{"ufw": ufw(wideOpen), "a CDN": onlyCDN, "a subnet": onlySubnet, "ufw with the VIP": ufw(onlyVIP)} {
		s := newSite(t, 1, f, f)
		s.ports, s.clients = s.ports[:1], []netip.Addr{edge}
		s.run(5 * time.Minute)
		s.lbs[1].Drops = 0
		if s.run(time.Hour); s.lbs[1].Drops > 60 {
			t.Errorf("%s: %d dropped probes in an hour", name, s.lbs[1].Drops)
		}
	}
}

func TestAServedClientsAddressIsNotUsedAtTheActive(t *testing.T) {
	s := newSite(t, 1, ufw(onlyCDN), ufw(onlyCDN))
	s.clients = []netip.Addr{edge}
	s.run(time.Hour)
	for i, b := range s.lbs {
		if used := slices.ContainsFunc(b.Probes, func(p reach.Probe) bool { return p.From.Addr() == edge }); used != (i == 1) {
			t.Errorf("%s has got a probe from the client: %v", b.name, used)
		}
	}
}

func TestThousandsOfPortsCostNoMoreThan64(t *testing.T) {
	const limit = 8192
	s := newSite(t, 1, nil, nil)
	for s.ports = nil; len(s.ports) < limit; {
		s.ports = append(s.ports, port(10000+len(s.ports)))
	}
	s.run(5 * time.Minute)
	s.want("lb1 active")
	s.lbs[1].Probes = nil
	if s.run(4 * reach.Interval); len(s.lbs[1].Probes) != 4*64 {
		t.Errorf("%d probes in four rounds", len(s.lbs[1].Probes))
	}
	s.lbs[0].Firewall = func(packet) bool { return false }
	for range noticeTime / time.Second {
		for _, p := range s.ports {
			s.active.Connect(remote, p)
		}
		s.run(time.Second)
	}
	if s.active != s.lbs[1] {
		t.Errorf("the VIP has not moved: %+v", s.report)
	}
	s.lbs[0].Firewall, s.ports = nil, append(s.ports, port(80))
	s.run(10 * time.Minute)
	if r := s.report.Of("lb1"); r.Open != limit || r.Untested != 1 {
		t.Errorf("above the limit: %+v", r)
	}
}

func TestASpareIsALastResortOnlyForAClosedPortOrARealClient(t *testing.T) {
	for name, c := range map[string]struct {
		spare   firewall
		clients []netip.Addr
		want    bool
	}{
		"reserved networks":              {noBogons, nil, false},
		"its subnet, with clients there": {onlySubnet, []netip.Addr{neighbour}, false},
		"its subnet, with other clients": {onlySubnet, []netip.Addr{remote}, true},
		"closed":                         {shut, nil, true},
	} {
		s := newSite(t, 1, nil, c.spare)
		s.clients = c.clients
		s.run(2 * time.Minute)
		if got := s.lastResort(s.lbs[1]); got != c.want {
			t.Errorf("%s: got last resort=%v, want %v", name, got, c.want)
		}
	}
}

func TestAForcedHandoverIsNotUndone(t *testing.T) {
	s := newSite(t, 1, nil, shut)
	s.clients = []netip.Addr{remote}
	s.run(time.Minute)
	s.lbs[1].tracker.Forced = true
	s.moveTo(s.lbs[1])
	s.run(time.Hour)
	s.want("lb2 active, lb2 blocked")

	for _, s.lbs[1].Firewall = range []firewall{wideOpen, shut} { // a new fault counts again
		s.run(time.Minute)
	}
	s.want("lb1 active, lb2 blocked")
}
