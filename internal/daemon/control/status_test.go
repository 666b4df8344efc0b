package control

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestWhereGossipListensSurvivesTheWayFromTheKeeper(t *testing.T) {
	for _, tc := range []struct {
		start ipc.ControlStart
		want  netip.AddrPort
	}{
		{ipc.ControlStart{GossipPort: 7999}, netip.AddrPortFrom(netip.Addr{}, 7999)}, // all addresses of the family that it is reached by
		{ipc.ControlStart{GossipPort: 7946, GossipAddr: netip.MustParseAddr("10.0.0.1")}, netip.MustParseAddrPort("10.0.0.1:7946")},
		{ipc.ControlStart{GossipPort: 7946, GossipAddr: netip.MustParseAddr("::")}, netip.MustParseAddrPort("[::]:7946")},
	} {
		wire, err := json.Marshal(tc.start)
		if err != nil {
			t.Fatal(err)
		}
		var arrived ipc.ControlStart
		if err := json.Unmarshal(wire, &arrived); err != nil {
			t.Fatal(err)
		}
		if got := clusterConfig(&arrived).Bind; got != tc.want {
			t.Errorf("%s: gossip is bound to %s, want %s", wire, got, tc.want)
		}
	}
}

// proxyReport returns a proxy's report after n seconds, with 100 requests a second of 2 ms each. One request a second failed.
func proxyReport(n uint64) *ipc.ProxyState {
	h := status.Histogram{From: 1, Counts: []uint64{100 * n}, Sum: time.Duration(n) * 200 * time.Millisecond}
	return &ipc.ProxyState{
		LatencyBounds: []time.Duration{time.Millisecond, 3 * time.Millisecond},
		Frontends: []status.Frontend{{
			Name: "http", Requests: 100 * n, BytesIn: 1000 * n, BytesOut: 2000 * n, Latency: h,
			Status: map[string]uint64{"2xx": 99 * n, "5xx": n}, Errors: map[string]uint64{"cut": n, "source_rate": 2 * n, "max_body_bytes": n, "maxconn": 9 * n},
		}},
		Pools: []status.Pool{{Name: "web", Requests: 100 * n, Latency: h, NoBackend: n, Backends: []status.Backend{
			{ID: "web1", Requests: 60 * n, Errors: n, BytesOut: 10 * n}, {ID: "web2", Requests: 40 * n, BytesOut: 5 * n},
		}}},
	}
}

func TestRatesAreOfTheLastFiveSeconds(t *testing.T) {
	var r reportWindow
	began := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	if l := r.add(proxyReport(0), began); l != nil {
		t.Error("one report alone gives a rate")
	}
	var l *liveRates
	for n := range uint64(20) {
		l = r.add(proxyReport(n+1), began.Add(time.Duration(n+1)*time.Second))
	}
	var s status.Status
	addProxy(&s, proxyReport(20), l)
	f := s.Frontends[0].Live
	if f == nil || f.Window != liveWindow || f.Requests != 100 || f.Errors != 2 || f.Refused != 3 || f.BytesIn != 1000 || f.BytesOut != 2000 {
		t.Errorf("frontend: %+v", f)
	}
	if f.P50 != 2*time.Millisecond || f.P99 <= f.P95 || f.P99 > 3*time.Millisecond {
		t.Errorf("latencies %v, %v, %v of requests between 1 and 3 ms", f.P50, f.P95, f.P99)
	}
	if p := s.Pools[0].Live; p.Requests != 100 || p.Errors != 2 || p.BytesOut != 15 {
		t.Errorf("pool: %+v", p)
	}
	if b := s.Pools[0].Backends[0].Live; b.Requests != 60 || b.Errors != 1 || b.P50 != 0 {
		t.Errorf("backend: %+v", b)
	}
}

func TestAnotherAppOfTheSameNameHasNoNegativeRate(t *testing.T) {
	var r reportWindow
	began := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	r.add(proxyReport(9), began)
	var s status.Status
	addProxy(&s, proxyReport(1), r.add(proxyReport(1), began.Add(time.Second)))
	for key, live := range []*status.Live{s.Frontends[0].Live, s.Pools[0].Live, s.Pools[0].Backends[0].Live, s.Pools[0].Backends[1].Live} {
		if live.Requests < 0 || live.Errors < 0 || live.BytesIn < 0 {
			t.Errorf("%v: %+v", key, live)
		}
	}
	if f := s.Frontends[0].Live; f.P50 != 2*time.Millisecond {
		t.Errorf("latency %v, want what the new one counted", f.P50)
	}
}

func TestManyReportsAreBounded(t *testing.T) {
	var r reportWindow
	began := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	for n := range uint64(1000) {
		r.add(proxyReport(n), began.Add(time.Duration(n)*time.Millisecond))
	}
	if len(r) > maxReports {
		t.Errorf("%d reports are kept, want %d at most", len(r), maxReports)
	}
}

// pairOf returns a cluster of lb1 and lb2 in these states, with successful self-tests.
func pairOf(states ...string) status.Cluster {
	c := status.Cluster{Node: "lb1"}
	for i, state := range states {
		name, peer := []string{"lb1", "lb2"}[i], []string{"lb2", "lb1"}[i]
		c.Nodes = append(c.Nodes, status.NodeView{Node: name, Member: "alive", Status: &status.Status{
			Node:   name,
			Groups: []status.Group{{Name: "default", State: state, Reason: "a reason", Fitness: 255, SelfTests: []status.SelfTest{{Peer: peer, Lossless: true}}}},
			Pools:  []status.Pool{{Name: "web", Backends: []status.Backend{{ID: "web1", State: "up"}}}},
		}})
	}
	return c
}

func TestWhetherABalancerCanBeRebooted(t *testing.T) {
	for _, c := range []struct {
		name   string
		states []string
		change func(a, b *status.NodeView)
		lb1    string // "safe" or another answer, and its text
		lb2    string
	}{
		{"a good pair", []string{"active", "backup"}, nil, "after a handover: can take over without loss|tandem handover", "yes: lb1 is active; until it is back no balancer can take over"},
		{"alone", []string{"active"}, nil, "no: There is no other balancer", ""},
		{"a firewall lets its adverts in, and no gossip", []string{"active"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].Peers = []status.Peer{{Node: "lb2", State: "backup"}}
		}, "no: lb2 sends adverts, but gossip does not reach it|gossip port", ""},
		{"the backup is in fault", []string{"active", "fault"}, nil, "no: no other balancer could take over: lb2 is in state fault (a reason)", "yes: It is fault, and lb1 is active"},
		{"nobody is active", []string{"backup", "backup"}, nil, "no: No balancer is active", "no: No balancer is active"},
		{"another host has the VIP", []string{"fault", "fault"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].Foreign = "02:00:00:00:00:07"
		}, "no: Another host (02:00:00:00:00:07) has the VIP|tandem doctor", "no: Another host (02:00:00:00:00:07) has the VIP"},
		{"another host has the VIP, and there is no other balancer", []string{"fault"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].Foreign = "02:00:00:00:00:07"
		}, "no: Another host (02:00:00:00:00:07) has the VIP", ""},
		{"another host answers for the VIP, too", []string{"active", "backup"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].Foreign = "02:00:00:00:00:07"
		}, "after a handover: can take over", "yes: lb1 is active"},
		{"the active died", []string{"active", "active"}, func(a, _ *status.NodeView) { a.Member = "failed" }, "yes: does not answer, and lb2 is active without it", "no: no other balancer could take over: lb1 does not answer"},
		{"the backup died", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Age = time.Minute }, "no: lb2 does not answer", "yes: does not answer, and lb1 is active"},
		{"the backup never said a word", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status = nil }, "no: lb2 does not answer", "yes: does not answer"},
		{"the backup is in maintenance", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Maint = time.Unix(1, 0) }, "no: lb2 is in maintenance", "yes: "},
		{"the backup could not serve", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Groups[0].Fitness = 0 }, "no: fitness is 0", "yes: "},
		{"the backup sees no app", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Pools[0].Backends[0].State = "down" }, "no: lb2 sees no backend of pool web up", "yes: "},
		{"the backup sees more apps than its report has room for", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Pools = withoutBackends(b.Status.Pools) }, "after a handover: lb2 can take over", "yes: "},
		{"neither sees an app", []string{"active", "backup"}, func(a, b *status.NodeView) {
			a.Status.Pools[0].Backends[0].State, b.Status.Pools[0].Backends[0].State = "down", "down"
		}, "after a handover: ", "yes: "},
		{"a handover would lose connections", []string{"active", "backup"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].SelfTests[0] = status.SelfTest{Peer: "lb2", Why: "LRO is on"}
		}, "after a handover: not without breaking connections: LRO is on", "yes: "},
		{"an upgrade", []string{"active", "backup"}, func(a, _ *status.NodeView) { a.Status.Config.Others, a.Status.Version = []string{"lb2"}, "1.5.0" }, "after a handover: lb2 can take over|tandem handover", "yes: "},
		{"other configurations", []string{"active", "backup"}, func(a, _ *status.NodeView) { a.Status.Config.Others = []string{"lb2"} }, "after a handover: with another configuration|tandem reload", "yes: "},
		{"two are active", []string{"active", "active"}, nil, "no: It and lb2 are both active", "no: It and lb1 are both active"},
		{"it has just been relieved", []string{"active", "active"}, func(a, b *status.NodeView) {
			a.Age, b.Status.Groups[0].Epoch = time.Second, 9
		}, "no: has just taken over", "no: lb1 is in state active"},
		{"the adverts' path is cut, and the active tells nothing", []string{"active", "backup"}, func(a, b *status.NodeView) {
			a.Age, b.Status.Groups[0].Active, b.Status.Groups[0].Degraded = time.Minute, "lb1", "relay"
		}, "no: by relay while its adverts do not|tandem status", "yes: It is backup, and lb1 is active; until it is back no balancer"},
		{"the active's control process hangs", []string{"active", "backup"}, func(a, b *status.NodeView) {
			a.Age, b.Status.Groups[0].Active = time.Minute, "lb1"
		}, "no: lb1 is active, as lb2 hears from its adverts", "yes: lb1 is active"},
		{"the backup is only a last resort", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Groups[0].CannotServe = "it has no BGP session" }, "no: lb2 cannot serve: it has no BGP session", "yes: "},
		{"the active cannot serve", []string{"active", "backup"}, func(a, _ *status.NodeView) { a.Status.Groups[0].CannotServe = "it has no BGP session" }, "after a handover: ", "no: lb1 is active, but cannot serve"},
		{"routers send clients to the backup", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Groups[0].Routes = &status.Routes{All: true, State: "announced"} }, "after a handover: ", "no: routers send clients to lb2|tandem maint on"},
		{"its report is late, and its adverts say that it drains", []string{"draining", "active"}, func(a, b *status.NodeView) {
			a.Age, b.Status.Groups[0].Peers = time.Minute, []status.Peer{{Node: "lb1", State: "draining"}}
		}, "no: may still have connections", "no: "},
		{"its report is late, and it carries a share", []string{"active", "backup"}, func(a, b *status.NodeView) {
			b.Age, a.Status.Groups[0].Spread = time.Minute, &status.Spread{Carriers: []status.Carrier{{Node: "lb1"}, {Node: "lb2", Percent: 50}}}
		}, "no: ", "no: may still have connections"},
		{"it drains its last moments", []string{"draining", "active"}, nil, "no: lb1 has not finished the handover yet", "no: "},
		{"it drains", []string{"draining", "active"}, func(a, _ *status.NodeView) { a.Status.Groups[0].Left = 3 }, "no: lb1 still has 3 connections", "no: lb1 is in state draining"},
		{"two groups, the worse one counts", []string{"backup", "active"}, func(a, b *status.NodeView) {
			a.Status.Groups = append(a.Status.Groups, status.Group{Name: "two", State: "active"})
			b.Status.Groups = append(b.Status.Groups, status.Group{Name: "two", State: "fault", Reason: "deaf"})
		}, "no: lb2 is in state fault (deaf)", "after a handover: lb1 can take over"},
	} {
		cluster := pairOf(c.states...)
		if c.change != nil {
			c.change(&cluster.Nodes[0], &cluster.Nodes[len(cluster.Nodes)-1])
		}
		for i, want := range []string{c.lb1, c.lb2}[:len(c.states)] {
			r := rebootOf(cluster, cluster.Nodes[i])
			safe, says, _ := strings.Cut(want, ": ")
			says, first, _ := strings.Cut(says, "|")
			if r.Safe != safe || !strings.Contains(r.Why, says) || !strings.Contains(r.First, first) {
				t.Errorf("%s: %s can be rebooted: %+v; want %s", c.name, cluster.Nodes[i].Node, r, want)
			}
		}
	}
	if r := rebootOf(status.Cluster{Nodes: make([]status.NodeView, 2)}, status.NodeView{Node: "lb1"}); r.Safe != status.RebootNo {
		t.Errorf("where nobody has said anything yet: %+v", r)
	}
}

func TestAStandstillIsLoggedOnceAndSoIsItsEnd(t *testing.T) {
	var out bytes.Buffer
	log := slog.New(slog.NewTextHandler(&out, nil))
	var s stallLog
	start := time.Date(2026, 11, 22, 18, 0, 0, 0, time.UTC)
	advertised := start
	for second := range 100 {
		now := start.Add(time.Duration(second) * time.Second)
		if second < 20 || second >= 40 {
			advertised = now
		}
		if second < 60 || second > 85 { // otherwise this test process itself has paused
			s.check(log, now, advertised)
		}
	}
	for words, times := range map[string]int{"the proxy reports nothing": 1, "the proxy reports again": 1, "this process stood still": 1} {
		if n := strings.Count(out.String(), words); n != times {
			t.Errorf("%q is logged %d times, want %d:\n%s", words, n, times, out.String())
		}
	}
}

func TestAProxyThatReportsNothingIsNotReady(t *testing.T) {
	now := time.Date(2026, 11, 22, 18, 0, 0, 0, time.UTC)
	for age, ready := range map[time.Duration]bool{time.Second: true, 10 * time.Second: false} {
		p := snapshot{
			keeperAt: now, proxyAt: now.Add(-age), proxy: &ipc.ProxyState{},
			keeper: &ipc.KeeperState{Processes: []status.Process{{Name: "control", Ready: true}, {Name: "proxy", Ready: true, Doing: "serving"}}},
		}
		s := p.status(&ipc.ControlStart{}, now)
		if !s.Processes[0].Ready || s.Processes[1].Ready != ready {
			t.Errorf("after %v of silence: %+v; want the proxy's Ready to be %v", age, s.Processes, ready)
		}
	}
}

func TestADifferenceOfConfigurationsIsLoggedOnceAndThatItIsOver(t *testing.T) {
	var d configDrift
	now := time.Unix(0, 0)
	for i, c := range []struct {
		after  time.Duration
		others []string
		say    bool
	}{
		{0, nil, false},
		{time.Second, []string{"lb2"}, false},        // a reload, one balancer after the other
		{time.Second, nil, false},                    // no difference was logged, so its end is not either
		{time.Second, []string{"lb2"}, false},        // a new difference
		{29 * time.Second, []string{"lb2"}, false},   //
		{time.Second, []string{"lb2"}, true},         // it lasts
		{time.Hour, []string{"lb2"}, false},          // already logged
		{time.Second, []string{"lb2", "lb3"}, true},  // other balancers
		{time.Second, []string{"lb2", "lb3"}, false}, //
		{time.Second, nil, true},                     // the difference has ended
		{time.Second, nil, false},                    //
		{time.Second, []string{"lb2"}, false},        //
		{2 * driftTime, []string{"lb2"}, true},       //
		{time.Millisecond, []string{"lb2"}, false},   //
		{time.Millisecond, nil, true},                //
		{time.Millisecond, []string{"lb2"}, false},   //
		{driftTime - 1, []string{"lb2"}, false},      //
		{time.Nanosecond, []string{"lb2"}, true},     //
	} {
		now = now.Add(c.after)
		if got := d.update(c.others, now); got != c.say {
			t.Errorf("step %d, %v: said %v, want %v", i, c.others, got, c.say)
		}
	}
}

func TestTheStatusHasEveryOverride(t *testing.T) {
	there := netip.MustParseAddrPort("10.0.0.9:81")
	hs := overrides{
		{"web", "a"}: {Pool: "web", Backend: "a", MaxConn: 5, Who: "somebody", Node: "lb1"},
		{"web", "b"}: {Pool: "web", Backend: "b", Addr: there, Who: "somebody", Node: "lb1"},
	}
	s := status.Status{Pools: []status.Pool{{Name: "web", Backends: []status.Backend{{ID: "a"}, {ID: "b"}}}}}
	addOverrides(&s, hs, &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{backend("a", false), backend("b", false)}}}})
	if a, b := s.Pools[0].Backends[0].Override, s.Pools[0].Backends[1].Override; a == nil || a.MaxConn != 5 || b == nil || b.Addr != there {
		t.Errorf("a: %+v, b: %+v", a, b)
	}
}

func TestOutagesOfABackendAddUp(t *testing.T) {
	var d downtime
	now := time.Unix(1000, 0)
	s := func(state string) time.Duration {
		one := status.Status{At: now, Pools: []status.Pool{{Name: "web", Backends: []status.Backend{{ID: "web1", State: state, Since: now.Add(-time.Minute), CheckedAt: now}}}}}
		d.addTo(&one, time.Hour)
		return one.Pools[0].Backends[0].DownTime
	}
	if got := s("up"); got != 0 {
		t.Errorf("never down: %v", got)
	}
	d.ended("web", "web1", 3*time.Second, time.Hour)
	d.ended("web", "web1", 4*time.Second, time.Hour)
	d.ended("api", "web1", time.Hour, time.Hour)
	if got := s("up"); got != 7*time.Second {
		t.Errorf("two outages of 3 and 4 s: %v", got)
	}
	if got := s("down"); got != time.Minute+7*time.Second {
		t.Errorf("and one that has gone on for a minute: %v", got)
	}
}

func TestAnOutageDoesNotLastSince1970WhenTheClockIsSet(t *testing.T) {
	var d downtime
	set := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	began, life := time.Unix(20, 0), time.Minute
	one := status.Status{At: set, Pools: []status.Pool{{Name: "web", Backends: []status.Backend{{ID: "web1", State: "down", Since: began, CheckedAt: set}}}}}
	if d.addTo(&one, life); one.Pools[0].Backends[0].DownTime != life {
		t.Errorf("while it lasts: %v, want %v", one.Pools[0].Backends[0].DownTime, life)
	}
	d.ended("web", "web1", set.Sub(began), life)
	one.Pools[0].Backends[0].State = "up"
	if d.addTo(&one, life); one.Pools[0].Backends[0].DownTime != life {
		t.Errorf("when it has ended: %v, want %v", one.Pools[0].Backends[0].DownTime, life)
	}
}
