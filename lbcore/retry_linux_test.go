package lbcore_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"golang.org/x/sys/unix"
)

// longChecks prevents checks, active and passive ones, from taking backends down.
func longChecks(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.Check.Interval, p.Check.Fall = time.Hour, 100
}

const okResponse = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

// good responses every request with "ok" and counts them.
func good(t *testing.T, id string, served *atomic.Int32) lbcore.BackendConfig {
	return rawBackend(t, id, func(_ int, c *rawConn) {
		for {
			r, err := c.request()
			if err != nil {
				return
			}
			if r.ContentLength > 0 {
				_, _ = c.r.Discard(int(r.ContentLength))
			}
			served.Add(1)
			c.send(okResponse)
		}
	})
}

func post(n int) string {
	return fmt.Sprintf("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", n, strings.Repeat("x", n))
}

func TestRefusedConnectionIsRetriedElsewhereWhateverTheMethod(t *testing.T) {
	var served atomic.Int32
	bad, stop := stoppable(t, "bad")
	l := newTestbed(t, []lbcore.BackendConfig{bad, good(t, "good", &served)}, longChecks)
	stop()
	c := l.dial()
	for i, r := range []string{get, post(0), post(5), post(60_000), "PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nab"} {
		for range 4 {
			c.send(r)
			if resp, body := c.response(t, "GET"); resp.StatusCode != 200 || body != "ok" {
				t.Fatalf("request %d: status %d, body %q", i, resp.StatusCode, body)
			}
		}
	}
	if served.Load() != 20 {
		t.Errorf("%d served, want 20", served.Load())
	}
	if n := l.counters(); n.Retries == 0 {
		t.Error("no retry counted")
	}
}

func TestRefusedEverywhereIs502(t *testing.T) {
	var set []lbcore.BackendConfig
	var stops []func()
	for i := range 3 {
		b, stop := stoppable(t, fmt.Sprint(i))
		set, stops = append(set, b), append(stops, stop)
	}
	l := newTestbed(t, set, longChecks)
	for _, stop := range stops {
		stop()
	}
	c := l.dial()
	c.send(post(5))
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 502 {
		t.Fatalf("status %d, want 502", resp.StatusCode)
	}
	if n := l.counters(); n.Retries != 2 {
		t.Errorf("%d retries, want 2", n.Retries)
	}
}

// A backend may die at each of these moments; what follows depends on whether
// the request may be repeated.
func TestBackendThatDies(t *testing.T) {
	afterHead := func(kill func(*rawConn)) func(int, *rawConn) {
		return func(_ int, c *rawConn) {
			if _, err := c.request(); err == nil {
				kill(c)
			}
		}
	}
	first := func(kill func(*rawConn)) func(int, *rawConn) {
		return func(_ int, c *rawConn) {
			if _, err := c.request(); err != nil {
				return
			}
			c.send(okResponse)
			if _, err := c.request(); err == nil {
				kill(c)
			}
		}
	}
	shut := func(c *rawConn) { c.Close() }
	die := func(c *rawConn) { c.reset() }
	for _, tc := range []struct {
		name    string
		backend func(int, *rawConn)
		request string
		warm    int // requests that succeed first
		want    int
	}{
		{"closes before answering GET", afterHead(shut), get, 0, 200},
		{"resets before answering GET", afterHead(die), get, 0, 200},
		{"closes before answering HEAD", afterHead(shut), strings.Replace(get, "GET", "HEAD", 1), 0, 200},
		{"closes before answering POST", afterHead(shut), post(0), 0, 502},
		{"resets before answering POST", afterHead(die), post(5), 0, 502},
		{"closes before answering PUT with body", afterHead(shut), strings.Replace(post(5), "POST", "PUT", 1), 0, 502},
		{"closes before answering DELETE", afterHead(shut), strings.Replace(get, "GET", "DELETE", 1), 0, 502},
		{"closes before answering POST with a key", afterHead(shut), strings.Replace(post(0), "\r\n", "\r\nIdempotency-Key: 1\r\n", 1), 0, 502},
		{"closes in the head", afterHead(func(c *rawConn) { c.send("HTTP/1.1 2") }), get, 0, 502},
		{"resets on a kept connection, GET", first(die), get, 2, 200},
		{"closes on a kept connection, POST", first(shut), post(0), 2, 502},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var served atomic.Int32
			l := newTestbed(t, []lbcore.BackendConfig{rawBackend(t, "bad", tc.backend), good(t, "good", &served)},
				longChecks, oneLoop)
			method, _, _ := strings.Cut(tc.request, " ")
			c := l.dial()
			for range tc.warm {
				c.send(get)
				if resp, _ := c.response(t, "GET"); resp.StatusCode != 200 {
					t.Fatalf("warming up: status %d", resp.StatusCode)
				}
			}
			c.send(tc.request)
			if resp, _ := c.response(t, method); resp.StatusCode != tc.want {
				t.Fatalf("status %d, want %d", resp.StatusCode, tc.want)
			}
			testenv.Until(t, "nothing in flight", func() bool {
				for _, b := range l.poolState().Backends {
					if b.Counters.Current != 0 {
						return false
					}
				}
				return true
			})
		})
	}
}

func TestRequestThatKillsItsBackendIsRepeatedOnce(t *testing.T) {
	var kills atomic.Int32
	kill := func(_ int, c *rawConn) {
		if _, err := c.request(); err == nil {
			kills.Add(1)
			c.reset()
		}
	}
	var set []lbcore.BackendConfig
	for i := range 5 {
		set = append(set, rawBackend(t, fmt.Sprint(i), kill))
	}
	l := newTestbed(t, set, longChecks)
	c := l.dial()
	c.send(get)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 502 {
		t.Fatalf("status %d", resp.StatusCode)
	}
	if kills.Load() != 2 {
		t.Errorf("the request reached %d backends, want 2", kills.Load())
	}
}

// A server may close its idle connections just when a request comes. Clients must not notice this, even if it
// is the only backend.
func TestClosedKeptConnectionIsReplaced(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		if _, err := c.request(); err == nil {
			c.send(okResponse) // and closes the connection, although it has not said so
		}
	})), longChecks)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			c := l.dial()
			for i := range 200 {
				r := get
				if i%2 == 1 {
					r = "OPTIONS / HTTP/1.1\r\nHost: x\r\n\r\n"
				}
				c.send(r)
				resp, err := readResponse(c)
				if err != nil || resp != 200 {
					t.Errorf("status %d, %v", resp, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

func TestSilentBackendTimesOutWith504(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		_, _ = c.request()
		_, _ = c.r.ReadByte()
	})), longChecks, distinctTimeouts)
	c := l.dial()
	c.send(get)
	l.after(serverTimeout, "it is answered", c.readable)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 504 {
		t.Fatalf("status %d, want 504", resp.StatusCode)
	}
	if n := l.counters(); n.Errors.Timeout != 1 || n.Retries != 0 {
		t.Errorf("counters %+v", n)
	}
}

func TestBackendThatStallsInItsAnswerIsCut(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		_, _ = c.request()
		c.send("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n12345")
		_, _ = c.r.ReadByte()
	})), longChecks, distinctTimeouts)
	c := l.dial()
	c.send(get)
	_, err := http.ReadResponse(c.r, nil)
	must(t, err)
	expectBytes(t, c, "12345")
	l.after(serverTimeout, "it is cut", c.readable)
	if got := c.ended(t); got != "" {
		t.Fatalf("got %q", got)
	}
}

// If a connection attempt gets no response, it costs the connect timeout, and then another backend is asked. A
// full accept queue stands in for a host without power.
func TestUnansweredConnectionIsRetriedElsewhere(t *testing.T) {
	var served atomic.Int32
	mute := silentBackend(t, "mute")
	l := newTestbed(t, one(mute), longChecks, oneLoop, distinctTimeouts, checkedAsHealthy, policy("first", lbcore.HashConfig{}))
	c := l.dial()
	c.send(post(5))
	l.advance(lbcore.HedgeAfter) // there is no other backend yet
	// The checker learns of the silence in its own time, and has the loop look for another backend once more.
	testenv.Until(t, "the silent backend is checked again", func() bool { return l.poolState().Backends[0].Checks > 1 })
	lbcore.Settle(l.Proxy)
	must(t, l.Pool("web").Set([]lbcore.BackendConfig{mute, good(t, "good", &served)}))
	testenv.Until(t, "the other is up", func() bool { return l.poolState().Backends[1].State == lbcore.StateUp })
	l.after(connectTimeout-lbcore.HedgeAfter, "it is tried again", func() bool { return l.counters().Retries == 1 })
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 200 {
		t.Fatalf("status %d", resp.StatusCode)
	}
	if n := l.poolState().Backends[0].Counters; n.Errors.Connect != 1 {
		t.Errorf("%d connection errors, want 1", n.Errors.Connect)
	}
}

// A split network, or the power loss of a host with several apps, silences several backends at once.
func TestARequestPassesTwoSilentBackends(t *testing.T) {
	var served atomic.Int32
	l := newTestbed(t, []lbcore.BackendConfig{silentBackend(t, "a"), silentBackend(t, "b"), good(t, "good", &served)},
		longChecks, oneLoop, distinctTimeouts, checkedAsHealthy, policy("first", lbcore.HashConfig{}))
	c := l.dial()
	c.send(post(5))
	l.after(lbcore.HedgeAfter, "the second one is tried", func() bool { return l.counters().Retries >= 1 })
	l.after(lbcore.HedgeAfter, "the third one is tried", func() bool { return l.counters().Retries == 2 })
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 200 || served.Load() != 1 {
		t.Fatalf("status %d, served %d times", resp.StatusCode, served.Load())
	}
}

// checkedAsHealthy makes all checks succeed.
func checkedAsHealthy(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.Check.Checker = alwaysHealthy{}
}

// tenWait has ten clients ask, and reads no response.
func tenWait(l *testbed) (clients []*rawConn) {
	for range 10 {
		c := l.dial()
		c.send(get)
		clients = append(clients, c)
	}
	return clients
}

// An app that is about to stop may fail its checks, but still answer its requests in flight.
func TestWaitingRequestsStayWithABackendThatSaysItIsNotWell(t *testing.T) {
	t.Parallel()
	var unwell atomic.Int32
	came, release := make(chan int32, 2), make(chan bool)
	app := func(number int32) lbcore.BackendConfig {
		return httpBackend(t, fmt.Sprint("s", number), func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path == "/slow":
				came <- number
				<-release
			case unwell.Load() == number:
				w.WriteHeader(503)
			}
		})
	}
	l := newTestbed(t, []lbcore.BackendConfig{app(1), app(2)}, quickHTTPCheck)
	c := l.dial()
	c.send("GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
	unwell.Store(<-came)
	testenv.Until(t, "it is down", func() bool { return l.poolState().Up == 1 })
	unwell.Store(0)
	testenv.Until(t, "it is up", func() bool { return l.poolState().Up == 2 })
	close(release)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 200 {
		t.Errorf("status %d", resp.StatusCode)
	}
	if len(came) != 0 || l.counters().Retries != 0 {
		t.Error("the request was sent again")
	}
}

// A backend that took too long for a moment may be the only one left when another one dies.
func TestARequestGoesBackToABackendThatWasOnlySlowToAccept(t *testing.T) {
	fd, addr := listenWithoutAccept(t, 0)
	slow := fill(t, "slow", addr)
	dies := make(chan struct{})
	frozen := rawBackend(t, "frozen", func(_ int, c *rawConn) {
		_, _ = c.request()
		<-dies
	})
	l := newTestbed(t, []lbcore.BackendConfig{slow, frozen}, distinctTimeouts, checkedAsHealthy)
	clients := tenWait(l)
	l.advance(lbcore.HedgeAfter)
	testenv.Until(t, "all wait for the frozen one", func() bool {
		all := l.poolState().Backends
		return all[0].Counters.Current == 0 && all[1].Counters.Current == int64(len(clients))
	})
	must(t, syscall.Listen(fd, 128))
	file, err := syscall.Dup(fd)
	must(t, err)
	f := os.NewFile(uintptr(file), "slow")
	ln, err := net.FileListener(f)
	must(t, err)
	must(t, f.Close())
	server := &http.Server{Handler: hello("slow")}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	close(dies)
	for _, c := range clients {
		if resp, body := c.response(t, "GET"); resp.StatusCode != 200 || body != "slow" {
			t.Fatalf("status %d, %q", resp.StatusCode, body)
		}
	}
}

// A request leaves a backend that is slow to acknowledge it, and then the other one dies. So does a second request, which
// never came to the slow backend because that is suspected by then.
func TestARequestWhoseBackendDiesGoesToOneThatWasOnlySlow(t *testing.T) {
	slow, slowConns := heldBackend(t, "slow")
	dying, dyingConns := heldBackend(t, "dying")
	checker := &pausable{}
	l := newTestbed(t, []lbcore.BackendConfig{slow, dying}, longChecks, oneLoop, distinctTimeouts, policy("first", lbcore.HashConfig{}),
		func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
			p.Check.Checker, p.Check.Timeout = checker, time.Minute
		})
	first, second := l.dial(), l.dial()
	first.send(get)
	kept := <-slowConns
	kept.send(okResponse)
	first.response(t, "GET")
	kept.dropAll(t)
	l.advance(10 * time.Millisecond) // so that its last response is older than the next request
	checker.paused.Store(true)       // so that the suspicion lasts
	first.send(get)
	l.waitUnacknowledged(lbcore.UnackedAfter)
	l.waitSuspects(1)
	l.waitUnacknowledged(2 * lbcore.RepeatAfter)
	ofFirst := <-dyingConns
	second.send(get)
	for c, upstream := range map[*rawConn]*rawConn{first: ofFirst, second: <-dyingConns} {
		must(t, upstream.Close())
		testenv.Until(t, "the request goes on or fails", func() bool { return len(slowConns) > 0 || c.readable() })
		if len(slowConns) > 0 {
			(<-slowConns).send(okResponse)
		}
		if resp, _ := c.response(t, "GET"); resp.StatusCode != 200 {
			t.Errorf("status %d", resp.StatusCode)
		}
	}
}

func TestOneSlowConnectionDoesNotPutOffHedging(t *testing.T) {
	t.Parallel()
	fd, addr := listenWithoutAccept(t, 0)
	l := newTestbed(t, []lbcore.BackendConfig{fill(t, "near", addr), httpBackend(t, "good", hello("good"))},
		longChecks, oneLoop, distinctTimeouts, policy("first", lbcore.HashConfig{}),
		func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.Check.Checker = &pausable{} })
	near := func() lbcore.BackendSnapshot { return l.poolState().Backends[0] }
	first, second := l.dial(), l.dial()
	first.send(get)
	testenv.Until(t, "the first request waits", func() bool { return near().Counters.Current == 1 })
	l.advance(lbcore.HedgeAfter - 10*time.Millisecond)
	filler, _, err := syscall.Accept4(fd, syscall.SOCK_CLOEXEC)
	must(t, err)
	defer syscall.Close(filler)
	testenv.Until(t, "its connection has filled the queue again", func() bool { return near().Counters.BytesOut > 0 })
	second.send(get)
	testenv.Until(t, "the second request waits", func() bool { return near().Counters.Current == 2 })
	l.advance(lbcore.HedgeAfter)
	if l.counters().Retries == 0 {
		t.Error("no second connection has begun")
	}
}

// pausable is a check that succeeds, or does not end while it is paused.
type pausable struct {
	paused atomic.Bool
	hung   atomic.Int32 // checks so far
}

func (p *pausable) Check(ctx context.Context, _ netip.AddrPort) error {
	if p.paused.Load() {
		p.hung.Add(1)
		<-ctx.Done()
	}
	return ctx.Err()
}

func (c *rawConn) dropAll(t *testing.T) { dropPackets(t, c) }

// dropPackets makes the socket drop every packet, as a host without power does.
func dropPackets(t testing.TB, socket syscall.Conn) {
	err := withDescriptor(socket, func(fd int) error {
		drop := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, drop)
	})
	if errors.Is(err, unix.EPERM) { // some kernels ask for this to filter a TCP socket
		testenv.NeedCapability(t, unix.CAP_NET_ADMIN, "NET_ADMIN")
	}
	must(t, err)
}

func passPackets(t testing.TB, socket syscall.Conn) {
	detach := func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) }
	must(t, withDescriptor(socket, detach))
}

func withDescriptor(socket syscall.Conn, f func(fd int) error) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) { err = f(int(fd)) })
	return errors.Join(closed, err)
}

// silentBackend accepts no connection: its queue is full.
func silentBackend(t *testing.T, id string) lbcore.BackendConfig {
	t.Helper()
	return fill(t, id, listenBacklog(t, 0))
}

// fill makes the one connection that a listener with a backlog of 0 has room for.
func fill(t *testing.T, id string, ln net.Addr) lbcore.BackendConfig {
	t.Helper()
	c, err := net.Dial("tcp", ln.String())
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return backendAt(id, ln)
}
