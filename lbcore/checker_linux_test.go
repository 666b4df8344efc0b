package lbcore

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// checkingProxy returns a proxy of which only the checker runs, in real time.
func checkingProxy(t *testing.T, pools ...PoolConfig) *Proxy {
	p := testProxy(t)
	if err := p.SetPools(pools); err != nil {
		t.Fatal(err)
	}
	p.checks.begin()
	t.Cleanup(p.checks.stop)
	return p
}

// onChecker returns when the checker has called f.
func onChecker(p *Proxy, f func()) {
	done := make(chan struct{})
	p.checks.post(func() { f(); close(done) })
	<-done
}

// checkedServer calls serve with each connection, and closes it then.
func checkedServer(t *testing.T, host string, serve func(*net.TCPConn)) (netip.AddrPort, net.Listener) {
	l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		testenv.Missing(t, "a socket at %s (%v); sysctl -w net.ipv6.conf.lo.disable_ipv6=0", host, err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				serve(c.(*net.TCPConn))
			}()
		}
	}()
	return l.Addr().(*net.TCPAddr).AddrPort(), l
}

// unanswered returns an address that refuses connections, or that drops their packets since its queue is full.
func unanswered(t *testing.T, refuses bool) netip.AddrPort {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	own, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	addr := at("", uint16(own.(*unix.SockaddrInet4).Port)).Addr
	if refuses {
		return addr
	}
	if err := unix.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	c, err := net.Dial("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return addr
}

func TestDirectChecksFindWhatOtherChecksFind(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\n"
	// After the request the server sends each piece, with a pause between them, or does what the piece says.
	const hang, reset = "hang", "reset"
	get, expect := check.Question{Kind: check.HTTP}, check.Question{Kind: check.HTTP, Expect: "well"}
	for name, tc := range map[string]struct {
		q      check.Question
		pieces []string
		addr   netip.AddrPort
		reason string
	}{
		"a connection":        {},
		"refused":             {addr: unanswered(t, true), reason: "no connection: connection refused"},
		"refused at its port": {q: check.Question{Port: unanswered(t, true).Port()}, reason: "no connection to port"},
		"silent":              {q: get, addr: unanswered(t, false), reason: "no connection: timeout of"},
		"a response":          {q: get, pieces: []string{ok + "Content-Length: 2\r\n\r\nok"}},
		"HEAD":                {q: check.Question{Kind: check.HTTP, Method: "HEAD"}, pieces: []string{ok + "Content-Length: 2\r\n\r\n", hang}},
		"an interim response": {q: get, pieces: []string{"HTTP/1.1 103 Early Hints\r\n\r\n", ok + "\r\n"}},
		"a head in pieces":    {q: get, pieces: []string{"HTTP/1.1 20", "0 OK\r\n", "\r\n"}},
		"a long head":         {q: get, pieces: []string{ok + "X: " + strings.Repeat("x", 3*maxDirectResponse) + "\r\n\r\n"}},
		"a bad status":        {q: get, pieces: []string{"HTTP/1.1 503 No\r\n\r\n"}, reason: "GET /: status 503"},
		"no HTTP":             {q: get, pieces: []string{"SSH-2.0\r\n"}, reason: "malformed"},
		"closed":              {q: get, reason: "the connection closed before"},
		"reset":               {q: get, pieces: []string{reset}, reason: "no answer: connection reset"},
		"no response":         {q: get, pieces: []string{hang}, reason: "no answer: timeout of"},
		"half a head":         {q: get, pieces: []string{ok, hang}, reason: "no answer: timeout of"},
		"a body in pieces":    {q: expect, pieces: []string{ok + "\r\nwe", "ll"}},
		"another body":        {q: expect, pieces: []string{ok + "Content-Length: 3\r\n\r\nill"}, reason: `the body lacks "well"`},
		"half a body":         {q: expect, pieces: []string{ok + "\r\nwe", hang}, reason: "cannot read the body: timeout of"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if !tc.addr.IsValid() {
				tc.addr, _ = checkedServer(t, "127.0.0.1", func(c *net.TCPConn) {
					_, _ = http.ReadRequest(bufio.NewReader(c))
					for _, piece := range tc.pieces {
						switch piece {
						case hang:
							_, _ = io.Copy(io.Discard, c)
						case reset:
							_ = c.SetLinger(0)
						default:
							_, _ = io.WriteString(c, piece)
							time.Sleep(10 * time.Millisecond)
						}
					}
				})
			}
			cfg := CheckConfig{Question: tc.q, Timeout: time.Minute, Interval: 10 * time.Millisecond}
			if strings.Contains(tc.reason, "timeout") {
				cfg.Timeout = 200 * time.Millisecond
			}
			p := checkingProxy(t, PoolConfig{Name: "web", Check: cfg})
			pool := p.Pool("web")
			set(t, pool, BackendConfig{ID: "a", Addr: tc.addr})
			b, view := pool.backends[0], pool.view.Load()
			var direct, other string
			defer func() { t.Logf("direct: %q, other: %q", direct, other) }()
			testenv.Until(t, "both find "+tc.reason, func() bool { // a pause of the machine may end a check at another point
				ctx, cancel := context.WithTimeoutCause(t.Context(), cfg.Timeout, view.cfg.Check.errTimeout)
				defer cancel()
				if err := view.checkOnce(ctx, b); err != nil {
					other = check.Reason(err)
				}
				direct = b.snapshot().Reason
				return direct == other && strings.Contains(direct, tc.reason) && (tc.reason == "") == (b.State() == StateUp)
			})
			onChecker(p, func() {
				if b.checking.direct.question == nil {
					t.Error("the check was not direct")
				}
			})
		})
	}
}

func TestManyChecksThatOnlyConnectWakeNoAppAndSeeItsEnd(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "::1"} {
		t.Run(host, func(t *testing.T) {
			var accepted atomic.Int64
			addr, l := checkedServer(t, host, func(*net.TCPConn) { accepted.Add(1) })
			p := checkingProxy(t, PoolConfig{Name: "web", Check: CheckConfig{Interval: 10 * time.Millisecond, Timeout: time.Minute}})
			list := []BackendConfig{{ID: "up", Addr: addr}, {ID: "down", Addr: unanswered(t, true)}, {ID: "silent", Addr: unanswered(t, false)}}
			for i := range manyBackends {
				list = append(list, BackendConfig{ID: fmt.Sprint(i), Addr: addr, Unchecked: true})
			}
			pool := p.Pool("web")
			set(t, pool, list...)
			up, down, silent := pool.backends[0], pool.backends[1], pool.backends[2]
			testenv.Until(t, "sockets were used again", func() bool { return up.checks.Load() > 50 && down.checks.Load() > 50 })
			if s := up.snapshot(); s.BadChecks > 0 || uint64(accepted.Load()) > s.Checks/2 { // a pause lets a handshake end
				t.Errorf("the app has seen %d connections: %+v", accepted.Load(), s)
			}
			if s := down.snapshot(); s.BadChecks < 50 || s.State != StateDown || silent.checks.Load() > 0 {
				t.Errorf("%d checks of the silent backend have ended; the one that refuses: %+v", silent.checks.Load(), s)
			}
			l.Close()
			testenv.Until(t, "it is down", func() bool { return up.State() == StateDown })
			set(t, pool)
			onChecker(p, func() {
				c := p.checks
				if n := len(c.sockets.pending) + len(c.timers) + len(c.shared) + c.young + c.backends; n != 0 {
					t.Errorf("the checker keeps %d things of backends that are gone", n)
				}
			})
		})
	}
}

func TestManyChecksByHTTPShareSocketsButNoResponses(t *testing.T) {
	answering := func(status, length int, body string) netip.AddrPort {
		addr, _ := checkedServer(t, "127.0.0.1", func(c *net.TCPConn) {
			if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
				fmt.Fprintf(c, "HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s", status, length, body)
			}
		})
		return addr
	}
	unread := strings.Repeat("HTTP/1.1 200 OK\r\n\r\n", 1000)
	list := []BackendConfig{
		{ID: "up", Addr: answering(200, 2, "ok")},
		{ID: "down", Addr: answering(503, len(unread), unread)},
		{ID: "writing", Addr: answering(200, 2, "")},
		{ID: "gone", Addr: unanswered(t, true)},
	}
	for i := range manyBackends {
		list = append(list, BackendConfig{ID: fmt.Sprint(i), Addr: list[0].Addr, Unchecked: true})
	}
	p := checkingProxy(t, PoolConfig{Name: "web", Check: CheckConfig{Question: check.Question{Kind: check.HTTP}, Interval: 10 * time.Millisecond, Timeout: time.Minute}})
	pool := p.Pool("web")
	set(t, pool, list...)
	up, down := pool.backends[0], pool.backends[1]
	testenv.Until(t, "sockets were used again", func() bool { return up.checks.Load() > 50 && down.checks.Load() > 50 })
	onChecker(p, func() {
		if bad, good := up.failedChecks.Load(), down.checks.Load()-down.failedChecks.Load(); bad > 0 || good > 0 {
			t.Errorf("%d checks of the good backend have failed, and %d of the bad one have passed", bad, good)
		}
	})
	for _, b := range pool.backends[:3] {
		var ended, reset bool
		testenv.Until(t, "a check has ended", func() bool {
			onChecker(p, func() { ended, reset = b.checks.Load() > 0 && !b.checking.underWay(), b.checking.direct.brief })
			return ended
		})
		if reset != (b == up) {
			t.Errorf("%s got a reset: %v", b.id, reset)
		}
	}
}

func TestAnAddressInSeveralPoolsIsAskedOnce(t *testing.T) {
	var asked, other, status atomic.Int64
	status.Store(200)
	addr, _ := checkedServer(t, "127.0.0.1", func(c *net.TCPConn) {
		if r, err := http.ReadRequest(bufio.NewReader(c)); err == nil && r.URL.Path == "/other" {
			other.Add(1)
			fmt.Fprint(c, "HTTP/1.1 200 OK\r\n\r\n")
			return
		}
		asked.Add(1)
		fmt.Fprintf(c, "HTTP/1.1 %d X\r\n\r\n", status.Load())
	})
	pools := make([]PoolConfig, 3*maxNewChecks)
	for i := range pools {
		pools[i] = PoolConfig{Name: fmt.Sprint(i), Check: CheckConfig{Question: check.Question{Kind: check.HTTP}, Interval: 50 * time.Millisecond, Jitter: 10, Timeout: time.Minute}}
	}
	pools[0].Check.Path = "/other"
	p := checkingProxy(t, pools...)
	var all []*Backend
	for _, c := range pools {
		set(t, p.Pool(c.Name), BackendConfig{ID: "a", Addr: addr})
		all = append(all, p.Pool(c.Name).backends[0])
	}
	rounds := func(n uint64) {
		for _, b := range all[1:3] {
			want := b.checks.Load() + n/2
			testenv.Until(t, "more checks have ended", func() bool { return b.checks.Load() >= want })
		}
	}
	rounds(6)
	before := asked.Load()
	rounds(10)
	if n := asked.Load() - before; n > int64(len(all)) || other.Load() == 0 { // without sharing, ten for each pool
		t.Errorf("%d requests for %d pools, and %d for the other path", n, len(all), other.Load())
	}
	status.Store(503)
	for _, b := range all[1:] {
		testenv.Until(t, "each is down", func() bool { return b.State() == StateDown })
	}
	if all[0].State() != StateUp {
		t.Errorf("the pool with another check: %+v", all[0].snapshot())
	}
}

func TestASharedCheckGoesOnWhenItsBackendLeavesOrIsRechecked(t *testing.T) {
	var asked atomic.Int64
	addr, _ := checkedServer(t, "127.0.0.1", func(c *net.TCPConn) {
		_, _ = http.ReadRequest(bufio.NewReader(c))
		if asked.Add(1) < 3 {
			_, _ = io.Copy(io.Discard, c)
		}
		fmt.Fprint(c, "HTTP/1.1 200 OK\r\n\r\n")
	})
	pool := checkingProxy(t, PoolConfig{Name: "web", Check: CheckConfig{Question: check.Question{Kind: check.HTTP}, Interval: time.Hour, Timeout: time.Minute}}).Pool("web")
	list := []BackendConfig{{ID: "a", Addr: addr}, {ID: "b", Addr: addr}, {ID: "c", Addr: addr}}
	set(t, pool, list...)
	testenv.Until(t, "the first has asked", func() bool { return asked.Load() == 1 })
	set(t, pool, list[1:]...)
	testenv.Until(t, "the second has asked", func() bool { return asked.Load() == 2 })
	pool.recheck()
	for _, b := range pool.backends {
		testenv.Until(t, "it is up", func() bool { return b.State() == StateUp })
	}
}
