package processes

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestADeadControlProcessMovesNothing(t *testing.T) {
	s, active := rig.NewPair(t)
	tally := s.Load(func() {
		s.Kill(s.Process(active, "control"))
		s.UntilRestarted(active, "control", 1)
		s.UntilServedBy("web1", "web2")
	})
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	if holder := s.UntilOwnedBy(""); holder != active {
		t.Errorf("the VIP moved from %s to %s", active, holder)
	}
	// The new control process knows the cluster, and its messages reach the proxy.
	s.StartApp("web3")
	s.UntilServedBy("web1", "web2", "web3")
}

// A balancer whose proxy has died asks its peer to take over. On a busy machine the peer may not
// claim within 0.1 s, and the balancer then claims again. So the test tries more than once.
func TestADeadProxyHandsTheVIPToAFitPeer(t *testing.T) {
	rig.Tagged(t, rig.Smoke, rig.Rights)
	s, active := rig.NewPair(t)
	s.UntilLinked(active)
	for try := 1; ; try++ {
		s.Kill(s.Process(active, "proxy"))
		back := false
		s.Until("the peer has the VIP, or nobody was quick enough", func() (bool, string) {
			out := s.Logs[active].String()
			back = strings.Count(out, "from=backup to=active") > try // the first was the start
			return back || s.Net.Owner() == rig.Other(active), out
		})
		s.UntilServedBy("web1", "web2")
		s.UntilRestarted(active, "proxy", try)
		if !back {
			s.UntilOwnedBy(rig.Other(active))
			return
		}
		if try == 3 {
			t.Fatalf("%s has the VIP still; want the peer, which is fit", active)
		}
	}
}

func TestConnectionsThatADeadProxyDidNotHaveGoOn(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s, active := rig.NewPair(t)
	s.UntilLinked(active)
	open := func(path string) *rig.HTTPConn {
		c, err := s.Dial()
		if err == nil {
			t.Cleanup(func() { c.Close() })
			err = c.Request(path)
		}
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	retired, ofRetired := s.Process(active, "proxy"), open("/slow?ms=4000")
	if out, err := s.Tandem(active, "reload", "--proxy"); err != nil {
		t.Fatalf("reload --proxy: %q, %v", out, err)
	}
	all := s.Processes(active, "proxy")
	serving := all[slices.IndexFunc(all, func(pid int) bool { return pid != retired })]
	if err := syscall.Kill(serving, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	s.Until("no thread of the proxy accepts connections any more", func() (bool, string) {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", serving))
		for _, name := range threads {
			if stat, _ := os.ReadFile(name); !strings.Contains(string(stat), ") T ") {
				return false, string(stat)
			}
		}
		return len(threads) > 0, "it has no threads"
	})
	queued := open("/")
	s.Kill(serving)
	for name, c := range map[string]*rig.HTTPConn{"in the listening socket": queued, "of the retired proxy": ofRetired} {
		if _, err := c.Response(); err != nil {
			t.Errorf("the connection %s: %v", name, err)
		}
	}
}

func TestADeadProxyWithoutAPeerIsStartedAgain(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	s.Kill(s.Process("lb1", "proxy"))
	s.UntilRestarted("lb1", "proxy", 1)
	s.UntilServedBy("web1")
	s.UntilOwnedBy("lb1") // there was no peer that could take it
}

// briefOrphan makes a proxy end soon after its keeper has died.
const briefOrphan = `
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[proxy]
orphan_time = "4s"
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
`

func TestADeadKeeperIsReplacedByThePeer(t *testing.T) {
	rig.Tagged(t, rig.Smoke, rig.Rights)
	s := rig.NewSite(t)
	s.Conf = briefOrphan
	active := s.Pair()
	proxy := s.Process(active, "proxy")
	killed := time.Now()
	s.Kill(s.Process(active, "keeper"))
	s.UntilOwnedBy(rig.Other(active))
	if args := testsite.Args(proxy); len(args) < 2 || args[1] != "proxy" {
		t.Errorf("the proxy ended with its keeper; want it to serve on for orphan_time")
	}
	s.UntilServedBy("web1", "web2")
	if most := s.MostOwners(killed); most > 1 {
		t.Errorf("the VIP had %d owners at once: a dead keeper did not let go", most)
	}
	s.Until("the orphaned proxy has ended", func() (bool, string) { return len(testsite.Args(proxy)) == 0, "it runs" })
}

func TestADeadControlProcessWithoutAPeerMovesNothing(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	rig.NoFailures(t, s, func() {
		s.Kill(s.Process("lb1", "control"))
		s.UntilRestarted("lb1", "control", 1)
		s.UntilServedBy("web1")
	})
	s.UntilOwnedBy("lb1")
	s.StartApp("web2") // the proxy hears the new control process
	s.UntilServedBy("web1", "web2")
}

// Without a peer, only the balancer's supervisor can start it again.
func TestADeadKeeperWithoutAPeerServesAgainWhenItIsStarted(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	s.Kill(s.Process("lb1", "keeper"))
	s.Ended("lb1")
	s.Until("nobody owns the VIP", func() (bool, string) { return s.Net.Owner() == "", s.Net.Owner() })
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	s.UntilServedBy("web1")
}

// Both balancers lose their power and get it back. The apps run all the time.
func TestBothBalancersRestartAtOnce(t *testing.T) {
	s, _ := rig.NewPair(t)
	for _, lb := range rig.Balancers {
		s.Power(lb, false)
	}
	time.Sleep(time.Second) // the length of the outage, which the apps may or may not notice
	on := time.Now()
	for _, lb := range rig.Balancers {
		s.Power(lb, true)
		s.StartLB(lb)
	}
	s.UntilServedBy("web1", "web2")
	t.Logf("served again %v after the power was back", time.Since(on))
	s.UntilOwnedBy("")
	if most := s.MostOwners(on); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

func TestASecondBalancerOnAHostHarmsNothing(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	first := s.Procs["lb1"]
	tally := s.Load(func() {
		s.StartLB("lb1")
		if err := s.Ended("lb1"); err == nil {
			t.Error("a second tandem lb on the same host ended without an error")
		}
	})
	s.Procs["lb1"] = first
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	s.UntilOwnedBy("lb1")
	s.UntilServedBy("web1")
}

// A killed keeper leaves its host silent about the VIP, on purpose. 'tandem release' undoes that,
// but refuses while a balancer runs.
func TestReleaseClearsWhatAKilledBalancerLeft(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	if out, err := s.Tandem("lb1", "release", rig.VIP.String()); err == nil {
		t.Errorf("release while a balancer runs: %q, want a refusal", out)
	}
	s.UntilOwnedBy("lb1")
	s.Kill(s.Process("lb1", "keeper"))
	if err := s.Ended("lb1"); err == nil {
		t.Fatal("the killed keeper ended well")
	}
	s.Until("nobody owns the VIP", func() (bool, string) { return s.Net.Owner() == "", s.Net.Owner() })
	out, err := s.Tandem("lb1", "release", rig.VIP.String())
	if err != nil || out == "" {
		t.Fatalf("release: %q, %v", out, err)
	}
	addrs, err := s.Hosts["lb1"].Addrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range addrs {
		if a.Addr() == rig.VIP {
			t.Error("the VIP is on the interface after its release")
		}
	}
	if out, err := s.Tandem("lb1", "release", rig.VIP.String()); err != nil || !strings.Contains(out, "nothing was left") {
		t.Errorf("a second release: %q, %v; want that nothing was left", out, err)
	}
}

func untilProxyIs(s *rig.Site, lb string, pid int, doing string) {
	s.T.Helper()
	inside := s.PidInside(pid)
	s.Until(fmt.Sprintf("%s has its proxy %d %s", lb, inside, doing), func() (bool, string) {
		p := s.Proxies(lb)
		return slices.Contains(p[doing], inside), fmt.Sprint(p)
	})
}

// Without a peer that takes the VIP, no new client can connect until the keeper is started again.
// Existing connections stay, and are answered (E11).
func TestANewKeeperAdoptsTheProxyAndItsConnections(t *testing.T) {
	rig.Tagged(t, rig.Short, rig.Rights)
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1", "web2")
	s.UntilServedBy("web1", "web2")
	c := s.StartBackgroundClients()
	c.Keep(5, "/", 20*time.Millisecond)
	c.Keep(5, "/slow?ms=1500", 0)
	c.UnderWay()
	proxy := s.KillKeeper("lb1")
	s.Until("nobody owns the VIP", func() (bool, string) { return s.Net.Owner() == "", s.Net.Owner() })
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	s.UntilServedBy("web1", "web2")
	untilProxyIs(s, "lb1", proxy, "serving")
	c.End()
	if c.Moved != 0 {
		t.Errorf("%d connections were ended; want that they go on", c.Moved)
	}
	// The new keeper's messages reach the proxy: a new app is served, and the proxy stops properly.
	s.StartApp("web3")
	s.UntilServedBy("web1", "web2", "web3")
	untilProxyIs(s, "lb1", proxy, "serving")
}

func TestAProxyIsAdoptedAgainAndAgainAndThenReplaced(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	c := s.StartBackgroundClients()
	c.Keep(5, "/", 20*time.Millisecond)
	c.UnderWay()
	proxy := s.Process("lb1", "proxy")
	for range 3 {
		s.Kill(s.Process("lb1", "keeper"))
		s.Ended("lb1")
		s.Until("nobody owns the VIP", func() (bool, string) { return s.Net.Owner() == "", s.Net.Owner() })
		s.StartLB("lb1")
		s.UntilOwnedBy("lb1")
		untilProxyIs(s, "lb1", proxy, "serving")
		s.UntilServedBy("web1")
	}
	if out, err := s.Tandem("lb1", "reload", "--proxy"); err != nil {
		t.Fatalf("reload --proxy: %q, %v", out, err)
	}
	s.Until("the adopted proxy has ended", func() (bool, string) { return len(testsite.Args(proxy)) == 0, "it runs" })
	s.UntilServedBy("web1")
	c.End()
}

// The new keeper has a configuration that the old proxy cannot take over. It keeps the sockets and
// the connections, and replaces the process.
func TestAnAdoptedProxyOfAnotherConfigurationIsReplaced(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1", "web2")
	s.UntilServedBy("web1", "web2")
	c := s.StartBackgroundClients()
	c.Keep(5, "/", 20*time.Millisecond)
	c.Keep(5, "/slow?ms=1500", 0)
	c.UnderWay()
	proxy := s.KillKeeper("lb1")
	adopted := s.PidInside(proxy) // read while the process surely exists
	s.Extra = []string{"--check", "/healthz"}
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	s.Until("another proxy serves", func() (bool, string) {
		p := s.Proxies("lb1")
		return len(p["serving"]) == 1 && p["serving"][0] != adopted, fmt.Sprint(p)
	})
	s.Until("the adopted proxy has ended", func() (bool, string) { return len(testsite.Args(proxy)) == 0, "it runs" })
	s.UntilServedBy("web1", "web2")
	c.End()
}

// A new keeper does not wait for a frozen proxy, and the frozen proxy does not swallow connections.
func TestAFrozenProxyIsNotAdopted(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	proxy := s.KillKeeper("lb1")
	// Stop the proxy only now: the kernel ends a stopped process whose parent dies (SIGHUP).
	if err := syscall.Kill(proxy, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	s.UntilServedBy("web1")
	if len(testsite.Args(proxy)) != 0 {
		t.Error("the frozen proxy is still there")
	}
}

// With a peer, the VIP has moved there by then, and never has two owners. The address that the
// killed keeper left is removed if the proxy has no connection.
func TestAnAdoptedVIPIsReleasedWhenThePeerIsActive(t *testing.T) {
	s, active := rig.NewPair(t)
	killed := time.Now()
	proxy := s.KillKeeper(active)
	s.UntilOwnedBy(rig.Other(active))
	s.StartLB(active)
	s.Until("the adopted address was released", func() (bool, string) { return !s.Holds(active), "it is there" })
	untilProxyIs(s, active, proxy, "serving")
	s.Stays(rig.Other(active), time.Second)
	if most := s.MostOwners(killed); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
	// The restarted balancer can take over again.
	s.Power(rig.Other(active), false)
	s.UntilOwnedBy(active)
	s.UntilServedBy("web1", "web2")
}

// If the adopted proxy has a connection, it drains. It keeps the address, but does not answer for
// it. If the VIP comes back before the drain's deadline, the connection continues. The peer cannot
// tell the client of this test that the active has died. Other clients learn it
// (TestClientsOfALostBalancerDoNotHang).
func TestAnAdoptedProxyDrainsMuteWhileThePeerIsActive(t *testing.T) {
	s, active := rig.NewPair(t)
	if err := s.Hosts[rig.Other(active)].Drop(s.Hosts["web3"]); err != nil {
		t.Fatal(err)
	}
	k, err := s.DialFrom(s.Hosts["web3"])
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	if _, err := k.Get("/"); err != nil {
		t.Fatal(err)
	}
	s.UntilKnown(rig.Other(active), 1)
	killed := time.Now()
	proxy := s.KillKeeper(active)
	s.UntilOwnedBy(rig.Other(active))
	s.StartLB(active)
	untilProxyIs(s, active, proxy, "serving")
	s.Until("the proxy drains", func() (bool, string) {
		log := s.Logs[active].String()
		return strings.Contains(log, "connections_left=1"), "it does not say so"
	})
	s.Stays(rig.Other(active), time.Second)
	if !s.Holds(active) {
		t.Error("the address went, and with it the connection")
	}
	if most := s.MostOwners(killed); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
	s.Power(rig.Other(active), false)
	s.UntilOwnedBy(active)
	if _, err := k.Get("/"); err != nil || k.Last {
		t.Errorf("on the connection from before: %v, ended %v; want that it goes on", err, k.Last)
	}
	s.UntilServedBy("web1", "web2")
}

// A proxy that stands still is killed after twice proxy_timeout. This timeout is long enough for the
// test.
const patient = `
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[proxy]
timeout = "2s"
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
`

// freeze stops a keeper until it no longer owns the VIP, and then lets it go on.
func freeze(s *rig.Site, lb string) (thawed time.Time) {
	s.T.Helper()
	s.Signal(lb, syscall.SIGSTOP)
	s.Until(lb+" no longer owns the VIP", func() (bool, string) { return s.Net.Owner() != lb, "it does" })
	s.Signal(lb, syscall.SIGCONT)
	return time.Now()
}

func TestAFrozenKeeperWithoutAPeerOwnsItsVIPAgainOnThaw(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	s.UntilOwnedBy("lb1")
	freeze(s, "lb1")
	s.UntilOwnedBy("lb1")
	s.UntilServedBy("web1")
}

func TestAFrozenKeeperWithAPeerIsBackupOnThaw(t *testing.T) {
	s, active := rig.NewPair(t)
	frozen := time.Now()
	s.Signal(active, syscall.SIGSTOP)
	s.UntilOwnedBy(rig.Other(active))
	s.Signal(active, syscall.SIGCONT)
	s.Until(active+" knows that it is backup", func() (bool, string) {
		st, err := s.Status(active)
		if err != nil || len(st.Groups) == 0 {
			return false, "no status"
		}
		return st.Groups[0].State == "backup" && st.Groups[0].Active == rig.Other(active), st.Groups[0].State
	})
	s.UntilServedBy("web1", "web2")
	s.UntilOwnedBy(rig.Other(active))
	if most := s.MostOwners(frozen); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

func TestE14AFrozenNodeIsBackupOnThaw(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s, active := rig.NewPair(t)
	frozen := time.Now()
	s.SignalAll(active, syscall.SIGSTOP)
	s.UntilOwnedBy(rig.Other(active))
	s.UntilServedBy("web1", "web2")
	thawed := s.Load(func() {
		s.SignalAll(active, syscall.SIGCONT)
		s.UntilBackup(active)
		s.Stays(rig.Other(active), time.Second)
	})
	if thawed.Failed != 0 {
		t.Errorf("the thaw cost %d of %d GETs: %v; want none", thawed.Failed, thawed.Requests, thawed.Kinds)
	}
	if most := s.MostOwners(frozen); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

func TestE3AFrozenProxyHandsTheVIPToAFitPeer(t *testing.T) {
	s, active := rig.NewPair(t)
	frozen := time.Now()
	proxy := s.Process(active, "proxy")
	if err := syscall.Kill(proxy, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	s.UntilOwnedBy(rig.Other(active))
	s.UntilServedBy("web1", "web2")
	syscall.Kill(proxy, syscall.SIGCONT) // if it still exists
	s.Stays(rig.Other(active), time.Second)
	if most := s.MostOwners(frozen); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

// A proxy that stands still for a while, as on a busy machine, still has its connections. The VIP is
// handed over, and the peer forwards the packets of these connections.
func TestE3AProxyThatStoodStillLosesNoConnection(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = patient
	active := s.Pair()
	s.UntilLinked(active)
	proxy := s.Process(active, "proxy")
	r := s.Work(client.CrowdConfig{Target: netip.AddrPortFrom(rig.VIP, 80), Streams: 20, Uploads: 1}, func() {
		if err := syscall.Kill(proxy, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		s.UntilOwnedBy(rig.Other(active))
		if err := syscall.Kill(proxy, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		s.UntilServedBy("web1", "web2")
	})
	if r.Streams != 20 || r.Uploads != 1 || r.Stall < time.Second {
		t.Errorf("%+v: want the same 20 streams and 1 upload from beginning to end, which stood still for a while", r)
	}
	s.UntilBackup(active)
	s.UntilClean(active)
	s.UntilClean(rig.Other(active))
}

func TestE3AFrozenProxyWithoutAPeerIsReplaced(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	if err := syscall.Kill(s.Process("lb1", "proxy"), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	s.UntilRestarted("lb1", "proxy", 1)
	s.UntilServedBy("web1")
	s.UntilOwnedBy("lb1")
}

// Clients wait for an answer of a balancer that has lost its power. The next active tells them that
// their connections are gone, and they connect again.
func TestClientsOfALostBalancerDoNotHang(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	t.Parallel()
	for name, crash := range map[string]func(s *rig.Site, lb string){
		"its power": func(s *rig.Site, lb string) { s.Power(lb, false) },
	} {
		t.Run(name, func(t *testing.T) {
			s, active := rig.NewKeyedPair(t)
			w := s.Wait(20, time.Minute)
			s.UntilKnown(rig.Other(active), 20)
			crash(s, active)
			s.UntilOwnedBy(rig.Other(active))
			w.Reset()
			if _, err := s.KeepAlives(1)[0].Get("/"); err != nil {
				t.Errorf("a client that comes again: %v", err)
			}
			s.Until("it is counted", func() (bool, string) {
				st, err := s.Status(rig.Other(active))
				return err == nil && st.Groups[0].Tickle.Sent == 20, fmt.Sprintf("%+v, %v", st.Groups[0].Tickle, err)
			})
		})
	}
}

// After an orderly move no client is told that its connection is gone: the connections go on.
func TestAHandoverTicklesNobody(t *testing.T) {
	s, active := rig.NewPair(t)
	w := s.Wait(5, 10*time.Second)
	s.UntilKnown(rig.Other(active), 5)
	s.Signal(active, syscall.SIGTERM)
	s.UntilOwnedBy(rig.Other(active))
	w.Answered()
	if err := s.Ended(active); err != nil {
		t.Errorf("%s ended with %v", active, err)
	}
	st, err := s.Status(rig.Other(active))
	if err != nil || st.Groups[0].Tickle.Sent != 0 {
		t.Errorf("status: %+v, %v; want that nobody was told", st.Groups[0].Tickle, err)
	}
}

// A balancer has handed over, and loses its power while it drains. Its clients learn that, too.
func TestClientsOfALostDrainDoNotHang(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s, active := rig.NewKeyedPair(t)
	w := s.Wait(20, time.Minute)
	s.UntilKnown(rig.Other(active), 20)
	if out, err := s.Tandem(active, "handover"); err != nil {
		t.Fatalf("handover: %q, %v", out, err)
	}
	s.UntilOwnedBy(rig.Other(active))
	s.Power(active, false)
	w.Reset()
}

func TestClientsThatOutlastADrainDoNotHang(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.Briefly(rig.PairConf(""))
	active := s.Pair()
	for range 2 { // there and back
		s.UntilLinked(active)
		w := s.Wait(20, time.Minute)
		s.UntilKnown(rig.Other(active), 20)
		s.Run(active, "handover")
		w.Reset()
		active = s.UntilOwnedBy(rig.Other(active))
	}
}
