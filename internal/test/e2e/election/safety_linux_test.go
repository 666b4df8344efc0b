package election

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// safetyLines are the lines of [cluster] for policy "safety", with a witness on the host web2. With this interval a vote
// lasts 2 s, so a machine that stands still for a second moves nothing.
const safetyLines = `
advert_interval = "120ms"
policy = "safety"
voters = ["lb1=192.168.42.11", "lb2=192.168.42.12", "judge=192.168.42.22"]
`

// safeSite is a site with policy "safety". The apps run on web1 and web2, and web3 is a second client.
type safeSite struct {
	*rig.Site
	balancerKey, witnessKey string // files
	witness                 *lab.Process
}

func newSafeSite(t *testing.T) *safeSite {
	s := &safeSite{Site: rig.NewSite(t), witnessKey: filepath.Join(t.TempDir(), "witness.key")}
	s.balancerKey = s.KeyFile("balancer.key", rig.Key('a'))
	s.Conf = rig.PairConf(fmt.Sprintf("balancer_key_file = %q", s.balancerKey) + safetyLines)
	s.makeWitnessKey("judge")
	return s
}

func (s *safeSite) makeWitnessKey(name string) {
	s.T.Helper()
	os.Remove(s.witnessKey)
	if out, err := s.Tandem("lb1", "keygen", "--witness", name, "--balancer-key-file", s.balancerKey, s.witnessKey); err != nil {
		s.T.Fatal(out, err)
	}
}

func (s *safeSite) startWitness() {
	s.T.Helper()
	s.witness = s.Start("web2", "witness", "--key-file", s.witnessKey)
}

func (s *safeSite) stopWitness() {
	s.T.Helper()
	s.Must(s.witness.Signal(syscall.SIGTERM))
	s.Must(s.witness.Wait())
}

// startAll starts the witness, the balancers and the apps, and returns the active balancer when all voters are ready.
func (s *safeSite) startAll() (active string) {
	s.T.Helper()
	s.startWitness()
	active = s.Pair()
	s.untilSpareVoters(1, rig.Balancers...)
	return active
}

// untilSpareVoters waits until these balancers say that n more voters may fail.
func (s *safeSite) untilSpareVoters(n int, lbs ...string) {
	s.T.Helper()
	for _, lb := range lbs {
		s.Until(fmt.Sprintf("%s has %d spare voters", lb, n), func() (bool, string) {
			var st struct {
				Groups []struct{ Votes struct{ Spare int } }
			}
			if err := s.GetJSON(lb, "/v1/status", &st); err != nil || len(st.Groups) == 0 {
				return false, fmt.Sprint(err)
			}
			return st.Groups[0].Votes.Spare == n, fmt.Sprintf("%+v", st.Groups[0])
		})
	}
}

// staleClient returns a connection to a port of the VIP from web3, which will never hear the backup. So it goes on sending
// to the balancer that is active now.
func (s *safeSite) staleClient(active string, port uint16) (c net.Conn) {
	s.T.Helper()
	s.Must(s.Hosts["web3"].CutLink(s.Hosts[rig.Other(active)]))
	s.Until(fmt.Sprintf("web3 is served at port %d", port), func() (bool, string) {
		ctx, cancel := context.WithTimeout(s.T.Context(), 2*time.Second)
		defer cancel()
		var err error
		if c, err = s.Hosts["web3"].Dial(ctx, "tcp", netip.AddrPortFrom(rig.VIP, port)); err != nil {
			return false, err.Error()
		}
		opened := c
		s.T.Cleanup(func() { opened.Close() })
		return rig.AnswersWithin(c, 2*time.Second), "no answer"
	})
	return c
}

// takesOverAlone waits until a balancer is active, and fails if the former one still answers on a connection then.
func (s *safeSite) takesOverAlone(lb string, stale ...net.Conn) {
	s.T.Helper()
	s.UntilState(lb, "active")
	for _, c := range stale {
		if rig.AnswersWithin(c, time.Second) {
			s.T.Errorf("%s is active, and a client still gets answers from %v through %s", lb, c.RemoteAddr(), rig.Other(lb))
		}
	}
	s.Until("the majority's client is served", func() (bool, string) {
		_, err := s.Get()
		return err == nil, fmt.Sprint(err)
	})
}

// Both sides have a balancer, an app and a client, so only the votes tell them apart.
func TestWithSafetyTheMinorityOfASplitServesNobody(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := newSafeSite(t)
	active := s.startAll()
	began, stale := time.Now(), s.staleClient(active, 80)
	minority, majority := []string{active, "web1", "web3"}, []string{rig.Other(active), "web2", "client"}
	s.Between(minority, majority, (*lab.Host).CutLink)
	s.takesOverAlone(rig.Other(active), stale)
	if c, err := rig.Connect(t.Context(), s.Hosts["web3"], netip.Addr{}, netip.AddrPortFrom(rig.VIP, 80)); err == nil {
		c.Close()
		t.Error("a new client of the minority gets a connection")
	}
	s.UntilPrints(active, "the minority's status has the reason", "reaches 1 of 3 voters and needs 2, so it cannot hold 192.168.42.42", "status")
	s.UntilPrints(active, "why has it, too", "A majority of the voters did not back", "why", "--node", active)

	s.Between(minority, majority, (*lab.Host).HealLink)
	s.UntilBackup(active)
	s.untilSpareVoters(1, rig.Balancers...)
	s.UntilOwnedBy(rig.Other(active))
	if most := s.MostOwners(began); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

// staleNATConf translates port 8080 to web3, whose answers go where its requests do (staleClient).
const staleNATConf = `
[[frontend]]
listen = ":8080"
mode = "nat"
protocol = "both"
allow = ["0.0.0.0/0", "::/0"]
pool = "zone"
[pool.zone]
backends = ["192.168.42.23:3000 nocheck"]
`

// The proxy and the address translation live on, and so does forwarding while the keeper is frozen. Only the fence stops
// them.
func TestWithSafetyTheKernelFencesAKeeperThatCannotLetGo(t *testing.T) {
	rig.Tagged(t, rig.Short)
	t.Parallel()
	for name, sig := range map[string]syscall.Signal{"frozen": syscall.SIGSTOP, "killed": syscall.SIGKILL} {
		t.Run(name, func(t *testing.T) {
			s := newSafeSite(t)
			s.Conf += rig.Layer4Conf + staleNATConf
			s.Start("web3", "webapp", "--listen", ":3000", "--name", "web3")
			s.startWitness()
			s.StartLB(rig.Balancers...)
			s.StartDirect("web1")
			s.StartApp("web2")
			s.UntilServedBy("web2")
			s.untilSpareVoters(1, rig.Balancers...)
			active := s.UntilOwnedBy("")
			proxied, forwarded, translated := s.staleClient(active, 80), s.staleClient(active, 3000), s.staleClient(active, 8080)
			s.Signal(active, sig)
			s.takesOverAlone(rig.Other(active), proxied, forwarded, translated)

			if sig == syscall.SIGSTOP {
				s.Signal(active, syscall.SIGCONT)
			} else {
				s.StartLB(active)
			}
			s.UntilBackup(active)
			s.untilSpareVoters(1, rig.Balancers...)
			s.Power(rig.Other(active), false) // the fence opens again
			s.takesOverAlone(active)
			s.staleClient(active, 3000)
			s.staleClient(active, 8080)
		})
	}
}

func TestWithSafetyADeadWitnessMovesNothing(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	epoch := s.Epoch(active)
	s.UntilPrints(active, "status says what may fail", "1 more voter may fail", "status")
	s.NoneFailed(s.Load(func() {
		s.stopWitness()
		s.untilSpareVoters(0, rig.Balancers...)
		s.UntilPrints(active, "status says what the next failure costs", "No spare vote for 192.168.42.42: the failure of lb1 or lb2 is an outage.", "status")
		s.startWitness()
		s.untilSpareVoters(1, rig.Balancers...)
	}))
	if now := s.Epoch(active); now != epoch || s.UntilOwnedBy("") != active {
		t.Errorf("the VIP has moved: epoch %d, and %d before", now, epoch)
	}
}

// The requests last longer than a vote, so the balancer that drains must keep its fence open.
func TestWithSafetyAPlannedHandoverLosesNothing(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	for _, lb := range rig.Balancers {
		s.UntilLossless(lb)
	}
	s.NoneFailed(s.Load(func() {
		for range 2 {
			waiting := s.Wait(10, 4*time.Second)
			active = s.Move(active)
			waiting.Answered()
		}
	}))
}

// One balancer is never started, so the other one needs the witness's vote.
func TestWithSafetyAnAgentVotesIfItHasTheRightKey(t *testing.T) {
	s := newSafeSite(t)
	s.makeWitnessKey("lb2") // another voter's key
	s.startWitness()
	s.StartLB("lb1")
	s.UntilState("lb1", "fault")
	s.Until("the witness says that its key is wrong", func() (bool, string) {
		return strings.Contains(s.Logs["web2"].String(), "not sealed with this witness's key"), s.Logs["web2"].String()
	})
	s.untilSpareVoters(-1, "lb1")
	s.stopWitness()

	s.makeWitnessKey("judge")
	file := filepath.Join(t.TempDir(), "agent.toml")
	rig.Write(t, file, fmt.Sprintf("[witness]\nkey_file = %q\n", s.witnessKey))
	s.Start("web2", "agent", "--config", file, "--pool", "web", "--port", "3000", "--join", "192.168.42.11",
		"--", s.Exe("web2"), "webapp", "--listen", ":3000", "--name", "web2")
	s.UntilServedBy("web2")
	s.UntilPrints("lb1", "status names the vote", "voter judge (192.168.42.22:7947): backs lb1", "status")
}

// The policy is changed by restarts. A killed keeper's fence must not stay shut for ever then.
func TestWithSafetyABalancerOfAnotherPolicyIsReported(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	backup := rig.Other(active)
	s.Signal(backup, syscall.SIGKILL)
	s.Ended(backup)
	s.Conf = rig.PairConf(fmt.Sprintf("advert_interval = \"120ms\"\nbalancer_key_file = %q", s.balancerKey))
	s.StartLB(backup)
	s.UntilPrints(active, "status says so", backup+` with policy "availability"`, "status")
	s.UntilBackup(backup)
	s.Restart(active)
	s.UntilOwnedBy(backup)
	s.UntilServedBy("web1", "web2")
}

func TestWithSafetyApplyMakesOnlySafeChanges(t *testing.T) {
	s := newSafeSite(t)
	p := rig.NewApplyPair(s.Site)
	p.Conf = strings.Replace(p.Conf, `advert_interval = "50ms"`, "", 1)
	safe := strings.Replace(p.Conf, "apply = true", "apply = true"+safetyLines, 1)
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), strings.Replace(p.Conf, "apply = true", "apply = true\nadvert_interval = \"120ms\"", 1))
	}
	s.startWitness()
	p.Ready()
	s.NoneFailed(s.Load(func() {
		p.Put(p.File("lb1"), safe)
		p.Run("lb1", "is in effect on lb1, lb2", "apply")
	}))
	s.untilSpareVoters(1, rig.Balancers...)

	p.Put(p.File("lb1"), strings.Replace(safe, "judge=192.168.42.22", "other=192.168.42.23", 1))
	p.Refused("lb1", "add or remove one voter with each apply", "apply")
	p.Refused("lb1", "add or remove one voter at a time", "reload")
	p.Put(p.File("lb1"), strings.Replace(safe, "lb1=", "lb3=", 1))
	p.Refused("lb1", "this balancer is called lb1, and the voters are lb3, lb2, judge", "apply")
}

// The voters' keys follow the balancer key through a reload.
func TestWithSafetyTheBalancerKeyIsReplacedWithoutAMove(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	epoch := s.Epoch(active)
	reload := func(keys ...string) {
		rig.Write(t, s.balancerKey, strings.Join(keys, "\n"))
		for _, lb := range rig.Balancers {
			if out, err := s.Tandem(lb, "reload"); err != nil {
				t.Fatal(out, err)
			}
		}
	}
	reload(rig.Key('a'), rig.Key('b'))
	s.makeWitnessKey("judge")
	s.stopWitness()
	s.untilSpareVoters(0, rig.Balancers...)
	s.startWitness()
	reload(rig.Key('b'), rig.Key('a'))
	reload(rig.Key('b'))
	s.untilSpareVoters(1, rig.Balancers...)
	if now := s.Epoch(active); now != epoch {
		t.Errorf("the VIP has moved: epoch %d, and %d before", now, epoch)
	}

	rig.Write(t, s.balancerKey, rig.Key('a'))
	s.makeWitnessKey("judge")
	s.stopWitness()
	s.startWitness()
	s.Until("a witness with only the old key is not asked with it", func() (bool, string) {
		return strings.Contains(s.Logs["web2"].String(), "not sealed with this witness's key"), s.Logs["web2"].String()
	})
}

// The witness is behind a router. One group has an IPv6 VIP, and a hook moves the other one.
func TestWithSafetyEachGroupHasItsOwnVotes(t *testing.T) {
	s := &safeSite{Site: rig.RoutedSite(t, ""), witnessKey: filepath.Join(t.TempDir(), "witness.key")}
	s.balancerKey = s.KeyFile("balancer.key", rig.Key('a'))
	s.Conf = rig.PairConf(fmt.Sprintf("balancer_key_file = %q", s.balancerKey)+strings.Replace(safetyLines, "192.168.42.22", "10.7.0.2:9000", 1)) + `
[[vip]]
address = "fd42::42"
[[vip]]
address = "192.168.42.43"
group = "cloud"
claim = "hook"
hook = ["/bin/true"]
`
	s.makeWitnessKey("judge")
	s.witness = s.Start("far", "witness", "--key-file", s.witnessKey, "--listen", ":9000")
	active := s.Pair()
	s.untilSpareVoters(1, rig.Balancers...)
	s.Power(active, false)
	s.takesOverAlone(rig.Other(active))
	s.Until6(rig.Other(active))
	s.untilGroupStates(rig.Other(active), "active", "active")
	s.stopWitness()
	s.untilGroupStates(rig.Other(active), "fault", "fault")
	for _, addr := range []netip.Addr{rig.VIP, rig.VIP6} {
		if app, err := s.GetFrom(addr); err == nil {
			t.Errorf("%s answers at %s, though the balancer has no majority", app, addr)
		}
	}
}

func (s *safeSite) untilGroupStates(lb string, want ...string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("the groups of %s are %v", lb, want), func() (bool, string) {
		st, err := s.Status(lb)
		var states []string
		for _, g := range st.Groups {
			states = append(states, g.State)
		}
		return slices.Equal(states, want), fmt.Sprint(states, err)
	})
}

// The fence is bound to the interface, and must follow it.
func TestWithSafetyTheFenceFollowsAnInterfaceThatIsCreatedAgain(t *testing.T) {
	s := newSafeSite(t)
	bridge := func(lb string) {
		own := rig.Place(lb).Addrs[0].String()
		for _, c := range []string{"link add br0 type bridge", "link set eth0 master br0", "link set br0 up", "address replace " + own + " dev br0"} {
			s.IP(lb, c)
		}
	}
	for _, lb := range rig.Balancers {
		s.IP(lb, "address flush dev eth0")
		bridge(lb)
	}
	active := s.startAll()
	backup := rig.Other(active)
	tables := func() (names []string) {
		return regexp.MustCompile(`tandem_fence_\w+`).FindAllString(s.Tables(backup), -1)
	}
	before := tables()
	s.IP(backup, "link delete br0")
	bridge(backup)
	s.Until("one new fence is left", func() (bool, string) {
		now := tables()
		return len(now) == 1 && !slices.Equal(now, before), fmt.Sprint(now, before)
	})
	s.UntilBackup(backup)
	s.untilSpareVoters(1, rig.Balancers...)
	s.Power(active, false)
	s.takesOverAlone(backup)
	s.Signal(backup, syscall.SIGTERM)
	s.Must(s.Ended(backup))
	if left := tables(); len(left) > 0 {
		t.Errorf("an orderly end leaves %v", left)
	}
}

func TestWithADeadWitnessNoBalancerIsSafeToReboot(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	backup := rig.Other(active)
	s.UntilSays(backup, "status", "reboot "+backup+"? yes")
	s.stopWitness()
	t.Log(s.UntilSays(backup, "status", "reboot lb1? no", "reboot lb2? no", "would have no majority", "start the voter judge on 192.168.42.22"))
	s.UntilSays(backup, "doctor --wire 10ms", "the voter judge does not answer")
	s.ScreenshotPage("dead-witness", active, "#wrong li", "No spare vote")
	s.startWitness()
	s.UntilSays(backup, "status", "reboot "+backup+"? yes", "!No spare")

	s.Signal(backup, syscall.SIGTERM)
	s.Must(s.Ended(backup))
	t.Log(s.UntilSays(active, "status", "stopped", "!lossless", "!unknown"))
}

// A balancer of each version gets its majority from a balancer of the other, and then from a witness of the other.
func TestThisVersionAndTheReleasedOneAreAPairForVotes(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := newSafeSite(t)
	s.Mix()
	s.makeWitnessKey("judge") // by the release
	began, active := time.Now(), s.Pair()
	for range 2 {
		s.untilSpareVoters(0, rig.Balancers...)
		s.UntilLinked(active)
		s.Until("the VIP is handed over", func() (bool, string) {
			out, err := s.Tandem(active, "handover", "--to", rig.Other(active))
			return err == nil || s.Net.Owner() == rig.Other(active), fmt.Sprint(out, err)
		})
		active = s.UntilOwnedBy(rig.Other(active))
		s.UntilServedBy("web1", "web2")
	}
	for range 2 {
		s.Exes["web2"] = s.Exes[active]
		s.startWitness()
		s.untilSpareVoters(1, rig.Balancers...)
		active = s.LosePower(active, func() { s.UntilServedBy("web1", "web2") })
		s.untilSpareVoters(1, rig.Balancers...)
		s.stopWitness()
		s.untilSpareVoters(0, rig.Balancers...)
	}
	if most := s.MostOwners(began); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}
