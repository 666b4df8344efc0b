package lbcore_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/route"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

// namedBackends returns n backends that answer with their ID.
func namedBackends(t testing.TB, n int) (list []lbcore.BackendConfig) {
	for i := range n {
		id := fmt.Sprintf("s%d", i)
		list = append(list, httpBackend(t, id, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, id) }))
	}
	return list
}

func policy(name string, h lbcore.HashConfig) testbedOption {
	return func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.Policy, p.Hash = name, h }
}

// noRetries keeps a request at the backend that was chosen.
func noRetries(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.Retries = new(int)
}

// backendFor sends a request for path, with a header X-Tenant unless it is empty. It returns the backend's name.
func (l *testbed) backendFor(path, tenant string) string {
	l.t.Helper()
	c := l.dial()
	defer c.Close()
	if tenant != "" {
		tenant = "x-tenant: " + tenant + "\r\n"
	}
	c.send("GET " + path + " HTTP/1.1\r\nHost: a\r\n" + tenant + "Connection: close\r\n\r\n")
	_, who := c.response(l.t.(*testing.T), "GET")
	return who
}

func TestEachKeyHasItsBackend(t *testing.T) {
	backends := namedBackends(t, 5)
	for _, tc := range []struct {
		name         string
		hash         lbcore.HashConfig
		paths, heads int // how many backends answer different paths, and different headers
	}{
		{"source", lbcore.HashConfig{}, 1, 1},
		{"path", lbcore.HashConfig{On: lbcore.HashPath}, 5, 1},
		{"header", lbcore.HashConfig{On: lbcore.HashHeader, Header: "X-Tenant"}, 1, 5},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := newTestbed(t, backends, policy("hash", tc.hash), longChecks, noRetries)
			byPath, byHead := map[string]bool{}, map[string]bool{}
			for i := range 60 {
				path := fmt.Sprintf("/%d", i)
				who := l.backendFor(path, "")
				if again := l.backendFor(path+"?q=1", ""); again != who {
					t.Fatalf("%s was answered by %s and, with a query, by %s", path, who, again)
				}
				byPath[who] = true
				byHead[l.backendFor("/", fmt.Sprint("t", i))] = true
			}
			if len(byPath) != tc.paths || len(byHead) != tc.heads {
				t.Errorf("%d backends for different paths and %d for different headers, want %d and %d", len(byPath), len(byHead), tc.paths, tc.heads)
			}
		})
	}
}

func TestRequestsWithoutTheHashedHeaderCanBeSpread(t *testing.T) {
	l := newTestbed(t, namedBackends(t, 2), policy("hash", lbcore.HashConfig{On: lbcore.HashHeader, Header: "X-Shard", RandomFallback: true}), longChecks, noRetries)
	seen := map[string]bool{}
	for range 60 {
		seen[l.backendFor("/", "")] = true
	}
	if len(seen) != 2 {
		t.Errorf("only %v got requests", seen)
	}
}

// A client has the same backend whether it comes by a trusted proxy or not.
func TestTheHashedSourceIsWhoATrustedProxySpeaksFor(t *testing.T) {
	l := newTestbed(t, namedBackends(t, 5), policy("hash", lbcore.HashConfig{}), longChecks, noRetries, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Trusted = networks("127.0.0.1/32")
	})
	seen := map[string]bool{}
	for i := range 60 {
		client := fmt.Sprintf("127.0.0.%d", i+2)
		direct, proxy := l.from(client), l.dial()
		direct.send(get)
		proxy.send("GET / HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: " + client + "\r\n\r\n")
		_, who := direct.response(t, "GET")
		if _, other := proxy.response(t, "GET"); other != who {
			t.Errorf("%s is answered by %s, and by %s behind the proxy", client, who, other)
		}
		seen[who] = true
	}
	if len(seen) != 5 {
		t.Errorf("60 clients are answered by %d backends of 5", len(seen))
	}
}

func TestAHashedRequestGoesElsewhereWhenItsBackendIsGone(t *testing.T) {
	backends := namedBackends(t, 3)
	dead, stop := stoppable(t, "s9")
	l := newTestbed(t, append(backends, dead), policy("hash", lbcore.HashConfig{On: lbcore.HashPath}), longChecks)
	stop()
	for i := range 40 {
		if who := l.backendFor(fmt.Sprintf("/%d", i), ""); len(who) != 2 {
			t.Fatalf("/%d was answered with %q", i, who)
		}
	}
	if n := l.counters().Retries; n == 0 {
		t.Error("no request was for the dead backend")
	}
}

func TestRandomIsServedByAll(t *testing.T) {
	l := newTestbed(t, namedBackends(t, 3), policy("random", lbcore.HashConfig{}))
	seen := map[string]bool{}
	for range 100 {
		seen[l.backendFor("/", "")] = true
	}
	if len(seen) != 3 {
		t.Errorf("100 requests were answered by %v only", seen)
	}
}

// failingChecker is a check that fails for some addresses.
type failingChecker struct {
	who atomic.Pointer[map[netip.AddrPort]bool]
}

func (c *failingChecker) Check(_ context.Context, a netip.AddrPort) error {
	if m := c.who.Load(); m != nil && (*m)[a] {
		return errors.New("ill")
	}
	return nil
}

func (c *failingChecker) set(list ...lbcore.BackendConfig) {
	m := make(map[netip.AddrPort]bool)
	for _, b := range list {
		m[b.Addr] = true
	}
	c.who.Store(&m)
}

func checkedBy(c lbcore.Checker) testbedOption {
	return func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.Check.Checker = c }
}

// countByBackend sends so many requests that every backend which gets requests answers. It returns the backends'
// names.
func (l *testbed) countByBackend() string {
	seen := map[string]bool{}
	for range 20 {
		seen[l.backendFor("/", "")] = true
	}
	var who string
	for _, id := range []string{"s0", "s1", "s2", "s3"} {
		if seen[id] {
			who += id
		}
	}
	return who
}

func TestBackupsServeOnlyWhileNobodyElseIsUp(t *testing.T) {
	t.Parallel()
	list := namedBackends(t, 4)
	list[2].Backup, list[3].Backup = true, true
	var checks failingChecker
	l := newTestbed(t, list[:2], checkedBy(&checks))
	must(t, l.Pool("web").Set(list))
	wantServing := func(n int, onBackup bool) {
		t.Helper()
		testenv.Until(t, "given requests", func() bool { s := l.poolState(); return s.Up == n && s.OnBackup == onBackup })
	}
	wantServing(2, false)
	testenv.Until(t, "checked", func() bool { return l.poolState().Backends[3].State == lbcore.StateUp })
	if who := l.countByBackend(); who != "s0s1" {
		t.Errorf("%s answer", who)
	}
	checks.set(list[0], list[1])
	testenv.Until(t, "backups are used", func() bool { return l.poolState().OnBackup && l.poolState().Up == 2 })
	if who := l.countByBackend(); who != "s2s3" {
		t.Errorf("%s answer while only backups are up", who)
	}
	checks.set(list[0])
	wantServing(1, false)
	if who := l.countByBackend(); who != "s1" {
		t.Errorf("%s answer when one is up again", who)
	}
}

func TestWhenTooFewAreUpAllAreGivenRequests(t *testing.T) {
	t.Parallel()
	list := namedBackends(t, 3)
	var checks failingChecker
	l := newTestbed(t, list, checkedBy(&checks), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.PanicThreshold = 50 })
	checks.set(list[0])
	testenv.Until(t, "one is down", func() bool { s := l.poolState(); return s.Up == 2 && !s.Panic })
	checks.set(list[0], list[1])
	testenv.Until(t, "panic", func() bool { s := l.poolState(); return s.Up == 3 && s.Panic })
	if who := l.countByBackend(); who != "s0s1s2" {
		t.Errorf("%s answer in panic", who)
	}
	checks.set()
	testenv.Until(t, "no panic", func() bool { s := l.poolState(); return s.Up == 3 && !s.Panic })
}

func TestABackendThatAnswers500IsEjectedAndOthersServe(t *testing.T) {
	list := namedBackends(t, 2)
	sick := httpBackend(t, "s9", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) })
	l := newTestbed(t, append(list, sick), longChecks, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Outlier.Consecutive5xx = 3
	})
	testenv.Until(t, "the sick one is ejected", func() bool {
		l.backendFor("/", "")
		return l.poolState().Up == 2
	})
	for range 20 {
		if who := l.backendFor("/", ""); who != "s0" && who != "s1" {
			t.Fatalf("%q answered", who)
		}
	}
}

func TestASpentRetryBudgetEndsRetries(t *testing.T) {
	dead, stop := stoppable(t, "s9")
	l := newTestbed(t, append(namedBackends(t, 1), dead), oneLoop, longChecks, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.RetryBudget = &lbcore.RetryBudget{Percent: 0, PerSecond: 0}
	})
	stop()
	failed := 0
	for range 4 { // round robin: every other one, until the check has seen it
		c := l.send("/")
		if resp, _ := c.response(t, "GET"); resp.StatusCode == 502 {
			failed++
		}
	}
	s := l.poolState()
	if failed == 0 || s.Counters.RetriesRefused != uint64(failed) || s.Counters.Retries != 0 {
		t.Errorf("%d answered 502; counted %d refused and %d made", failed, s.Counters.RetriesRefused, s.Counters.Retries)
	}
}

// A pool may use one protocol, and its checks another.
func TestAPoolIsCheckedInAnyWay(t *testing.T) {
	a, untrusted := newAuthority(t), newAuthority(t)
	cert := a.sign("app.example")
	h := health.NewServer()
	serve := func(options ...grpc.ServerOption) lbcore.BackendConfig {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		s := grpc.NewServer(options...)
		grpc_health_v1.RegisterHealthServer(s, h)
		go func() { _ = s.Serve(ln) }()
		t.Cleanup(s.Stop)
		return backendAt("app", ln.Addr())
	}
	plain, secured := serve(), serve(grpc.Creds(credentials.NewServerTLSFromCert(&cert)))
	trusted := &lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app.example"}
	byGRPC := check.Question{Kind: check.GRPC}
	for _, tc := range []struct {
		name string
		app  lbcore.BackendConfig
		pool lbcore.PoolConfig
		want string // of the reason; "": it is up
	}{
		{"gRPC", plain, lbcore.PoolConfig{Protocol: lbcore.ProtocolHTTP2, Check: lbcore.CheckConfig{Question: byGRPC}}, ""},
		{"gRPC over the pool's TLS", secured, lbcore.PoolConfig{Protocol: lbcore.ProtocolHTTP2, TLS: trusted, Check: lbcore.CheckConfig{Question: byGRPC}}, ""},
		{"a connection", plain, lbcore.PoolConfig{Protocol: lbcore.ProtocolHTTP2}, ""},
		{"HTTP/2 that the pool does not speak", plain, lbcore.PoolConfig{Check: lbcore.CheckConfig{Question: check.Question{Kind: check.HTTP, HTTP2: true, Status: check.Statuses{{100, 599}}}}}, ""},
		{"TLS that the pool does not speak", secured, lbcore.PoolConfig{Check: lbcore.CheckConfig{TLS: trusted}}, ""},
		{"with a stranger's authority", secured, lbcore.PoolConfig{Check: lbcore.CheckConfig{TLS: &lbcore.BackendTLS{RootCAs: untrusted.pool(), ServerName: "app.example"}}}, "TLS handshake: its certificate is signed by an unknown authority"},
		{"with any name", secured, lbcore.PoolConfig{TLS: &lbcore.BackendTLS{RootCAs: a.pool(), AnyName: true}}, ""},
		{"with any name of a stranger", secured, lbcore.PoolConfig{TLS: &lbcore.BackendTLS{RootCAs: untrusted.pool(), AnyName: true}}, "signed by an unknown authority"},
		{"with another name", secured, lbcore.PoolConfig{TLS: trusted, Check: lbcore.CheckConfig{TLS: &lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "other.example"}}}, `not for "other.example"`},
		{"in plain text where the pool speaks TLS", secured, lbcore.PoolConfig{TLS: trusted, Check: lbcore.CheckConfig{Question: check.Question{Kind: check.HTTP}, Plain: true}}, "GET /: no answer"},
		{"TLS is asked for the client's certificate", serve(grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{cert}, ClientCAs: a.pool(), ClientAuth: tls.RequireAndVerifyClientCert}))), lbcore.PoolConfig{
			Protocol: lbcore.ProtocolHTTP2, Check: lbcore.CheckConfig{Question: byGRPC},
			TLS: &lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app.example", Certificates: []tls.Certificate{a.sign("lb")}},
		}, ""},
	} {
		l := newTestbed(t, nil, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
			tc.pool.Name, tc.pool.Check.Interval, tc.pool.Check.Timeout = p.Name, 50*time.Millisecond, time.Minute
			*p = tc.pool
		})
		must(t, l.Pool("web").Set(one(tc.app)))
		testenv.Until(t, tc.name+": it is checked", func() bool { return !l.poolState().Backends[0].CheckedAt.IsZero() })
		b := l.poolState().Backends[0]
		if up := b.State == lbcore.StateUp; up != (tc.want == "") || !strings.Contains(b.Reason, tc.want) {
			t.Errorf("%s: %s because %q, want %q", tc.name, b.State, b.Reason, tc.want)
		}
	}

	l := newTestbed(t, one(plain), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Protocol, p.Check.Question = lbcore.ProtocolHTTP2, byGRPC
	})
	h.Shutdown()
	testenv.Until(t, "it says that it stops", func() bool { return l.poolState().Backends[0].State == lbcore.StateDown })
	if b := l.poolState().Backends[0]; b.Reason != "gRPC health: NOT_SERVING, want SERVING" {
		t.Errorf("%q", b.Reason)
	}
}

// gate is a backend that reports how many requests it has, and answers when it is told to.
type gate struct {
	lbcore.BackendConfig
	now, most atomic.Int64
	open      chan bool
}

func newGate(t *testing.T, id string) *gate {
	g := &gate{open: make(chan bool)}
	g.BackendConfig = httpBackend(t, id, func(w http.ResponseWriter, r *http.Request) {
		n := g.now.Add(1)
		defer g.now.Add(-1)
		for m := g.most.Load(); n > m && !g.most.CompareAndSwap(m, n); m = g.most.Load() {
		}
		select {
		case <-g.open:
		case <-r.Context().Done():
		}
		_, _ = io.WriteString(w, id+r.URL.Path)
	})
	t.Cleanup(func() { close(g.open) })
	return g
}

func (g *gate) has(t *testing.T, n int64) {
	t.Helper()
	testenv.Until(t, fmt.Sprint(g.ID, " has ", n), func() bool { return g.now.Load() == n })
}

func maxconn(n, queue int, timeout time.Duration) testbedOption {
	return func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.MaxConn, p.Queue, p.QueueTimeout = n, &queue, timeout
		p.Check.Checker = alwaysHealthy{}
	}
}

// send asks for a path on a connection of its own.
func (l *testbed) send(path string) *rawConn {
	c := l.dial()
	c.send("GET " + path + " HTTP/1.1\r\nHost: a\r\n\r\n")
	return c
}

func (l *testbed) waitWaiting(n int64) {
	l.t.Helper()
	testenv.Until(l.t, fmt.Sprint(n, " wait"), func() bool { return l.poolState().Waiting == n })
}

func TestRequestsBeyondMaxConnWaitInTheirOrder(t *testing.T) {
	g := newGate(t, "s1")
	l := newTestbed(t, []lbcore.BackendConfig{g.BackendConfig}, oneLoop, maxconn(1, 2, time.Minute))
	first := l.send("/1")
	g.has(t, 1)
	second := l.send("/2")
	l.waitWaiting(1)
	third := l.send("/3")
	l.waitWaiting(2)
	resp, _ := l.send("/4").response(t, "GET")
	if resp.StatusCode != 503 {
		t.Errorf("the queue was full: %s", resp.Status)
	}
	for i, c := range []*rawConn{first, second, third} {
		g.open <- true
		if _, body := c.response(t, "GET"); body != fmt.Sprint("s1/", i+1) {
			t.Errorf("answer %d: %q", i+1, body)
		}
	}
	s := l.poolState()
	if n := s.Counters; n.Queued != 2 || n.QueueFull != 1 || n.QueueTimeout != 0 || s.Waiting != 0 {
		t.Errorf("counted %+v", n)
	}
	if n := l.counters().Errors; n.QueueFull != 1 || n.NoBackend != 0 {
		t.Errorf("counted %+v", n)
	}
	if g.most.Load() != 1 {
		t.Errorf("the backend had %d requests at once", g.most.Load())
	}
}

func TestWhoHasWaitedTooLongIsTold(t *testing.T) {
	g := newGate(t, "s1")
	l := newTestbed(t, []lbcore.BackendConfig{g.BackendConfig}, maxconn(1, 10, 50*time.Millisecond))
	l.send("/1")
	g.has(t, 1)
	c := l.send("/2")
	l.after(50*time.Millisecond, "it is answered", c.readable)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 {
		t.Errorf("answered %s", resp.Status)
	}
	if n := l.counters().Errors; n.QueueTime != 1 || n.QueueFull != 0 {
		t.Errorf("counted %+v", n)
	}
	g.open <- true
	g.has(t, 0)
	c.send("GET /3 HTTP/1.1\r\nHost: a\r\n\r\n") // the connection was kept
	g.has(t, 1)
	g.open <- true
	if _, body := c.response(t, "GET"); body != "s1/3" {
		t.Errorf("then %q", body)
	}
}

func TestWhoGoesAwayLeavesTheQueue(t *testing.T) {
	g := newGate(t, "s1")
	l := newTestbed(t, []lbcore.BackendConfig{g.BackendConfig}, maxconn(1, 10, time.Minute))
	first := l.send("/1")
	g.has(t, 1)
	second := l.send("/2")
	l.waitWaiting(1)
	third := l.send("/3")
	l.waitWaiting(2)
	second.reset()
	l.waitWaiting(1)
	for _, c := range []*rawConn{first, third} {
		g.open <- true
		c.response(t, "GET")
	}
	if n := l.counters().Errors.Aborted; n != 1 {
		t.Errorf("%d aborted", n)
	}
}

func TestAFullBackendIsPassedOver(t *testing.T) {
	a, b := newGate(t, "s1"), newGate(t, "s2")
	a.MaxConn = 1 // its own limit replaces the pool's
	l := newTestbed(t, []lbcore.BackendConfig{a.BackendConfig, b.BackendConfig}, maxconn(3, 10, time.Minute))
	for i := range 5 {
		l.send(fmt.Sprint("/", i))
	}
	a.has(t, 1)
	b.has(t, 3)
	l.waitWaiting(1)
	must(t, l.Pool("web").Set([]lbcore.BackendConfig{a.BackendConfig, b.BackendConfig, newGateAt(t, "s3", 2)}))
	l.waitWaiting(0)
}

// newGateAt is newGate for tests that need only the address.
func newGateAt(t *testing.T, id string, maximum int) lbcore.BackendConfig {
	c := newGate(t, id).BackendConfig
	c.MaxConn = maximum
	return c
}

func TestWhoWaitsIsToldWhenNobodyIsUpAnyMore(t *testing.T) {
	g := newGate(t, "s1")
	var checks failingChecker
	l := newTestbed(t, []lbcore.BackendConfig{g.BackendConfig}, maxconn(1, 10, time.Minute), checkedBy(&checks))
	l.send("/1")
	g.has(t, 1)
	c := l.send("/2")
	l.waitWaiting(1)
	checks.set(g.BackendConfig)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 {
		t.Errorf("answered %s", resp.Status)
	}
	if n := l.counters().Errors; n.NoBackend != 1 {
		t.Errorf("counted %+v", n)
	}
}

func TestABoundOnAPoolIsLiftedForThoseThatWait(t *testing.T) {
	g := newGate(t, "s1")
	l := newTestbed(t, []lbcore.BackendConfig{g.BackendConfig}, maxconn(1, 10, time.Minute))
	for i := range 4 {
		l.send(fmt.Sprint("/", i))
	}
	g.has(t, 1)
	l.waitWaiting(3)
	l.pool.MaxConn = 0
	must(t, l.SetPools([]lbcore.PoolConfig{l.pool}))
	g.has(t, 4)
}

// Two loops share a backend's bound. It is never exceeded, and no request is forgotten.
func TestLoopsShareMaxConnAndForgetNobody(t *testing.T) {
	var now, maximum atomic.Int64
	handle := func(w http.ResponseWriter, _ *http.Request) {
		n := now.Add(1)
		for m := maximum.Load(); n > m && !maximum.CompareAndSwap(m, n); m = maximum.Load() {
		}
		time.Sleep(time.Millisecond)
		now.Add(-1)
		_, _ = io.WriteString(w, "ok")
	}
	l := newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "s1", handle), httpBackend(t, "s2", handle)}, maxconn(2, 1000, time.Minute))
	var wg sync.WaitGroup
	for range 40 {
		c := l.dial()
		wg.Go(func() {
			for range 25 {
				c.send(get)
				if status, err := readResponse(c); err != nil || status != 200 {
					t.Errorf("status %d: %v", status, err)
					return
				}
			}
		})
	}
	wg.Wait()
	if m := maximum.Load(); m > 4 {
		t.Errorf("%d requests at once on two backends of 2", m)
	}
	s := l.poolState()
	if s.Waiting != 0 || s.Counters.Queued == 0 {
		t.Errorf("%d wait, %d did", s.Waiting, s.Counters.Queued)
	}
}

func TestATCPConnectionWaitsForRoom(t *testing.T) {
	echo := rawBackend(t, "s1", func(_ int, c *rawConn) { _, _ = io.Copy(c, c.r) })
	l := newTestbed(t, []lbcore.BackendConfig{echo}, maxconn(1, 10, time.Minute), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Mode = lbcore.ModeTCP })
	first := l.dial()
	first.send("1")
	buf := make([]byte, 1)
	_, err := io.ReadFull(first.r, buf)
	must(t, err)
	second := l.dial()
	second.send("2")
	l.waitWaiting(1)
	first.Close()
	if _, err := io.ReadFull(second.r, buf); err != nil || buf[0] != '2' {
		t.Errorf("%q, %v", buf, err)
	}
}

func stickiness(secret string) testbedOption {
	return func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Sticky = &lbcore.StickyConfig{Cookie: "lb", Secrets: [][]byte{[]byte(secret)}, MaxAge: time.Hour}
	}
}

const sharedSecret = "a secret that the pair shares"

// browse sends a request with a cookie, or without one if it is "". It returns the name of the backend, and the
// cookie that was set, or "".
func (l *testbed) browse(cookie string) (who, set string) {
	l.t.Helper()
	req, err := http.NewRequestWithContext(l.t.Context(), "GET", l.url("/"), nil)
	must(l.t, err)
	if cookie != "" {
		req.AddCookie(&http.Cookie{Name: "theme", Value: "dark"})
		req.AddCookie(&http.Cookie{Name: "lb", Value: cookie})
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	must(l.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(l.t, err)
	for _, c := range resp.Cookies() {
		if c.Name == "lb" {
			if set != "" || !c.HttpOnly || c.Secure || c.SameSite != 0 || c.Path != "/" || c.MaxAge != 3600 {
				l.t.Errorf("a cookie %v", c)
			}
			set = c.Value
		}
	}
	return string(body), set
}

func TestAClientComesBackToItsBackend(t *testing.T) {
	list := namedBackends(t, 3)
	l := newTestbed(t, list, stickiness(sharedSecret))
	who, cookie := l.browse("")
	if cookie == "" {
		t.Fatal("no cookie was set")
	}
	for range 20 {
		if again, set := l.browse(cookie); again != who || set != "" {
			t.Fatalf("then %s answered, and set %q", again, set)
		}
	}
	forged := strings.Repeat("A", len(cookie))
	seen := map[string]bool{}
	for range 20 {
		who, set := l.browse(forged)
		if set == "" || set == forged {
			t.Fatalf("a forged cookie was answered with %q", set)
		}
		seen[who] = true
	}
	if len(seen) != 3 {
		t.Errorf("who has a forged cookie goes to %v", seen)
	}
	if n := l.poolState().Counters.Sticky; n != (lbcore.StickyCounters{Kept: 20, Lost: 20, New: 1}) {
		t.Errorf("counted %+v", n)
	}
}

func TestWhoseBackendIsGoneIsGivenAnother(t *testing.T) {
	list := namedBackends(t, 3)
	l := newTestbed(t, list, stickiness(sharedSecret))
	who, cookie := l.browse("")
	for i := range list {
		list[i].Drain = list[i].ID == who
	}
	must(t, l.Pool("web").Set(list))
	other, set := l.browse(cookie)
	if other == who || set == "" || set == cookie {
		t.Errorf("while %s drains, %s answers and sets %q", who, other, set)
	}
	for range 5 {
		if again, s := l.browse(set); again != other || s != "" {
			t.Errorf("then %s answers and sets %q", again, s)
		}
	}
}

// The peer understands the cookies of the active balancer, though it shares nothing but the secret.
func TestACookieSurvivesAFailoverToThePeer(t *testing.T) {
	list := namedBackends(t, 5)
	active := newTestbed(t, list, stickiness(sharedSecret))
	peer := newTestbed(t, []lbcore.BackendConfig{list[3], list[1], list[4], list[0], list[2]}, stickiness(sharedSecret))
	untrusted := newTestbed(t, list, stickiness("another secret altogether"))
	cookies := map[string]string{}
	for range 30 {
		who, cookie := active.browse("")
		cookies[who] = cookie
	}
	active.stop()
	for who, cookie := range cookies {
		for range 3 {
			if again, set := peer.browse(cookie); again != who || set != "" {
				t.Errorf("of %s the peer sends to %s, and sets %q", who, again, set)
			}
		}
		if _, set := untrusted.browse(cookie); set == "" {
			t.Error("a balancer with another secret takes the cookie")
		}
	}
}

func TestAStickyRequestWaitsForItsBackendAndBlocksNobody(t *testing.T) {
	a, b := newGate(t, "s1"), newGate(t, "s2")
	l := newTestbed(t, []lbcore.BackendConfig{a.BackendConfig, b.BackendConfig}, oneLoop, maxconn(1, 10, time.Minute), stickiness(sharedSecret))
	first := l.send("/1")
	testenv.Until(t, "the first is with one of them", func() bool { return a.now.Load()+b.now.Load() == 1 })
	if b.now.Load() == 1 {
		a, b = b, a
	}
	second := l.send("/2")
	b.has(t, 1)
	a.open <- true
	resp, _ := first.response(t, "GET")
	cookie := resp.Cookies()[0].Value
	a.has(t, 0)
	again := l.dial()
	roundTrip := func(c *rawConn, path string) {
		c.send("GET " + path + " HTTP/1.1\r\nHost: a\r\nCookie: lb=" + cookie + "\r\n\r\n")
	}
	roundTrip(first, "/3")
	a.has(t, 1)
	roundTrip(again, "/4")
	l.waitWaiting(1) // it waits for its own backend, not for any
	other := l.send("/5")
	l.waitWaiting(2)
	b.open <- true
	second.response(t, "GET")
	b.has(t, 1) // this is the request after it, which may go to any backend
	b.open <- true
	if _, body := other.response(t, "GET"); body != b.ID+"/5" {
		t.Errorf("the one behind it: %q", body)
	}
	a.open <- true
	first.response(t, "GET")
	a.open <- true
	if _, body := again.response(t, "GET"); body != a.ID+"/4" {
		t.Errorf("who waited for its own: %q", body)
	}
}

// A request that has failed on one backend waits for the others. Those behind it may go to that one.
func TestARequestThatWaitsForTheOthersBlocksNobody(t *testing.T) {
	g := newGate(t, "s1")
	failsOnce := rawBackend(t, "s2", func(n int, c *rawConn) {
		if _, err := c.request(); err == nil && n > 0 {
			c.send(okResponse)
		}
	})
	l := newTestbed(t, []lbcore.BackendConfig{g.BackendConfig, failsOnce}, oneLoop, policy("first", lbcore.HashConfig{}), maxconn(1, 10, 10*time.Second))
	l.send("/1")
	g.has(t, 1)
	failed := l.send("/2")
	l.waitWaiting(1)
	if resp, body := l.send("/3").response(t, "GET"); body != "ok" {
		t.Fatalf("the one behind it: %s", resp.Status)
	}
	g.open <- true
	g.open <- true
	if _, body := failed.response(t, "GET"); body != "s1/2" {
		t.Errorf("who waited for the other: %q", body)
	}
}

// Each stream of a connection goes to the backend that its cookie names.
func TestCookiesAreFollowedOverHTTP2(t *testing.T) {
	l := newTestbed(t, namedBackends(t, 3), withHTTP2, stickiness(sharedSecret))
	c := h2Client(t)
	roundTrip := func(cookie string) (who, set string) {
		req, err := http.NewRequestWithContext(t.Context(), "GET", l.url("/"), nil)
		must(t, err)
		if cookie != "" { // in two fields, as HTTP/2 may have it (RFC 9113, 8.2.3)
			req.Header["Cookie"] = []string{"theme=dark", "lb=" + cookie}
		}
		resp, err := c.Do(req)
		must(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		must(t, err)
		for _, k := range resp.Cookies() {
			set = k.Value
		}
		return string(body), set
	}
	cookies := map[string]string{}
	for len(cookies) < 3 { // roundrobin
		who, cookie := roundTrip("")
		if cookie == "" {
			t.Fatal("no cookie was set")
		}
		cookies[who] = cookie
	}
	for range 5 {
		for who, cookie := range cookies {
			if again, set := roundTrip(cookie); again != who || set != "" {
				t.Errorf("the cookie of %s led to %s, and set %q", who, again, set)
			}
		}
	}
	if n := l.counters(); n.HTTP2.Connections != 1 || l.poolState().Counters.Sticky.Kept != 15 {
		t.Errorf("%d connections, %+v", n.HTTP2.Connections, l.poolState().Counters.Sticky)
	}
}

// The first request after a start comes before the first check has ended.
func TestRequestsWaitForTheFirstCheck(t *testing.T) {
	gate := make(chan error)
	l := newTestbed(t, nil, oneLoop, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Checker = checkFunc(func(ctx context.Context) error {
			select {
			case err := <-gate:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		p.Check.Timeout = time.Minute
	})
	must(t, l.Pool("web").Set(one(httpBackend(t, "s1", hello("s1")))))
	const many = 300 // more than are passed over if they must wait on
	var clients []*rawConn
	for range many {
		clients = append(clients, l.send("/"))
	}
	l.waitWaiting(many)
	gate <- nil
	for i, c := range clients {
		if resp, _ := c.response(t, "GET"); resp.StatusCode != 200 {
			t.Fatalf("%s after a good first check, for request %d", resp.Status, i)
		}
	}
	must(t, l.Pool("web").Set(one(httpBackend(t, "s2", hello("s2")))))
	c := l.send("/")
	l.waitWaiting(1)
	gate <- errors.New("unwell")
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 {
		t.Errorf("%s after a bad first check", resp.Status)
	}
}

// checkFunc is a check of any backend.
type checkFunc func(context.Context) error

func (f checkFunc) Check(ctx context.Context, _ netip.AddrPort) error { return f(ctx) }

// A cache that many clients share must not give all of them the cookie of one client (RFC 9111, 7.3).
func TestAnAnswerWithACookieIsPrivate(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		if v := r.URL.Query().Get("v"); v != "" {
			w.Header().Set("Cache-Control", v)
		}
	})), stickiness(sharedSecret))
	for present, want := range map[string]string{
		"": "[private]", "max-age=60": "[max-age=60 private]", "no-store": "[no-store]", "max-age=60,+Private": "[max-age=60, Private]",
	} {
		resp, err := http.Get(l.url("/?v=" + present))
		must(t, err)
		resp.Body.Close()
		if got := fmt.Sprint(resp.Header["Cache-Control"]); got != want || len(resp.Cookies()) != 1 {
			t.Errorf("%q became %s, with %d cookies", present, got, len(resp.Cookies()))
		}
	}
}

func TestAResponseWithACookieIsPrivateWhateverReplacesTheBackendsHeader(t *testing.T) {
	cacheable := [][2]string{{"Cache-Control", "max-age=60"}}
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Control", "private")
	})), stickiness(sharedSecret), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Rules = []route.Rule{{Name: "rule", Prefixes: []string{"/rule"}, SetResponse: cacheable}}
		f.Filters = []route.Filter{
			{Name: "set", Prefixes: []string{"/set"}, SetResponse: cacheable},
			{Name: "remove", Prefixes: []string{"/remove"}, RemoveResponse: []string{"Cache-Control"}},
			{Name: "edit", Prefixes: []string{"/edit"}, EditResponse: []route.HeaderEdit{{Name: "Cache-Control", Pattern: "private", Replacement: "max-age=60"}}},
		}
	})
	const both = "[max-age=60 private]"
	for path, want := range map[string]string{"/": "[private]", "/remove": "[private]", "/rule": both, "/set": both, "/edit": both} {
		resp, err := http.Get(l.url(path))
		must(t, err)
		resp.Body.Close()
		if got := fmt.Sprint(slices.Sorted(slices.Values(resp.Header["Cache-Control"]))); got != want || len(resp.Cookies()) != 1 {
			t.Errorf("%s: %s with %d cookies, want %s", path, got, len(resp.Cookies()), want)
		}
	}
}

// If a host does not answer a SYN, its requests lose some 50 ms, not a whole timeout: a second connection
// begins elsewhere.
func TestASecondConnectionBeginsWhenTheFirstTakesLong(t *testing.T) {
	l := newTestbed(t, []lbcore.BackendConfig{silentBackend(t, "stuck"), httpBackend(t, "s1", hello("s1"))},
		oneLoop, distinctTimeouts, checkedAsHealthy, policy("first", lbcore.HashConfig{}))
	c := l.dial()
	c.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nConnection: close\r\n\r\nhi")
	l.after(lbcore.HedgeAfter, "a second connection begins", func() bool { return l.counters().Retries == 1 })
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 200 {
		t.Errorf("%s", resp.Status)
	}
	testenv.Until(t, "nothing is under way any more", func() bool {
		return l.poolState().Backends[0].Counters.Current+l.poolState().Backends[1].Counters.Current == 0
	})
}

// handedOver is a listener whose connections were accepted elsewhere.
type handedOver chan net.Conn

func (h handedOver) Accept() (net.Conn, error) {
	if c, ok := <-h; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (h handedOver) Close() error { return nil }

func (h handedOver) Addr() net.Addr { return new(net.TCPAddr) }

// A backend may be suspected during a TLS handshake with it, and still be the first that is ready.
func TestAConnectionWinsARaceThatBeganInItsHandshake(t *testing.T) {
	a := newAuthority(t)
	cert := a.sign("app.example")
	shaking, goOn := make(chan bool), make(chan bool)
	slow := rawBackend(t, "slow", func(_ int, c *rawConn) {
		shaking <- true
		<-goOn
		s := http.Server{Handler: hello("slow"), TLSConfig: &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{"h2"}}}
		defer s.Close()
		conns := make(handedOver, 1)
		conns <- peeked{c}
		t.Cleanup(func() { close(conns) })
		_ = s.ServeTLS(conns, "", "") // if it fails, no response comes, and the test fails
	})
	l := newTestbed(t, []lbcore.BackendConfig{slow, silentBackend(t, "mute")}, toHTTP2, oneLoop, longChecks, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Checker = alwaysHealthy{}
		p.TLS = &lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app.example"}
		p.Timeouts.Connect = connectTimeout
	})
	c := l.send("/")
	<-shaking
	lbcore.MarkSuspect(l.Pool("web"), 0)
	testenv.Until(t, "another connection begins", func() bool { return l.poolState().Backends[1].Counters.Current == 1 })
	close(goOn)
	if resp, body := c.response(t, "GET"); body != "slow" {
		t.Errorf("%s: %q", resp.Status, body)
	}
	if n := l.poolState().Backends[1].Counters.Current; n != 0 {
		t.Errorf("%d requests are with the one that has lost", n)
	}
}

// peeked is a connection from which some bytes may have been read already.
type peeked struct{ *rawConn }

func (c peeked) Read(b []byte) (int, error) { return c.r.Read(b) }

func TestTheSnapshotSaysWhichBackupsAreInReserve(t *testing.T) {
	for _, one := range []bool{false, true} {
		set := namedBackends(t, 3)
		l := newTestbed(t, nil, oneLoop, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.OneBackup = one })
		expect := func(set []lbcore.BackendConfig, want ...bool) {
			must(t, l.Pool("web").Set(set))
			testenv.Until(t, fmt.Sprint("in reserve are ", want), func() bool {
				var got []bool
				for b := range l.Pool("web").Backends() {
					got = append(got, b.InReserve)
				}
				return slices.Equal(got, want)
			})
		}
		for i := range set {
			set[i].Unchecked, set[i].Backup = true, i > 0
		}
		expect(set, false, true, true)
		expect(set[1:], false, one)
	}
}

// These are settings of single backends from the files of older balancers.
func TestBackendsWithOrdersOfTheirOwn(t *testing.T) {
	never := checkFunc(func(context.Context) error { return errors.New("never well") })
	set := namedBackends(t, 4)
	l := newTestbed(t, nil, oneLoop, stickiness(sharedSecret), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Checker, p.OneBackup, p.Policy = never, true, "first"
	})
	who := func(cookie string) (id, set string) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), "GET", l.url("/"), nil)
		must(t, err)
		if cookie != "" {
			req.Header.Set("Cookie", "lb="+cookie)
		}
		resp, err := http.DefaultClient.Do(req)
		must(t, err)
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		must(t, err)
		if c := resp.Cookies(); len(c) > 0 {
			set = c[0].Value
		}
		return string(b), set
	}
	set[0].Unchecked, set[1].Unchecked = true, true
	must(t, l.Pool("web").Set(set))
	l.waitUp(2)
	id, cookie := who("")
	for range 4 {
		if again, _ := who(""); again != set[0].ID || id != set[0].ID {
			t.Errorf("the first with room is %s, asked was %s and %s", set[0].ID, id, again)
		}
	}
	set[0].StickyOnly = true
	must(t, l.Pool("web").Set(set))
	if id, _ := who(""); id != set[1].ID {
		t.Errorf("a new client goes to %s", id)
	}
	if id, _ := who(cookie); id != set[0].ID {
		t.Errorf("a client of %s goes to %s", set[0].ID, id)
	}
	for keep, want := range map[bool]string{true: set[0].ID, false: set[1].ID} {
		set[0].StickyOnly, set[0].Drain, set[0].KeepSticky = false, true, keep
		must(t, l.Pool("web").Set(set))
		fresh, _ := who("")
		if id, _ := who(cookie); id != want || fresh != set[1].ID {
			t.Errorf("in a drain with KeepSticky %v, its client goes to %s, and a new one to %s", keep, id, fresh)
		}
	}
	set[0] = lbcore.BackendConfig{ID: "gone", Addr: set[0].Addr}
	for i := range set[1:] {
		set[1+i].Unchecked, set[1+i].Backup = true, true
	}
	must(t, l.Pool("web").Set(set))
	testenv.Until(t, "one backup is used", func() bool { s := l.poolState(); return s.OnBackup && s.Up == 1 })
	if id, _ := who(""); id != set[1].ID {
		t.Errorf("the first backup is %s, asked was %s", set[1].ID, id)
	}
}

func TestABackendIsCheckedAtItsOwnPort(t *testing.T) {
	dead, stop := stoppable(t, "s1")
	stop()
	dead.CheckPort = httpBackend(t, "check", hello("")).Addr.Port()
	newTestbed(t, one(dead)) // newTestbed waits until it is up
}

// A server that is no longer the leader keeps no clients.
func TestConnectionsEndWithTheirBackendWhereAsked(t *testing.T) {
	leader := &switchable{}
	b := tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	l := newTestbed(t, one(b), tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Checker, p.CloseOnDown = leader, true
	})
	c := l.dial()
	c.send("x")
	if _, err := c.r.ReadByte(); err != nil {
		t.Fatal(err)
	}
	leader.down.Store(&b.Addr)
	if _, err := c.r.ReadByte(); err == nil {
		t.Error("the connection goes on")
	}
}

func TestAnOrderEndsTheConnectionsOfOneBackend(t *testing.T) {
	b := tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	l := newTestbed(t, one(b), tcpMode, longChecks)
	speaks := func(c *rawConn) error {
		c.send("x")
		_, err := c.r.ReadByte()
		return err
	}
	c := l.dial()
	must(t, speaks(c))
	b.Closed = 1
	must(t, l.Pool("web").Set(one(b)))
	if _, err := c.r.ReadByte(); err == nil {
		t.Error("the connection goes on")
	}
	c = l.dial()
	must(t, speaks(c))
	must(t, l.Pool("web").Set(one(b)))
	if err := speaks(c); err != nil {
		t.Errorf("the next one ends, though nobody asked for it: %v", err)
	}
}

// The bound holds for all loops together.
func TestConnectionsBeyondTheTotalWait(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { c.TotalMaxConns = 3 })
	var open []*rawConn
	for range 12 {
		c := l.dial()
		c.send(get)
		open = append(open, c)
	}
	responded := make(chan *rawConn)
	for _, c := range open {
		go func() {
			if status, err := readResponse(c); err != nil || status != 200 {
				t.Errorf("status %d, %v", status, err)
			}
			responded <- c
		}()
	}
	for range open {
		c := <-responded
		if n := l.Connections().Total; n > 4 { // loops that accept at the same moment may take one more each
			t.Errorf("%d connections", n)
		}
		c.Close()
		l.advance(lbcore.FullPause)
	}
}
