package lbcore_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// A failingApp answers with its ID, unless a fault waits for the next request.
type failingApp struct {
	lbcore.BackendConfig
	t        *testing.T
	keeps    bool // its connections
	listener *net.TCPListener
	faults   chan func(*rawConn)
	proxy    atomic.Pointer[lbcore.Proxy]
	lastConn atomic.Pointer[rawConn]

	mu       sync.Mutex
	arrivals []arrival
}

// An arrival is a request that has reached an app.
type arrival struct {
	body   string
	places int64 // that were taken within maxconn at that time
}

var failingApps atomic.Uint32

// newFailingApp gives each app its own address, so that no other test takes its port while it restarts.
func newFailingApp(t *testing.T, id string, keeps bool) *failingApp {
	a, n := &failingApp{t: t, keeps: keeps, faults: make(chan func(*rawConn), 1)}, failingApps.Add(1)
	a.BackendConfig = backendAt(id, &net.TCPAddr{IP: net.IPv4(127, 77, byte(n>>8), byte(n))})
	a.start()
	a.Addr, a.Cookie = a.listener.Addr().(*net.TCPAddr).AddrPort(), id
	t.Cleanup(a.stop)
	return a
}

func (a *failingApp) start() {
	var plainTCP net.ListenConfig
	plainTCP.SetMultipathTCP(false) // such a socket takes no filter
	ln, err := plainTCP.Listen(a.t.Context(), "tcp4", a.Addr.String())
	must(a.t, err)
	a.listener = ln.(*net.TCPListener)
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			go a.serve(&rawConn{c.(*net.TCPConn), bufio.NewReader(c)})
		}
	}()
}

// stop shuts the socket down, since a child that another test is just starting may hold a copy of it.
func (a *failingApp) stop() {
	_ = withDescriptor(a.listener, func(fd int) error { return syscall.Shutdown(fd, syscall.SHUT_RDWR) })
	a.listener.Close()
}

func (a *failingApp) serve(c *rawConn) {
	defer c.Close()
	a.lastConn.Store(c)
	for r, err := c.request(); err == nil; r, err = c.request() {
		if body, _ := io.ReadAll(r.Body); r.URL.Path != firstVisit {
			a.mu.Lock()
			a.arrivals = append(a.arrivals, arrival{string(body), lbcore.Held(a.proxy.Load()).Places})
			a.mu.Unlock()
		}
		select {
		case fault := <-a.faults:
			fault(c)
			return
		default:
		}
		connection := "close"
		if a.keeps {
			connection = "keep-alive"
		}
		c.send(fmt.Sprintf("HTTP/1.1 200 OK\r\nConnection: %s\r\nContent-Length: 1\r\n\r\n%s", connection, a.ID))
	}
}

// received returns each request but the first visit.
func (a *failingApp) received() []arrival {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.arrivals)
}

// firstVisit is the path of the request that finds the user's own app.
const firstVisit = "/first"

// A cell is one user of a pool of three apps, each of which takes one request at a time.
type cell struct {
	*testbed
	kind     clientKind
	affinity affinity
	checker  switchable
	apps     []*failingApp
	own      *failingApp
	client   *rawConn
	sentAt   time.Duration
}

func newCell(t *testing.T, f backendFailure, k clientKind, a affinity) *cell {
	c := &cell{kind: k, affinity: a}
	var backends []lbcore.BackendConfig
	for _, id := range []string{"a", "b", "c"} {
		app := newFailingApp(t, id, f.kept)
		c.apps, backends = append(c.apps, app), append(backends, app.BackendConfig)
	}
	configure := func(_ *lbcore.Config, front *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Policy, p.MaxConn, p.Check.Checker, p.Check.Fall = "first", 1, &c.checker, 1
		if a != byCookie {
			p.Sticky = nil
		}
		if a == byHash {
			p.Policy = "hash"
		}
		if k.tcp {
			front.Mode = lbcore.ModeTCP
		}
		if f.pool != nil {
			f.pool(p)
		}
	}
	c.testbed = newTestbed(t, backends, oneLoop, distinctTimeouts, restartWait, longRestartWait, configure)
	for _, app := range c.apps {
		app.proxy.Store(c.Proxy)
		testenv.Until(t, "the policy has the app", func() bool { return lbcore.InUse(c.Pool("web"), app.ID) })
	}
	c.send("GET", firstVisit, "") // after which the proxy keeps the connection
	var got result
	if got, c.own = c.answer(); c.own == nil {
		t.Fatalf("the first visit gets %s", got)
	}
	c.leave()
	c.advance(10 * time.Millisecond) // so that this response is older than the next request
	return c
}

func (c *cell) request() { c.send(c.kind.method, "/", c.kind.body) }

// send adds a cookie for the app that the policy would choose last. Only a sticky pool reads it.
func (c *cell) send(method, path, body string) {
	release := lbcore.HoldLoops(c.Proxy) // or a session could be reset before dial returns
	defer release()
	c.client, c.sentAt = c.dial(), c.clock.Now()
	const format = "%s %s HTTP/1.1\r\nHost: x\r\nCookie: lb=c\r\nContent-Length: %d\r\n\r\n%s"
	c.client.send(fmt.Sprintf(format, method, path, len(body), body))
}

func (c *cell) answer() (result, *failingApp) {
	resp, err := http.ReadResponse(c.client.r, nil)
	if err != nil {
		return noAnswer, nil
	}
	body, err := io.ReadAll(resp.Body)
	switch i := slices.IndexFunc(c.apps, func(a *failingApp) bool { return a.ID == string(body) }); {
	case err != nil:
		return noAnswer, nil
	case i < 0:
		return result(fmt.Sprint(resp.StatusCode)), nil
	case c.apps[i] != c.own:
		return otherApp, c.apps[i]
	}
	return ownApp, c.own
}

// leave closes the client's connection, after which its request must hold nothing.
func (c *cell) leave() {
	c.client.Close()
	testenv.Until(c.t, "the session ends", func() bool { return !c.kind.tcp || lbcore.Held(c.Proxy).Attempts == 0 })
	lbcore.Settle(c.Proxy)
	if held := lbcore.Held(c.Proxy); held != (lbcore.Holdings{}) {
		c.t.Fatalf("the request has ended, and still holds %+v", held)
	}
}

func (c *cell) triedOthers() bool {
	return slices.ContainsFunc(c.poolState().Backends, func(b lbcore.BackendSnapshot) bool {
		return b.ID != c.own.ID && b.Counters.Connects > 0
	})
}

func (c *cell) setBackends(list ...lbcore.BackendConfig) { must(c.t, c.Pool("web").Set(list)) }
