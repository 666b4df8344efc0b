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

func TestOutagesOfABackendAddUp(t *testing.T) {
	var d downtime
	now := time.Unix(1000, 0)
	s := func(state string) time.Duration {
		one := status.Status{At: now, Pools: []status.Pool{{Name: "web", Backends: []status.Backend{{ID: "web1", State: status.BackendState(state), Since: now.Add(-time.Minute), CheckedAt: now}}}}}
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
