package lbcore_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestRemovedAndDrainedBackendsEndTheirRequestsInFlight(t *testing.T) {
	for name, leave := range map[string]func(lbcore.BackendConfig) []lbcore.BackendConfig{
		"removed": func(lbcore.BackendConfig) []lbcore.BackendConfig { return nil },
		"drained": func(b lbcore.BackendConfig) []lbcore.BackendConfig { return one(withDrain(b)) },
		"moved": func(b lbcore.BackendConfig) []lbcore.BackendConfig {
			return one(backendAt(b.ID, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			came, release := make(chan bool), make(chan bool)
			b := httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, "begun ")
				w.(http.Flusher).Flush()
				came <- true
				<-release
				_, _ = io.WriteString(w, "ended")
			})
			l := newTestbed(t, one(b))
			slow, late := l.dial(), l.dial()
			slow.send(get)
			<-came
			must(t, l.Pool("web").Set(leave(b)))
			late.send(get)
			if resp, _ := late.response(t, "GET"); resp.StatusCode != 503 {
				t.Errorf("a new request got status %d, want 503", resp.StatusCode)
			}
			close(release)
			if _, body := slow.response(t, "GET"); body != "begun ended" {
				t.Errorf("the request in flight got %q", body)
			}
		})
	}
}

func TestDrainedBackendComesBackWithoutACheck(t *testing.T) {
	b := httpBackend(t, "s1", hello("s1"))
	l := newTestbed(t, one(b), longChecks)
	must(t, l.Pool("web").Set(one(withDrain(b))))
	if s := l.poolState().Backends[0]; s.State != lbcore.StateDrain {
		t.Errorf("state %s", s.State)
	}
	must(t, l.Pool("web").Set(one(b)))
	if s := l.poolState().Backends[0]; s.State != lbcore.StateUp {
		t.Errorf("state %s", s.State)
	}
}

func TestChangesAreToldAndReasonsGiven(t *testing.T) {
	b, stop := stoppable(t, "s1")
	l := newTestbed(t, one(b))
	for len(l.Changes()) > 0 {
		<-l.Changes()
	}
	stop()
	<-l.Changes()
	testenv.Until(t, "down with a reason", func() bool {
		s := l.poolState().Backends[0]
		return s.State == lbcore.StateDown && s.Reason != "" && !s.Since.IsZero() && !s.CheckedAt.IsZero()
	})
}

func TestIPv6OnBothSides(t *testing.T) {
	ln, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		testenv.Missing(t, "IPv6 on lo: %v; enable it with `sysctl net.ipv6.conf.lo.disable_ipv6=0`", err)
	}
	var from string
	s := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		from = r.Header.Get("X-Forwarded-For")
	})}}
	s.Start()
	t.Cleanup(s.Close)
	l := newTestbed(t, one(backendAt("s1", ln.Addr())))
	fds, addr := listenAt(t, "[::1]:0", 2)
	l.fe.Listeners = fds
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	resp, err := http.Get("http://" + addr)
	must(t, err)
	resp.Body.Close()
	if resp.StatusCode != 200 || from != "::1" {
		t.Errorf("status %d, X-Forwarded-For %q", resp.StatusCode, from)
	}
}

// A listener on "::" accepts IPv4, too. It reports such a client as ::ffff:127.0.0.1.
func TestIPv4ClientOfADualStackListenerIsNamedAsSuch(t *testing.T) {
	probe, err := net.Listen("tcp6", "[::]:0")
	if err != nil {
		testenv.Missing(t, "IPv6: %v; enable it with `sysctl net.ipv6.conf.all.disable_ipv6=0`", err)
	}
	must(t, probe.Close())
	heads := make(chan http.Header, 2)
	hosts := make(chan string, 2)
	l := newTestbed(t, one(httpBackend(t, "s1", func(_ http.ResponseWriter, r *http.Request) {
		heads <- r.Header.Clone()
		hosts <- r.Host
	})))
	fds, addr := listenAt(t, "[::]:0", 2)
	l.fe.Listeners = fds
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	_, port, err := net.SplitHostPort(addr)
	must(t, err)
	l.addr = "127.0.0.1:" + port
	c := l.dial()
	c.send("GET / HTTP/1.0\r\n\r\n")
	c.response(t, "GET")
	h := <-heads
	if from, host := h.Get("X-Forwarded-For"), <-hosts; from != "127.0.0.1" || h.Get("X-Forwarded-Port") != port || host != l.addr {
		t.Errorf("X-Forwarded-For %q, port %q, host %q", from, h.Get("X-Forwarded-Port"), host)
	}
}

func TestBadListenersAreRefusedAndNothingIsChanged(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
	fds, _ := listenAt(t, "127.0.0.1:0", 1)
	for name, bad := range map[string][]int{
		"not open":   {1 << 20},
		"no socket":  {0},
		"twice":      {fds[0], fds[0]},
		"one of two": {fds[0], 1 << 20},
	} {
		fe := l.fe
		fe.Listeners = bad
		if err := l.SetFrontends([]lbcore.FrontendConfig{fe}); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	c := l.dial()
	c.send(get)
	if _, body := c.response(t, "GET"); body != "s1" {
		t.Errorf("body %q", body)
	}
	l.fe.Listeners = fds // the test still owns them
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
}

func TestThePolicyOfAPoolMayChange(t *testing.T) {
	came, release := make(chan string, 10), make(chan bool)
	slow := func(name string) lbcore.BackendConfig {
		return httpBackend(t, name, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/slow" {
				came <- name
				<-release
			}
			_, _ = io.WriteString(w, name)
		})
	}
	l := newTestbed(t, []lbcore.BackendConfig{slow("s1"), slow("s2")}, longChecks)
	waiting := l.dial()
	waiting.send("GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
	busy := <-came
	cfg := l.pool
	cfg.Policy = "leastconn"
	must(t, l.SetPools([]lbcore.PoolConfig{cfg}))
	c := l.dial()
	for range 6 {
		c.send(get)
		if _, body := c.response(t, "GET"); body == busy {
			t.Errorf("%s was picked, which is busy", body)
		}
		testenv.Until(t, "the last is done", func() bool { return l.Connections().InFlight == 1 })
	}
	close(release)
	waiting.response(t, "GET")
}

func TestWeightsShareTheRequests(t *testing.T) {
	var set []lbcore.BackendConfig
	for i, w := range []int{1, 2, 3} {
		b := httpBackend(t, fmt.Sprint("s", i), hello(fmt.Sprint("s", i)))
		b.Weight = w
		set = append(set, b)
	}
	l := newTestbed(t, set)
	c := l.dial()
	got := map[string]int{}
	for range 60 {
		c.send(get)
		_, body := c.response(t, "GET")
		got[body]++
	}
	if got["s0"] != 10 || got["s1"] != 20 || got["s2"] != 30 {
		t.Errorf("got %v, want 10, 20, 30", got)
	}
}

func TestDrainingClosesEachConnectionBehindItsNextAnswer(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for {
			if _, err := c.request(); err != nil {
				return
			}
			c.send("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + okResponse)
		}
	})))
	kept := l.dial()
	kept.send(get)
	kept.response(t, "GET")
	if resp, _ := kept.response(t, "GET"); resp.Close {
		t.Fatal("closed before the drain")
	}
	l.Drain()
	for name, c := range map[string]*rawConn{"kept": kept, "new": l.dial()} {
		c.send(get)
		if resp, _ := c.response(t, "GET"); resp.StatusCode != 103 || resp.Close {
			t.Errorf("%s: interim answer %d, close %v", name, resp.StatusCode, resp.Close)
		}
		if resp, body := c.response(t, "GET"); resp.StatusCode != 200 || body != "ok" || !resp.Close {
			t.Errorf("%s: status %d, body %q, close %v: want an answer that closes", name, resp.StatusCode, body, resp.Close)
		}
		c.ended(t)
		c.Close()
	}
	testenv.Until(t, "no connection left", func() bool { return l.Connections() == lbcore.ConnCounts{} })
	l.Resume()
	c := l.dial()
	for range 2 {
		c.send(get)
		c.response(t, "GET")
		if resp, _ := c.response(t, "GET"); resp.Close {
			t.Error("closed after the drain")
		}
	}
}

func TestOurOwnAnswersCloseWhileDraining(t *testing.T) {
	l := newTestbed(t, nil)
	l.Drain()
	c := l.dial()
	c.send(get)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 || !resp.Close {
		t.Errorf("status %d, close %v", resp.StatusCode, resp.Close)
	}
	c.ended(t)
}

// During a drain, an idle connection outlives its idle timeout, since closing it could meet its next request. A
// connection that never sent a request does not.
func TestDrainingNeverClosesAnIdleConnection(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), distinctTimeouts)
	l.acceptSilentClients()
	l.Drain()
	l.Resume()
	kept := l.dial()
	kept.send(get)
	kept.response(t, "GET")
	l.Drain()
	mute := l.dial()
	l.after(headerTimeout, "the mute one is closed", mute.readable)
	mute.ended(t)
	for range 4 {
		l.advance(idleTimeout)
	}
	kept.send(get)
	if resp, body := kept.response(t, "GET"); !resp.Close || body != "s1" {
		t.Errorf("close %v, body %q", resp.Close, body)
	}
	kept.ended(t)

	other := l.dial()
	l.Resume()
	other.send(get)
	other.response(t, "GET")
	l.after(idleTimeout, "the idle timeout counts again", other.readable)
	other.ended(t)
}

func TestRequestsSentAheadAreAllAnsweredWhileDraining(t *testing.T) {
	const n = 100
	came, release := make(chan bool), make(chan bool)
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/0" {
			close(came)
			<-release
		}
		_, _ = io.WriteString(w, r.URL.Path)
	})))
	c := l.dial()
	c.send("GET /0 HTTP/1.1\r\nHost: x\r\n\r\n")
	<-came
	l.Drain()
	var rest strings.Builder
	for i := 1; i < n; i++ {
		fmt.Fprintf(&rest, "GET /%d HTTP/1.1\r\nHost: x\r\n\r\n", i)
	}
	c.send(rest.String()) // on the loopback this is in the proxy's queue now
	close(release)
	for i := range n {
		resp, body := c.response(t, "GET")
		if body != fmt.Sprintf("/%d", i) || resp.Close != (i == n-1) {
			t.Fatalf("answer %d: %q, close %v", i, body, resp.Close)
		}
	}
	c.ended(t)
}

func TestRequestsInFlightRunOnWhileDraining(t *testing.T) {
	t.Parallel()
	came, release := make(chan bool), make(chan bool)
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "begun ")
		w.(http.Flusher).Flush()
		came <- true
		<-release
		_, _ = io.WriteString(w, "ended")
	})))
	l.acceptSilentClients()
	c, idle := l.dial(), l.dial()
	c.send(get)
	<-came
	testenv.Until(t, "both are counted", func() bool { return l.Connections() == lbcore.ConnCounts{Total: 2, InFlight: 1} })
	l.Drain()
	close(release)
	if _, body := c.response(t, "GET"); body != "begun ended" {
		t.Errorf("body %q", body)
	}
	testenv.Until(t, "none is in flight", func() bool { return l.Connections().InFlight == 0 })
	idle.Close()
}

func TestHalfAHeadCountsAsInFlight(t *testing.T) {
	l := newTestbed(t, nil)
	c := l.dial()
	c.send("GET / HT")
	testenv.Until(t, "in flight", func() bool { return l.Connections() == lbcore.ConnCounts{Total: 1, InFlight: 1} })
	c.Close()
	testenv.Until(t, "gone", func() bool { return l.Connections() == lbcore.ConnCounts{} })
}

// Two proxies have the same sockets. The one that stopped accepting takes no
// connection, and closes none by closing its own descriptors.
func TestStopAcceptingLeavesTheQueueToAnother(t *testing.T) {
	b := httpBackend(t, "s1", hello("old"))
	old := newTestbed(t, one(b))
	shared := make([]int, len(old.fds))
	for i, fd := range old.fds {
		var err error
		shared[i], err = syscall.Dup(fd)
		must(t, err)
	}
	kept := old.dial()
	kept.send(get)
	kept.response(t, "GET")
	old.StopAccepting()
	lbcore.Settle(old.Proxy)
	var waiting []*rawConn
	for range 20 {
		c := old.dial()
		c.send(get)
		waiting = append(waiting, c)
	}
	kept.send(get)
	kept.response(t, "GET")
	must(t, old.SetFrontends(nil))
	lbcore.Settle(old.Proxy)
	if n := old.Connections().Total; n != 1 {
		t.Errorf("%d connections, want the old one alone", n)
	}

	next, err := lbcore.New(lbcore.Config{Loops: 2})
	must(t, err)
	must(t, next.SetPools([]lbcore.PoolConfig{old.pool}))
	fe := old.fe
	fe.Listeners = shared
	must(t, next.SetFrontends([]lbcore.FrontendConfig{fe}))
	must(t, next.Pool("web").Set(one(httpBackend(t, "s2", hello("new")))))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- next.Run(ctx) }()
	testenv.Until(t, "backend up", func() bool { return next.Snapshot().Pools[0].Up == 1 })
	for _, c := range waiting {
		if resp, body := c.response(t, "GET"); resp.StatusCode != 200 && resp.StatusCode != 503 || resp.StatusCode == 200 && body != "new" {
			t.Errorf("status %d, body %q", resp.StatusCode, body)
		}
	}
	cancel()
	must(t, <-ended)
}

func TestStartAcceptingTakesWhatHasWaited(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
	l.StopAccepting()
	lbcore.Settle(l.Proxy)
	c := l.dial()
	c.send(get)
	lbcore.Settle(l.Proxy)
	if n := l.Connections().Total; n != 0 {
		t.Errorf("%d connections accepted", n)
	}
	l.StartAccepting()
	if _, body := c.response(t, "GET"); body != "s1" {
		t.Errorf("body %q", body)
	}
}

// E3 bounds how long a loop may be stuck. This bounds the cost of it: no new connection waits for the loop.
func TestNewConnectionsOfAStuckLoopAreServedByAnother(t *testing.T) {
	l := newRealTimeTestbed(t, one(httpBackend(t, "s1", hello("s1"))), longChecks)
	release := lbcore.HoldLoop(l.Proxy, 0)
	for range 40 { // the kernel gives half of them to each loop
		c := l.dial()
		c.send(get)
		c.response(t, "GET")
		c.Close()
	}
	if n := lbcore.Listening(l.Proxy, 1); n != 2 {
		t.Errorf("the other loop has %d listeners, want its own and that of the stuck one", n)
	}
	release()
	testenv.Until(t, "the loop has its listener back", func() bool { return lbcore.Listening(l.Proxy, 1) == 1 })
	for range 20 {
		c := l.dial()
		c.send(get)
		c.response(t, "GET")
		c.Close()
	}
}

// The second time, the copy gets the same number as the first time.
func TestALoopMayBeStuckTwice(t *testing.T) {
	l := newRealTimeTestbed(t, one(httpBackend(t, "s1", hello("s1"))), longChecks)
	for range 3 {
		release := lbcore.HoldLoop(l.Proxy, 1)
		testenv.Until(t, "stood in for", func() bool { return lbcore.Listening(l.Proxy, 0) == 2 })
		for range 10 {
			c := l.dial()
			c.send(get)
			c.response(t, "GET")
			c.Close()
		}
		release()
		testenv.Until(t, "over", func() bool { return lbcore.Listening(l.Proxy, 0) == 1 })
	}
}

func TestFrontendsChangeWhileALoopIsStuck(t *testing.T) {
	l := newRealTimeTestbed(t, one(httpBackend(t, "s1", hello("s1"))), longChecks)
	defer lbcore.HoldLoop(l.Proxy, 0)()
	fds, addr := listenAt(t, "127.0.0.1:0", 2)
	second := lbcore.FrontendConfig{Name: "second", Pool: "web", Listeners: fds}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe, second}))
	l.addr = addr
	for range 20 {
		c := l.dial()
		c.send(get)
		c.response(t, "GET")
		c.Close()
	}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	testenv.Until(t, "the other loop has given up what is gone", func() bool { return lbcore.Listening(l.Proxy, 1) == 2 })
}

// The keeper has the same sockets, and may pass one on again after a reload.
func TestASocketComesBackUnderItsNumber(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), longChecks, oneLoop)
	kept, err := syscall.Dup(l.fds[0])
	must(t, err)
	defer syscall.Close(kept)
	must(t, l.SetFrontends(nil))
	testenv.Until(t, "closed", func() bool { return lbcore.Listening(l.Proxy, 0) == 0 })
	must(t, syscall.Dup3(kept, l.fds[0], syscall.O_CLOEXEC))
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	c := l.dial()
	c.send(get)
	c.response(t, "GET")
}

// Connections beyond the frontend's limit wait in the kernel's queue, and are served as soon as there is room.
func TestConnectionsBeyondMaxConnWait(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.MaxConn = 2 })
	var clients []*rawConn
	for range 12 {
		c := l.dial()
		c.send(get)
		clients = append(clients, c)
	}
	// Loops that accept at the same moment may take one more each.
	responded := make(chan *rawConn)
	for _, c := range clients {
		go func() {
			if status, err := readResponse(c); err != nil || status != 200 {
				t.Errorf("status %d, %v", status, err)
			}
			responded <- c
		}()
	}
	for range clients {
		c := <-responded
		if n := l.counters().Current; n > 3 {
			t.Errorf("%d connections are open", n)
		}
		c.Close()
	}
	if n := l.counters(); n.Errors.Full == 0 || n.Accepted != 12 {
		t.Errorf("it was full %d times; %d accepted", n.Errors.Full, n.Accepted)
	}
	// If a reload or an order raises the limit, waiting clients get in.
	for _, more := range []func(){
		func() { l.SetMaxConn("none", 1); l.SetMaxConn("http", 100) },
		func() { l.fe.MaxConn = 0; must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe})) },
	} {
		full := []*rawConn{l.dial(), l.dial(), l.dial(), l.dial()}
		for _, c := range full {
			c.send(get)
		}
		testenv.Until(t, "full", func() bool { return l.counters().Current >= 2 })
		more()
		for _, c := range full {
			c.response(t, "GET")
			c.Close()
		}
		testenv.Until(t, "they have left", func() bool { return l.counters().Current == 0 })
		l.SetMaxConn("http", 2)
	}
}

// Only connections to the given addresses end. The bed's clients connect to 127.0.0.1.
func TestADrainOfOtherAddressesLeavesAConnection(t *testing.T) {
	t.Parallel()
	other, own := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("127.0.0.1")
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withHTTP2)
	old, young := l.dial(), h2Client(t)
	get2(t, young, l.url("/"))
	l.DrainTo(other)
	for range 2 {
		old.send(get)
		if resp, _ := old.response(t, "GET"); resp.Close {
			t.Fatal("a drain of another address ends the connection")
		}
		get2(t, young, l.url("/"))
	}
	if n := l.counters().HTTP2; n.Leaves != 0 || n.Connections != 1 {
		t.Errorf("a drain of another address: %+v", n)
	}
	l.DrainTo(other, own)
	old.send(get)
	if resp, _ := old.response(t, "GET"); !resp.Close {
		t.Error("the connection may stay open")
	}
	old.ended(t)
	old.Close()
	testenv.Until(t, "the HTTP/2 client has left", func() bool { return l.Connections().Total == 0 })
	if n := l.counters().HTTP2; n.Leaves != 1 {
		t.Errorf("%+v", n)
	}
}
