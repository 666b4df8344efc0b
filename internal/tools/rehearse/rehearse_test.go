package rehearse

import (
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/httpprobe"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/reqlog"
)

// Each step is compared with the outage that the documents promise, word for word.
func TestTheDocumentsPromiseThat(t *testing.T) {
	text, err := os.ReadFile("../../../docs/failover/failures.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range Steps {
		if !strings.Contains(string(text), "| "+s.Row+" ") {
			t.Errorf("%s: docs/failover/failures.md has no row %q", s.Name, s.Row)
		}
		if s.Worst > 0 && !strings.Contains(s.Row, fmt.Sprintf("up to %d ms", s.Worst.Milliseconds())) {
			t.Errorf("%s: the worst outage is %v, and its row says %q", s.Name, s.Worst, s.Row)
		}
	}
}

func TestJudge(t *testing.T) {
	quiet, outage := Step{Name: "switch"}, Step{Name: "power", Worst: 133 * time.Millisecond}
	for _, c := range []struct {
		step Step
		saw  measurement
		f    *Finding
		want string
	}{
		{quiet, measurement{Requests: 100, Gap: 40 * time.Millisecond}, nil, Documented},
		{quiet, measurement{Requests: 100, Failed: 1}, nil, Failed},
		{quiet, measurement{Requests: 100}, &Finding{What: "it was killed"}, Failed},
		{outage, measurement{Requests: 100, Failed: 1, Gap: 75 * time.Millisecond}, nil, Documented},
		{outage, measurement{Requests: 100, Failed: 9, Gap: 140 * time.Millisecond}, nil, Documented},
		{outage, measurement{Requests: 100, Failed: 9, Gap: 250 * time.Millisecond}, nil, Slower},
		{quiet, measurement{}, nil, Failed},
		{outage, measurement{Requests: 100, Failed: 40, Gap: 600 * time.Millisecond}, nil, Slower},
		{outage, measurement{Requests: 300, Failed: 200, Gap: 2 * time.Second}, nil, Failed},
	} {
		p := judge(c.step, c.saw, c.f)
		if reported := p.Outage > 0; reported != (c.saw.Gap > resolution && c.step.Worst > 0) {
			t.Errorf("%s, %+v: the outage is %v", c.step.Name, c.saw, p.Outage)
		}
		if p.Verdict != c.want || (p.Finding != nil) != (c.want != Documented) {
			t.Errorf("%s, %+v: %+v, want %q", c.step.Name, c.saw, p, c.want)
		}
	}
}

func TestTheSummaryCountsOnlyWhatWasSeen(t *testing.T) {
	good, refused := StepResult{Verdict: Documented}, StepResult{Verdict: LeftOut}
	slow := judge(Step{Name: "power", Worst: 150 * time.Millisecond}, measurement{Requests: 9, Gap: 1062 * time.Millisecond}, nil)
	if r := (Report{Steps: []StepResult{good, slow}}); r.OK() || strings.Contains(r.Sentence(), "as documented") {
		t.Errorf("a step was slower: good %v, %q", r.OK(), r.Sentence())
	}
	if r := (Report{Steps: []StepResult{good, refused}, LeftOut: []string{"stop: no agent"}}); !r.OK() || !strings.HasPrefix(r.Sentence(), "1 fault,") {
		t.Errorf("a step was left out: good %v, %q", r.OK(), r.Sentence())
	}
	if r := (Report{Steps: []StepResult{refused}, LeftOut: []string{"stop: no agent"}}); r.OK() || !strings.Contains(r.Sentence(), "no agent") {
		t.Errorf("all were left out: good %v, %q", r.OK(), r.Sentence())
	}
}

func TestThePlanLeavesOutWhatWouldBeAnOutage(t *testing.T) {
	up := func(ids ...string) *status.Status {
		st := &status.Status{Pools: []status.Pool{{Name: "web"}}}
		for _, id := range ids {
			st.Pools[0].Backends = append(st.Pools[0].Backends, status.Backend{ID: id, State: "up"})
		}
		return st
	}
	for _, c := range []struct {
		status *status.Status
		left   string
	}{
		{up("web1-3000"), "drain stop death"},
		{up("static 10.0.0.1:80", "static 10.0.0.2:80"), "stop"},
		{up("static 10.0.0.1:80", "web1-3000"), ""},
	} {
		s := targets{here: "lb1", other: "lb2"}
		s.backend, s.agent = spare(c.status, "web")
		steps, left := s.plan(nil)
		var names []string
		for _, l := range left {
			name, _, _ := strings.Cut(l, ":")
			names = append(names, name)
		}
		if strings.Join(names, " ") != c.left || len(steps)+len(left) != len(Steps) {
			t.Errorf("%+v: left out %q, want %q", c.status.Pools[0].Backends, left, c.left)
		}
		for _, s := range steps {
			if strings.Contains(s.Does, "BACKEND") {
				t.Errorf("%s: %s", s.Name, s.Does)
			}
		}
	}
}

// A backend may fail requests although its health check succeeds. The rehearsal names it before it disturbs anything.
func TestTheBackendThatFailsRequestsIsNamed(t *testing.T) {
	cluster := func(errors uint64) status.Cluster {
		return status.Cluster{Nodes: []status.NodeView{{Node: "lb1", Status: &status.Status{Pools: []status.Pool{{Name: "web", Backends: []status.Backend{
			{ID: "web1", State: "up", Errors: 7}, {ID: "web2", State: "up", Status: map[string]uint64{"5xx": errors}},
		}}}}}}}
	}
	if got := failing(cluster(1), cluster(30)); got != "web/web2" {
		t.Errorf("named %q", got)
	}
	if got := failing(cluster(1), cluster(1)); got != "" {
		t.Errorf("named %q, which did nothing wrong", got)
	}
}

type routes struct {
	Pair
	all []settings.Routes
}

func (r routes) Routes(context.Context) ([]settings.Routes, error) { return r.all, nil }

// The probe requests the first page that is served, at the VIP. The names of the site lead there, too.
func TestThePageIsAskedForAtTheVIP(t *testing.T) {
	vip := netip.MustParseAddr("192.168.42.42")
	group := func(state string) *status.Status {
		return &status.Status{Groups: []status.Group{{Name: "default", VIPs: []netip.Addr{vip}, State: status.GroupState(state)}}}
	}
	pair := status.Cluster{Node: "lb1", Nodes: []status.NodeView{{Node: "lb1", Status: group("active")}, {Node: "lb2", Status: group("backup")}}}
	plain := settings.Routes{Frontend: ":80", Listen: ":80", Pool: "web"}
	redirects := settings.Routes{Frontend: ":80", Listen: ":80", HTTPS: 443}
	secure := settings.Routes{Frontend: ":443", Listen: ":443", TLS: true, Pool: "shop"}
	odd := settings.Routes{Frontend: "odd", Listen: "[::]:8080", Pool: "web"}
	for _, c := range []struct {
		routes             []settings.Routes
		typed              string
		url, at, pool, err string
	}{
		{routes: []settings.Routes{plain, secure}, url: "http://192.168.42.42/", at: "192.168.42.42:80", pool: "web"},
		{routes: []settings.Routes{redirects, secure}, url: "https://192.168.42.42:443/", at: "192.168.42.42:443", pool: "shop"},
		{routes: []settings.Routes{odd}, url: "http://192.168.42.42:8080/", at: "192.168.42.42:8080", pool: "web"},
		{routes: []settings.Routes{plain, secure}, typed: "https://www.example.com/login", url: "https://www.example.com/login", at: "192.168.42.42:443", pool: "shop"},
		{routes: []settings.Routes{plain}, typed: "www.example.com", err: "is no URL"},
		{err: "--url"},
	} {
		r := &run{ctx: t.Context(), pair: routes{all: c.routes}}
		page, at, pool, err := r.page(c.typed, pair)
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%q: %v, want %q", c.typed, err, c.err)
			}
			continue
		}
		if err != nil || page.String() != c.url || at.String() != c.at || pool != c.pool {
			t.Errorf("%q: %v at %v of %q, %v; want %s at %s of %s", c.typed, page, at, pool, err, c.url, c.at, c.pool)
		}
	}
}

// A balancer that drains for long pauses its own probe. That is not an outage.
func TestAPausedProbeSeesNoOutage(t *testing.T) {
	v := prober{own: httpprobe.New(&url.URL{Scheme: "http", Host: "192.0.2.1"}, netip.MustParseAddrPort("192.0.2.1:80"))}
	v.all, v.now, v.polled = []reqlog.Request{{End: time.Second, Code: 200}}, 4*time.Second, time.Now()
	if got := v.silence(); got != 3*time.Second {
		t.Errorf("silent for %v, want 3s since the last answer", got)
	}
	v.pause(true)
	v.pause(false)
	if got := v.silence(); got > 0 {
		t.Errorf("silent for %v, and it has only just begun to ask", got)
	}
}

// A cut right after the last one would find a backup that still waits for late adverts, and take a second.
func TestPowerIsCutOnlyWhenTheElectionHasForgottenTheLastFault(t *testing.T) {
	r, now := &run{targets: targets{here: "lb1", other: "lb2"}}, time.Unix(1000, 0)
	node := func(name string, since time.Duration) status.NodeView {
		return status.NodeView{Node: name, Status: &status.Status{At: now, Groups: []status.Group{{Since: now.Add(-since)}}}}
	}
	for since, want := range map[time.Duration]bool{2 * time.Second: false, 11 * time.Second: true} {
		if got := r.electionSteady(status.Cluster{Nodes: []status.NodeView{node("lb1", time.Hour), node("lb2", since)}}); got != want {
			t.Errorf("lb2 came back %v ago: steady is %v", since, got)
		}
	}
}

// The probe may be among the clients that wait for the backend, which would look like an outage.
func TestNoBackendOfAHashedPoolIsCutOff(t *testing.T) {
	steps, left := targets{backend: "web/a", hashed: true}.plan([]string{"drain", "death"})
	if len(steps) != 1 || steps[0].Name != "drain" || len(left) != 1 {
		t.Errorf("planning drain and death: got %d steps and the reasons %q, want only drain and one reason", len(steps), left)
	}
}

func TestAnOutageAboveTheDocumentedOneIsNotCalledThat(t *testing.T) {
	got := judge(Step{Worst: 30 * time.Millisecond}, measurement{Requests: 100, Gap: 51 * time.Millisecond}, nil).line()
	if want := "21ms over, but the probe is only exact to 30ms"; !strings.HasSuffix(got, want) {
		t.Errorf("51 ms beside 30: got %q, want %q", got, want)
	}
}

func TestThePlanCallsABackendByItsName(t *testing.T) {
	s := targets{backend: "web/static 10.0.0.1:80", names: status.Names{{"web", "static 10.0.0.1:80"}: "shop1"}}
	steps, _ := s.plan([]string{"drain"})
	if len(steps) != 1 || !strings.Contains(steps[0].Does, "web/shop1") {
		t.Errorf("%+v", steps)
	}
}
