package e2e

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
	*site
	balancerKey, witnessKey string // files
	witness                 *lab.Process
}

func newSafeSite(t *testing.T) *safeSite {
	s := &safeSite{site: newSite(t), witnessKey: filepath.Join(t.TempDir(), "witness.key")}
	s.balancerKey = s.keyFile("balancer.key", key('a'))
	s.conf = pairConf(fmt.Sprintf("balancer_key_file = %q", s.balancerKey) + safetyLines)
	s.makeWitnessKey("judge")
	return s
}

func (s *safeSite) makeWitnessKey(name string) {
	s.t.Helper()
	os.Remove(s.witnessKey)
	if out, err := s.tandem("lb1", "keygen", "--witness", name, "--balancer-key-file", s.balancerKey, s.witnessKey); err != nil {
		s.t.Fatal(out, err)
	}
}

func (s *safeSite) startWitness() {
	s.t.Helper()
	s.witness = s.start("web2", "witness", "--key-file", s.witnessKey)
}

func (s *safeSite) stopWitness() {
	s.t.Helper()
	s.must(s.witness.Signal(syscall.SIGTERM))
	s.must(s.witness.Wait())
}

// startAll starts the witness, the balancers and the apps, and returns the active balancer when all voters are ready.
func (s *safeSite) startAll() (active string) {
	s.t.Helper()
	s.startWitness()
	active = s.pair()
	s.untilSpareVoters(1, balancers...)
	return active
}

// untilSpareVoters waits until these balancers say that n more voters may fail.
func (s *safeSite) untilSpareVoters(n int, lbs ...string) {
	s.t.Helper()
	for _, lb := range lbs {
		s.until(fmt.Sprintf("%s has %d spare voters", lb, n), func() (bool, string) {
			var st struct {
				Groups []struct{ Votes struct{ Spare int } }
			}
			if err := s.getJSON(lb, "/v1/status", &st); err != nil || len(st.Groups) == 0 {
				return false, fmt.Sprint(err)
			}
			return st.Groups[0].Votes.Spare == n, fmt.Sprintf("%+v", st.Groups[0])
		})
	}
}

// staleClient returns a connection to a port of the VIP from web3, which will never hear the backup. So it goes on sending
// to the balancer that is active now.
func (s *safeSite) staleClient(active string, port uint16) (c net.Conn) {
	s.t.Helper()
	s.must(s.hosts["web3"].CutLink(s.hosts[other(active)]))
	s.until(fmt.Sprintf("web3 is served at port %d", port), func() (bool, string) {
		ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Second)
		defer cancel()
		var err error
		if c, err = s.hosts["web3"].Dial(ctx, "tcp", netip.AddrPortFrom(vip, port)); err != nil {
			return false, err.Error()
		}
		opened := c
		s.t.Cleanup(func() { opened.Close() })
		return answersWithin(c, 2*time.Second), "no answer"
	})
	return c
}

// answersWithin sends a request, and says whether a whole answer comes in time.
func answersWithin(c net.Conn, d time.Duration) bool {
	c.SetDeadline(time.Now().Add(d))
	fmt.Fprintf(c, "HEAD / HTTP/1.1\r\nHost: %s\r\n\r\n", vip)
	for answer, buf := "", make([]byte, 4096); !strings.HasSuffix(answer, "\r\n\r\n"); {
		n, err := c.Read(buf)
		if err != nil {
			return false
		}
		answer += string(buf[:n])
	}
	return true
}

// takesOverAlone waits until a balancer is active, and fails if the former one still answers on a connection then.
func (s *safeSite) takesOverAlone(lb string, stale ...net.Conn) {
	s.t.Helper()
	s.untilState(lb, "active")
	for _, c := range stale {
		if answersWithin(c, time.Second) {
			s.t.Errorf("%s is active, and a client still gets answers from %v through %s", lb, c.RemoteAddr(), other(lb))
		}
	}
	s.until("the majority's client is served", func() (bool, string) {
		_, err := s.get()
		return err == nil, fmt.Sprint(err)
	})
}

// Both sides have a balancer, an app and a client, so only the votes tell them apart.
func TestWithSafetyTheMinorityOfASplitServesNobody(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	began, stale := time.Now(), s.staleClient(active, 80)
	minority, majority := []string{active, "web1", "web3"}, []string{other(active), "web2", "client"}
	s.between(minority, majority, (*lab.Host).CutLink)
	s.takesOverAlone(other(active), stale)
	if c, err := connect(t.Context(), s.hosts["web3"], netip.Addr{}, netip.AddrPortFrom(vip, 80)); err == nil {
		c.Close()
		t.Error("a new client of the minority gets a connection")
	}
	s.untilPrints(active, "the minority's status has the reason", "reaches 1 of 3 voters and needs 2, so it cannot hold 192.168.42.42", "status")
	s.untilPrints(active, "why has it, too", "A majority of the voters did not back", "why", "--node", active)

	s.between(minority, majority, (*lab.Host).HealLink)
	s.untilBackup(active)
	s.untilSpareVoters(1, balancers...)
	s.untilOwnedBy(other(active))
	if most := s.mostOwners(began); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

// staleNATConf translates port 8080 to web3, whose answers go where its requests do (staleClient).
const staleNATConf = `
[[frontend]]
listen = ":8080"
mode = "nat"
pool = "zone"
[pool.zone]
backends = ["192.168.42.23:3000 nocheck"]
`

// The proxy and the address translation live on, and so does forwarding while the keeper is frozen. Only the fence stops
// them.
func TestWithSafetyTheKernelFencesAKeeperThatCannotLetGo(t *testing.T) {
	t.Parallel()
	for name, sig := range map[string]syscall.Signal{"frozen": syscall.SIGSTOP, "killed": syscall.SIGKILL} {
		t.Run(name, func(t *testing.T) {
			s := newSafeSite(t)
			s.conf += layer4Conf + staleNATConf
			s.start("web3", "webapp", "--listen", ":3000", "--name", "web3")
			s.startWitness()
			s.startLB(balancers...)
			s.startDirect("web1")
			s.startApp("web2")
			s.untilServedBy("web2")
			s.untilSpareVoters(1, balancers...)
			active := s.untilOwnedBy("")
			proxied, forwarded, translated := s.staleClient(active, 80), s.staleClient(active, 3000), s.staleClient(active, 8080)
			s.signal(active, sig)
			s.takesOverAlone(other(active), proxied, forwarded, translated)

			if sig == syscall.SIGSTOP {
				s.signal(active, syscall.SIGCONT)
			} else {
				s.startLB(active)
			}
			s.untilBackup(active)
			s.untilSpareVoters(1, balancers...)
			s.power(other(active), false) // the fence opens again
			s.takesOverAlone(active)
			s.staleClient(active, 3000)
			s.staleClient(active, 8080)
		})
	}
}

func TestWithSafetyADeadWitnessMovesNothing(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	epoch := s.epoch(active)
	s.untilPrints(active, "status says what may fail", "1 more voter may fail", "status")
	s.noneFailed(s.load(func() {
		s.stopWitness()
		s.untilSpareVoters(0, balancers...)
		s.untilPrints(active, "status says what the next failure costs", "No spare vote for 192.168.42.42: the failure of lb1 or lb2 is an outage.", "status")
		s.startWitness()
		s.untilSpareVoters(1, balancers...)
	}))
	if now := s.epoch(active); now != epoch || s.untilOwnedBy("") != active {
		t.Errorf("the VIP has moved: epoch %d, and %d before", now, epoch)
	}
}

// The requests last longer than a vote, so the balancer that drains must keep its fence open.
func TestWithSafetyAPlannedHandoverLosesNothing(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	for _, lb := range balancers {
		s.untilLossless(lb)
	}
	s.noneFailed(s.load(func() {
		for range 2 {
			waiting := s.wait(10, 4*time.Second)
			active = s.move(active)
			waiting.answered()
		}
	}))
}

// One balancer is never started, so the other one needs the witness's vote.
func TestWithSafetyAnAgentVotesIfItHasTheRightKey(t *testing.T) {
	s := newSafeSite(t)
	s.makeWitnessKey("lb2") // another voter's key
	s.startWitness()
	s.startLB("lb1")
	s.untilState("lb1", "fault")
	s.until("the witness says that its key is wrong", func() (bool, string) {
		return strings.Contains(s.logs["web2"].String(), "not sealed with this witness's key"), s.logs["web2"].String()
	})
	s.untilSpareVoters(-1, "lb1")
	s.stopWitness()

	s.makeWitnessKey("judge")
	file := filepath.Join(t.TempDir(), "agent.toml")
	write(t, file, fmt.Sprintf("[witness]\nkey_file = %q\n", s.witnessKey))
	s.start("web2", "agent", "--config", file, "--pool", "web", "--port", "3000", "--join", "192.168.42.11",
		"--", s.exe("web2"), "webapp", "--listen", ":3000", "--name", "web2")
	s.untilServedBy("web2")
	s.untilPrints("lb1", "status names the vote", "voter judge (192.168.42.22:7947): backs lb1", "status")
}

// The policy is changed by restarts. A killed keeper's fence must not stay shut for ever then.
func TestWithSafetyABalancerOfAnotherPolicyIsReported(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	backup := other(active)
	s.signal(backup, syscall.SIGKILL)
	s.ended(backup)
	s.conf = pairConf(fmt.Sprintf("advert_interval = \"120ms\"\nbalancer_key_file = %q", s.balancerKey))
	s.startLB(backup)
	s.untilPrints(active, "status says so", backup+` with policy "availability"`, "status")
	s.untilBackup(backup)
	s.restart(active)
	s.untilOwnedBy(backup)
	s.untilServedBy("web1", "web2")
}

func TestWithSafetyApplyMakesOnlySafeChanges(t *testing.T) {
	s := newSafeSite(t)
	p := newApplyPair(s.site)
	p.conf = strings.Replace(p.conf, `advert_interval = "50ms"`, "", 1)
	safe := strings.Replace(p.conf, "apply = true", "apply = true"+safetyLines, 1)
	for _, lb := range balancers {
		p.put(p.file(lb), strings.Replace(p.conf, "apply = true", "apply = true\nadvert_interval = \"120ms\"", 1))
	}
	s.startWitness()
	p.ready()
	s.noneFailed(s.load(func() {
		p.put(p.file("lb1"), safe)
		p.run("lb1", "is in effect on lb1, lb2", "apply")
	}))
	s.untilSpareVoters(1, balancers...)

	p.put(p.file("lb1"), strings.Replace(safe, "judge=192.168.42.22", "other=192.168.42.23", 1))
	p.refused("lb1", "add or remove one voter with each apply", "apply")
	p.refused("lb1", "add or remove one voter at a time", "reload")
	p.put(p.file("lb1"), strings.Replace(safe, "lb1=", "lb3=", 1))
	p.refused("lb1", "this balancer is called lb1, and the voters are lb3, lb2, judge", "apply")
}

// The voters' keys follow the balancer key through a reload.
func TestWithSafetyTheBalancerKeyIsReplacedWithoutAMove(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	epoch := s.epoch(active)
	reload := func(keys ...string) {
		write(t, s.balancerKey, strings.Join(keys, "\n"))
		for _, lb := range balancers {
			if out, err := s.tandem(lb, "reload"); err != nil {
				t.Fatal(out, err)
			}
		}
	}
	reload(key('a'), key('b'))
	s.makeWitnessKey("judge")
	s.stopWitness()
	s.untilSpareVoters(0, balancers...)
	s.startWitness()
	reload(key('b'), key('a'))
	reload(key('b'))
	s.untilSpareVoters(1, balancers...)
	if now := s.epoch(active); now != epoch {
		t.Errorf("the VIP has moved: epoch %d, and %d before", now, epoch)
	}

	write(t, s.balancerKey, key('a'))
	s.makeWitnessKey("judge")
	s.stopWitness()
	s.startWitness()
	s.until("a witness with only the old key is not asked with it", func() (bool, string) {
		return strings.Contains(s.logs["web2"].String(), "not sealed with this witness's key"), s.logs["web2"].String()
	})
}

// The witness is behind a router. One group has an IPv6 VIP, and a hook moves the other one.
func TestWithSafetyEachGroupHasItsOwnVotes(t *testing.T) {
	s := &safeSite{site: routedSite(t, ""), witnessKey: filepath.Join(t.TempDir(), "witness.key")}
	s.balancerKey = s.keyFile("balancer.key", key('a'))
	s.conf = pairConf(fmt.Sprintf("balancer_key_file = %q", s.balancerKey)+strings.Replace(safetyLines, "192.168.42.22", "10.7.0.2:9000", 1)) + `
[[vip]]
address = "fd42::42"
[[vip]]
address = "192.168.42.43"
group = "cloud"
claim = "hook"
hook = ["/bin/true"]
`
	s.makeWitnessKey("judge")
	s.witness = s.start("far", "witness", "--key-file", s.witnessKey, "--listen", ":9000")
	active := s.pair()
	s.untilSpareVoters(1, balancers...)
	s.power(active, false)
	s.takesOverAlone(other(active))
	s.until6(other(active))
	s.untilGroupStates(other(active), "active", "active")
	s.stopWitness()
	s.untilGroupStates(other(active), "fault", "fault")
	for _, addr := range []netip.Addr{vip, vip6} {
		if app, err := s.getFrom(addr); err == nil {
			t.Errorf("%s answers at %s, though the balancer has no majority", app, addr)
		}
	}
}

func (s *safeSite) untilGroupStates(lb string, want ...string) {
	s.t.Helper()
	s.until(fmt.Sprintf("the groups of %s are %v", lb, want), func() (bool, string) {
		st, err := s.status(lb)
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
		own := place(lb).Addrs[0].String()
		for _, c := range []string{"link add br0 type bridge", "link set eth0 master br0", "link set br0 up", "address replace " + own + " dev br0"} {
			s.ip(lb, c)
		}
	}
	for _, lb := range balancers {
		s.ip(lb, "address flush dev eth0")
		bridge(lb)
	}
	active := s.startAll()
	backup := other(active)
	tables := func() (names []string) {
		return regexp.MustCompile(`tandem_fence_\w+`).FindAllString(s.tables(backup), -1)
	}
	before := tables()
	s.ip(backup, "link delete br0")
	bridge(backup)
	s.until("one new fence is left", func() (bool, string) {
		now := tables()
		return len(now) == 1 && !slices.Equal(now, before), fmt.Sprint(now, before)
	})
	s.untilBackup(backup)
	s.untilSpareVoters(1, balancers...)
	s.power(active, false)
	s.takesOverAlone(backup)
	s.signal(backup, syscall.SIGTERM)
	s.must(s.ended(backup))
	if left := tables(); len(left) > 0 {
		t.Errorf("an orderly end leaves %v", left)
	}
}
