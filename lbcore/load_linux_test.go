package lbcore_test

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/route"
	"golang.org/x/sys/unix"
)

// load sends GETs until it is stopped. Half of its clients use kept connections, the others a new one for each
// request.
type load struct {
	sent, failed atomic.Int64
	first        atomic.Pointer[string] // the first failure
	stop         func()
}

func (l *testbed) startLoad(clients int, path string) *load {
	ctx, cancel := context.WithCancel(l.t.Context())
	ld := &load{}
	var wg sync.WaitGroup
	for i := range clients {
		tr := &http.Transport{DisableKeepAlives: i%2 == 1}
		client := &http.Client{Transport: tr, Timeout: testenv.Patience}
		wg.Go(func() {
			defer tr.CloseIdleConnections()
			for ctx.Err() == nil {
				ld.one(client, l.url(path))
			}
		})
	}
	ld.stop = func() { cancel(); wg.Wait() }
	l.t.Cleanup(ld.stop)
	return ld
}

func (ld *load) one(client *http.Client, url string) {
	ld.sent.Add(1)
	resp, err := client.Get(url)
	what := ""
	if err != nil {
		what = err.Error()
	} else {
		b, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != 200 || err != nil {
			what = fmt.Sprintf("status %d, body %q, %v", resp.StatusCode, b, err)
		}
	}
	if what != "" {
		ld.failed.Add(1)
		ld.first.CompareAndSwap(nil, &what)
	}
}

// more waits until n further requests were sent.
func (ld *load) more(t *testing.T, n int64) {
	t.Helper()
	goal := ld.sent.Load() + n
	testenv.Until(t, "requests go on", func() bool { return ld.sent.Load() >= goal })
}

func (ld *load) mustBeGood(t *testing.T) {
	t.Helper()
	ld.stop()
	if n := ld.failed.Load(); n > 0 {
		t.Errorf("%d of %d requests failed; the first: %s", n, ld.sent.Load(), *ld.first.Load())
	}
}

// byHTTP asks for / by GET.
var byHTTP = check.Question{Kind: check.HTTP}

func quickHTTPCheck(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.Check = lbcore.CheckConfig{Question: byHTTP, Interval: 20 * time.Millisecond, Fall: 2}
}

func TestKilledBackendUnderLoadCostsNoGET(t *testing.T) {
	var set []lbcore.BackendConfig
	var procs []*process
	for i := range 3 {
		p := startProcess(t, fmt.Sprint("s", i), "127.0.0.1:0")
		procs, set = append(procs, p), append(set, p.BackendConfig)
	}
	l := newTestbed(t, set, quickHTTPCheck)
	ld := l.startLoad(8, "/?sleep=1ms")
	for range 3 {
		ld.more(t, 200)
		procs[0].kill()
		testenv.Until(t, "seen down", func() bool { return l.poolState().Up == 2 })
		ld.more(t, 200)
		procs[0] = startProcess(t, "s0", procs[0].Addr.String())
		l.waitUp(3)
	}
	ld.mustBeGood(t)
}

func TestFrozenBackendUnderLoadCostsNoGET(t *testing.T) {
	a, b := startProcess(t, "s0", "127.0.0.1:0"), startProcess(t, "s1", "127.0.0.1:0")
	b.Unchecked = true // the short timeout of the checks must not hit it
	l := newTestbed(t, []lbcore.BackendConfig{a.BackendConfig, b.BackendConfig}, quickHTTPCheck, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Timeout = 100 * time.Millisecond
	})
	ld := l.startLoad(8, "/")
	ld.more(t, 200)
	must(t, a.cmd.Process.Signal(syscall.SIGSTOP))
	testenv.Until(t, "seen down", func() bool { return l.poolState().Up == 1 })
	meanwhile := l.startLoad(8, "/") // the others wait for the frozen one, which has acknowledged their requests
	meanwhile.more(t, 200)
	meanwhile.mustBeGood(t)
	must(t, a.cmd.Process.Signal(syscall.SIGCONT))
	l.waitUp(2)
	ld.more(t, 200)
	ld.mustBeGood(t)
}

func TestSetUnderLoadLosesNothing(t *testing.T) {
	var all []lbcore.BackendConfig
	for i := range 4 {
		all = append(all, httpBackend(t, fmt.Sprint("s", i), hello("ok")))
	}
	l := newTestbed(t, all)
	ld := l.startLoad(8, "/")
	for i := range 40 {
		set := append([]lbcore.BackendConfig{}, all...)
		switch i % 4 {
		case 0:
			set = set[:2]
		case 1:
			set[0].Drain = true
		case 2:
			set = set[1:]
			set[0].Weight = 1 + i
		}
		// Some backends of a set may not be checked yet, so each set keeps some of the old ones.
		must(t, l.Pool("web").Set(set))
		ld.more(t, 20)
		if i%8 == 7 {
			must(t, l.SetPools([]lbcore.PoolConfig{l.pool}))
			must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
		}
		testenv.Until(t, "one is up", func() bool { return l.poolState().Up > 0 })
	}
	ld.mustBeGood(t)
}

func TestDescriptorsAreAllGivenBack(t *testing.T) {
	before := descriptors(t)
	for range 2 {
		var l *testbed
		t.Run("mixed", func(t *testing.T) {
			slow := httpBackend(t, "slow", func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/wait" {
					<-r.Context().Done()
				}
				mirror(w, r)
			})
			dead, stop := stoppable(t, "dead")
			l = newTestbed(t, []lbcore.BackendConfig{slow, dead}, longChecks, distinctTimeouts)
			stop()
			ld := l.startLoad(6, "/?size=1000&framing=chunked")
			ld.more(t, 300)
			ld.mustBeGood(t)
			for i := range 60 { // clients that leave at every stage
				c := l.dial()
				c.send([]string{
					"", "GET / HT", "GET /wait HTTP/1.1\r\nHost: x\r\n\r\n", "GET /?size=5000000&framing=length HTTP/1.1\r\nHost: x\r\n\r\n",
					"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nabc", "nonsense\r\n\r\n",
				}[i%6])
				if i%2 == 0 {
					c.reset()
				} else {
					c.Close()
				}
			}
			l.advance(halfCloseTimeout)
			testenv.Until(t, "no client connection", func() bool { return l.counters().Current == 0 })
			testenv.Until(t, "no request in flight", func() bool { return l.poolState().Backends[0].Counters.Current == 0 })
		})
	}
	testenv.Until(t, fmt.Sprintf("descriptors return to %d", before), func() bool { return descriptors(t) <= before })
}

func descriptors(t *testing.T) int {
	t.Helper()
	d, err := os.ReadDir("/proc/self/fd")
	must(t, err)
	return len(d)
}

func TestAbortedRequestEndsAtTheBackend(t *testing.T) {
	for name, leave := range map[string]func(*rawConn){
		"reset": (*rawConn).reset,
		"close": func(c *rawConn) { c.Close() },
	} {
		for _, request := range []string{
			get,
			"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nabc",
			"GET /streaming HTTP/1.1\r\nHost: x\r\n\r\n",
			"GET /last HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", // in epoll only after a while
		} {
			t.Run(name+" "+strings.Fields(request)[0]+strings.Fields(request)[1], func(t *testing.T) {
				came, gone := make(chan bool, 1), make(chan bool, 1)
				l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
					came <- true
					if r.URL.Path == "/streaming" {
						for r.Context().Err() == nil {
							_, _ = w.Write(make([]byte, 1000))
						}
					}
					_, _ = io.Copy(io.Discard, r.Body)
					<-r.Context().Done()
					gone <- true
				})), distinctTimeouts)
				c := l.dial()
				c.send(request)
				<-came
				leave(c)
				l.advance(lbcore.RegisterAfter)
				l.advance(halfCloseTimeout)
				select {
				case <-gone:
				case <-time.After(testenv.Patience):
					t.Fatal("the backend still works for a client that has left")
				}
				testenv.Until(t, "counted", func() bool { return l.counters().Errors.Aborted == 1 })
			})
		}
	}
}

var long = flag.Bool("long", false, "bodies of 1 GiB and 1,000,000 requests; some minutes")

// size returns a test's large size with -long, and else its small one.
func size(small, large int64) int64 {
	if *long {
		return large
	}
	return small
}

func hashOf(r io.Reader) (string, error) {
	h := crc32.NewIEEE()
	n, err := io.Copy(h, r)
	return fmt.Sprintf("%d-%08x", n, h.Sum32()), err
}

// hasher answers with the hash of the request's body, and with noise of its own.
func hasher(w http.ResponseWriter, r *http.Request) {
	got, err := hashOf(r.Body)
	if err != nil {
		return // an aborting client
	}
	n, _ := strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	seed, _ := strconv.Atoi(r.URL.Query().Get("seed"))
	w.Header().Set("X-Hash", got)
	if r.URL.Query().Get("framing") == "length" {
		w.Header().Set("Content-Length", strconv.FormatInt(n, 10))
	}
	if r.URL.Query().Has("reset") {
		resetAfter(w, pattern(int(n/2), uint64(seed)))
		return
	}
	_, _ = io.Copy(w, pattern(int(n), uint64(seed)))
}

// resetAfter begins a response and resets its connection.
func resetAfter(w http.ResponseWriter, begin io.Reader) {
	_, _ = io.Copy(w, begin)
	c, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(err)
	}
	(&rawConn{TCPConn: c.(*net.TCPConn)}).reset()
}

// Bodies of every size arrive whole, both ways at once. Meanwhile other clients leave in the middle of their
// bodies, and the backend in the middle of its responses.
func TestLargeBodiesComeThroughWholeWhileOthersLeave(t *testing.T) {
	t.Parallel()
	l := newTestbed(t, one(httpBackend(t, "s1", hasher)), longChecks)
	large := size(32<<20, 1<<30)
	var others, mine sync.WaitGroup
	stop := make(chan bool)
	for i := range 4 {
		others.Go(func() { leaveInTheMiddle(l, i, stop) })
	}
	for range 2 {
		others.Go(func() { beLeftInTheMiddle(l, stop) })
	}
	for i, framing := range []string{"length", "chunked"} {
		mine.Go(func() {
			for _, n := range []int64{0, 1, 32<<10 - 1, 32 << 10, 1<<20 + 1, large} {
				if err := exchangeNoise(l, byte(i+1), n, framing); err != nil {
					t.Errorf("%d bytes, %s: %v", n, framing, err)
				}
			}
		})
	}
	mine.Wait()
	close(stop)
	others.Wait()
	testenv.Until(t, "nothing is left over", func() bool { return l.counters().Current == 0 && l.Connections().InFlight == 0 })
	if n := l.counters().Errors; n.Aborted == 0 || n.Cut == 0 {
		t.Errorf("%d clients and %d answers ended in the middle: the test proves little", n.Aborted, n.Cut)
	}
}

// beLeftInTheMiddle sends requests until stop. The backend cuts off their responses.
func beLeftInTheMiddle(l *testbed, stop chan bool) {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-time.After(time.Millisecond):
		}
		c := l.dial()
		c.send(fmt.Sprintf("GET /?reset&size=%d&framing=%s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", 1<<(i%22), []string{"length", "chunked"}[i%2]))
		_, _ = io.Copy(io.Discard, c.r)
		c.Close()
	}
}

func leaveInTheMiddle(l *testbed, i int, stop chan bool) {
	rng := rand.New(rand.NewPCG(1, uint64(i)))
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Millisecond):
		}
		c := l.dial()
		c.send("POST /?size=5000000&framing=length HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n")
		_, _ = c.Write(make([]byte, rng.IntN(1_000_001)))
		if rng.IntN(2) == 0 {
			c.reset()
		} else {
			c.Close()
		}
	}
}

// exchangeNoise sends n bytes, and receives as many.
func exchangeNoise(l *testbed, seed byte, n int64, framing string) error {
	sent, err := hashOf(pattern(int(n), uint64(seed)))
	if err != nil {
		return err
	}
	req, err := http.NewRequest("POST", l.url(fmt.Sprintf("/?size=%d&seed=%d&framing=%s", n, seed+100, framing)), pattern(int(n), uint64(seed)))
	if err != nil {
		return err
	}
	if req.ContentLength = n; framing == "chunked" {
		req.ContentLength = -1
	}
	tr := &http.Transport{}
	defer tr.CloseIdleConnections()
	resp, err := tr.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := hashOf(resp.Body)
	if err != nil {
		return err
	}
	want, err := hashOf(pattern(int(n), uint64(seed+100)))
	if resp.StatusCode != 200 || resp.Header.Get("X-Hash") != sent || got != want {
		return fmt.Errorf("status %d: sent %s, received as %s; answered %s, came as %s", resp.StatusCode, sent, resp.Header.Get("X-Hash"), want, got)
	}
	return err
}

// After many requests, no descriptor and no memory is left in use.
func TestManyRequestsLeaveNothingBehind(t *testing.T) {
	const clients = 16
	l := newTestbed(t, one(fixed(t, "s1", okResponse)), longChecks)
	var conns []*rawConn
	for range clients {
		c := l.dial()
		must(t, c.SetDeadline(time.Now().Add(time.Hour)))
		conns = append(conns, c)
	}
	roundTrip := func(each int64) {
		var wg sync.WaitGroup
		for _, c := range conns {
			wg.Go(func() {
				request, buf, end := []byte(get), make([]byte, 4096), []byte(okResponse[len(okResponse)-5:])
				for range each {
					roundTripOnce(t, c, request, buf, end)
				}
			})
		}
		wg.Wait()
	}
	// Both ends of a kept connection to the backend are in this process, and as many are kept
	// as there were requests at once.
	open := func() int { return descriptors(t) - 2*int(l.poolState().Backends[0].Counters.Conns) }
	memory := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	roundTrip(1000)
	heap, fds := memory(), open()
	roundTrip(size(30_000, 1_000_000) / clients)
	if after := open(); after > fds {
		t.Errorf("%d descriptors became %d", fds, after)
	}
	if after := memory(); after > heap+1<<20 {
		t.Errorf("%d bytes of heap became %d", heap, after)
	}
}

// Backends and clients die, stall and answer in every way. If a client gets a whole response, it must be the
// answer to its own request.
func TestNoAnswerEverReachesTheWrongClient(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	var stop atomic.Bool
	var set []lbcore.BackendConfig
	for i := range 4 {
		set = append(set, rawBackend(t, fmt.Sprint("s", i), func(n int, c *rawConn) {
			rng := rand.New(rand.NewPCG(seed, uint64(i*1_000_000+n)))
			for chaoticResponse(rng, c) {
			}
		}))
	}
	l := newRealTimeTestbed(t, set, longChecks, func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Timeouts.Server, f.Timeouts.HalfClose = time.Second, 50*time.Millisecond
	})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	var whole atomic.Int64
	for i := range 16 {
		rng := rand.New(rand.NewPCG(seed, uint64(i)))
		wg.Go(func() {
			for n := 0; !stop.Load() && !t.Failed(); n++ {
				whole.Add(int64(chaoticClient(t, rng, l.dial(), fmt.Sprintf("%d-%d", i, n))))
			}
		})
	}
	testenv.Until(t, "3,000 answers have come whole", func() bool { return whole.Load() >= 3000 || t.Failed() })
	stop.Store(true)
	wg.Wait()
	testenv.Until(t, "all quiet", func() bool {
		for _, b := range l.poolState().Backends {
			if b.Counters.Current != 0 {
				return false
			}
		}
		return l.counters().Current == 0
	})
	t.Logf("%d whole answers; %+v", whole.Load(), l.counters())
}

// contentFor returns the body that belongs to an identity.
func contentFor(id string) string {
	n := 0
	for _, b := range []byte(id) {
		n = n*31 + int(b)
	}
	return strings.Repeat(id+"\n", 1+n%997*(1+n%7))
}

// inPieces sends s in pieces of random sizes, up to cut, which may lie beyond
// its end.
func inPieces(rng *rand.Rand, c *rawConn, s string, cut int) {
	s = s[:min(cut, len(s))]
	for len(s) > 0 {
		n := len(s)
		if rng.IntN(2) == 0 {
			n = min(1+rng.IntN(2000), n)
		}
		if _, err := io.WriteString(c, s[:n]); err != nil {
			return
		}
		s = s[n:]
		if rng.IntN(4) == 0 {
			runtime.Gosched()
		}
	}
}

// chaoticResponse serves one request and reports whether to go on.
func chaoticResponse(rng *rand.Rand, c *rawConn) bool {
	r, err := c.request()
	if err != nil {
		return false
	}
	fate := rng.IntN(100)
	if fate < 3 {
		c.reset()
		return false
	}
	id := r.URL.Path[1:]
	if fate > 5 {
		b, err := io.ReadAll(r.Body)
		if err != nil {
			return false
		}
		if len(b) > 0 && string(b) != contentFor(id) {
			c.send("HTTP/1.1 599 Mixed\r\nContent-Length: 0\r\n\r\n")
			return false
		}
	}
	keep := fate > 20
	head := "HTTP/1.1 200 OK\r\nX-Id: " + id + "\r\n"
	if !keep && fate%2 == 0 {
		head += "Connection: close\r\n"
	}
	head, body, endless := framed(rng, head, contentFor(id))
	if r.Method == "HEAD" {
		body = ""
	}
	keep = keep && !endless
	wire := head + body
	if rng.IntN(4) == 0 {
		wire = "HTTP/1.1 103 Early Hints\r\nX-Id: " + id + "\r\n\r\n" + wire
	}
	cut := len(wire)
	if fate >= 90 {
		cut = rng.IntN(len(wire))
		keep = false
	}
	inPieces(rng, c, wire, cut)
	if fate >= 95 {
		c.reset()
	}
	return keep && fate > 5
}

// framed completes a head and frames a body in one of three ways.
func framed(rng *rand.Rand, head, body string) (h, b string, endless bool) {
	switch rng.IntN(3) {
	case 0:
		return fmt.Sprintf("%sContent-Length: %d\r\n\r\n", head, len(body)), body, false
	case 1:
		return head + "\r\n", body, true
	}
	var s strings.Builder
	for body != "" {
		n := min(1+rng.IntN(3000), len(body))
		fmt.Fprintf(&s, "%x\r\n%s\r\n", n, body[:n])
		body = body[n:]
	}
	return head + "Transfer-Encoding: chunked\r\n\r\n", s.String() + "0\r\n\r\n", false
}

// chaoticClient sends some requests in one go, and may leave in between. It returns the number of whole
// answers.
func chaoticClient(t *testing.T, rng *rand.Rand, c *rawConn, name string) (whole int) {
	defer c.Close()
	var wire strings.Builder
	var ids, methods []string
	for i := range 1 + rng.IntN(6) {
		id := fmt.Sprintf("%s-%d", name, i)
		method := []string{"GET", "GET", "HEAD", "POST", "PUT"}[rng.IntN(5)]
		ids, methods = append(ids, id), append(methods, method)
		fmt.Fprintf(&wire, "%s /%s HTTP/1.1\r\nHost: x\r\n", method, id)
		body := contentFor(id)
		switch {
		case method[0] != 'P':
			wire.WriteString("\r\n")
		case rng.IntN(2) == 0:
			fmt.Fprintf(&wire, "Content-Length: %d\r\n\r\n%s", len(body), body)
		default:
			half := len(body) / 2
			fmt.Fprintf(&wire, "Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n%x\r\n%s\r\n0\r\n\r\n", half, body[:half], len(body)-half, body[half:])
		}
	}
	cut, seed := wire.Len(), rng.Uint64()
	leave := rng.IntN(10) == 0
	if leave {
		cut = rng.IntN(cut)
	}
	sent := make(chan bool)
	go func() {
		defer close(sent)
		inPieces(rand.New(rand.NewPCG(seed, 0)), c, wire.String(), cut)
		if leave && seed%2 == 0 {
			c.reset()
		} else if leave {
			_ = c.CloseWrite()
		}
	}()
	defer func() { c.Close(); <-sent }()
	for i, id := range ids {
		for {
			resp, err := http.ReadResponse(c.r, &http.Request{Method: methods[i]})
			if err != nil {
				return whole
			}
			if got := resp.Header.Get("X-Id"); resp.StatusCode < 300 && got != id || resp.StatusCode == 599 {
				t.Errorf("%s: status %d, answer for %q", id, resp.StatusCode, got)
				return whole
			}
			b, err := io.ReadAll(resp.Body)
			if err != nil || resp.StatusCode == 408 {
				return whole
			}
			if resp.StatusCode/100 == 1 {
				continue
			}
			// If an endless body was cut, the client cannot tell.
			want := contentFor(id)
			if resp.StatusCode == 200 && methods[i] != "HEAD" && string(b) != want && !(resp.ContentLength < 0 && strings.HasPrefix(want, string(b))) {
				t.Errorf("%s: wrong body of %d bytes", id, len(b))
			}
			whole++
			if resp.Close {
				return whole
			}
			break
		}
	}
	return whole
}

// proxyEnv makes the test binary a proxy on the given address. Its arguments are its backends.
const proxyEnv = "LBCORE_TEST_PROXY"

// runProxy prints "up N" whenever the number of backends that are up changes.
func runProxy(addr string, backends []string) {
	check := func(err error) {
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
	}
	ln, err := net.Listen("tcp", addr)
	check(err)
	f, err := ln.(*net.TCPListener).File()
	check(err)
	fd, err := syscall.Dup(int(f.Fd()))
	check(err)
	p, err := lbcore.New(lbcore.Config{Loops: 1})
	check(err)
	check(p.SetPools([]lbcore.PoolConfig{{
		Name:  "web",
		Check: lbcore.CheckConfig{Question: byHTTP},
	}}))
	check(p.SetFrontends([]lbcore.FrontendConfig{{Name: "http", Pool: "web", Listeners: []int{fd}}}))
	var set []lbcore.BackendConfig
	for _, b := range backends {
		set = append(set, lbcore.BackendConfig{ID: b, Addr: netip.MustParseAddrPort(b)})
	}
	check(p.Pool("web").Set(set))
	go func() {
		last := -1
		for range p.Changes() {
			if up := p.Snapshot().Pools[0].Up; up != last {
				last = up
				fmt.Println("up", up)
			}
		}
	}()
	check(p.Run(context.Background()))
}

// A host without power sends neither FIN nor RST: connections to it hang.
func TestBackendThatLosesItsPowerUnderLoadCostsNoGET(t *testing.T) {
	labtest.Need(t)
	l, err := lab.New(lab.Config{})
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	host := func(name, addr string) *lab.Host {
		h, err := l.Host(name, netip.MustParsePrefix(addr))
		must(t, err)
		return h
	}
	client, lb := host("client", "10.0.0.9/24"), host("lb", "10.0.0.1/24")
	var backends []*lab.Host
	var addrs []string
	for i := range 3 {
		h := host(fmt.Sprint("s", i), fmt.Sprintf("10.0.0.1%d/24", i))
		addr := fmt.Sprintf("10.0.0.1%d:80", i)
		_, err := h.Start(lab.Command{Env: append(os.Environ(), backendEnv+"="+addr)})
		must(t, err)
		backends, addrs = append(backends, h), append(addrs, addr)
	}
	r, w := io.Pipe()
	t.Cleanup(func() { r.Close() }) // otherwise data that nobody reads would delay the lab's end
	_, err = lb.Start(lab.Command{Args: addrs, Env: append(os.Environ(), proxyEnv+"=10.0.0.1:80"), Stdout: w, Stderr: os.Stderr})
	must(t, err)
	lines := bufio.NewReader(r)
	waitFor := func(want string) {
		t.Helper()
		for {
			line, err := lines.ReadString('\n')
			must(t, err)
			if strings.TrimSpace(line) == want {
				return
			}
		}
	}
	waitFor("up 3")

	ld := &load{}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	// The host has acknowledged most of the slow requests, so these wait until it is down.
	for i, work := range slices.Repeat([]string{"2ms", "500ms", "500ms"}, 6) {
		tr := &http.Transport{DisableKeepAlives: i%2 == 1, DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return client.Dial(ctx, network, netip.MustParseAddrPort(addr))
		}}
		wg.Go(func() {
			for ctx.Err() == nil {
				ld.one(&http.Client{Transport: tr, Timeout: testenv.Patience}, "http://10.0.0.1:80/?sleep="+work)
			}
			tr.CloseIdleConnections()
		})
	}
	ld.stop = func() { cancel(); wg.Wait() }
	t.Cleanup(ld.stop)
	ld.more(t, 200)
	must(t, backends[0].PowerOff())
	waitFor("up 2")
	ld.more(t, 200)
	ld.mustBeGood(t)
}

// fixed is a backend that answers the requests on its connections without allocating.
func fixed(t testing.TB, id, answer string) lbcore.BackendConfig {
	return rawBackend(t, id, func(_ int, c *rawConn) {
		buf, end, out := make([]byte, 4096), []byte("\r\n\r\n"), []byte(answer)
		n := 0
		for {
			k, err := c.r.Read(buf[n:])
			if err != nil {
				return
			}
			if n += k; bytes.HasSuffix(buf[:n], end) {
				n = 0
				_, _ = c.Write(out)
			}
		}
	})
}

func TestRequestsInSteadyStateAllocateNothing(t *testing.T) {
	for name, answer := range map[string]string{
		"length":  okResponse,
		"chunked": "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestbed(t, []lbcore.BackendConfig{fixed(t, "s1", answer), fixed(t, "s2", answer)}, longChecks)
			if n := allocsOf(t, l, get, answer[len(answer)-5:]); n >= 500 {
				t.Errorf("%d allocations for 1000 requests", n)
			}
			l.fe.Sources, l.fe.Rules = allLimits()
			must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
			if n := allocsOf(t, l, get, answer[len(answer)-5:]); n >= 500 {
				t.Errorf("%d allocations for 1000 requests with limits", n)
			}
		})
	}
}

// Each filter works on these requests: they carry a password and a cookie, and are rewritten and compressed.
func TestFiltersAllocateNothing(t *testing.T) {
	const text = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 5\r\n\r\nhello"
	l := newTestbed(t, one(fixed(t, "s1", text)), longChecks, func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Sticky = &lbcore.StickyConfig{Cookie: "lb", Secrets: [][]byte{make([]byte, 16)}}
		f.Proofs, f.Limits.Body = new(lbcore.Proofs), 10
		f.Compression = &lbcore.CompressionConfig{Algorithms: []string{"gzip"}, Types: []string{"text/*"}}
		f.Auth = []lbcore.Auth{{Name: "staff", Users: map[string]string{"ann": secretHash}}}
		f.Sources, f.Rules = allLimits()
		r := &f.Rules[0]
		r.Auth, r.BodyLimit, r.Prefixes, r.ReplacePrefix = "staff", 5, []string{"/app"}, "/v2"
		f.Rules = append(f.Rules, route.Rule{Name: "moved", Prefixes: []string{"/old"}, Redirect: "/new{path}"})
	})
	for path, end := range map[string]string{"/app/x": "\r\n0\r\n\r\n", "/old": "\r\n\r\n"} {
		request := "GET " + path + " HTTP/1.1\r\nHost: x\r\nAccept-Encoding: gzip\r\nCookie: lb=stale\r\n" + basic("ann", "secret") + "\r\n"
		if n := allocsOf(t, l, request, end); n >= 500 {
			t.Errorf("%d allocations for 1000 requests of %s", n, path)
		}
	}
	if c := l.counters(); c.Compression.Answers < 1000 || c.Responses[3] < 1000 || l.poolState().Counters.Sticky.Lost < 1000 {
		t.Errorf("the filters had nothing to do: %+v", c)
	}
}

// allLimits returns limits of every kind, which no request of the test exceeds.
func allLimits() (lbcore.SourceLimits, []route.Rule) {
	r := &route.Rate{Count: route.MaxRate, Per: time.Second, Burst: route.MaxRate}
	deny := make([]netip.Prefix, 1000)
	for i := range deny {
		deny[i] = netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i >> 8), byte(i), 0}), 24)
	}
	return lbcore.SourceLimits{Allow: networks("127.0.0.0/8", "::1/128"), Deny: deny, Rate: r, MaxConn: 1000},
		[]route.Rule{{Name: "own", Sources: networks("127.0.0.0/8"), Rate: r}}
}

// allocsOf counts the allocations of 1000 requests. One in each request makes 1000, and on a busy machine the
// runtime adds some. Each response ends with end.
func allocsOf(t *testing.T, l *testbed, text, end string) uint64 {
	t.Helper()
	c := l.dial()
	request, buf := []byte(text), make([]byte, 4096)
	roundTrip := func() { roundTripOnce(t, c, request, buf, []byte(end)) }
	for range 500 {
		roundTrip()
	}
	best := uint64(1 << 62) // the least of several rounds, since other goroutines allocate now and then
	for round := 0; round < 5 && best >= 500; round++ {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range 1000 {
			roundTrip()
		}
		runtime.ReadMemStats(&after)
		best = min(best, after.Mallocs-before.Mallocs)
	}
	return best
}

func TestIdleConnectionsAreSmall(t *testing.T) {
	if n := lbcore.IdleConnSize; n > 112 {
		t.Errorf("an idle client connection holds %d bytes", n)
	}
}

// The packet of the last response also has the end of the stream. So the client receives three packets: SYN, an
// acknowledgement, and this one.
func TestTheLastAnswerTakesTheEndOfTheStreamWithIt(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
	lowest := uint32(1 << 30)
	for range 10 {
		c := l.dial()
		c.send("GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
		if _, err := io.ReadAll(c.r); err != nil {
			t.Fatal(err)
		}
		raw, err := c.SyscallConn()
		must(t, err)
		must(t, raw.Control(func(fd uintptr) {
			info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			must(t, err)
			lowest = min(lowest, info.Segs_in)
		}))
	}
	if lowest > 3 {
		t.Errorf("the client received %d packets, want 3", lowest)
	}
}

// In one round, a POST comes and the backend closes its kept connection, the POST first. The POST must not be
// sent into the closing connection.
func TestPOSTIsNotSentIntoAClosingConnection(t *testing.T) {
	first := make(chan *rawConn, 1)
	l := newTestbed(t, one(rawBackend(t, "s1", func(n int, c *rawConn) {
		_, _ = c.request()
		c.send(okResponse)
		if n == 0 {
			first <- c
			<-t.Context().Done()
			return
		}
		_, _ = io.Copy(io.Discard, c.r)
	})), longChecks, oneLoop)
	c := l.dial()
	c.send(get)
	c.response(t, "GET")
	release := lbcore.HoldLoops(l.Proxy)
	c.send(post(5))
	testenv.Until(t, "the POST has arrived", c.delivered)
	b := <-first
	must(t, b.CloseWrite())
	testenv.Until(t, "the end of the backend's stream has arrived", b.delivered)
	release()
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 200 {
		t.Fatalf("status %d", resp.StatusCode)
	}
}
