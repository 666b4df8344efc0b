package lbcore_test

import (
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
)

func TestIdleBackendConnectionsAreClosedInTime(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Timeouts.Idle = 50 * time.Millisecond
	})
	c := l.dial()
	c.send(get)
	c.response(t, "GET")
	eventually(t, "closed", func() bool { return l.poolState().Backends[0].Counters.Conns == 0 })
	c.send(get)
	c.response(t, "GET")
}

func TestProgressIsToldIdleOrNot(t *testing.T) {
	t.Parallel()
	words := make([]uint64, 2)
	newTestbed(t, nil, func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { c.Progress = words })
	for range 5 {
		a, b := atomic.LoadUint64(&words[0]), atomic.LoadUint64(&words[1])
		eventually(t, "both loops move", func() bool {
			return atomic.LoadUint64(&words[0]) > a && atomic.LoadUint64(&words[1]) > b
		})
	}
}

func TestConnectionsBeyondTheBoundWait(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		c.Loops, c.MaxConns = 1, 2
	})
	a, b, waiting := l.dial(), l.dial(), l.dial()
	for _, c := range []*rawConn{a, b} {
		c.send(get)
		c.response(t, "GET")
	}
	waiting.send(get)
	if n := l.counters(); n.Current != 2 {
		t.Fatalf("%d connections accepted, want 2", n.Current)
	}
	a.Close()
	if _, body := waiting.response(t, "GET"); body != "s1" {
		t.Fatalf("body %q", body)
	}
}

func TestRemovedFrontendServesWhatItHasAndAcceptsNoMore(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
	kept := l.dial()
	kept.send(get)
	kept.response(t, "GET")
	must(t, l.SetFrontends(nil))
	eventually(t, "port closed", func() bool {
		resp, err := http.Get(l.url("/"))
		if err == nil {
			resp.Body.Close()
		}
		return err != nil
	})
	kept.send(get)
	if resp, body := kept.response(t, "GET"); !resp.Close || body != "s1" {
		t.Fatalf("close %v, body %q", resp.Close, body)
	}
	kept.ended(t)
}

func TestRunEndsWithEverythingClosed(t *testing.T) {
	before := descriptors(t)
	t.Run("lab", func(t *testing.T) {
		l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
		c := l.dial()
		c.send(get)
		c.response(t, "GET")
		l.stop()
		if _, err := c.Read(make([]byte, 1)); err == nil {
			t.Error("the connection is still open")
		}
		if err := l.SetFrontends(nil); err == nil {
			t.Error("SetFrontends works on a proxy that has ended")
		}
		if err := l.Run(t.Context()); err == nil {
			t.Error("Run works twice")
		}
	})
	eventually(t, "descriptors given back", func() bool { return descriptors(t) <= before })
}

// A connection whose only request waits for a backend is not registered with epoll yet.
func TestRunEndsInTheMiddleOfAConnectionsOnlyRequest(t *testing.T) {
	came, done := make(chan bool), make(chan bool)
	defer close(done)
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		if _, err := c.request(); err == nil {
			close(came)
			<-done
		}
	})))
	c := l.dial()
	c.send("GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	<-came
	l.stop()
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("an answer came")
	} else if nerr := net.Error(nil); errors.As(err, &nerr) && nerr.Timeout() {
		t.Error("the connection is still open")
	}
}

func TestConnectionsWaitWhileThereAreNoDescriptors(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), longChecks)
	release := lbcore.HoldLoops(l.Proxy)
	var waiting []*rawConn
	for range 5 {
		c := l.dial()
		c.send(get)
		waiting = append(waiting, c)
	}
	giveBack := takeAllDescriptors(t)
	release()
	before := l.counters().Accepted
	time.Sleep(50 * time.Millisecond) // the loops fail to accept meanwhile; too short a time proves nothing but passes
	if n := l.counters().Accepted; n != before {
		t.Errorf("%d connections were accepted without descriptors", n-before)
	}
	giveBack()
	for _, c := range waiting {
		if resp, body := c.response(t, "GET"); resp.StatusCode != 200 || body != "s1" {
			t.Errorf("status %d, body %q", resp.StatusCode, body)
		}
	}
}

// takeAllDescriptors leaves the process no free descriptor.
func takeAllDescriptors(t *testing.T) (giveBack func()) {
	t.Helper()
	var old syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &old))
	low := syscall.Rlimit{Cur: uint64(descriptors(t) + 20), Max: old.Max}
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &low))
	var taken []int
	for more := true; more; time.Sleep(10 * time.Millisecond) { // the connections of earlier tests may still be closing
		more = false
		for {
			fd, err := syscall.Open("/dev/null", syscall.O_CLOEXEC, 0)
			if err != nil {
				break
			}
			taken, more = append(taken, fd), true
		}
	}
	giveBack = sync.OnceFunc(func() {
		for _, fd := range taken {
			syscall.Close(fd)
		}
		must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &old))
	})
	t.Cleanup(giveBack)
	return giveBack
}

// A client that is refused, or has got its last response, cannot hold its connection by sending on.
func TestRefusedClientThatSendsForEverIsCutOff(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
	c := l.dial()
	c.send("nonsense\r\n\r\n")
	block := make([]byte, 64<<10)
	sent := 0
	for {
		n, err := c.Write(block)
		if sent += n; err != nil {
			break
		}
		if sent > 64<<20 {
			t.Fatal("a refused client may send all it likes")
		}
	}
	eventually(t, "gone", func() bool { return l.Connections() == lbcore.ConnCounts{} })
}

// If a client sends requests ahead but reads no response, the proxy does not read them without bound, and cuts
// the client off.
func TestPipeliningWithoutReadingIsBounded(t *testing.T) {
	t.Parallel()
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)), longChecks, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Timeouts.Client = 500 * time.Millisecond
	})
	c := l.dial()
	must(t, c.SetReadBuffer(4096))
	block := strings.Repeat("GET /?size=100000&framing=length HTTP/1.1\r\nHost: x\r\n\r\n", 1000)
	for { // until the proxy cuts it off
		if _, err := io.WriteString(c, block); err != nil {
			break
		}
	}
	n := l.counters()
	if n.BytesIn > 1<<20 || n.Errors.Aborted != 1 {
		t.Errorf("%d bytes were read, %d aborted", n.BytesIn, n.Errors.Aborted)
	}
	eventually(t, "gone", func() bool { return l.Connections() == lbcore.ConnCounts{} })
}

func shortTimeouts(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
	const d = 50 * time.Millisecond
	f.Timeouts = lbcore.FrontendTimeouts{Header: d, Idle: d, Client: d, HalfClose: d}
}

func TestSlowHeadIs408AndSilenceIsSilentlyClosed(t *testing.T) {
	t.Parallel()
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), shortTimeouts)
	for _, tc := range []struct{ name, say, want string }{
		{"nothing", "", ""},
		{"half a head", "GET / HTTP/1.1\r\nHo", "HTTP/1.1 408 "},
		{"idle after an answer", get, "HTTP/1.1 200 "},
		{"half a head after an answer", get + "GET /", "HTTP/1.1 408 "},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := l.dial()
			c.send(tc.say)
			got := c.ended(t)
			if last := got[max(strings.LastIndex(got, "HTTP/1.1 "), 0):]; !strings.HasPrefix(last, tc.want) || tc.want == "" && got != "" {
				t.Fatalf("got %q, want the last answer to begin with %q", got, tc.want)
			}
		})
	}
}

func TestAByteNowAndThenDoesNotStretchTheHeadersTime(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), shortTimeouts)
	c := l.dial()
	stop := make(chan bool)
	defer close(stop)
	go func() {
		c.send("GET / HTTP/1.1\r\nHost: x\r\nA: ")
		for {
			select {
			case <-stop:
				return
			case <-time.After(5 * time.Millisecond):
				c.send("x")
			}
		}
	}()
	resp, err := http.ReadResponse(c.r, nil)
	must(t, err)
	if resp.StatusCode != 408 {
		t.Fatalf("status %d", resp.StatusCode)
	}
}

// A byte now and then does not extend the timeout. That would be slowloris with a body.
func TestDribbledBodyIs408(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, fields, piece string }{
		{"with a length", "Content-Length: 100000", "x"},
		{"chunked", "Transfer-Encoding: chunked", "1\r\nx\r\n"},
		{"large enough to splice", "Content-Length: 100000000", "x"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := newTestbed(t, one(httpBackend(t, "s1", mirror)), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
				f.Limits.MinRate, f.Timeouts.Client = 10_000, 100*time.Millisecond
			})
			c := l.dial()
			c.send("POST / HTTP/1.1\r\nHost: x\r\n" + tc.fields + "\r\n\r\n")
			stop := make(chan bool)
			defer close(stop)
			go func() {
				for {
					select {
					case <-stop:
						return
					case <-time.After(5 * time.Millisecond):
						c.send(tc.piece)
					}
				}
			}()
			resp, err := http.ReadResponse(c.r, nil)
			must(t, err)
			if resp.StatusCode != 408 {
				t.Fatalf("status %d", resp.StatusCode)
			}
		})
	}
}

// Time in which the backend is slow does not count against the client.
func TestABodyThatTheBackendTakesSlowlyGoesThrough(t *testing.T) {
	t.Parallel()
	const size = 64 << 20 // more than the kernel's buffers take
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(3 * time.Second)
		if n, err := io.Copy(io.Discard, r.Body); n == size && err == nil {
			_, _ = io.WriteString(w, "all")
		}
	})), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Limits.MinRate, f.Timeouts.Client = 1<<10, time.Second
	})
	c, body := l.dial(), make([]byte, size, size+7) // made before the proxy waits for it
	c.send("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" + strconv.FormatInt(size, 16) + "\r\n")
	go func() { _, _ = c.Write(append(body, "\r\n0\r\n\r\n"...)) }()
	if resp, body := c.response(t, "POST"); resp.StatusCode != 200 || body != "all" {
		t.Fatalf("%s: %q", resp.Status, body)
	}
}

func TestStalledBodyIs408(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), shortTimeouts)
	c := l.dial()
	c.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\nabc")
	if got := c.ended(t); !strings.HasPrefix(got, "HTTP/1.1 408 ") {
		t.Fatalf("got %q", got)
	}
	eventually(t, "no request at the backend", func() bool { return l.poolState().Backends[0].Counters.Current == 0 })
}

func TestClientThatReadsNothingIsCutOff(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)), shortTimeouts)
	c := l.dial()
	c.send("GET /?size=100000000&framing=length HTTP/1.1\r\nHost: x\r\n\r\n")
	eventually(t, "cut off", func() bool { n := l.counters(); return n.Errors.Aborted == 1 && n.Current == 0 })
}

// Each wait is short, and all together are longer than any timeout.
func TestSlowButSteadyTransfersAreNotCut(t *testing.T) {
	const timeout, pieces, size = 300 * time.Millisecond, 40, 100
	body := strings.Repeat("x", size)
	var worst atomic.Int64
	steadily := func(send func()) {
		last := time.Now()
		for range pieces {
			send()
			time.Sleep(10 * time.Millisecond)
			worst.Store(max(worst.Load(), int64(time.Since(last))))
			last = time.Now()
		}
	}
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		steadily(func() { _, _ = io.WriteString(w, body); w.(http.Flusher).Flush() })
	})), longChecks, func(c *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		f.Timeouts.Client, p.Timeouts.Server = timeout, timeout
	})
	for range 20 {
		worst.Store(0)
		c := l.dial()
		c.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: " + strconv.Itoa(pieces*size) + "\r\n\r\n")
		steadily(func() { c.send(body) })
		resp, err := http.ReadResponse(c.r, nil)
		must(t, err)
		got, err := io.ReadAll(resp.Body)
		switch {
		case err == nil && resp.StatusCode == 200 && len(got) == pieces*size:
			return
		case time.Duration(worst.Load()) > timeout/2:
			t.Logf("the test itself paused for %v: once more", time.Duration(worst.Load()))
		default:
			t.Fatalf("%s, %d bytes, %v", resp.Status, len(got), err)
		}
	}
	t.Fatal("the machine is too busy to tell")
}

// This is slowloris by reading: the client takes a little now and then.
func TestAnAnswerThatIsTakenDropByDropIsCutOff(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)), longChecks, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Limits.MinRate, f.Timeouts.Client = 1<<20, 200*time.Millisecond
	})
	c := l.dial()
	must(t, c.SetReadBuffer(4096))
	c.send("GET /?size=100000000&framing=length HTTP/1.1\r\nHost: x\r\n\r\n")
	buf, cut := make([]byte, 1000), error(nil)
	for cut == nil {
		_, cut = c.Read(buf)
		time.Sleep(2 * time.Millisecond)
	}
	if !errors.Is(cut, syscall.ECONNRESET) {
		t.Errorf("%v, want a reset: what the kernel has is not for a client that does not take it", cut)
	}
	if n := l.counters(); n.Errors.Aborted != 1 || n.Current != 0 {
		t.Errorf("%+v", n)
	}
}

// This is slowloris by a backend: here, too, a byte now and then does not extend the timeout.
func TestAHeadThatTheBackendSendsByteByByteIs504(t *testing.T) {
	var pieces atomic.Int32
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		_, _ = c.request()
		c.send("HTTP/1.1 200 OK\r\nA: ")
		for {
			if _, err := io.WriteString(c, "x"); err != nil {
				return
			}
			pieces.Add(1)
			time.Sleep(5 * time.Millisecond)
		}
	})), longChecks, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Timeouts.Server = 100 * time.Millisecond
	})
	c := l.dial()
	c.send(get)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 504 || pieces.Load() > 200 {
		t.Errorf("status %d after %d bytes", resp.StatusCode, pieces.Load())
	}
}

// A client can be slow in each of these phases. If a phase has one deadline for everything, a byte now and then
// is not enough. In other phases, one byte must come in time.
func TestSlowlorisInTheFramingOfABody(t *testing.T) {
	t.Parallel()
	const start = "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
	for name, present := range map[string]string{
		"chunk size": start + "5", "extension": start + "5;a=", "chunk": start + "5\r\nhel", "its end": start + "5\r\nhello",
		"next size": start + "5\r\nhello\r\n", "last chunk": start + "0\r\n", "trailer": start + "0\r\nA: ", "last line": start + "0\r\nA: b\r\n\r",
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), shortTimeouts)
			c := l.dial()
			c.send(present)
			if got := c.ended(t); !strings.HasPrefix(got, "HTTP/1.1 408 ") {
				t.Errorf("got %q", got)
			}
			eventually(t, "the backend is free", func() bool { return l.poolState().Backends[0].Counters.Current == 0 })
		})
	}
}
