package election

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// The balancers cannot hear each other, but apps and clients reach both. Through the apps, the
// backup learns that the active lives (E4).
func TestE4ACutBetweenTheBalancersMovesNothing(t *testing.T) {
	rig.Tagged(t, rig.Smoke)
	s, active := rig.NewRelayedPair(t)
	tally := s.Load(func() {
		if err := s.Hosts["lb1"].CutLink(s.Hosts["lb2"]); err != nil {
			t.Fatal(err)
		}
		s.Stays(active, rig.RelayedTakeover)
		if err := s.Hosts["lb1"].HealLink(s.Hosts["lb2"]); err != nil {
			t.Fatal(err)
		}
		s.Stays(active, time.Second)
	})
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
}

// A backup that receives nothing must not take the VIP from a healthy active (E5).
func TestE5ADeafBackupTakesNothing(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s, active := rig.NewPair(t)
	backup := s.Hosts[rig.Other(active)]
	tally := s.Load(func() {
		if err := backup.Deafen(); err != nil { // at once: a balancer that still reaches the apps may take over
			t.Fatal(err)
		}
		s.Stays(active, 2*time.Second)
		if err := backup.Undeafen(); err != nil {
			t.Fatal(err)
		}
		s.Stays(active, time.Second)
	})
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
}

// An active whose port goes down is replaced, and is backup when the port is back. There are never
// two owners, and the returning node hears the winner (E8).
func TestE8AnActiveThatWasCutOffIsBackupAfterwards(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s, active := rig.NewPair(t)
	cut := time.Now()
	if err := s.Hosts[active].PortDown(); err != nil {
		t.Fatal(err)
	}
	s.UntilOwnedBy(rig.Other(active))
	s.UntilServedBy("web1", "web2")
	if err := s.Hosts[active].PortUp(); err != nil {
		t.Fatal(err)
	}
	s.Until(active+" knows that it is backup", func() (bool, string) {
		st, err := s.Status(active)
		if err != nil || len(st.Groups) == 0 {
			return false, "no status"
		}
		return st.Groups[0].State == "backup", st.Groups[0].State
	})
	s.Stays(rig.Other(active), time.Second)
	s.UntilServedBy("web1", "web2")
	if most := s.MostOwners(cut); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

// Frames pass in one direction between the balancers and not in the other.
func TestE4ACutInOneDirectionMovesNothing(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		from func(active string) string
	}{
		{"the backup does not hear the active", func(active string) string { return active }},
		{"the active does not hear the backup", rig.Other},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s, active := rig.NewRelayedPair(t)
			from := tc.from(active)
			rig.NoFailures(t, s, func() {
				if err := s.Hosts[from].Drop(s.Hosts[rig.Other(from)]); err != nil {
					t.Fatal(err)
				}
				s.Stays(active, rig.RelayedTakeover)
				if err := s.Hosts[from].Undrop(s.Hosts[rig.Other(from)]); err != nil {
					t.Fatal(err)
				}
				s.Stays(active, time.Second)
			})
		})
	}
}

// A firewall drops adverts and the state channel. The wire and the apps still work.
func TestE4AFirewallOnTheAdvertPathMovesNothing(t *testing.T) {
	s, active := rig.NewRelayedPair(t)
	rig.NoFailures(t, s, func() {
		for _, lb := range rig.Balancers {
			s.Nft(lb, `table inet wall {
				chain in {
					type filter hook input priority 0
					ip saddr { 192.168.42.11, 192.168.42.12 } udp dport 7947 drop
					tcp dport 7947 drop
				}
			}`)
		}
		s.Stays(active, rig.RelayedTakeover)
		for _, lb := range rig.Balancers {
			s.Nft(lb, `delete table inet wall`)
		}
		s.Stays(active, time.Second)
	})
}

// A firewall rejects the state port. The existing connection ends, and a new one is refused, as if
// the keeper were dead. But the keeper still answers questions.
func TestE7AFirewallThatRejectsTheStatePortMovesNothing(t *testing.T) {
	s, active := rig.NewPair(t)
	for _, lb := range rig.Balancers {
		s.Nft(lb, `table inet wall {
			chain in {
				type filter hook input priority 0
				tcp dport 7947 reject with tcp reset
			}
		}`)
	}
	rig.NoFailures(t, s, func() {
		s.Until("a balancer takes its peer's keeper for gone", func() (bool, string) { // noticed by TCP's keep-alive, after 15 s
			return strings.Contains(s.Logs[rig.Other(active)].String(), "the keeper of a peer is gone"), "it does not"
		})
		s.Stays(active, time.Second)
	})
}

// An operator flushes the ruleset of the active. The active is still the only owner of the VIP, and
// still loses the VIP when it is killed.
func TestAFlushedRulesetChangesNothing(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s, active := rig.NewPair(t)
	rig.NoFailures(t, s, func() {
		for range 3 {
			s.Nft(active, "flush ruleset")
			s.Stays(active, 300*time.Millisecond)
		}
	})
	s.Nft(rig.Other(active), "flush ruleset")
	killed := time.Now()
	s.Kill(s.Process(active, "keeper"))
	s.UntilOwnedBy(rig.Other(active))
	s.UntilServedBy("web1", "web2")
	if most := s.MostOwners(killed); most > 1 {
		t.Errorf("the VIP had %d owners at once: the dead one's kernel answers", most)
	}
}

// The active hears no other host, or no other host hears it, though its port is up. The peer hears
// more, so it takes over. It keeps the VIP when all is well again.
func TestE6AnActiveThatIsHalfDeadOnTheSegmentIsReplaced(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	t.Parallel()
	for _, tc := range []struct {
		name      string
		cut, heal func(s *rig.Site, host string) error
	}{
		{"it hears nobody", func(s *rig.Site, h string) error { return s.Hosts[h].Deafen() }, func(s *rig.Site, h string) error { return s.Hosts[h].Undeafen() }},
		{"nobody hears it", func(s *rig.Site, h string) error { return s.Hosts[h].Silence() }, func(s *rig.Site, h string) error { return s.Hosts[h].Unsilence() }},
		{"both", func(s *rig.Site, h string) error { return s.Hosts[h].Isolate() }, func(s *rig.Site, h string) error { return s.Hosts[h].Unisolate() }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s, active := rig.NewPair(t)
			cut := time.Now()
			if err := tc.cut(s, active); err != nil {
				t.Fatal(err)
			}
			s.UntilOwnedBy(rig.Other(active))
			s.UntilServedBy("web1", "web2")
			t.Logf("served again %v after the cut", time.Since(cut))
			// A node that reaches no other host can find that out only by itself, a little later.
			// Until then both nodes hold the VIP, but neither can reach the other's side.
			untilNot(s, active, "active")
			if err := tc.heal(s, active); err != nil {
				t.Fatal(err)
			}
			s.UntilBackup(active)
			s.Stays(rig.Other(active), time.Second)
			s.UntilServedBy("web1", "web2")
			if most := s.MostOwners(cut); most > 1 {
				t.Errorf("the VIP had %d owners at once", most)
			}
		})
	}
}

// The network falls into two halves. Both balancers become active, since neither can know of the
// other. When the network heals, one of them stays active, and the clients of the other keep their
// connections.
func TestE8AHealedPartitionLeavesOneActiveAndBreaksNoConnection(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	// With checks, a partition that lasts would leave the other half without a backend, and the VIP would return.
	s.Conf = rig.PairConf("") + `backends = ["192.168.42.21:3000 nocheck"]`
	s.StartLB("lb1", "lb2")
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	s.StartFor("other", rig.VIP.String(), "web2") // an app on the other side, so that the backup can hear a host
	s.UntilServedBy("web1")
	active := s.UntilOwnedBy("")
	s.UntilLinked(active)
	here, there := []string{active, "web1", "client"}, []string{rig.Other(active), "web2", "web3"}
	r := s.Work(client.CrowdConfig{Target: netip.AddrPortFrom(rig.VIP, 80), Streams: 20, Uploads: 1}, func() {
		// Links are cut one by one. A client that could still hear the new active would be told to reconnect.
		s.Between([]string{"client", "web1", active}, there, (*lab.Host).CutLink)
		s.UntilState(rig.Other(active), "active")
		s.UntilState(active, "active")
		s.UntilServedBy("web1")
		s.Between(here, there, (*lab.Host).HealLink)
		s.UntilOwnedBy(rig.Other(active)) // the client could not reach it before
		s.Stays(rig.Other(active), time.Second)
	})
	if r.Streams != 20 || r.Uploads != 1 {
		t.Errorf("%d streams and %d uploads, want the same 20 and 1 from beginning to end", r.Streams, r.Uploads)
	}
	s.UntilBackup(active)
	s.UntilServedBy("web1")
	s.UntilClean(active)
	s.UntilClean(rig.Other(active))
}

// The two halves of a partition heal, but the balancers still cannot hear each other. They learn of
// each other through members, and one of them yields.
func TestE8ActivesMeetThroughMembers(t *testing.T) {
	s, active := rig.NewRelayedPair(t)
	here, there := []string{active, "web1", "client"}, []string{rig.Other(active), "web2", "web3"}
	s.Between(here, there, (*lab.Host).CutLink)
	s.UntilState(rig.Other(active), "active")
	s.UntilState(active, "active")
	s.Between(here, there[1:], (*lab.Host).HealLink)
	s.Between(here[1:], there[:1], (*lab.Host).HealLink)
	s.Stays(s.ActiveOf("lb1", "lb2"), rig.RelayedTakeover)
	s.UntilServedBy("web1", "web2")
}

func untilNot(s *rig.Site, lb, state string) {
	s.T.Helper()
	s.UntilStateIs(lb, lb+" is not "+state+" any more", func(is string) bool { return is != state })
}

// nervous has backends that go down with the port. Their checks would need 100 good results, and so 200 s, to bring them
// back.
const nervous = `
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
backends = ["192.168.42.21:3000"]
check = { tcp = true, interval = "2s", timeout = "1s", fall = 1, rise = 100 }
`

func TestABlipOfTheOnlyBalancersPortLosesNoConnection(t *testing.T) {
	s := rig.NewSite(t)
	s.ServeEndless("web1")
	s.Configured("lb1", nervous)
	s.UntilServedBy("web1")
	conns := s.KeepAlives(20)
	s.Must(s.Hosts["lb1"].PortDown())
	s.Until("the backend is down", func() (bool, string) {
		st, err := s.Status("lb1")
		return err == nil && st.Pools[0].Backends[0].State == "down", fmt.Sprint(st.Pools, err)
	})
	s.Must(s.Hosts["lb1"].PortUp())
	s.UntilServedBy("web1") // in time only if the checks start anew
	for i, k := range conns {
		if _, err := k.Get("/"); err != nil {
			t.Errorf("connection %d after the blip: %v", i, err)
		}
	}
}

// An app and a balancer are cut off from the other two for so long that each side gives the other
// up. When the network heals, all members find each other again by themselves, and both apps are
// served.
func TestMembersOfAHealedPartitionFindEachOtherAgain(t *testing.T) {
	s := rig.NewSite(t)
	s.Pair()
	here, there := []string{"lb1", "web1"}, []string{"lb2", "web2"}
	for _, a := range here {
		for _, b := range there {
			if err := s.Hosts[a].CutLink(s.Hosts[b]); err != nil {
				t.Fatal(err)
			}
		}
	}
	s.UntilMembers("lb1", map[string]string{"lb1": "alive", "lb2": "failed", "web1-3000": "alive", "web2-3000": "failed"})
	s.UntilMembers("lb2", map[string]string{"lb1": "failed", "lb2": "alive", "web1-3000": "failed", "web2-3000": "alive"})
	for _, a := range here {
		for _, b := range there {
			if err := s.Hosts[a].HealLink(s.Hosts[b]); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, lb := range rig.Balancers {
		s.UntilMembers(lb, map[string]string{"lb1": "alive", "lb2": "alive", "web1-3000": "alive", "web2-3000": "alive"})
	}
	s.UntilServedBy("web1", "web2")
}

// newTwoSegmentPair returns a pair with keys. Its balancers have a second segment for themselves,
// beside the VIP's.
func newTwoSegmentPair(t *testing.T, flags ...string) (s *rig.Site, active string) {
	s = rig.NewSiteOn(t, lab.Config{Segments: []string{"front", "back"}})
	for _, lb := range rig.Balancers {
		if err := s.Hosts[lb].Attach("back", netip.MustParsePrefix(fmt.Sprintf("10.9.0.%d/24", rig.Numbers[lb]))); err != nil {
			t.Fatal(err)
		}
	}
	s.Extra = []string{"--join", "10.9.0.11,10.9.0.12", "--balancer-key-file", s.KeyFile("key", rig.Key('a'))}
	s.Agent = []string{"--gossip-key-file", s.KeyFile("gossip", rig.Key('g'))}
	s.Extra = slices.Concat(s.Extra, s.Agent, flags)
	return s, s.Pair()
}

// Two balancers start without hearing each other, and both take the VIPs of two segments. When they
// hear each other, they agree on one of them for each VIP (E8), although on the second segment each
// has a higher address than the one in the other's adverts (E9).
func TestE8TwoActivesAgreeOnEachSegment(t *testing.T) {
	s := rig.NewSiteOn(t, lab.Config{Segments: []string{"front", "back"}})
	for _, lb := range rig.Balancers {
		s.Must(s.Hosts[lb].Attach("back", netip.MustParsePrefix(fmt.Sprintf("198.18.0.%d/24", rig.Numbers[lb]))))
	}
	s.Conf = rig.PairConf("") + "[[vip]]\naddress = \"198.18.0.42\"\ngroup = \"back\"\n"
	s.Must(s.Hosts["lb1"].CutLink(s.Hosts["lb2"]))
	s.StartLB("lb1", "lb2")
	s.UntilStates("active active", "active active")
	s.Must(s.Hosts["lb1"].HealLink(s.Hosts["lb2"]))
	s.Until("each VIP has one owner", func() (bool, string) {
		one, two := strings.Fields(s.States("lb1")), strings.Fields(s.States("lb2"))
		agree := len(one) == 2 && len(two) == 2
		for i := range min(len(one), len(two)) {
			agree = agree && slices.Contains([]string{"active backup", "backup active"}, one[i]+" "+two[i])
		}
		return agree, fmt.Sprint(one, two)
	})
}

// The adverts of an active arrive, but its frames on the VIP's segment do not. It yields properly,
// and says why (E6). It still hears the others' broadcasts there, so it is not isolated (E12).
func TestE6AnActiveThatIsOfNoUseYields(t *testing.T) {
	// It gives the agents up at about the same time. Listed backends stay up for longer, so that no other rule moves the VIP.
	s, active := newTwoSegmentPair(t, "--backend", "192.168.42.21:3000,192.168.42.22:3000")
	cut := time.Now()
	if err := s.Hosts[active].SilenceOn("front"); err != nil {
		t.Fatal(err)
	}
	s.UntilOwnedBy(rig.Other(active))
	t.Logf("the VIP moved %v after the cut", time.Since(cut))
	s.UntilServedBy("web1", "web2")
	st := s.UntilHeard(rig.Other(active), "active")
	if reason := st.Groups[0].Reason; !strings.Contains(reason, "yield") {
		t.Errorf("%s is active since %q; want that it was asked to be", rig.Other(active), reason)
	}
	if out := s.Logs[active].String(); !strings.Contains(out, "not-useful") {
		t.Errorf("%s does not say why it yielded", active)
	}
	if err := s.Hosts[active].Reattach("front"); err != nil {
		t.Fatal(err)
	}
	s.Stays(rig.Other(active), time.Second)
	if most := s.MostOwners(cut); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

// A backup that is itself cut off does not complain (E6).
func TestE6ABackupThatIsOfNoUseAsksForNothing(t *testing.T) {
	s, active := newTwoSegmentPair(t)
	tally := s.Load(func() {
		if err := s.Hosts[rig.Other(active)].CutOff("front"); err != nil {
			t.Fatal(err)
		}
		s.Stays(active, 3*time.Second)
		if err := s.Hosts[rig.Other(active)].Reattach("front"); err != nil {
			t.Fatal(err)
		}
		s.Stays(active, time.Second)
	})
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
}

// Every host is also on a second network, whose IPv4 addresses come first by every other rule, as
// with Docker's bridges. A pair and apps that join by IPv6 addresses are found at those, and listen
// there.
func TestMembersOnSeveralNetworksAreReachedOnTheRightOne(t *testing.T) {
	s := rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "apart"}})
	for _, name := range []string{"lb1", "lb2", "web1", "web2"} {
		if err := s.Hosts[name].Attach("apart", netip.MustParsePrefix(fmt.Sprintf("10.9.0.%d/24", rig.Numbers[name]))); err != nil {
			t.Fatal(err)
		}
	}
	const join = "fd42::b,fd42::c"
	for _, lb := range rig.Balancers {
		s.Start(lb, "lb", "--vip", rig.VIP.String(), "--join", join, "--listen", ":80", "--pool", "web")
	}
	s.StartAppJoining(join, "web1")
	s.StartAppJoining("fd42::c", "web2")
	for _, lb := range rig.Balancers {
		s.Until("on "+lb+" all members are where they can be reached", func() (bool, string) {
			out, err := s.Tandem(lb, "members")
			for _, addr := range []string{"[fd42::b]:7946", "[fd42::c]:7946", "[fd42::15]:7946", "[fd42::16]:7946"} {
				if !strings.Contains(out, addr) {
					return false, fmt.Sprint(out, err)
				}
			}
			return strings.Count(out, "alive") == 4, fmt.Sprint(out, err)
		})
	}
	s.UntilServedBy("web1", "web2")
}
