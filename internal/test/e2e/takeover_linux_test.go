package e2e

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
)

func newPair(t *testing.T) (s *site, active string) {
	s = newSite(t)
	return s, s.pair()
}

func TestADeadControlProcessMovesNothing(t *testing.T) {
	s, active := newPair(t)
	tally := s.load(func() {
		s.kill(s.process(active, "control"))
		s.untilRestarted(active, "control", 1)
		s.untilServedBy("web1", "web2")
	})
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	if holder := s.untilOwnedBy(""); holder != active {
		t.Errorf("the VIP moved from %s to %s", active, holder)
	}
	// The new control process knows the cluster, and its messages reach the proxy.
	s.startApp("web3")
	s.untilServedBy("web1", "web2", "web3")
}

// A balancer whose proxy has died asks its peer to take over. On a busy machine the peer may not
// claim within 0.1 s, and the balancer then claims again. So the test tries more than once.
func TestADeadProxyHandsTheVIPToAFitPeer(t *testing.T) {
	tagged(t, smoke, rights)
	s, active := newPair(t)
	s.untilLinked(active)
	for try := 1; ; try++ {
		s.kill(s.process(active, "proxy"))
		back := false
		s.until("the peer has the VIP, or nobody was quick enough", func() (bool, string) {
			out := s.logs[active].String()
			back = strings.Count(out, "from=backup to=active") > try // the first was the start
			return back || s.net.Owner() == other(active), out
		})
		s.untilServedBy("web1", "web2")
		s.untilRestarted(active, "proxy", try)
		if !back {
			s.untilOwnedBy(other(active))
			return
		}
		if try == 3 {
			t.Fatalf("%s has the VIP still; want the peer, which is fit", active)
		}
	}
}

func TestConnectionsThatADeadProxyDidNotHaveGoOn(t *testing.T) {
	tagged(t, rights)
	s, active := newPair(t)
	s.untilLinked(active)
	open := func(path string) *conn {
		c, err := s.dial()
		if err == nil {
			t.Cleanup(func() { c.Close() })
			err = c.request(path)
		}
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	retired, ofRetired := s.process(active, "proxy"), open("/slow?ms=4000")
	if out, err := s.tandem(active, "reload", "--proxy"); err != nil {
		t.Fatalf("reload --proxy: %q, %v", out, err)
	}
	all := s.processes(active, "proxy")
	serving := all[slices.IndexFunc(all, func(pid int) bool { return pid != retired })]
	if err := syscall.Kill(serving, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	s.until("no thread of the proxy accepts connections any more", func() (bool, string) {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", serving))
		for _, name := range threads {
			if stat, _ := os.ReadFile(name); !strings.Contains(string(stat), ") T ") {
				return false, string(stat)
			}
		}
		return len(threads) > 0, "it has no threads"
	})
	queued := open("/")
	s.kill(serving)
	for name, c := range map[string]*conn{"in the listening socket": queued, "of the retired proxy": ofRetired} {
		if _, err := c.response(); err != nil {
			t.Errorf("the connection %s: %v", name, err)
		}
	}
}

func TestADeadProxyWithoutAPeerIsStartedAgain(t *testing.T) {
	tagged(t, rights)
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	s.kill(s.process("lb1", "proxy"))
	s.untilRestarted("lb1", "proxy", 1)
	s.untilServedBy("web1")
	s.untilOwnedBy("lb1") // there was no peer that could take it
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
	tagged(t, smoke, rights)
	s := newSite(t)
	s.conf = briefOrphan
	active := s.pair()
	proxy := s.process(active, "proxy")
	killed := time.Now()
	s.kill(s.process(active, "keeper"))
	s.untilOwnedBy(other(active))
	if args := testsite.Args(proxy); len(args) < 2 || args[1] != "proxy" {
		t.Errorf("the proxy ended with its keeper; want it to serve on for orphan_time")
	}
	s.untilServedBy("web1", "web2")
	if most := s.mostOwners(killed); most > 1 {
		t.Errorf("the VIP had %d owners at once: a dead keeper did not let go", most)
	}
	s.until("the orphaned proxy has ended", func() (bool, string) { return len(testsite.Args(proxy)) == 0, "it runs" })
}

func TestADeadControlProcessWithoutAPeerMovesNothing(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	noFailures(t, s, func() {
		s.kill(s.process("lb1", "control"))
		s.untilRestarted("lb1", "control", 1)
		s.untilServedBy("web1")
	})
	s.untilOwnedBy("lb1")
	s.startApp("web2") // the proxy hears the new control process
	s.untilServedBy("web1", "web2")
}

// Without a peer, only the balancer's supervisor can start it again.
func TestADeadKeeperWithoutAPeerServesAgainWhenItIsStarted(t *testing.T) {
	tagged(t, rights)
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	s.kill(s.process("lb1", "keeper"))
	s.ended("lb1")
	s.until("nobody owns the VIP", func() (bool, string) { return s.net.Owner() == "", s.net.Owner() })
	s.startLB("lb1")
	s.untilOwnedBy("lb1")
	s.untilServedBy("web1")
}

// Both balancers lose their power and get it back. The apps run all the time.
func TestBothBalancersRestartAtOnce(t *testing.T) {
	s, _ := newPair(t)
	for _, lb := range balancers {
		s.power(lb, false)
	}
	time.Sleep(time.Second) // the length of the outage, which the apps may or may not notice
	on := time.Now()
	for _, lb := range balancers {
		s.power(lb, true)
		s.startLB(lb)
	}
	s.untilServedBy("web1", "web2")
	t.Logf("served again %v after the power was back", time.Since(on))
	s.untilOwnedBy("")
	if most := s.mostOwners(on); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

func TestASecondBalancerOnAHostHarmsNothing(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	first := s.procs["lb1"]
	tally := s.load(func() {
		s.startLB("lb1")
		if err := s.ended("lb1"); err == nil {
			t.Error("a second tandem lb on the same host ended without an error")
		}
	})
	s.procs["lb1"] = first
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	s.untilOwnedBy("lb1")
	s.untilServedBy("web1")
}

// A killed keeper leaves its host silent about the VIP, on purpose. 'tandem release' undoes that,
// but refuses while a balancer runs.
func TestReleaseClearsWhatAKilledBalancerLeft(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	if out, err := s.tandem("lb1", "release", vip.String()); err == nil {
		t.Errorf("release while a balancer runs: %q, want a refusal", out)
	}
	s.untilOwnedBy("lb1")
	s.kill(s.process("lb1", "keeper"))
	if err := s.ended("lb1"); err == nil {
		t.Fatal("the killed keeper ended well")
	}
	s.until("nobody owns the VIP", func() (bool, string) { return s.net.Owner() == "", s.net.Owner() })
	out, err := s.tandem("lb1", "release", vip.String())
	if err != nil || out == "" {
		t.Fatalf("release: %q, %v", out, err)
	}
	addrs, err := s.hosts["lb1"].Addrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range addrs {
		if a.Addr() == vip {
			t.Error("the VIP is on the interface after its release")
		}
	}
	if out, err := s.tandem("lb1", "release", vip.String()); err != nil || !strings.Contains(out, "nothing was left") {
		t.Errorf("a second release: %q, %v; want that nothing was left", out, err)
	}
}

func untilProxyIs(s *site, lb string, pid int, doing string) {
	s.t.Helper()
	inside := s.pidInside(pid)
	s.until(fmt.Sprintf("%s has its proxy %d %s", lb, inside, doing), func() (bool, string) {
		p := s.proxies(lb)
		return slices.Contains(p[doing], inside), fmt.Sprint(p)
	})
}

// Without a peer that takes the VIP, no new client can connect until the keeper is started again.
// Existing connections stay, and are answered (E11).
func TestANewKeeperAdoptsTheProxyAndItsConnections(t *testing.T) {
	tagged(t, rights)
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1", "web2")
	s.untilServedBy("web1", "web2")
	c := s.startBackgroundClients()
	c.keep(5, "/", 20*time.Millisecond)
	c.keep(5, "/slow?ms=1500", 0)
	c.underWay()
	proxy := s.killKeeper("lb1")
	s.until("nobody owns the VIP", func() (bool, string) { return s.net.Owner() == "", s.net.Owner() })
	s.startLB("lb1")
	s.untilOwnedBy("lb1")
	s.untilServedBy("web1", "web2")
	untilProxyIs(s, "lb1", proxy, "serving")
	c.end()
	if c.moved != 0 {
		t.Errorf("%d connections were ended; want that they go on", c.moved)
	}
	// The new keeper's messages reach the proxy: a new app is served, and the proxy stops properly.
	s.startApp("web3")
	s.untilServedBy("web1", "web2", "web3")
	untilProxyIs(s, "lb1", proxy, "serving")
}

func TestAProxyIsAdoptedAgainAndAgainAndThenReplaced(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	c := s.startBackgroundClients()
	c.keep(5, "/", 20*time.Millisecond)
	c.underWay()
	proxy := s.process("lb1", "proxy")
	for range 3 {
		s.kill(s.process("lb1", "keeper"))
		s.ended("lb1")
		s.until("nobody owns the VIP", func() (bool, string) { return s.net.Owner() == "", s.net.Owner() })
		s.startLB("lb1")
		s.untilOwnedBy("lb1")
		untilProxyIs(s, "lb1", proxy, "serving")
		s.untilServedBy("web1")
	}
	if out, err := s.tandem("lb1", "reload", "--proxy"); err != nil {
		t.Fatalf("reload --proxy: %q, %v", out, err)
	}
	s.until("the adopted proxy has ended", func() (bool, string) { return len(testsite.Args(proxy)) == 0, "it runs" })
	s.untilServedBy("web1")
	c.end()
}

// The new keeper has a configuration that the old proxy cannot take over. It keeps the sockets and
// the connections, and replaces the process.
func TestAnAdoptedProxyOfAnotherConfigurationIsReplaced(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1", "web2")
	s.untilServedBy("web1", "web2")
	c := s.startBackgroundClients()
	c.keep(5, "/", 20*time.Millisecond)
	c.keep(5, "/slow?ms=1500", 0)
	c.underWay()
	proxy := s.killKeeper("lb1")
	adopted := s.pidInside(proxy) // read while the process surely exists
	s.extra = []string{"--check", "/healthz"}
	s.startLB("lb1")
	s.untilOwnedBy("lb1")
	s.until("another proxy serves", func() (bool, string) {
		p := s.proxies("lb1")
		return len(p["serving"]) == 1 && p["serving"][0] != adopted, fmt.Sprint(p)
	})
	s.until("the adopted proxy has ended", func() (bool, string) { return len(testsite.Args(proxy)) == 0, "it runs" })
	s.untilServedBy("web1", "web2")
	c.end()
}

// A new keeper does not wait for a frozen proxy, and the frozen proxy does not swallow connections.
func TestAFrozenProxyIsNotAdopted(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	proxy := s.killKeeper("lb1")
	// Stop the proxy only now: the kernel ends a stopped process whose parent dies (SIGHUP).
	if err := syscall.Kill(proxy, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	s.startLB("lb1")
	s.untilOwnedBy("lb1")
	s.untilServedBy("web1")
	if len(testsite.Args(proxy)) != 0 {
		t.Error("the frozen proxy is still there")
	}
}

// With a peer, the VIP has moved there by then, and never has two owners. The address that the
// killed keeper left is removed if the proxy has no connection.
func TestAnAdoptedVIPIsReleasedWhenThePeerIsActive(t *testing.T) {
	s, active := newPair(t)
	killed := time.Now()
	proxy := s.killKeeper(active)
	s.untilOwnedBy(other(active))
	s.startLB(active)
	s.until("the adopted address was released", func() (bool, string) { return !s.holds(active), "it is there" })
	untilProxyIs(s, active, proxy, "serving")
	s.stays(other(active), time.Second)
	if most := s.mostOwners(killed); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
	// The restarted balancer can take over again.
	s.power(other(active), false)
	s.untilOwnedBy(active)
	s.untilServedBy("web1", "web2")
}

// If the adopted proxy has a connection, it drains. It keeps the address, but does not answer for
// it. If the VIP comes back before the drain's deadline, the connection continues. The peer cannot
// tell the client of this test that the active has died. Other clients learn it
// (TestClientsOfALostBalancerDoNotHang).
func TestAnAdoptedProxyDrainsMuteWhileThePeerIsActive(t *testing.T) {
	s, active := newPair(t)
	if err := s.hosts[other(active)].Drop(s.hosts["web3"]); err != nil {
		t.Fatal(err)
	}
	k, err := s.dialFrom(s.hosts["web3"])
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	if _, err := k.get("/"); err != nil {
		t.Fatal(err)
	}
	s.untilKnown(other(active), 1)
	killed := time.Now()
	proxy := s.killKeeper(active)
	s.untilOwnedBy(other(active))
	s.startLB(active)
	untilProxyIs(s, active, proxy, "serving")
	s.until("the proxy drains", func() (bool, string) {
		log := s.logs[active].String()
		return strings.Contains(log, "connections_left=1"), "it does not say so"
	})
	s.stays(other(active), time.Second)
	if !s.holds(active) {
		t.Error("the address went, and with it the connection")
	}
	if most := s.mostOwners(killed); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
	s.power(other(active), false)
	s.untilOwnedBy(active)
	if _, err := k.get("/"); err != nil || k.last {
		t.Errorf("on the connection from before: %v, ended %v; want that it goes on", err, k.last)
	}
	s.untilServedBy("web1", "web2")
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
func freeze(s *site, lb string) (thawed time.Time) {
	s.t.Helper()
	s.signal(lb, syscall.SIGSTOP)
	s.until(lb+" no longer owns the VIP", func() (bool, string) { return s.net.Owner() != lb, "it does" })
	s.signal(lb, syscall.SIGCONT)
	return time.Now()
}

func TestAFrozenKeeperWithoutAPeerOwnsItsVIPAgainOnThaw(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	s.untilOwnedBy("lb1")
	freeze(s, "lb1")
	s.untilOwnedBy("lb1")
	s.untilServedBy("web1")
}

func TestAFrozenKeeperWithAPeerIsBackupOnThaw(t *testing.T) {
	s, active := newPair(t)
	frozen := time.Now()
	s.signal(active, syscall.SIGSTOP)
	s.untilOwnedBy(other(active))
	s.signal(active, syscall.SIGCONT)
	s.until(active+" knows that it is backup", func() (bool, string) {
		st, err := s.status(active)
		if err != nil || len(st.Groups) == 0 {
			return false, "no status"
		}
		return st.Groups[0].State == "backup" && st.Groups[0].Active == other(active), st.Groups[0].State
	})
	s.untilServedBy("web1", "web2")
	s.untilOwnedBy(other(active))
	if most := s.mostOwners(frozen); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

func TestE14AFrozenNodeIsBackupOnThaw(t *testing.T) {
	tagged(t, rights)
	s, active := newPair(t)
	frozen := time.Now()
	s.signalAll(active, syscall.SIGSTOP)
	s.untilOwnedBy(other(active))
	s.untilServedBy("web1", "web2")
	thawed := s.load(func() {
		s.signalAll(active, syscall.SIGCONT)
		s.untilBackup(active)
		s.stays(other(active), time.Second)
	})
	if thawed.Failed != 0 {
		t.Errorf("the thaw cost %d of %d GETs: %v; want none", thawed.Failed, thawed.Requests, thawed.Kinds)
	}
	if most := s.mostOwners(frozen); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

func TestE3AFrozenProxyHandsTheVIPToAFitPeer(t *testing.T) {
	s, active := newPair(t)
	frozen := time.Now()
	proxy := s.process(active, "proxy")
	if err := syscall.Kill(proxy, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	s.untilOwnedBy(other(active))
	s.untilServedBy("web1", "web2")
	syscall.Kill(proxy, syscall.SIGCONT) // if it still exists
	s.stays(other(active), time.Second)
	if most := s.mostOwners(frozen); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

// A proxy that stands still for a while, as on a busy machine, still has its connections. The VIP is
// handed over, and the peer forwards the packets of these connections.
func TestE3AProxyThatStoodStillLosesNoConnection(t *testing.T) {
	s := newSite(t)
	s.conf = patient
	active := s.pair()
	s.untilLinked(active)
	proxy := s.process(active, "proxy")
	r := s.work(client.CrowdConfig{Target: netip.AddrPortFrom(vip, 80), Streams: 20, Uploads: 1}, func() {
		if err := syscall.Kill(proxy, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		s.untilOwnedBy(other(active))
		if err := syscall.Kill(proxy, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		s.untilServedBy("web1", "web2")
	})
	if r.Streams != 20 || r.Uploads != 1 || r.Stall < time.Second {
		t.Errorf("%+v: want the same 20 streams and 1 upload from beginning to end, which stood still for a while", r)
	}
	s.untilBackup(active)
	s.untilClean(active)
	s.untilClean(other(active))
}

func TestE3AFrozenProxyWithoutAPeerIsReplaced(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	if err := syscall.Kill(s.process("lb1", "proxy"), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	s.untilRestarted("lb1", "proxy", 1)
	s.untilServedBy("web1")
	s.untilOwnedBy("lb1")
}

// Clients wait for an answer of a balancer that has lost its power. The next active tells them that
// their connections are gone, and they connect again.
func TestClientsOfALostBalancerDoNotHang(t *testing.T) {
	tagged(t, rights)
	t.Parallel()
	for name, crash := range map[string]func(s *site, lb string){
		"its power": func(s *site, lb string) { s.power(lb, false) },
	} {
		t.Run(name, func(t *testing.T) {
			s, active := newKeyedPair(t)
			w := s.wait(20, time.Minute)
			s.untilKnown(other(active), 20)
			crash(s, active)
			s.untilOwnedBy(other(active))
			w.reset()
			if _, err := s.keepAlives(1)[0].get("/"); err != nil {
				t.Errorf("a client that comes again: %v", err)
			}
			s.until("it is counted", func() (bool, string) {
				st, err := s.status(other(active))
				return err == nil && st.Groups[0].Tickle.Sent == 20, fmt.Sprintf("%+v, %v", st.Groups[0].Tickle, err)
			})
		})
	}
}

// After an orderly move no client is told that its connection is gone: the connections go on.
func TestAHandoverTicklesNobody(t *testing.T) {
	s, active := newPair(t)
	w := s.wait(5, 10*time.Second)
	s.untilKnown(other(active), 5)
	s.signal(active, syscall.SIGTERM)
	s.untilOwnedBy(other(active))
	w.answered()
	if err := s.ended(active); err != nil {
		t.Errorf("%s ended with %v", active, err)
	}
	st, err := s.status(other(active))
	if err != nil || st.Groups[0].Tickle.Sent != 0 {
		t.Errorf("status: %+v, %v; want that nobody was told", st.Groups[0].Tickle, err)
	}
}

// A balancer has handed over, and loses its power while it drains. Its clients learn that, too.
func TestClientsOfALostDrainDoNotHang(t *testing.T) {
	tagged(t, rights)
	s, active := newKeyedPair(t)
	w := s.wait(20, time.Minute)
	s.untilKnown(other(active), 20)
	if out, err := s.tandem(active, "handover"); err != nil {
		t.Fatalf("handover: %q, %v", out, err)
	}
	s.untilOwnedBy(other(active))
	s.power(active, false)
	w.reset()
}

func TestClientsThatOutlastADrainDoNotHang(t *testing.T) {
	s := newSite(t)
	s.conf = briefly(pairConf(""))
	active := s.pair()
	for range 2 { // there and back
		s.untilLinked(active)
		w := s.wait(20, time.Minute)
		s.untilKnown(other(active), 20)
		s.run(active, "handover")
		w.reset()
		active = s.untilOwnedBy(other(active))
	}
}
