package metrics

import (
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

var update = flag.Bool("update", false, "write docs/reference/metrics.md anew; read the difference before you commit it")

var (
	deploy = filepath.Join("..", "..", "..", "deploy")
	noon   = time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
)

// Ten requests: four below 0.2 ms, five between that and 0.5 ms, and one that took longer than any limit.
var (
	bounds = []time.Duration{200 * time.Microsecond, 300 * time.Microsecond, 400 * time.Microsecond, 500 * time.Microsecond, time.Millisecond, time.Second, time.Minute}
	took   = status.Histogram{Counts: []uint64{4, 0, 0, 5, 0, 0, 0, 1}, Sum: time.Minute}
)

// full returns a status in which every metric has a series.
func full() status.Status {
	return status.Status{
		Node: "lb1", Version: "1.0", At: noon, Since: noon.Add(-time.Hour), AdvertInterval: 20 * time.Millisecond,
		KeeperAge: 100 * time.Millisecond, ProxyAge: 200 * time.Millisecond, Sessions: 1, Channels: 1, Authenticated: true,
		Memory:  &status.Memory{Budget: 1 << 30, Used: 1 << 20},
		Adverts: status.Adverts{Sent: 5, Heard: 4, Refused: map[string]uint64{"advert cut short": 3}},
		Groups: []status.Group{{
			Name: "default", VIPs: []netip.Addr{netip.MustParseAddr("192.168.42.42")}, State: "active", Since: noon.Add(-time.Minute),
			Epoch: 7, LeaseUntil: noon.Add(time.Minute), Answers: status.Answers{IPv4: "keeper", IPv6: "none"},
			Peers:       []status.Peer{{Node: "lb2", State: "backup", Priority: 100, Fitness: 255, HeardAgo: 10 * time.Millisecond}},
			SelfTests:   []status.SelfTest{{Peer: "lb2", Lossless: true}},
			Routes:      &status.Routes{State: "announced"},
			Active:      "lb1",
			Copies:      &status.Copies{Peers: []status.CopyPeer{{Node: "lb2", InStep: true, Entries: 3}}},
			Votes:       &status.Votes{Voters: []status.Voter{{Name: "lb1", Answers: true}}},
			Spread:      &status.Spread{On: true, Carriers: []status.Carrier{{Node: "lb1", Percent: 50}}},
			Forwards:    []status.Forward{{Frontend: ":5432/nat", NAT: &status.NAT{Connections: 2, Open: 1}}},
			Tracking:    &status.Tracking{Entries: 1, Limit: 4},
			Transitions: map[string]map[string]uint64{"backup": {"started": 1}, "active": {"no-active": 1}},
		}},
		Processes: []status.Process{
			{Name: "keeper", Ready: true},
			{Name: "control", Ready: true},
			{Name: "proxy", Ready: true, Doing: "serving"},
			{Name: "proxy", Doing: "draining", Clients: 3},
		},
		Consul:     &status.Consul{Answers: 2, Failures: 1},
		Neighbours: []status.Neighbour{{Addr: netip.MustParseAddr("192.168.42.1"), Up: true, Routes: 1, Sessions: 1, Updates: 2}},
		Frontends: []status.Frontend{{
			Name: "http", Requests: 9, Status: map[string]uint64{"2xx": 9}, Errors: map[string]uint64{"no_backend": 1}, Latency: took, Rules: []status.Rule{{Name: "api", Requests: 3, Traffic: &status.RuleTraffic{Latency: &took}}}, TLS: &status.TLS{Handshakes: 1, Failed: map[string]uint64{"gone": 1}},
			Compression: &status.Compression{Answers: 1, BytesIn: 100, BytesOut: 10},
			HTTP3:       &status.HTTP2{Connections: 1},
			HTTP2:       &status.HTTP2{Connections: 1, Resets: map[string]uint64{"client": 1}, GoAways: map[string]uint64{"leaving": 1}},
		}},
		LatencyBounds: bounds,
		Certificates:  []status.Certificate{{Frontend: "https", NotAfter: noon}},
		Expiries:      []status.Expiry{{Kind: "authority", File: "ca.pem", Due: noon, NotAfter: noon}},
		Hooks:         []status.Hook{{Name: "notify", Runs: 3, Failed: 1}},
		Tracks:        []status.Track{{Name: "api", State: "down"}},
		Templates:     []status.Template{{Target: "/etc/haproxy/haproxy.cfg", Changed: 3, Failed: 1, LastErr: "exit status 1"}},
		Config:        status.Config{Hash: "0123456789abcdef", Others: []string{"lb2"}, Since: noon.Add(-time.Minute), Loaded: 4, Refused: 1},
		Pools: []status.Pool{{Name: "web", Latency: took, Queue: map[string]uint64{"full": 1}, Sticky: map[string]uint64{"kept": 1}, Status: map[string]uint64{"2xx": 9}, Backends: []status.Backend{
			{ID: "web1", State: "up", CheckedAt: noon.Add(-time.Second), Status: map[string]uint64{"2xx": 9}, ErrorsBy: map[string]uint64{"died": 1}},
			{ID: "web2", State: "down"},
		}}},
		Members: []status.Member{{Name: "lb1", Role: "balancer", State: "alive"}},
		Gossip:  status.Gossip{Ignored: map[string]uint64{"bad_meta": 0}},
	}
}

func registry(t *testing.T, s status.Status) *prometheus.Registry {
	t.Helper()
	r := prometheus.NewPedanticRegistry()
	if err := r.Register(newCollector(func() status.Status { return s })); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestEveryMetricOfTheListIsThereAndOfGoodForm(t *testing.T) {
	r := registry(t, full())
	got, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var have, want, all []string
	for _, f := range got {
		have = append(have, f.GetName())
	}
	for _, f := range families() {
		want = append(want, f.name)
		all = append(all, f.labels...)
	}
	for _, l := range latencies {
		want = append(want, l.name)
		all = append(all, l.labels...)
	}
	for _, l := range all {
		if !slices.Contains([]string{
			"version", "process", "group", "state", "reason", "family", "peer", "known", "result", "role", "frontend", "class", "pool", "backend", "hook", "target", "rule", "neighbour", "port", "voter", "track", "kind", "file",
		}, l) {
			t.Errorf("the label %s is none of those whose values are known to be few", l)
		}
	}
	slices.Sort(want)
	if diff := cmp.Diff(want, have); diff != "" {
		t.Errorf("families (-table +registry):\n%s", diff)
	}
	problems, err := testutil.GatherAndLint(r)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("promlint: %s: %s", p.Metric, p.Text)
	}
}

func TestTheDocumentListsTheMetrics(t *testing.T) {
	path := filepath.Join(deploy, "..", "docs", "reference", "metrics.md")
	if *update {
		if err := os.WriteFile(path, []byte(Document()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(have), Document()); diff != "" {
		t.Errorf("%s is not what the table says; write it anew with -update (-file +table):\n%s", path, diff)
	}
}

// series returns the series of one metric, as "label=value …" → value.
func series(t *testing.T, s status.Status, name string) map[string]float64 {
	t.Helper()
	got, err := registry(t, s).Gather()
	if err != nil {
		t.Fatal(err)
	}
	out := make(map[string]float64)
	for _, f := range got {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			var words []string
			for _, l := range m.GetLabel() {
				words = append(words, l.GetName()+"="+l.GetValue())
			}
			out[strings.Join(words, " ")] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	return out
}

func TestANodeWhoseKeeperIsSilentIsNotActiveForEver(t *testing.T) {
	s := full()
	const active, lost = "group=default state=active", "group=default state=unknown"
	if got := series(t, s, "tandem_vip_state"); got[active] != 1 || got[lost] != 0 {
		t.Errorf("while the keeper reports: %v", got)
	}
	s.KeeperAge = StaleAfter + time.Millisecond
	if got := series(t, s, "tandem_vip_state"); got[active] != 0 || got[lost] != 1 {
		t.Errorf("when the keeper is silent: %v", got)
	}
	if got := series(t, s, "tandem_peer_state"); got["group=default peer=lb2 state=backup"] != 0 || got["group=default peer=lb2 state=unknown"] != 1 {
		t.Errorf("and the peer is: %v", got)
	}
	if got := series(t, s, "tandem_report_age_seconds")["process=keeper"]; got <= 3 {
		t.Errorf("the report's age is %v s", got)
	}
}

func TestAPeerThatIsSilentIsUnknown(t *testing.T) {
	s := full()
	s.Groups[0].Peers[0].HeardAgo = time.Minute
	if got := series(t, s, "tandem_peer_state"); got["group=default peer=lb2 state=unknown"] != 1 || got["group=default peer=lb2 state=backup"] != 0 {
		t.Errorf("the peer is: %v", got)
	}
}

func TestBackendsBeyondTheBoundHaveNoSeriesAndAreCounted(t *testing.T) {
	s := full()
	for i := range MaxBackends + 5 {
		s.Pools[0].Backends = append(s.Pools[0].Backends, status.Backend{ID: fmt.Sprint("b", i), State: "up"})
	}
	if got := len(series(t, s, "tandem_backend_up")); got != MaxBackends {
		t.Errorf("%d backends have a series, want %d", got, MaxBackends)
	}
	if got := series(t, s, "tandem_backends_left_out")[""]; got != 7 {
		t.Errorf("%v are left out, want 7", got)
	}
	if got := series(t, s, "tandem_pool_backends")["pool=web state=up"]; got != MaxBackends+6 {
		t.Errorf("%v are up, want all of them", got)
	}
}

func TestTheProxyThatServesIsTheOneThatIsShown(t *testing.T) {
	s := full()
	s.Processes[3].RSSBytes, s.Processes[2].RSSBytes = 1, 2
	if got := series(t, s, "tandem_process_resident_memory_bytes")["process=proxy"]; got != 2 {
		t.Errorf("the memory of the proxy is %v, want 2", got)
	}
	if got := series(t, s, "tandem_proxies_draining_connections")[""]; got != 3 {
		t.Errorf("%v connections are left, want 3", got)
	}
}

func TestAScrapeIsAnswered(t *testing.T) {
	h, err := Handler(full)
	if err != nil {
		t.Fatal(err)
	}
	srv := httptest.NewServer(h)
	defer srv.Close()
	resp, err := http.Get(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if want := `tandem_frontend_requests_total{frontend="http"} 9`; err != nil || resp.StatusCode != http.StatusOK || !strings.Contains(string(body), want) {
		t.Errorf("%s, %v, and not %q in:\n%s", resp.Status, err, want, body)
	}
}

func TestLatenciesAreShownInBucketsThatDouble(t *testing.T) {
	n, got := cumulated(took, bounds)
	want := map[float64]uint64{0.0003: 4, 0.001: 9, 1: 9}
	if diff := cmp.Diff(want, got); diff != "" || n != 10 {
		t.Errorf("%d requests; buckets (-want +got):\n%s", n, diff)
	}
	if n, got := cumulated(status.Histogram{From: 3, Counts: []uint64{5}}, bounds); n != 5 || got[0.0003] != 0 || got[0.001] != 5 {
		t.Errorf("a histogram that begins later: %d, %v", n, got)
	}
}

// Document returns the list of all metrics, in Markdown.
func Document() string {
	var b strings.Builder
	b.WriteString(`# Metrics

Each balancer serves these at ` + "`/metrics`" + ` beside its status page (port 1936, or ` + "`[control] status`" + `), for
Prometheus. Scrape every balancer, not the VIP. A counter starts again at 0 when its process restarts, unless
its row says otherwise. The [alert rules](../../deploy/prometheus) and the [Grafana dashboard](../../deploy/grafana) use these metrics.

| metric | kind | labels | what it says |
|---|---|---|---|
`)
	for _, f := range families() {
		kind := map[prometheus.ValueType]string{gauge: "gauge", counter: "counter"}[f.kind]
		row(&b, f.name, kind, f.labels, f.help)
	}
	for _, l := range latencies {
		kind := "histogram"
		if !l.buckets {
			kind = "summary"
		}
		row(&b, l.name, kind, l.labels, l.help)
	}
	return b.String()
}

func row(b *strings.Builder, name, kind string, labels []string, help string) {
	var names []string
	for _, l := range labels {
		names = append(names, "`"+l+"`")
	}
	fmt.Fprintf(b, "| `%s` | %s | %s | %s |\n", name, kind, strings.Join(names, ", "), help)
}

func TestCountersOfRareEventsBeginAtZero(t *testing.T) {
	s := full()
	s.Groups[0].Transitions, s.Adverts.Refused = nil, nil
	got := series(t, s, "tandem_vip_transitions_total")
	if n, there := got["group=default reason=active-silent state=active"]; !there || n != 0 {
		t.Errorf("before the first failover: %v", got)
	}
	for why := election.WhyStarted; !strings.HasPrefix(why.String(), "why("); why++ {
		if !strings.Contains(fmt.Sprint(got), "reason="+why.String()+" ") {
			t.Errorf("no series for the reason %v", why)
		}
	}
	if _, there := series(t, s, "tandem_adverts_refused_total")["reason="+election.ErrTag.Error()]; !there {
		t.Error("no series for adverts with another key")
	}
}

func TestHAProxysMetricsHaveEachServerOnce(t *testing.T) {
	s := full()
	for i := range MaxBackends + 5 {
		s.Pools[0].Backends = append(s.Pools[0].Backends, status.Backend{ID: fmt.Sprint("b", i), Name: "same", State: "up"})
	}
	h, err := HandlerWithHAProxy(func() status.Status { return s })
	if err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
	for name, want := range map[string]int{
		"tandem_build_info":                             1,
		"haproxy_server_status":                         len(haproxyServerStates) * len(s.Pools[0].Backends),
		"haproxy_server_weight":                         MaxBackends,
		"haproxy_backend_response_time_average_seconds": 1,
	} {
		if got := strings.Count(w.Body.String(), "\n"+name+"{"); got != want {
			t.Errorf("%d series of %s, want %d", got, name, want)
		}
	}
}
