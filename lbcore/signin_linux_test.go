package lbcore_test

import (
	"fmt"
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

// waitForSignIn waits until the first backend of the sign-in service has a request.
func (l *testbed) waitForSignIn(t *testing.T) {
	testenv.Until(t, "the service has the request", func() bool {
		return l.signInPool().Backends[0].Counters.BytesOut > 0 && lbcore.Unacknowledged(l.Proxy) == 0
	})
}

func TestAHangingSignInBackendIsOvertakenAndEjected(t *testing.T) {
	l := withSignIn(t, func(p *lbcore.PoolConfig) {
		p.Policy, p.Outlier = "first", lbcore.OutlierConfig{ConsecutiveErrors: 1, EjectionTime: time.Hour}
	}, hanging(t, nil), granting(t, "good"))
	first := l.send("/")
	l.waitForSignIn(t)
	l.after(time.Second, "the second backend is asked", func() bool { return l.signInPool().Counters.Retries == 1 })
	first.wantBody(t, "web GET a /")
	testenv.Until(t, "it is ejected", func() bool { return l.signInPool().Backends[0].Ejections == 1 && !lbcore.InUse(l.Pool("api"), "hangs") })
	for range 3 {
		first.send(get)
		first.wantBody(t, "web GET x /")
	}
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
	const timeout = 100 * time.Millisecond
	for retries, want := range []int{503, 200} {
		l := withSignIn(t, func(p *lbcore.PoolConfig) {
			p.Policy, p.Timeouts.Server, p.Retries = "first", timeout, &retries
		}, hanging(t, nil), granting(t, "good"))
		c := l.send("/")
		l.waitForSignIn(t)
		l.after(timeout, "the backend's time ends", func() bool { return l.signInPool().Backends[0].Counters.Errors.Timeout == 1 })
		resp, _ := c.response(t, "GET")
		if n := l.signInPool().Counters; resp.StatusCode != want || n.Retries != uint64(retries) {
			t.Errorf("with %d retries: status %d, and the pool counts %+v", retries, resp.StatusCode, n)
		}
	}
}

func TestASecondSignInBackendIsAskedOnce(t *testing.T) {
	for name, response := range map[string]string{
		"5xx":       "HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n",
		"malformed": "HTTP/1.1 two hundred\r\n\r\n",
		"cut":       "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok",
		"closed":    "",
	} {
		t.Run(name, func(t *testing.T) {
			broken := func(id string) lbcore.BackendConfig {
				return rawBackend(t, id, func(_ int, c *rawConn) {
					_, _ = c.request()
					c.send(response)
				})
			}
			inOrder := func(p *lbcore.PoolConfig) { p.Policy = "first" }
			withSignIn(t, inOrder, broken("a"), granting(t, "good")).expectStatus(t, 200, "www", "/", "")
			withSignIn(t, inOrder, broken("a"), broken("b"), granting(t, "good")).expectStatus(t, 503, "www", "/", "")
		})
	}
}

func TestAClosingKeptConnectionCostsASignInNoRetry(t *testing.T) {
	l := withSignIn(t, func(p *lbcore.PoolConfig) { p.Retries = new(0) }, rawBackend(t, "a", func(_ int, c *rawConn) {
		_, _ = c.request()
		c.send(okResponse)
		_, _ = c.request()
	}))
	for range 10 {
		l.expectStatus(t, 200, "www", "/", "")
	}
}

// Its client may have saved a newer text meanwhile.
func TestAnAbandonedWriteIsDroppedAfterASlowSignIn(t *testing.T) {
	release := make(chan struct{})
	l := withSignIn(t, func(*lbcore.PoolConfig) {}, hanging(t, release))
	c := l.dial()
	c.send(post(5))
	l.waitForSignIn(t)
	l.advance(time.Second)
	must(t, c.CloseWrite())
	testenv.Until(t, "the proxy has the FIN", c.delivered)
	lbcore.Settle(l.Proxy)
	close(release)
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 503 {
		t.Errorf("the write gets %s", resp.Status)
	}
}

func TestARefusalIsPassedOnWhateverItsFraming(t *testing.T) {
	const refusal = "HTTP/1.1 403 Forbidden\r\n"
	sized := func(n int) string {
		return fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", refusal, n, strings.Repeat("x", n))
	}
	for name, c := range map[string]struct{ response, want string }{
		"after an interim response": {"HTTP/1.1 103 Early Hints\r\n\r\n" + sized(2), "xx"},
		"chunked":                   {refusal + "Transfer-Encoding: chunked\r\n\r\n1\r\nn\r\n1\r\no\r\n0\r\nA: b\r\n\r\n", "no"},
		"until the end":             {refusal + "\r\nno", "no"},
		"the longest body":          {sized(64 << 10), strings.Repeat("x", 64<<10)},
		"a longer body":             {sized(64<<10 + 1), ""},
		"a huge body":               {sized(8 << 20), ""},
	} {
		t.Run(name, func(t *testing.T) {
			l := withSignIn(t, func(*lbcore.PoolConfig) {}, rawBackend(t, "a", func(_ int, conn *rawConn) {
				_, _ = conn.request()
				conn.send(c.response)
			}))
			if _, body := l.expectStatus(t, 403, "www", "/", ""); body != c.want {
				t.Errorf("the body has %d bytes, want %d", len(body), len(c.want))
			}
		})
	}
}

func TestASignInServiceThatRemembersItsConnectionAdmitsNoStranger(t *testing.T) {
	l := withSignIn(t, func(*lbcore.PoolConfig) {}, rawBackend(t, "a", func(_ int, c *rawConn) {
		for response := "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n"; ; c.send(response) {
			r, err := c.request()
			if err != nil {
				return
			}
			if r.Header.Get("Authorization") != "" {
				response = okResponse
			}
		}
	}))
	ann := l.dial()
	ann.send("GET / HTTP/1.1\r\nHost: a\r\nAuthorization: Negotiate YW5u\r\n\r\n")
	for range 10 {
		if resp, _ := ann.response(t, "GET"); resp.StatusCode != 200 {
			t.Fatalf("Ann gets %s", resp.Status)
		}
		l.expectStatus(t, 401, "www", "/", "")
		ann.send(get)
	}
}

func TestASignInServiceGetsThePROXYHeaderOfItsClient(t *testing.T) {
	l := withSignIn(t, func(p *lbcore.PoolConfig) { p.SendProxy = 1 }, rawBackend(t, "a", func(_ int, c *rawConn) {
		header, _ := c.r.ReadString('\n')
		if _, err := c.request(); err == nil {
			c.send("HTTP/1.1 403 Forbidden\r\n\r\n" + header)
		}
	}))
	c := l.from("127.0.0.2")
	c.send(get)
	if _, body := c.response(t, "GET"); !strings.HasPrefix(body, "PROXY TCP4 127.0.0.2 127.0.0.1 ") {
		t.Errorf("the service gets %q", body)
	}
}

func TestASignInServiceMaySpeakHTTP2(t *testing.T) {
	service := h2Backend(t, "a", func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.Proto, http.StatusForbidden) })
	l := withSignIn(t, func(p *lbcore.PoolConfig) { p.Protocol = lbcore.ProtocolHTTP2 }, service)
	for range 3 {
		if _, body := l.expectStatus(t, 403, "www", "/", ""); body != "HTTP/2.0\n" {
			t.Errorf("the service sees %q", body)
		}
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
