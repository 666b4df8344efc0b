package e2e

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/fault"
)

// A planned move breaks no connection, whichever node gets the order, and also when the VIP moves
// back while the other node still drains.
func TestTheVIPIsHandedOverUnderLoadAndNothingIsLost(t *testing.T) {
	tagged(t, smoke, rights)
	s, active := newPair(t)
	c := s.startBackgroundClients()
	c.keep(10, "/", 20*time.Millisecond)
	c.keep(20, "/slow?ms=1500", 0)
	tally := s.load(func() {
		for i := range times(5, 9) { // there and back again
			at := active
			if i%2 == 1 {
				at = other(active)
			}
			moveBy(s, active, at)
			active = other(active)
			s.untilOwnedBy(active)
			if i%3 == 2 {
				s.untilDrained(other(active))
			}
		}
	})
	c.end()
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	if c.moved < 10 {
		t.Errorf("%d kept connections were ended behind an answer, want each of 30 at least once: nothing was drained", c.moved)
	}
}

// A balancer that is told to end hands over, drains, and only then ends.
func TestABalancerThatEndsInOrderLosesNothing(t *testing.T) {
	s, active := newPair(t)
	c := s.startBackgroundClients()
	c.keep(10, "/", 20*time.Millisecond)
	c.keep(20, "/slow?ms=1500", 0)
	tally := s.load(func() {
		s.signal(active, syscall.SIGTERM)
		if err := s.ended(active); err != nil {
			t.Errorf("it ended with %v", err)
		}
		s.untilOwnedBy(other(active))
	})
	c.end()
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	if c.moved < 30 {
		t.Errorf("%d kept connections were ended behind an answer, want each of 30", c.moved)
	}
}

// A second SIGTERM ends a balancer at once, without the rest of the drain. Remaining connections are
// cut.
func TestASecondSIGTERMEndsABalancerAtOnce(t *testing.T) {
	s := newSite(t)
	s.conf = strings.Replace(pairConf(""), "[proxy]\n", "[proxy]\ndrain_time = \"1h\"\n", 1)
	s.conf = strings.Replace(s.conf, "[[frontend]]\n", "[[frontend]]\nidle_timeout = \"1h\"\n", 1)
	active := s.pair()
	s.untilLinked(active)
	conns := s.keepAlives(5) // idle, so that a drain would last for an hour
	s.signal(active, syscall.SIGTERM)
	s.untilOwnedBy(other(active))
	s.untilState(active, "draining")
	time.Sleep(150 * time.Millisecond) // two signals within 100 ms count as one
	s.signal(active, syscall.SIGTERM)
	if err := s.ended(active); err != nil {
		t.Errorf("it ended with %v", err)
	}
	if _, err := conns[0].get("/"); err == nil {
		t.Error("a connection of a balancer that has ended goes on")
	}
	s.untilServedBy("web1", "web2")
	s.untilClean(other(active))
	addrs, err := s.hosts[active].Addrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range addrs {
		if a.Addr() == vip {
			t.Errorf("the VIP is left behind on %s", active)
		}
	}
	if tables := s.runNft(active, "list", "tables"); strings.Contains(tables, "tandem") {
		t.Errorf("%s has tables left: %s", active, tables)
	}
}

func TestAHandoverThatCannotBeIsRefusedWithTheReason(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	out, err := s.tandem("lb1", "handover")
	if err == nil || !strings.Contains(err.Error(), "no other node is there") || !strings.Contains(err.Error(), "tandem status") {
		t.Errorf("a lone node was asked to hand over: %q, %v", out, err)
	}
	s.untilOwnedBy("lb1")
}

// moveBy does the same, but gives the order at one of the two nodes.
func moveBy(s *site, from, at string) {
	s.t.Helper()
	s.until("the VIP is handed over", func() (bool, string) {
		out, err := s.tandem(at, "handover")
		if err == nil && !strings.Contains(out, other(from)+" is active, no connection was lost") {
			s.t.Fatalf("handover from %s, asked of %s: %q", from, at, out)
		}
		return err == nil, fmt.Sprint(err)
	})
}

// Streams and a bulk upload that began before the first move survive all moves, and so do
// connections that are opened meanwhile.
func TestStreamsAndAnUploadLiveThroughHandoversThereAndBack(t *testing.T) {
	s, active := newPair(t)
	tally := s.load(func() {
		r := s.crowd(vip, 0, func() {
			for i := range times(3, 6) {
				active = s.move(active)
				s.untilOwnedBy(active)
				time.Sleep([]time.Duration{0, 200 * time.Millisecond, 2 * time.Second}[i%3]) // the last is long enough to drain
			}
		})
		if r.Streams != 20 || r.Uploads != 1 {
			t.Errorf("%d streams and %d uploads, want the same 20 and 1 from beginning to end", r.Streams, r.Uploads)
		}
		if r.Reconnects < 10 {
			t.Errorf("%d connections were ended behind an answer: nothing was drained", r.Reconnects)
		}
	})
	s.noneFailed(tally)
}

// A pair is upgraded: one node after the other is stopped properly and started again.
func TestAPairIsRestartedNodeByNodeAndNothingIsLost(t *testing.T) {
	s, active := newPair(t)
	tally := s.load(func() {
		s.crowd(vip, time.Second, func() {
			for _, lb := range []string{other(active), active} {
				s.signal(lb, syscall.SIGTERM)
				if err := s.ended(lb); err != nil {
					t.Errorf("%s ended with %v", lb, err)
				}
				s.untilOwnedBy(other(lb))
				s.startLB(lb)
				s.untilFit(lb)
			}
		})
	})
	s.noneFailed(tally)
}

// IPv6 has rules of its own in the forward table.
func TestAnIPv6VIPIsHandedOverAndNothingIsLost(t *testing.T) {
	tagged(t, rights)
	s := newSite(t)
	s.extra = []string{"--vip", vip6.String()}
	active := s.pair()
	s.until6(active)
	s.crowd(vip6, 0, func() {
		for range times(2, 4) {
			active = s.move(active)
			s.untilOwnedBy(active)
			s.until6(active)
		}
	})
}

// briefDrain shortens the drain. After a takeover without forwarding, connections that were cut off
// end only at the drain's deadline, since their FIN does not reach the node that has them.
const briefDrain = `
[[vip]]
address = "192.168.42.42"
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
[proxy]
drain_time = "3s"
`

// A failure strikes a balancer while it hands over.
type failure struct {
	name   string
	strike fault.Fault
}

var failures = []failure{
	{"keeper of the old", fault.KeeperKill},
	{"keeper of the new", fault.KeeperKill.On(fault.Peers)},
	{"proxy of the old", fault.ProxyKill},
	{"proxy of the new", fault.ProxyKill.On(fault.Peers)},
	{"path between them", fault.PeersLost},
	{"all of the old stands still", fault.TandemFreeze},
}

// Something fails at any moment of a handover. There are never two owners, there is one again,
// and nothing is left behind.
func TestAHandoverIsInterruptedAtAnyMoment(t *testing.T) {
	t.Parallel()
	seed := uint64(time.Now().UnixNano())
	for i, f := range failures {
		t.Run(f.name, func(t *testing.T) {
			t.Logf("seed %d", seed)
			random := rand.New(rand.NewPCG(seed, uint64(i)))
			s := newSite(t)
			s.conf = briefDrain
			if f.name == "path between them" {
				s.conf = strings.Replace(s.conf, "[cluster]\n", "[cluster]\n"+relayedAdverts+"\n", 1)
			}
			active := s.pair()
			for range times(2, 8) {
				active = interrupted(s, f, active, time.Duration(random.Int64N(int64(120*time.Millisecond))))
			}
		})
	}
}

// interrupted orders a handover, lets f strike after moment, and undoes f. It returns the active
// balancer when all is well again.
func interrupted(s *site, f failure, a string, moment time.Duration) (active string) {
	s.t.Helper()
	conns := s.keepAlives(5)
	defer func() {
		for _, k := range conns {
			k.Close()
		}
	}()
	began := time.Now()
	said := make(chan string, 1)
	go func() {
		out, err := s.tandem(a, "handover")
		said <- fmt.Sprint(strings.TrimSpace(out), " ", err)
	}()
	time.Sleep(moment) // it may be any moment
	undo := s.injected(f.strike(s.faultTarget(a)))
	time.Sleep(700 * time.Millisecond) // longer than any step of a handover waits
	undo()
	s.t.Logf("%v after the order to %s; the operator was told: %s", moment, a, <-said)
	s.untilServedBy("web1", "web2")
	for _, k := range conns {
		k.Close() // so that a drain need not wait for its deadline
	}
	active = untilSettled(s)
	if most := s.mostOwners(began); most > 1 {
		s.t.Errorf("%v after the order: the VIP had %d owners at once", moment, most)
	}
	for _, lb := range balancers {
		s.untilClean(lb)
	}
	return active
}

// untilSettled waits until one node is active and the other a fit backup.
func untilSettled(s *site) (active string) {
	s.t.Helper()
	s.until("one node is active, the other its fit backup", func() (bool, string) {
		one, two := s.states("lb1"), s.states("lb2")
		active = map[string]string{"active backup": "lb1", "backup active": "lb2"}[one+" "+two]
		return active != "" && s.net.Owner() == active, one + " " + two
	})
	s.untilPeerFit(other(active))
	return active
}

func TestASelfTestSaysThatAHandoverIsLossless(t *testing.T) {
	s, _ := newKeyedPair(t)
	for _, lb := range balancers {
		if lossless, why := s.untilTested(lb); !lossless {
			t.Errorf("%s finds that a handover would lose connections: %s", lb, why)
		}
	}
}

// guarded has the rules of a hypervisor or switch that lets a port send only with its own addresses.
const guarded = `
table netdev guard {
	chain out {
		type filter hook egress device "eth0" priority 0;
		ip protocol tcp ip saddr != { %s, 192.168.42.42 } drop
	}
}`

// If the network filters source addresses, nothing can be forwarded. The handover says so, and
// breaks connections at once instead of leaving them hanging.
func TestAHandoverBehindASourceAddressFilterReleasesFirst(t *testing.T) {
	s := newSite(t)
	for _, lb := range balancers {
		s.nft(lb, fmt.Sprintf(guarded, strings.TrimSuffix(fmt.Sprintf(subnet, numbers[lb]), "/24")))
	}
	active := s.pair()
	for _, lb := range balancers {
		if lossless, why := s.untilTested(lb); lossless || !strings.Contains(why, "filter source addresses") {
			t.Errorf("%s takes a handover for lossless: %v, %q", lb, lossless, why)
		}
	}
	out, err := s.tandem(active, "handover")
	if err != nil || !strings.Contains(out, other(active)+" is active; connections were not kept") {
		t.Errorf("handover: %q, %v; want that it says what was lost", out, err)
	}
	s.untilOwnedBy(other(active))
	s.untilServedBy("web1", "web2")
	s.untilState(active, "backup")
	if out, err := s.tandem(active, "status"); err != nil || !strings.Contains(out, "not lossless") || !strings.Contains(out, "filter source addresses") {
		t.Errorf("status does not say why: %v\n%s", err, out)
	}
}

// A balancer in maintenance has handed its VIP over, and is no candidate until the maintenance ends,
// not even when the other balancer is gone.
func TestABalancerInMaintenanceIsNoCandidate(t *testing.T) {
	s, active := newPair(t)
	s.untilLinked(active)
	tally := s.load(func() {
		s.streams(vip, func() {
			out, err := s.tandem(active, "maint", "on")
			if err != nil || !strings.Contains(out, "no connection was lost") || !strings.Contains(out, active+" is in maintenance") {
				t.Errorf("maint on: %q, %v", out, err)
			}
			s.untilOwnedBy(other(active))
		})
		s.until("status says since when, and fitness 0", func() (bool, string) {
			st, err := s.status(active)
			return err == nil && !st.Maint.IsZero() && st.Groups[0].Fitness == 0, fmt.Sprintf("%+v, %v", st, err)
		})
		if out, err := s.tandem(other(active), "handover"); err == nil || !strings.Contains(err.Error(), "cannot take over") && !strings.Contains(err.Error(), "could serve") {
			t.Errorf("a handover to a node in maintenance: %q, %v", out, err)
		}
		if out, err := s.tandem(other(active), "maint", "on"); err == nil || !strings.Contains(err.Error(), "not in maintenance") {
			t.Errorf("maintenance of the last one: %q, %v; want that nothing has changed", out, err)
		}
		s.stays(other(active), 500*time.Millisecond)
	})
	s.noneFailed(tally)
	s.kill(s.process(other(active), "keeper"))
	s.until("nobody owns the VIP", func() (bool, string) { return s.net.Owner() == "", s.net.Owner() })
	vacant := time.Now()
	s.until(active+" has had a second to take the VIP", func() (bool, string) {
		if s.net.Owner() == active { // the last answer of the dead balancer may be heard only now
			t.Fatalf("%s owns the VIP, in maintenance", active)
		}
		return s.keepersReportedAfter(vacant.Add(time.Second))
	})
	if out, err := s.tandem(active, "maint", "off"); err != nil || !strings.Contains(out, "in service again") {
		t.Errorf("maint off: %q, %v", out, err)
	}
	s.untilOwnedBy(active)
	s.untilServedBy("web1", "web2")
}

// The balancers could not reach each other for a while. As soon as the status says that a handover is lossless again, it
// is.
func TestAHandoverAfterANetworkFailureLosesNothing(t *testing.T) {
	s, active := newRelayedPair(t)
	s.untilLinked(active)
	s.streams(vip, func() {
		s.must(s.hosts[active].CutLink(s.hosts[other(active)]))
		time.Sleep(14 * time.Second) // TCP would try again only 10 seconds later
		s.must(s.hosts[active].HealLink(s.hosts[other(active)]))
		s.untilLinked(active)
		s.untilPrints(active, "the status promises it", other(active)+" can take over without loss", "status", "--cluster")
		s.move(active)
	})
}

// spread has two VIPs, each in its own group, without a preferred node.
const spread = `
[[vip]]
address = "192.168.42.42"
group = "a"
[[vip]]
address = "192.168.42.43"
group = "b"
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
[proxy]
drain_time = "4s"
`

var vipB = netip.MustParseAddr("192.168.42.43")

// newTwoGroupSite returns a site whose lb1 is active for two groups, and can hand them over to lb2.
func newTwoGroupSite(t *testing.T) *site {
	t.Helper()
	s := newSite(t)
	s.configured("lb1", spread)
	s.startApp("web1", "web2")
	s.untilServedBy("web1", "web2")
	s.configured("lb2", spread)
	s.untilStates("active active", "backup backup")
	s.untilPeerFit("lb2")
	s.untilLinked("lb1")
	return s
}

// Two groups move one by one between two nodes under load. The same proxy serves both groups, so
// the drain of one lasts until its deadline. By then its clients must have left.
func TestGroupsSpreadOverTwoNodesAreMovedAndNothingIsLost(t *testing.T) {
	s := newTwoGroupSite(t)
	kept := s.startBackgroundClients()
	kept.keep(5, "/", 100*time.Millisecond)
	kept.underWay()
	s.streams(vip, func() {
		s.streams(vipB, func() {
			for _, step := range []struct{ group, to, one, two string }{
				{"b", "lb2", "active backup", "backup active"},
				{"a", "lb2", "backup backup", "active active"},
				{"a", "lb1", "active backup", "backup active"},
				{"b", "lb1", "active active", "backup backup"},
			} {
				if out, err := s.tandem("lb1", "handover", "--group", step.group, "--to", step.to); err != nil || !strings.Contains(out, "no connection was lost") {
					t.Fatalf("handover of %s to %s: %q, %v", step.group, step.to, out, err)
				}
				s.untilStates(step.one, step.two) // the drain has ended, too
			}
		})
	})
	kept.end()
	s.untilClean("lb1")
}

// A group with an IPv4 and an IPv6 VIP moves as a whole, after a death and after an orderly end.
func TestAnIPv6VIPMovesWithItsGroup(t *testing.T) {
	tagged(t, smoke, rights)
	s := newSite(t)
	s.extra = []string{"--vip", vip6.String()}
	active := s.pair()
	s.until6(active)
	s.kill(s.process(active, "keeper"))
	s.untilOwnedBy(other(active))
	s.until6(other(active))
	s.startLB(active)
	s.untilBackup(active)
	s.signal(other(active), syscall.SIGTERM)
	s.untilOwnedBy(active)
	s.until6(active)
}

// A group has only an IPv6 VIP.
func TestAnIPv6VIPAlone(t *testing.T) {
	tagged(t, rights)
	s := newSite(t)
	for _, lb := range balancers {
		s.start(lb, "lb", "--vip", vip6.String(), "--join", "192.168.42.11,192.168.42.12", "--listen", ":80", "--pool", "web")
	}
	s.startAppJoining("192.168.42.11,192.168.42.12", "web1", "web2")
	active := s.activeOf(balancers...)
	s.until6(active)
	if err := s.hosts[active].PortDown(); err != nil {
		t.Fatal(err)
	}
	s.until6(other(active))
	if err := s.hosts[active].PortUp(); err != nil {
		t.Fatal(err)
	}
	s.until6(s.activeOf(balancers...)) // on a busy machine the VIP may have gone back
}

// A planned move loses nothing with HTTP/2, either. Requests under way end on the old node, and the
// client is asked to continue on a new connection.
func TestHTTP2LivesThroughHandovers(t *testing.T) {
	s := newSite(t)
	for _, lb := range []string{"lb1", "lb2"} {
		s.configured(lb, `
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[frontend.http2]
h2c = true
[pool.web]
`)
	}
	active := s.settled()

	tr := &http.Transport{Protocols: new(http.Protocols), DialContext: func(context.Context, string, string) (net.Conn, error) { return s.dialVIP(80) }}
	tr.Protocols.SetUnencryptedHTTP2(true)
	defer tr.CloseIdleConnections()
	c := &http.Client{Transport: tr, Timeout: patience}
	var stop atomic.Bool
	var answered atomic.Int64
	var wg sync.WaitGroup
	work := func(path string) {
		for ; !stop.Load(); time.Sleep(5 * time.Millisecond) {
			resp, err := c.Get("http://www.example" + path)
			if err != nil {
				t.Errorf("GET %s: %v", path, err)
				return
			}
			_, err = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
			if err != nil || resp.StatusCode != 200 || resp.ProtoMajor != 2 {
				t.Errorf("GET %s: %s by %s, %v", path, resp.Status, resp.Proto, err)
				return
			}
			answered.Add(1)
		}
	}
	for range 3 {
		wg.Go(func() { work("/") })
		wg.Go(func() { work("/slow?ms=700") })
	}
	for range 2 {
		moveBy(s, active, active)
		active = other(active)
		s.untilOwnedBy(active)
		before := answered.Load()
		s.until("requests are answered", func() (bool, string) { return answered.Load() > before+20 || t.Failed(), fmt.Sprint(answered.Load()) })
		s.untilDrained(other(active))
	}
	stop.Store(true)
	wg.Wait()
	s.until("the node that was left has asked its clients to go", func() (bool, string) {
		out, err := s.tandem(other(active), "status")
		return err == nil && strings.Contains(out, "leaving"), fmt.Sprint(out, err)
	})
}
