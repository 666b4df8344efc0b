package handover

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
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A planned move breaks no connection, whichever node gets the order, and also when the VIP moves
// back while the other node still drains.
func TestTheVIPIsHandedOverUnderLoadAndNothingIsLost(t *testing.T) {
	rig.Tagged(t, rig.Smoke, rig.Rights)
	s, active := rig.NewPair(t)
	c := s.StartBackgroundClients()
	c.Keep(10, "/", 20*time.Millisecond)
	c.Keep(20, "/slow?ms=1500", 0)
	tally := s.Load(func() {
		for i := range rig.Times(5, 9) { // there and back again
			at := active
			if i%2 == 1 {
				at = rig.Other(active)
			}
			s.MoveBy(active, at)
			active = rig.Other(active)
			s.UntilOwnedBy(active)
			if i%3 == 2 {
				s.UntilDrained(rig.Other(active))
			}
		}
	})
	c.End()
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	if c.Moved < 10 {
		t.Errorf("%d kept connections were ended behind an answer, want each of 30 at least once: nothing was drained", c.Moved)
	}
}

// A balancer that is told to end hands over, drains, and only then ends.
func TestABalancerThatEndsInOrderLosesNothing(t *testing.T) {
	s, active := rig.NewPair(t)
	c := s.StartBackgroundClients()
	c.Keep(10, "/", 20*time.Millisecond)
	c.Keep(20, "/slow?ms=1500", 0)
	tally := s.Load(func() {
		s.Signal(active, syscall.SIGTERM)
		if err := s.Ended(active); err != nil {
			t.Errorf("it ended with %v", err)
		}
		s.UntilOwnedBy(rig.Other(active))
	})
	c.End()
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	if c.Moved < 30 {
		t.Errorf("%d kept connections were ended behind an answer, want each of 30", c.Moved)
	}
}

// A second SIGTERM ends a balancer at once, without the rest of the drain. Remaining connections are
// cut.
func TestASecondSIGTERMEndsABalancerAtOnce(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = strings.Replace(rig.PairConf(""), "[proxy]\n", "[proxy]\ndrain_time = \"1h\"\n", 1)
	s.Conf = strings.Replace(s.Conf, "[[frontend]]\n", "[[frontend]]\nidle_timeout = \"1h\"\n", 1)
	active := s.Pair()
	s.UntilLinked(active)
	conns := s.KeepAlives(5) // idle, so that a drain would last for an hour
	s.Signal(active, syscall.SIGTERM)
	s.UntilOwnedBy(rig.Other(active))
	s.UntilState(active, "draining")
	time.Sleep(150 * time.Millisecond) // two signals within 100 ms count as one
	s.Signal(active, syscall.SIGTERM)
	if err := s.Ended(active); err != nil {
		t.Errorf("it ended with %v", err)
	}
	if _, err := conns[0].Get("/"); err == nil {
		t.Error("a connection of a balancer that has ended goes on")
	}
	s.UntilServedBy("web1", "web2")
	s.UntilClean(rig.Other(active))
	addrs, err := s.Hosts[active].Addrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range addrs {
		if a.Addr() == rig.VIP {
			t.Errorf("the VIP is left behind on %s", active)
		}
	}
	if tables := s.RunNft(active, "list", "tables"); strings.Contains(tables, "tandem") {
		t.Errorf("%s has tables left: %s", active, tables)
	}
}

func TestAHandoverThatCannotBeIsRefusedWithTheReason(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	out, err := s.Tandem("lb1", "handover")
	if err == nil || !strings.Contains(err.Error(), "no other node is there") || !strings.Contains(err.Error(), "tandem status") {
		t.Errorf("a lone node was asked to hand over: %q, %v", out, err)
	}
	s.UntilOwnedBy("lb1")
}

// Streams and a bulk upload that began before the first move survive all moves, and so do
// connections that are opened meanwhile.
func TestStreamsAndAnUploadLiveThroughHandoversThereAndBack(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s, active := rig.NewPair(t)
	tally := s.Load(func() {
		r := s.Crowd(rig.VIP, 0, func() {
			for i := range rig.Times(3, 6) {
				active = s.Move(active)
				s.UntilOwnedBy(active)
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
	s.NoneFailed(tally)
}

// A pair is upgraded: one node after the other is stopped properly and started again.
func TestAPairIsRestartedNodeByNodeAndNothingIsLost(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s, active := rig.NewPair(t)
	tally := s.Load(func() {
		s.Crowd(rig.VIP, time.Second, func() {
			for _, lb := range []string{rig.Other(active), active} {
				s.Signal(lb, syscall.SIGTERM)
				if err := s.Ended(lb); err != nil {
					t.Errorf("%s ended with %v", lb, err)
				}
				s.UntilOwnedBy(rig.Other(lb))
				s.StartLB(lb)
				s.UntilFit(lb)
			}
		})
	})
	s.NoneFailed(tally)
}

// IPv6 has rules of its own in the forward table.
func TestAnIPv6VIPIsHandedOverAndNothingIsLost(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s := rig.NewSite(t)
	s.Extra = []string{"--vip", rig.VIP6.String()}
	active := s.Pair()
	s.Until6(active)
	s.Crowd(rig.VIP6, 0, func() {
		for range rig.Times(2, 4) {
			active = s.Move(active)
			s.UntilOwnedBy(active)
			s.Until6(active)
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
			s := rig.NewSite(t)
			s.Conf = briefDrain
			if f.name == "path between them" {
				s.Conf = strings.Replace(s.Conf, "[cluster]\n", "[cluster]\n"+rig.RelayedAdverts+"\n", 1)
			}
			active := s.Pair()
			for range rig.Times(2, 8) {
				active = interrupted(s, f, active, time.Duration(random.Int64N(int64(120*time.Millisecond))))
			}
		})
	}
}

// interrupted orders a handover, lets f strike after moment, and undoes f. It returns the active
// balancer when all is well again.
func interrupted(s *rig.Site, f failure, a string, moment time.Duration) (active string) {
	s.T.Helper()
	conns := s.KeepAlives(5)
	defer func() {
		for _, k := range conns {
			k.Close()
		}
	}()
	began := time.Now()
	said := make(chan string, 1)
	go func() {
		out, err := s.Tandem(a, "handover")
		said <- fmt.Sprint(strings.TrimSpace(out), " ", err)
	}()
	time.Sleep(moment) // it may be any moment
	undo := s.Injected(f.strike(s.FaultTarget(a)))
	time.Sleep(700 * time.Millisecond) // longer than any step of a handover waits
	undo()
	s.T.Logf("%v after the order to %s; the operator was told: %s", moment, a, <-said)
	s.UntilServedBy("web1", "web2")
	for _, k := range conns {
		k.Close() // so that a drain need not wait for its deadline
	}
	active = untilSettled(s)
	if most := s.MostOwners(began); most > 1 {
		s.T.Errorf("%v after the order: the VIP had %d owners at once", moment, most)
	}
	for _, lb := range rig.Balancers {
		s.UntilClean(lb)
	}
	return active
}

// untilSettled waits until one node is active and the other a fit backup.
func untilSettled(s *rig.Site) (active string) {
	s.T.Helper()
	s.Until("one node is active, the other its fit backup", func() (bool, string) {
		one, two := s.States("lb1"), s.States("lb2")
		active = map[string]string{"active backup": "lb1", "backup active": "lb2"}[one+" "+two]
		return active != "" && s.Net.Owner() == active, one + " " + two
	})
	s.UntilPeerFit(rig.Other(active))
	return active
}

func TestASelfTestSaysThatAHandoverIsLossless(t *testing.T) {
	s, _ := rig.NewKeyedPair(t)
	for _, lb := range rig.Balancers {
		if lossless, why := s.UntilTested(lb); !lossless {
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
	s := rig.NewSite(t)
	for _, lb := range rig.Balancers {
		s.Nft(lb, fmt.Sprintf(guarded, strings.TrimSuffix(fmt.Sprintf(rig.Subnet, rig.Numbers[lb]), "/24")))
	}
	active := s.Pair()
	for _, lb := range rig.Balancers {
		if lossless, why := s.UntilTested(lb); lossless || !strings.Contains(why, "filter source addresses") {
			t.Errorf("%s takes a handover for lossless: %v, %q", lb, lossless, why)
		}
	}
	out, err := s.Tandem(active, "handover")
	if err != nil || !strings.Contains(out, rig.Other(active)+" is active; connections were not kept") {
		t.Errorf("handover: %q, %v; want that it says what was lost", out, err)
	}
	s.UntilOwnedBy(rig.Other(active))
	s.UntilServedBy("web1", "web2")
	s.UntilState(active, "backup")
	if out, err := s.Tandem(active, "status"); err != nil || !strings.Contains(out, "not lossless") || !strings.Contains(out, "filter source addresses") {
		t.Errorf("status does not say why: %v\n%s", err, out)
	}
}

// A balancer in maintenance has handed its VIP over, and is no candidate until the maintenance ends,
// not even when the other balancer is gone.
func TestABalancerInMaintenanceIsNoCandidate(t *testing.T) {
	s, active := rig.NewPair(t)
	s.UntilLinked(active)
	tally := s.Load(func() {
		s.Streams(rig.VIP, func() {
			out, err := s.Tandem(active, "maint", "on")
			if err != nil || !strings.Contains(out, "no connection was lost") || !strings.Contains(out, active+" is in maintenance") {
				t.Errorf("maint on: %q, %v", out, err)
			}
			s.UntilOwnedBy(rig.Other(active))
		})
		s.Until("status says since when, and fitness 0", func() (bool, string) {
			st, err := s.Status(active)
			return err == nil && !st.Maint.IsZero() && st.Groups[0].Fitness == 0, fmt.Sprintf("%+v, %v", st, err)
		})
		if out, err := s.Tandem(rig.Other(active), "handover"); err == nil || !strings.Contains(err.Error(), "cannot take over") && !strings.Contains(err.Error(), "could serve") {
			t.Errorf("a handover to a node in maintenance: %q, %v", out, err)
		}
		if out, err := s.Tandem(rig.Other(active), "maint", "on"); err == nil || !strings.Contains(err.Error(), "not in maintenance") {
			t.Errorf("maintenance of the last one: %q, %v; want that nothing has changed", out, err)
		}
		s.Stays(rig.Other(active), 500*time.Millisecond)
	})
	s.NoneFailed(tally)
	s.Kill(s.Process(rig.Other(active), "keeper"))
	s.Until("nobody owns the VIP", func() (bool, string) { return s.Net.Owner() == "", s.Net.Owner() })
	vacant := time.Now()
	s.Until(active+" has had a second to take the VIP", func() (bool, string) {
		if s.Net.Owner() == active { // the last answer of the dead balancer may be heard only now
			t.Fatalf("%s owns the VIP, in maintenance", active)
		}
		return s.KeepersReportedAfter(vacant.Add(time.Second))
	})
	if out, err := s.Tandem(active, "maint", "off"); err != nil || !strings.Contains(out, "in service again") {
		t.Errorf("maint off: %q, %v", out, err)
	}
	s.UntilOwnedBy(active)
	s.UntilServedBy("web1", "web2")
}

// The balancers could not reach each other for a while. As soon as the status says that a handover is lossless again, it
// is.
func TestAHandoverAfterANetworkFailureLosesNothing(t *testing.T) {
	s, active := rig.NewRelayedPair(t)
	s.UntilLinked(active)
	s.Streams(rig.VIP, func() {
		s.Must(s.Hosts[active].CutLink(s.Hosts[rig.Other(active)]))
		time.Sleep(14 * time.Second) // TCP would try again only 10 seconds later
		s.Must(s.Hosts[active].HealLink(s.Hosts[rig.Other(active)]))
		s.UntilLinked(active)
		s.UntilPrints(active, "the status promises it", rig.Other(active)+" can take over without loss", "status", "--cluster")
		s.Move(active)
	})
}

var vipB = netip.MustParseAddr("192.168.42.43")

// Two groups move one by one between two nodes under load. The same proxy serves both groups, so
// the drain of one lasts until its deadline. By then its clients must have left.
func TestGroupsSpreadOverTwoNodesAreMovedAndNothingIsLost(t *testing.T) {
	s := rig.NewTwoGroupSite(t)
	kept := s.StartBackgroundClients()
	kept.Keep(5, "/", 100*time.Millisecond)
	kept.UnderWay()
	s.Streams(rig.VIP, func() {
		s.Streams(vipB, func() {
			for _, step := range []struct{ group, to, one, two string }{
				{"b", "lb2", "active backup", "backup active"},
				{"a", "lb2", "backup backup", "active active"},
				{"a", "lb1", "active backup", "backup active"},
				{"b", "lb1", "active active", "backup backup"},
			} {
				if out, err := s.Tandem("lb1", "handover", "--group", step.group, "--to", step.to); err != nil || !strings.Contains(out, "no connection was lost") {
					t.Fatalf("handover of %s to %s: %q, %v", step.group, step.to, out, err)
				}
				s.UntilStates(step.one, step.two) // the drain has ended, too
			}
		})
	})
	kept.End()
	s.UntilClean("lb1")
}

// A group with an IPv4 and an IPv6 VIP moves as a whole, after a death and after an orderly end.
func TestAnIPv6VIPMovesWithItsGroup(t *testing.T) {
	rig.Tagged(t, rig.Smoke, rig.Rights)
	s := rig.NewSite(t)
	s.Extra = []string{"--vip", rig.VIP6.String()}
	active := s.Pair()
	s.Until6(active)
	s.Kill(s.Process(active, "keeper"))
	s.UntilOwnedBy(rig.Other(active))
	s.Until6(rig.Other(active))
	s.StartLB(active)
	s.UntilBackup(active)
	s.Signal(rig.Other(active), syscall.SIGTERM)
	s.UntilOwnedBy(active)
	s.Until6(active)
}

// A group has only an IPv6 VIP.
func TestAnIPv6VIPAlone(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s := rig.NewSite(t)
	for _, lb := range rig.Balancers {
		s.Start(lb, "lb", "--vip", rig.VIP6.String(), "--join", "192.168.42.11,192.168.42.12", "--listen", ":80", "--pool", "web")
	}
	s.StartAppJoining("192.168.42.11,192.168.42.12", "web1", "web2")
	active := s.ActiveOf(rig.Balancers...)
	s.Until6(active)
	if err := s.Hosts[active].PortDown(); err != nil {
		t.Fatal(err)
	}
	s.Until6(rig.Other(active))
	if err := s.Hosts[active].PortUp(); err != nil {
		t.Fatal(err)
	}
	s.Until6(s.ActiveOf(rig.Balancers...)) // on a busy machine the VIP may have gone back
}

// A planned move loses nothing with HTTP/2, either. Requests under way end on the old node, and the
// client is asked to continue on a new connection.
func TestHTTP2LivesThroughHandovers(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	for _, lb := range []string{"lb1", "lb2"} {
		s.Configured(lb, `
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
	active := s.Settled()

	tr := &http.Transport{Protocols: new(http.Protocols), DialContext: func(context.Context, string, string) (net.Conn, error) { return s.DialVIP(80) }}
	tr.Protocols.SetUnencryptedHTTP2(true)
	defer tr.CloseIdleConnections()
	c := &http.Client{Transport: tr, Timeout: testenv.Patience}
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
		s.MoveBy(active, active)
		active = rig.Other(active)
		s.UntilOwnedBy(active)
		before := answered.Load()
		s.Until("requests are answered", func() (bool, string) { return answered.Load() > before+20 || t.Failed(), fmt.Sprint(answered.Load()) })
		s.UntilDrained(rig.Other(active))
	}
	stop.Store(true)
	wg.Wait()
	s.Until("the node that was left has asked its clients to go", func() (bool, string) {
		out, err := s.Tandem(rig.Other(active), "status")
		return err == nil && strings.Contains(out, "leaving"), fmt.Sprint(out, err)
	})
}
