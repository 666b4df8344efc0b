package lbcore_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// withSignIn is a bed whose requests are all put to the pool "api".
func withSignIn(t *testing.T, change func(*lbcore.PoolConfig), backends ...lbcore.BackendConfig) *testbed {
	l := withFilters(t, route.Filter{ForwardAuth: &route.ForwardAuth{Pool: "api", Path: "/auth", Timeout: time.Minute}})
	api := l.pool
	api.Name, api.Timeouts.Server = "api", time.Minute
	change(&api)
	must(t, l.SetPools([]lbcore.PoolConfig{l.pool, api}))
	must(t, l.Pool("api").Set(backends))
	testenv.Until(t, "all are up", func() bool { s := l.Snapshot(); return s.Pools[0].Up+s.Pools[1].Up == 1+len(backends) })
	return l
}

func (l *testbed) signInPool() lbcore.PoolSnapshot {
	pools := l.Snapshot().Pools
	if pools[0].Name == "api" {
		return pools[0]
	}
	return pools[1]
}

func hanging(t *testing.T, until <-chan struct{}) lbcore.BackendConfig {
	return httpBackend(t, "hangs", func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/auth" {
			select {
			case <-until:
			case <-r.Context().Done():
			}
		}
	})
}

func granting(t *testing.T, id string) lbcore.BackendConfig {
	return httpBackend(t, id, func(http.ResponseWriter, *http.Request) {})
}

func TestAHangingSignInBackendIsOvertakenAndEjected(t *testing.T) {
	l := withSignIn(t, func(p *lbcore.PoolConfig) {
		p.Outlier = lbcore.OutlierConfig{ConsecutiveErrors: 1, EjectionTime: time.Hour}
	}, hanging(t, nil), granting(t, "good"))
	for range 4 {
		l.expectStatus(t, 200, "www", "/", "")
	}
	testenv.Until(t, "it is ejected", func() bool { return l.signInPool().Backends[0].Ejections == 1 })
	p := l.signInPool()
	if n := p.Counters; n.Requests != 4 || n.Responses[2] != 4 || n.Retries == 0 {
		t.Errorf("the pool counts %+v", n)
	}
	if b := p.Backends[0]; b.Counters.Errors.Timeout == 0 || b.LastError == "" {
		t.Errorf("the hanging backend: %+v", b)
	}
	if n := p.Backends[1].Counters; n.Responses[2] != 4 || n.Connects != 1 || n.Reused != 3 || n.Conns != 1 || n.BytesIn == 0 || n.BytesOut == 0 {
		t.Errorf("the good backend counts %+v", n)
	}
}

func TestASignInFollowsTheTimeoutAndRetriesOfItsPool(t *testing.T) {
	l := withSignIn(t, func(p *lbcore.PoolConfig) { p.Timeouts.Server, p.Retries = 100*time.Millisecond, new(0) }, hanging(t, nil), granting(t, "good"))
	failed := 0
	for range 2 {
		if resp, _ := l.send("/").response(t, "GET"); resp.StatusCode == 503 {
			failed++
		}
	}
	if p := l.signInPool(); failed == 0 || p.Counters.Retries != 0 || p.Backends[0].Counters.Errors.Timeout != 1 {
		t.Errorf("%d failed, with %+v", failed, p)
	}
}

func TestSignInsWaitInTheQueueOfTheirPool(t *testing.T) {
	release := make(chan struct{})
	l := withSignIn(t, func(p *lbcore.PoolConfig) { p.MaxConn, p.Queue, p.QueueTimeout = 1, new(1), time.Minute }, hanging(t, release))
	first := l.send("/")
	testenv.Until(t, "one is under way", func() bool { return l.signInPool().Backends[0].Counters.Current == 1 })
	second := l.send("/")
	testenv.Until(t, "one waits", func() bool { return l.signInPool().Waiting == 1 })
	l.expectStatus(t, 503, "www", "/", "")
	close(release)
	for _, c := range []*rawConn{first, second} {
		if resp, _ := c.response(t, "GET"); resp.StatusCode != 200 {
			t.Error(resp.Status)
		}
	}
	if n := l.signInPool().Counters; n.Queued != 1 || n.QueueFull != 1 {
		t.Errorf("the pool counts %+v", n)
	}
}

func TestASignInFollowsThePolicyOfItsPool(t *testing.T) {
	l := withSignIn(t, func(p *lbcore.PoolConfig) { p.Policy, p.Retries = "hash", new(0) }, granting(t, "a"), granting(t, "b"))
	for range 20 {
		l.expectStatus(t, 200, "www", "/", "")
	}
	if b := l.signInPool().Backends; b[0].Counters.Requests*b[1].Counters.Requests != 0 {
		t.Errorf("one client was sent to both backends: %+v", b)
	}
}

func TestTheLogNamesTheSignInBackendThatFailed(t *testing.T) {
	broken := httpBackend(t, "broken", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/auth" {
			w.WriteHeader(http.StatusBadGateway)
		}
	})
	l := withSignIn(t, func(p *lbcore.PoolConfig) {
		p.ErrorPages = map[int]lbcore.ErrorPage{503: {Type: "text/plain", Body: []byte("no sign-in")}}
	}, broken)
	l.fe.AccessLog.Format = lbcore.LogJSON
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	lines := logged(t, l)
	if _, body := l.expectStatus(t, 503, "www", "/", ""); body != "no sign-in" {
		t.Errorf("the page says %q", body)
	}
	line := lines(1)[0]
	for _, want := range []string{`"pool":"api"`, `"backend":"broken"`, "sign_in_failed"} {
		if !strings.Contains(line, want) {
			t.Errorf("%s lacks %s", line, want)
		}
	}
}
