package lbcore_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// backendEnv makes the test binary a web app, so that a test can kill it.
const backendEnv = "LBCORE_TEST_BACKEND"

// TestMain runs the tests inside a lab, for those that need one.
func TestMain(m *testing.M) {
	if addr := os.Getenv(backendEnv); addr != "" {
		runBackend(addr)
		return
	}
	if addr := os.Getenv(proxyEnv); addr != "" {
		runProxy(addr, os.Args[1:])
		return
	}
	loop.FewEvents = 0 // so that all tests try batches
	lab.Init()
	if slices.Contains(os.Args, "-test.fuzzworker") {
		os.Exit(m.Run()) // it has pipes to its coordinator, which a lab does not inherit
	}
	os.Exit(lab.TestMain(m))
}

// runBackend serves until its stdin, the test's pipe, ends.
func runBackend(addr string) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println(ln.Addr())
	if fi, err := os.Stdin.Stat(); err == nil && fi.Mode()&os.ModeNamedPipe != 0 {
		go func() {
			_, _ = io.Copy(io.Discard, os.Stdin)
			os.Exit(0)
		}()
	}
	_ = http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if d, err := time.ParseDuration(r.URL.Query().Get("sleep")); err == nil {
			time.Sleep(d)
		}
		_, _ = io.WriteString(w, "ok")
	}))
}

// process is a backend in a process of its own.
type process struct {
	lbcore.BackendConfig
	cmd *exec.Cmd
}

// startProcess starts a backend on addr, "127.0.0.1:0" for any port.
func startProcess(t *testing.T, id, addr string) *process {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), backendEnv+"="+addr)
	_, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	p := &process{cmd: cmd}
	t.Cleanup(p.kill)
	line, err := bufio.NewReader(out).ReadString('\n')
	must(t, err)
	a, err := net.ResolveTCPAddr("tcp", strings.TrimSpace(line))
	if err != nil {
		t.Fatalf("backend %s: %s", id, line)
	}
	p.BackendConfig = backendAt(id, a)
	return p
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// testbed is a running proxy with one frontend, "http", and one pool, "web".
type testbed struct {
	*lbcore.Proxy
	t     testing.TB
	clock *loop.Clock
	addr  string
	pool  lbcore.PoolConfig
	fe    lbcore.FrontendConfig
	fds   []int
	stop  func()
}

type testbedOption func(*lbcore.Config, *lbcore.FrontendConfig, *lbcore.PoolConfig)

// newTestbed starts a proxy in front of the given backends. The clock of its loops moves only when the
// test advances it, so no timeout depends on the machine's speed. Its pool checks by TCP every 50 ms of real time.
func newTestbed(t testing.TB, backends []lbcore.BackendConfig, options ...testbedOption) *testbed {
	t.Helper()
	return newTestbedOn(t, loop.NewManualClock(), backends, options...)
}

// newRealTimeTestbed is for tests in which the loops' timers must run by themselves.
func newRealTimeTestbed(t testing.TB, backends []lbcore.BackendConfig, options ...testbedOption) *testbed {
	t.Helper()
	return newTestbedOn(t, loop.NewClock(), backends, options...)
}

func newTestbedOn(t testing.TB, clock *loop.Clock, backends []lbcore.BackendConfig, options ...testbedOption) *testbed {
	t.Helper()
	l := &testbed{t: t, clock: clock}
	cfg := lbcore.Config{Loops: 2, Log: slog.New(slog.NewTextHandler(io.Discard, nil))}
	l.pool = lbcore.PoolConfig{Name: "web", Check: lbcore.CheckConfig{Interval: 50 * time.Millisecond}}
	l.fe = lbcore.FrontendConfig{Name: "http", Pool: "web"}
	for _, o := range options {
		o(&cfg, &l.fe, &l.pool)
	}
	if l.pool.Check.Timeout == 0 {
		l.pool.Check.Timeout = time.Minute // a slow machine must take no backend down
	}
	var err error
	if l.Proxy, err = lbcore.NewWithClock(cfg, clock); err != nil {
		t.Fatal(err)
	}
	l.fds, l.addr = listenAt(t, "127.0.0.1:0", cfg.Loops)
	l.fe.Listeners = l.fds
	must(t, l.SetPools([]lbcore.PoolConfig{l.pool}))
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	must(t, l.Pool("web").Set(backends))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx) }()
	l.stop = func() {
		cancel()
		select {
		case err := <-ended:
			ended <- nil
			if err != nil {
				t.Errorf("Run: %v", err)
			}
		case <-time.After(testenv.Patience):
			t.Errorf("Run does not end")
		}
	}
	t.Cleanup(l.wantNothingHeld)
	t.Cleanup(l.stop)
	if len(backends) > 0 {
		l.waitUp(len(backends))
		lbcore.ForgetDistances(l.Pool("web"))
	}
	return l
}

// wantNothingHeld checks that each request that has ended has given its place within maxconn back.
func (l *testbed) wantNothingHeld() {
	l.t.Helper()
	if l.t.Failed() {
		return
	}
	testenv.Until(l.t, "ended requests hold nothing", func() (bool, string) {
		held := lbcore.Leaked(l.Proxy)
		return held == lbcore.Holdings{}, fmt.Sprintf("%+v", held)
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// listenAt makes n listening sockets on one port.
func listenAt(t testing.TB, at string, n int) (fds []int, addr string) {
	t.Helper()
	addr = at
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, 0xf /* SO_REUSEPORT */, 1)
		})
	}}
	for range n {
		l, err := lc.Listen(t.Context(), "tcp", addr)
		must(t, err)
		addr = l.Addr().String()
		f, err := l.(*net.TCPListener).File()
		must(t, err)
		fd, err := syscall.Dup(int(f.Fd()))
		must(t, err)
		syscall.CloseOnExec(fd)
		must(t, f.Close())
		must(t, l.Close())
		fds = append(fds, fd)
	}
	return fds, addr
}

func (l *testbed) poolState() lbcore.PoolSnapshot { return l.Snapshot().Pools[0] }

func (l *testbed) waitUp(n int) {
	l.t.Helper()
	testenv.Until(l.t, "backends up", func() bool { return l.poolState().Up == n })
}

func (l *testbed) counters() lbcore.FrontendCounters { return l.Snapshot().Frontends[0].Counters }

// url returns an address of the frontend for path.
func (l *testbed) url(path string) string { return "http://" + l.addr + path }

// httpBackend starts a net/http server.
func httpBackend(t testing.TB, id string, h http.HandlerFunc) lbcore.BackendConfig {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return backendAt(id, s.Listener.Addr())
}

func backendAt(id string, a net.Addr) lbcore.BackendConfig {
	return lbcore.BackendConfig{ID: id, Addr: netip.MustParseAddrPort(a.String())}
}

// rawBackend starts a server that hands each connection to serve, numbered
// from 0. Connections that end without a byte (checks) are not counted.
func rawBackend(t testing.TB, id string, serve func(n int, c *rawConn)) lbcore.BackendConfig {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	numbers := make(chan int, 1)
	numbers <- 0
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				rc := &rawConn{c.(*net.TCPConn), bufio.NewReader(c)}
				if _, err := rc.r.Peek(1); err != nil {
					return
				}
				n := <-numbers
				numbers <- n + 1
				serve(n, rc)
			}()
		}
	}()
	return backendAt(id, ln.Addr())
}

// heldBackend reads the head of a request, and leaves the connection to the test.
func heldBackend(t *testing.T, id string) (lbcore.BackendConfig, <-chan *rawConn) {
	t.Helper()
	conns := make(chan *rawConn, 16)
	return rawBackend(t, id, func(_ int, c *rawConn) {
		if _, err := c.request(); err == nil {
			conns <- c
			<-t.Context().Done()
		}
	}), conns
}

// rawConn is a connection with a reader that remembers.
type rawConn struct {
	*net.TCPConn
	r *bufio.Reader
}

// request reads the head of a request.
func (c *rawConn) request() (*http.Request, error) { return http.ReadRequest(c.r) }

func (c *rawConn) send(s string) { _, _ = io.WriteString(c, s) }

// reset makes the kernel send a reset.
func (c *rawConn) reset() {
	_ = c.SetLinger(0)
	c.Close()
}

// dial connects a raw client.
func (l *testbed) dial() *rawConn {
	l.t.Helper()
	c, err := net.Dial("tcp", l.addr)
	must(l.t, err)
	l.t.Cleanup(func() { c.Close() })
	must(l.t, c.SetDeadline(time.Now().Add(testenv.Patience)))
	return &rawConn{c.(*net.TCPConn), bufio.NewReader(c)}
}

// wantReset makes a new connection, and fails unless the proxy resets it.
func (l *testbed) wantReset() {
	l.t.Helper()
	c, err := net.Dial("tcp", l.addr) // it may be reset before this returns
	if err == nil {
		defer c.Close()
		must(l.t, c.SetDeadline(time.Now().Add(testenv.Patience)))
		_, err = c.Read(make([]byte, 1))
	}
	if !errors.Is(err, syscall.ECONNRESET) {
		l.t.Errorf("a new connection gets %v, want a reset", err)
	}
}

// response reads one response with its body.
func (c *rawConn) response(t *testing.T, method string) (*http.Response, string) {
	t.Helper()
	resp, err := http.ReadResponse(c.r, &http.Request{Method: method})
	if err != nil {
		t.Fatalf("no answer: %v", err)
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatalf("answer %s: body: %v", resp.Status, err)
	}
	return resp, string(body)
}

// ended reads up to the end of the connection and returns what came.
func (c *rawConn) ended(t *testing.T) string {
	t.Helper()
	b, err := io.ReadAll(c.r)
	if err != nil {
		t.Fatalf("connection did not end in order: %v (after %q)", err, b)
	}
	return string(b)
}

// readResponse is answer for goroutines other than the test's.
func readResponse(c *rawConn) (status int, err error) {
	resp, err := http.ReadResponse(c.r, nil)
	if err != nil {
		return 0, err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, err
}

// stoppable is a backend that answers nothing and can be killed: its port
// refuses connections afterwards.
func stoppable(t *testing.T, id string) (b lbcore.BackendConfig, stop func()) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	return backendAt(id, ln.Addr()), func() {
		ln.Close()
		reserve(t, ln.Addr().(*net.TCPAddr).Port)
	}
}

// reserve keeps a port from all others until the test ends. Nobody listens there, so it refuses connections.
func reserve(t *testing.T, port int) {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	must(t, err)
	t.Cleanup(func() { syscall.Close(fd) })
	must(t, syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)) // earlier connections may linger
	must(t, syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port}))
}

// listenBacklog listens with the given queue length and never accepts.
func listenBacklog(t *testing.T, backlog int) net.Addr {
	t.Helper()
	_, addr := listenWithoutAccept(t, backlog)
	return addr
}

func listenWithoutAccept(t *testing.T, backlog int) (fd int, addr net.Addr) {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	must(t, err)
	t.Cleanup(func() { syscall.Close(fd) })
	must(t, syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	must(t, syscall.Listen(fd, backlog))
	sa, err := syscall.Getsockname(fd)
	must(t, err)
	return fd, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: sa.(*syscall.SockaddrInet4).Port}
}

// alwaysHealthy is a check that always succeeds.
type alwaysHealthy struct{}

func (alwaysHealthy) Check(context.Context, netip.AddrPort) error { return nil }

// switchable is a check that fails for one address.
type switchable struct {
	down atomic.Pointer[netip.AddrPort]
}

func (s *switchable) Check(_ context.Context, a netip.AddrPort) error {
	if d := s.down.Load(); d != nil && *d == a {
		return errors.New("switched off")
	}
	return nil
}
