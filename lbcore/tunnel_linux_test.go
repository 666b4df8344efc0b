package lbcore_test

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

const (
	upgrade  = "GET /chat HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: k\r\n\r\n"
	switched = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: a\r\n\r\n"
)

// tunnelled is a client and the backend's end of its tunnel.
func tunnelled(t *testing.T, options ...testbedOption) (l *testbed, client, backend *rawConn) {
	t.Helper()
	ends, done := make(chan *rawConn), make(chan bool)
	t.Cleanup(func() { close(done) })
	l = newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		if _, err := c.request(); err == nil {
			c.send(switched)
			ends <- c
			<-done
		}
	})), append(options, longChecks)...)
	client = l.dial()
	client.send(upgrade)
	backend = <-ends
	switchesTo(t, client, "websocket")
	return l, client, backend
}

// switchesTo reads a 101.
func switchesTo(t *testing.T, c *rawConn, protocol string) {
	t.Helper()
	var head strings.Builder
	for !strings.HasSuffix(head.String(), "\r\n\r\n") {
		b, err := c.r.ReadByte()
		if err != nil {
			t.Fatalf("%v after %q", err, head.String())
		}
		head.WriteByte(b)
	}
	got := head.String()
	if !strings.HasPrefix(got, "HTTP/1.1 101 ") || !strings.Contains(got, "\r\nUpgrade: "+protocol+"\r\nConnection: upgrade\r\n") {
		t.Fatalf("got %q", got)
	}
}

// expectBytes reads exactly want.
func expectBytes(t *testing.T, c *rawConn, want string) {
	t.Helper()
	buf := make([]byte, len(want))
	if n, err := io.ReadFull(c.r, buf); err != nil || string(buf) != want {
		t.Fatalf("heard %q, %v: want %q", buf[:n], err, want)
	}
}

func (l *testbed) allGone() {
	l.t.Helper()
	testenv.Until(l.t, "nothing is left", func() bool {
		b := l.poolState().Backends[0].Counters
		return l.Connections() == lbcore.ConnCounts{} && l.counters().Tunnels == 0 && b.Current == 0 && b.Conns == 0
	})
}

func TestUpgradeMakesATunnel(t *testing.T) {
	l, c, b := tunnelled(t)
	testenv.Until(t, "counted", func() bool {
		return l.Connections() == lbcore.ConnCounts{Total: 1, Tunnels: 1} && l.counters().Tunnels == 1
	})
	for range 3 {
		c.send("ping")
		expectBytes(t, b, "ping")
		b.send("GET / HTTP/1.1\r\n\r\n") // this belongs to the tunnel, not to the proxy
		expectBytes(t, c, "GET / HTTP/1.1\r\n\r\n")
	}
	must(t, c.CloseWrite())
	if rest := b.ended(t); rest != "" {
		t.Errorf("the backend got %q", rest)
	}
	b.send("last words")
	must(t, b.CloseWrite())
	if rest := c.ended(t); rest != "last words" {
		t.Errorf("the client got %q", rest)
	}
	l.allGone()
}

func TestBackendMayEndItsHalfOfATunnelFirst(t *testing.T) {
	l, c, b := tunnelled(t)
	b.send("bye")
	must(t, b.CloseWrite())
	if rest := c.ended(t); rest != "bye" {
		t.Errorf("the client got %q", rest)
	}
	for range 3 {
		c.send("still here")
		expectBytes(t, b, "still here")
	}
	must(t, c.CloseWrite())
	b.ended(t)
	l.allGone()
}

// Bytes directly after the request, or after the 101, belong to the tunnel.
func TestBytesThatCameEarlyAreForwarded(t *testing.T) {
	came, release := make(chan bool), make(chan bool)
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		r, err := c.request()
		if err != nil {
			return
		}
		if r.Header.Get("Upgrade") != "websocket" || r.Header.Get("Connection") != "upgrade" || r.Header.Get("Sec-WebSocket-Key") != "k" {
			t.Errorf("the backend was asked %v", r.Header)
		}
		came <- true
		<-release
		if c.readable() {
			t.Error("bytes came before the 101")
		}
		c.send("HTTP/1.1 103 Early Hints\r\n\r\n" + switched + "from the backend")
		_, _ = io.CopyN(c, c.r, int64(len("from the client, later")))
	})), longChecks)
	c := l.dial()
	c.send(upgrade + "from the client")
	<-came
	lbcore.Settle(l.Proxy)
	close(release)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 103 {
		t.Errorf("status %d", resp.StatusCode)
	}
	switchesTo(t, c, "websocket")
	c.send(", later")
	if got := c.ended(t); got != "from the backendfrom the client, later" {
		t.Errorf("got %q", got)
	}
}

func TestTunnelsCarryMuchInBothDirectionsAtOnce(t *testing.T) {
	const size = 20 << 20
	l, c, b := tunnelled(t)
	sums := make(chan [32]byte, 4)
	for i, end := range []*rawConn{c, b} {
		payload := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(payload)
		sums <- sha256.Sum256(payload)
		go func() {
			_, _ = end.Write(payload)
			_ = end.CloseWrite()
		}()
	}
	want := [2][32]byte{<-sums, <-sums}
	got := make(chan [32]byte)
	go func() {
		h := sha256.New()
		_, _ = io.Copy(h, b.r)
		got <- [32]byte(h.Sum(nil))
	}()
	h := sha256.New()
	_, err := io.Copy(h, c.r)
	must(t, err)
	if [32]byte(h.Sum(nil)) != want[1] || <-got != want[0] {
		t.Error("what arrived is not what was sent")
	}
	l.allGone()
	if n := l.counters(); n.BytesIn < size || n.BytesOut < size || n.Errors.Cut+n.Errors.Aborted != 0 {
		t.Errorf("counters %+v", n)
	}
}

func TestAResetOnOneSideOfATunnelResetsTheOther(t *testing.T) {
	for _, tc := range []struct {
		name   string
		halves func(c, b *rawConn)
	}{
		{"open", func(_, _ *rawConn) {}},
		{"after its end of stream", func(dies, _ *rawConn) { _ = dies.CloseWrite() }},
		{"after the other's", func(_, other *rawConn) { _ = other.CloseWrite() }},
	} {
		for _, side := range []string{"client", "backend"} {
			t.Run(side+" "+tc.name, func(t *testing.T) {
				l, c, b := tunnelled(t)
				dies, other := c, b
				if side == "backend" {
					dies, other = b, c
				}
				tc.halves(dies, other)
				lbcore.Settle(l.Proxy)
				dies.reset()
				_, err := io.ReadAll(other.r)
				if tc.name == "after its end of stream" {
					testenv.Until(t, "seen without the other's help", func() bool { return l.counters().Tunnels == 0 })
					testenv.Until(t, "the other's sending fails", func() bool { _, err = other.Write([]byte("x")); return err != nil })
				}
				if !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
					t.Errorf("the other side sees %v, want a reset", err)
				}
				l.allGone()
				if n := l.counters().Errors; n.Aborted+n.Cut != 1 {
					t.Errorf("counters %+v", n)
				}
			})
		}
	}
}

func TestUpgradesThatAreNoTunnel(t *testing.T) {
	for _, tc := range []struct {
		name, request, answer string
		asked                 string // Upgrade that the backend gets
		status                int
		keeps                 bool
	}{
		{"declined", upgrade, okResponse, "websocket", 200, true},
		{"not asked for", get, switched, "", 502, true},
		{"other protocol", upgrade, strings.ReplaceAll(switched, "websocket", "chat"), "websocket", 502, true},
		{"no protocol", upgrade, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\n\r\n", "websocket", 502, true},
		{"from HTTP/1.0", upgrade, strings.Replace(switched, "HTTP/1.1", "HTTP/1.0", 1), "websocket", 502, true},
		{"h2c", strings.Replace(upgrade, "websocket", "h2c", 1), okResponse, "", 200, true},
		{"h2c among others", strings.Replace(upgrade, "websocket", "websocket, h2c", 1), switched, "", 502, true},
		{"two lines", strings.Replace(upgrade, "Upgrade: websocket", "Upgrade: a\r\nUpgrade: b", 1), okResponse, "", 200, true},
		{"to HTTP/1.0", strings.Replace(upgrade, "HTTP/1.1", "HTTP/1.0", 1), switched, "", 502, false},
		{"before the body", "POST / HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: websocket\r\nContent-Length: 5\r\n\r\nhell", switched, "websocket", 502, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			asked := make(chan string, 1)
			l := newTestbed(t, one(rawBackend(t, "s1", func(n int, c *rawConn) {
				r, err := c.request()
				if err != nil {
					return
				}
				if n == 0 {
					asked <- r.Header.Get("Upgrade")
				}
				c.send(tc.answer)
				_, _ = io.Copy(io.Discard, c.r)
			})), longChecks)
			c := l.dial()
			c.send(tc.request)
			resp, _ := c.response(t, "GET")
			if got := <-asked; resp.StatusCode != tc.status || got != tc.asked || resp.Close == tc.keeps {
				t.Errorf("status %d, close %v, backend was asked for %q", resp.StatusCode, resp.Close, got)
			}
			if n := l.counters().Tunnels; n != 0 {
				t.Errorf("%d tunnels", n)
			}
		})
	}
}

// If an upgrade is declined, the bytes after it are the next request. They must not be sent before the backend
// has answered.
func TestBytesBehindADeclinedUpgradeAreTheNextRequest(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for {
			r, err := c.request()
			if err != nil {
				return
			}
			c.send("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n" + (r.URL.Path + "     ")[:5])
		}
	})), longChecks)
	c := l.dial()
	c.send(upgrade + "GET /next HTTP/1.1\r\nHost: x\r\n\r\n")
	for _, want := range []string{"/chat", "/next"} {
		if _, body := c.response(t, "GET"); body != want {
			t.Errorf("body %q, want %q", body, want)
		}
	}
}

func TestUpgradeBehindABody(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		r, err := c.request()
		if err != nil {
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		c.send(strings.ReplaceAll(switched, "websocket", "tcp"))
		_, _ = io.Copy(c, c.r)
	})), longChecks)
	for _, body := range []string{"Content-Length: 5\r\n\r\nhello", "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n"} {
		c := l.dial()
		c.send("POST /exec HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: tcp\r\n" + body)
		switchesTo(t, c, "tcp")
		c.send("ls")
		expectBytes(t, c, "ls")
		must(t, c.CloseWrite())
		c.ended(t)
	}
}

func TestTunnelsOutliveEveryTimeoutButTheirOwn(t *testing.T) {
	l, c, b := tunnelled(t, distinctTimeouts)
	l.Drain()
	l.advance(tunnelTimeout / 2)
	c.send("ping")
	expectBytes(t, b, "ping")
	must(t, c.CloseWrite())
	b.ended(t)
	l.after(tunnelTimeout, "it is closed", c.readable)
	c.ended(t)
	l.allGone()
}

func TestTunnelHoldsLittleOfWhatIsNotTaken(t *testing.T) {
	t.Parallel()
	for _, side := range []string{"client", "backend"} {
		t.Run(side, func(t *testing.T) {
			l, writer, reader := tunnelled(t)
			if side == "backend" {
				writer, reader = reader, writer
			}
			must(t, writer.SetWriteBuffer(64<<10))
			var sent atomic.Int64
			var enough atomic.Bool
			go func() {
				defer writer.CloseWrite()
				for block := make([]byte, 64<<10); !enough.Load() && sent.Load() <= 100<<20; {
					n, err := writer.Write(block)
					if sent.Add(int64(n)); err != nil {
						t.Error(err)
						return
					}
				}
			}()
			l.waitStalled()
			if enough.Store(true); sent.Load() > 100<<20 {
				t.Fatal("a tunnel takes all that its reader does not")
			}
			if n, err := io.Copy(io.Discard, reader.r); n != sent.Load() || err != nil {
				t.Errorf("%d of %d bytes arrived, %v", n, sent.Load(), err)
			}
			_ = reader.CloseWrite()
			l.allGone()
		})
	}
}

func TestLargeBodiesAreSplicedAndSmallOnesAreNot(t *testing.T) {
	for name, tc := range map[string]struct {
		up, down int
		request  string // framing
		answer   string
		pipes    int
	}{
		"large down":        {0, 4 << 20, "length", "length", 1},
		"large up":          {4 << 20, 0, "length", "length", 1},
		"small":             {20_000, 20_000, "length", "length", 0},
		"chunked":           {4 << 20, 4 << 20, "chunked", "chunked", 0},
		"until close":       {0, 4 << 20, "length", "close", 0}, // becomes chunked
		"until close, old":  {0, 4 << 20, "old", "close", 1},
		"chunked for 1.0":   {0, 4 << 20, "old", "chunked", -1}, // large chunks are, and their size is random
		"large up and down": {4 << 20, 4 << 20, "length", "length", 1},
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestbed(t, one(httpBackend(t, "s1", mirror)), longChecks, oneLoop)
			url := fmt.Sprintf("/?size=%d&framing=%s", tc.down, tc.answer)
			if tc.request == "old" {
				c := l.dial()
				c.send("GET " + url + " HTTP/1.0\r\n\r\n")
				if _, body := c.response(t, "GET"); sum(strings.NewReader(body)) != sum(pattern(tc.down, 2)) {
					t.Error("the client received something else")
				}
			} else {
				client := &http.Client{Transport: &http.Transport{}}
				t.Cleanup(client.CloseIdleConnections)
				req, err := http.NewRequest("POST", l.url(url), pattern(tc.up, 1))
				must(t, err)
				if tc.request == "length" {
					req.ContentLength = int64(tc.up)
				}
				resp, err := client.Do(req)
				must(t, err)
				got := sum(resp.Body)
				resp.Body.Close()
				if resp.Header.Get("X-Received") != sum(pattern(tc.up, 1)) || got != sum(pattern(tc.down, 2)) {
					t.Error("one side received something else")
				}
			}
			testenv.Until(t, "done", func() bool { return l.Connections().InFlight == 0 })
			if all, free := lbcore.Pipes(l.Proxy); all != tc.pipes && tc.pipes >= 0 || free != all {
				t.Errorf("%d pipes, %d of them free: want %d", all, free, tc.pipes)
			}
		})
	}
}

func oneLoop(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { c.Loops = 1 }

// Connections that stall in the middle of a large body keep their pipes. There are never more pipes than
// allowed; further connections are copied. Connections that end give their pipes back.
func TestStalledConnectionsHoldABoundedNumberOfPipes(t *testing.T) {
	const size = 8 << 20
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)), longChecks, oneLoop)
	before := descriptors(t)
	var all []*rawConn
	for range lbcore.MaxPipes + 8 {
		c := l.dial()
		must(t, c.SetReadBuffer(64<<10))
		c.send(fmt.Sprintf("GET /?size=%d&framing=length HTTP/1.1\r\nHost: x\r\n\r\n", size))
		all = append(all, c)
	}
	testenv.Until(t, "all have begun", func() bool { return l.counters().Responses[2] == uint64(len(all)) })
	testenv.Until(t, "pipes are used up", func() bool {
		n, free := lbcore.Pipes(l.Proxy)
		return n == lbcore.MaxPipes && free == 0
	})
	for _, c := range all[8:] {
		c.reset()
	}
	for _, c := range all[:8] {
		resp, err := http.ReadResponse(c.r, nil)
		if must(t, err); sum(resp.Body) != sum(pattern(size, 2)) {
			t.Error("a client received something else")
		}
		c.Close()
	}
	testenv.Until(t, "nothing is left", func() bool { return l.Connections() == lbcore.ConnCounts{} })
	n, free := lbcore.Pipes(l.Proxy)
	if n != free {
		t.Errorf("%d of %d pipes are free", free, n)
	}
	const idle = 2 * 8 // both ends of the backend's connections, which are kept for a while
	testenv.Until(t, "descriptors are back", func() bool { return descriptors(t) <= before+2*n+idle+4 })
}

func TestSplicedBodiesThatAreCutOff(t *testing.T) {
	head := fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n", 4<<20)
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		r, err := c.request()
		if err != nil {
			return
		}
		if r.Method == "POST" {
			_, _ = io.CopyN(io.Discard, c.r, 1<<20)
			c.reset()
			return
		}
		c.send(head + strings.Repeat("x", 1<<20))
	})), longChecks, oneLoop)
	c := l.dial()
	c.send(get)
	got, _ := io.ReadAll(c.r)
	if n := len(got); n < 1<<20 || n > len(head)+200+1<<20 {
		t.Errorf("%d bytes of an answer that was cut after 1 MiB", n)
	}
	testenv.Until(t, "cut", func() bool { return l.counters().Errors.Cut == 1 })

	up := l.dial()
	go up.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 8000000\r\n\r\n" + strings.Repeat("x", 8_000_000))
	if resp, _ := up.response(t, "POST"); resp.StatusCode != 502 {
		t.Errorf("status %d", resp.StatusCode)
	}
	gone := l.dial()
	gone.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 8000000\r\n\r\n" + strings.Repeat("x", 100_000))
	testenv.Until(t, "aborted", func() bool {
		gone.Close()
		return l.counters().Errors.Aborted == 1
	})
	testenv.Until(t, "pipes are free", func() bool { n, free := lbcore.Pipes(l.Proxy); return n == free })
}

func tcpMode(_ *lbcore.Config, fe *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
	fe.Mode = lbcore.ModeTCP
}

// tcpBackend starts a server for connections. Checks, which send nothing, reach it too.
func tcpBackend(t testing.TB, id string, serve func(*net.TCPConn)) lbcore.BackendConfig {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				serve(c.(*net.TCPConn))
			}()
		}
	}()
	return backendAt(id, ln.Addr())
}

func TestAServerMayHaveTheFirstWord(t *testing.T) {
	l := newTestbed(t, one(tcpBackend(t, "s1", func(c *net.TCPConn) {
		_, _ = io.WriteString(c, "220 hello\r\n")
		_, _ = io.Copy(c, c)
	})), tcpMode)
	c := l.dial()
	if line, err := c.r.ReadString('\n'); err != nil || line != "220 hello\r\n" {
		t.Fatalf("%q, %v", line, err)
	}
	c.send("ECHO\n")
	if line, err := c.r.ReadString('\n'); err != nil || line != "ECHO\n" {
		t.Fatalf("%q, %v", line, err)
	}
	if n := l.counters(); n.Tunnels != 1 || n.Current != 1 || n.Requests != 0 {
		t.Errorf("counted %+v", n)
	}
	must(t, c.CloseWrite())
	c.ended(t)
	testenv.Until(t, "the connection's end", func() bool { return l.counters().Current == 0 && l.poolState().Backends[0].Counters.Current == 0 })
}

// Each side may end its own direction, and still receive on the other. All data arrives whole, in both
// directions at once, and is large enough to be spliced.
func TestEachDirectionOfATCPConnectionEndsByItself(t *testing.T) {
	const size = 8 << 20
	done := make(chan string, 1)
	l := newTestbed(t, one(tcpBackend(t, "s1", func(c *net.TCPConn) {
		if _, err := c.Read(make([]byte, 1)); err != nil {
			return // a check
		}
		go func() {
			_, _ = io.Copy(c, pattern(size, 2))
			_ = c.CloseWrite()
		}()
		h := sha256.New()
		n, err := io.Copy(h, c)
		done <- fmt.Sprintf("%d %x %v", n, h.Sum(nil), err)
	})), tcpMode, oneLoop)
	c := l.dial()
	c.send("x")
	got := make(chan string, 1)
	go func() { got <- sum(c.r) }()
	if down := <-got; down != sum(pattern(size, 2)) { // the server has ended its side
		t.Error("the client received something else")
	}
	h := sha256.New()
	_, err := io.Copy(c, io.TeeReader(pattern(size, 1), h))
	must(t, err)
	must(t, c.CloseWrite())
	if up := <-done; up != fmt.Sprintf("%d %x <nil>", size, h.Sum(nil)) {
		t.Errorf("the server received something else: %s", up)
	}
	testenv.Until(t, "all is closed", func() bool { return l.counters().Current == 0 })
	if all, free := lbcore.Pipes(l.Proxy); all == 0 || all != free {
		t.Errorf("%d pipes, %d of them free: want some, and all of them", all, free)
	}
}

func TestAResetPassesThroughATCPConnection(t *testing.T) {
	ended := make(chan error, 1)
	l := newTestbed(t, one(tcpBackend(t, "s1", func(c *net.TCPConn) {
		b := make([]byte, 1)
		if _, err := c.Read(b); err != nil {
			return
		}
		if b[0] == 'r' {
			_ = c.SetLinger(0)
			return
		}
		_, _ = io.WriteString(c, "k")
		_, err := io.Copy(io.Discard, c)
		ended <- err
	})), tcpMode)
	c := l.dial()
	c.send("r")
	if _, err := c.r.ReadByte(); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the server's reset reaches the client as %v", err)
	}
	c = l.dial()
	c.send("k")
	_, err := c.r.ReadByte()
	must(t, err)
	c.reset()
	if err := <-ended; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the client's reset reaches the server as %v", err)
	}
}

func TestAResetWaitsForWhatIsUnderWayToTheClient(t *testing.T) {
	for _, client := range []string{"reads", "stalls", "writes much", "stalls and writes", "stalls in a drain", "reads in a drain"} {
		t.Run(client, func(t *testing.T) {
			t.Parallel()
			backend, conns := heldBackend(t, "b")
			l := newTestbed(t, one(backend), tcpMode, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
				f.Timeouts.Client = time.Millisecond // it does not apply to tunnels
				if client == "stalls" {
					f.Timeouts.Tunnel = time.Second // by the kernel's clock
				}
			})
			c, app, sent := l.dialAndFallBehind(conns)
			app.reset()
			testenv.Until(t, "the tunnel is cut", func() bool { return l.counters().Errors.Cut == 1 })
			switch client {
			case "stalls in a drain":
				l.advance(10 * time.Minute)
				l.Drain()
				testenv.Until(t, "it has stalled", func() bool { return lbcore.ClientHasStalled(l.Proxy) })
				l.advance(time.Second)
				testenv.Until(t, "the drain ends", c.hungUp)
			case "reads in a drain":
				l.Drain()
				fallthrough
			case "reads":
				c.send("ping")
				l.advance(time.Second)
				if n, err := io.CopyN(io.Discard, c.r, sent); err != nil {
					t.Fatalf("got %d of %d bytes, and then %v", n, sent, err)
				}
			case "writes much":
				c.send(strings.Repeat("x", 17<<10))
			case "stalls and writes":
				testenv.Until(t, "it has stalled", func() bool { return lbcore.ClientHasStalled(l.Proxy) })
				c.send("x")
			}
			testenv.Until(t, "the connection ends", func() bool { l.advance(time.Second); return c.hungUp() })
			if _, err := io.Copy(io.Discard, c.r); !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("the server's reset reaches the client as %v", err)
			}
		})
	}
}

func TestACutResponseHoldsUpNoDrain(t *testing.T) {
	for _, reads := range []bool{true, false} {
		t.Run(fmt.Sprint("the client reads: ", reads), func(t *testing.T) {
			t.Parallel()
			backend, conns := heldBackend(t, "b")
			l := newTestbed(t, one(backend))
			c := l.dial()
			c.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n")
			app := <-conns
			app.send("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\nfffffff\r\n")
			sent := l.sendUntilBehind(app)
			testenv.Until(t, "the kernel has taken all", func() bool { return int64(l.counters().BytesOut) > sent })
			app.reset()
			testenv.Until(t, "the response is cut", func() bool { return l.counters().Errors.Cut == 1 })
			l.Drain()
			if reads {
				if n, err := io.Copy(io.Discard, c.r); err != nil || n < sent {
					t.Errorf("got %d of %d bytes, and then %v; want all, and an orderly end", n, sent, err)
				}
			} else {
				testenv.Until(t, "it has stalled", func() bool { return lbcore.ClientHasStalled(l.Proxy) })
				testenv.Until(t, "it is reset", func() bool { l.advance(time.Second); return c.hungUp() })
			}
			testenv.Until(t, "the drain ends", func() bool { l.advance(time.Second); return l.Connections().Total == 0 })
		})
	}
}

func TestATCPConnectionWithoutABackendIsResetAndOneThatFailsIsMoved(t *testing.T) {
	l := newTestbed(t, nil, tcpMode)
	l.wantReset()
	testenv.Until(t, "it is counted", func() bool { n := l.counters(); return n.Errors.NoBackend == 1 && n.Current == 0 })
	dead, stop := stoppable(t, "dead")
	good := tcpBackend(t, "good", func(c *net.TCPConn) { _, _ = io.WriteString(c, "good") })
	l = newTestbed(t, []lbcore.BackendConfig{dead, good}, tcpMode, longChecks)
	stop()
	for range 4 {
		if got := l.dial().ended(t); got != "good" {
			t.Errorf("%q", got)
		}
	}
	if n := l.counters(); n.Retries == 0 {
		t.Errorf("counted %+v", n)
	}
}

func TestATCPConnectionInWhichNothingMovesIsClosed(t *testing.T) {
	l := newTestbed(t, one(tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })), tcpMode, longChecks, distinctTimeouts)
	c := l.dial()
	for range 6 { // for longer than the timeout
		l.advance(tunnelTimeout / 4)
		c.send("x")
		expectBytes(t, c, "x")
	}
	l.after(tunnelTimeout, "it is closed", c.readable)
	if rest := c.ended(t); rest != "" {
		t.Errorf("%q", rest)
	}
}

func TestConnectionsAreRoutedByServerNameAndNotTerminated(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	server := func(name string) lbcore.BackendConfig {
		cert := a.sign(name, "*."+name)
		return tcpBackend(t, name, func(c *net.TCPConn) {
			s := tls.Server(c, &tls.Config{Certificates: []tls.Certificate{cert}})
			_, _ = io.WriteString(s, name)
			_ = s.Close()
		})
	}
	l := newTestbed(t, one(server("default.example")), tcpMode, func(_ *lbcore.Config, fe *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		fe.SNI = []lbcore.SNIRoute{
			{Names: []string{"a.example", "*.a.example"}, Pool: "a"}, {Names: []string{"B.example"}, Pool: "b"}, {Names: []string{"nowhere.example"}, Pool: "none"},
		}
		fe.Timeouts.Header = headerTimeout
	})
	l.acceptSilentClients()
	must(t, l.SetPools([]lbcore.PoolConfig{l.pool, {Name: "a", Check: l.pool.Check}, {Name: "b", Check: l.pool.Check}}))
	must(t, l.Pool("a").Set(one(server("a.example"))))
	must(t, l.Pool("b").Set(one(server("b.example"))))
	testenv.Until(t, "all are up", func() bool {
		s := l.Snapshot().Pools
		return s[0].Up+s[1].Up+s[2].Up == 3
	})
	// Three clients send no header, and are cut off after the others have talked.
	mute := map[string]*rawConn{}
	for name, send := range map[string]string{"HTTP": get, "half": "\x16\x03\x01\x02\x00\x01\x00", "nothing": ""} {
		mute[name] = l.dial()
		mute[name].send(send)
	}
	for roundTrip, want := range map[string]string{
		"a.example": "a.example", "x.A.example": "a.example", "b.example": "b.example", "x.b.example": "default.example",
		"default.example": "default.example", "": "default.example",
	} {
		c := l.dial()
		got, err := io.ReadAll(tls.Client(c.TCPConn, &tls.Config{InsecureSkipVerify: true, ServerName: roundTrip}))
		if err != nil || string(got) != want {
			t.Errorf("asked for %q: %q, %v; want %q", roundTrip, got, err, want)
		}
	}
	c := l.dial()
	slow := tls.Client(&slowly{c.TCPConn}, trusting(a, "a.example"))
	if got, err := io.ReadAll(slow); err != nil || string(got) != "a.example" {
		t.Errorf("in pieces: %q, %v", got, err)
	}
	l.after(headerTimeout, "they are cut off", func() bool { return l.counters().Errors.HeaderTime > 0 })
	for name, c := range mute {
		if b, err := io.ReadAll(c.r); len(b) > 0 || err != nil && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s: %q, %v", name, b, err)
		}
	}
	if n := l.counters().Errors; n.BadHello != 1 || n.HeaderTime != 2 {
		t.Errorf("counted %+v", n)
	}
	if _, err := io.ReadAll(tls.Client(l.dial().TCPConn, trusting(a, "nowhere.example"))); err == nil {
		t.Error("a route without a pool answers")
	}
}

// slowly writes in small pieces.
type slowly struct{ *net.TCPConn }

func (s *slowly) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		k := min(100, len(p)-n)
		_, err = s.TCPConn.Write(p[n : n+k])
		n += k
		time.Sleep(time.Millisecond)
	}
	return n, err
}

func acceptProxy(_ *lbcore.Config, fe *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
	fe.AcceptProxy = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	fe.Timeouts.Header = headerTimeout
}

func TestAProxyIsBelievedWhoTheClientIs(t *testing.T) {
	t.Parallel()
	echo := httpBackend(t, "s1", forwardedFor)
	l := newTestbed(t, one(echo), acceptProxy)
	v2 := "\r\n\r\n\x00\r\nQUIT\n"
	for name, c := range map[string]struct{ header, want string }{
		"1":           {"PROXY TCP4 192.0.2.1 192.0.2.2 5000 8080\r\n", "192.0.2.1 8080 http"},
		"1, IPv6":     {"PROXY TCP6 2001:db8::1 2001:db8::2 5000 8080\r\n", "2001:db8::1 8080 http"},
		"1, unknown":  {"PROXY UNKNOWN\r\n", "127.0.0.1 " + l.addr[strings.LastIndexByte(l.addr, ':')+1:] + " http"},
		"2":           {v2 + "\x21\x11\x00\x0c\xc0\x00\x02\x01\xc0\x00\x02\x02\x13\x88\x1f\x90", "192.0.2.1 8080 http"},
		"2, over TLS": {v2 + "\x21\x11\x00\x14\xc0\x00\x02\x01\xc0\x00\x02\x02\x13\x88\x1f\x90\x20\x00\x05\x01\x00\x00\x00\x00", "192.0.2.1 8080 https"},
	} {
		for _, whole := range []bool{true, false} {
			conn := l.dial()
			if whole {
				conn.send(c.header + get)
			} else {
				for i := range c.header {
					conn.send(c.header[i : i+1])
				}
				conn.send(get)
			}
			if _, body := conn.response(t, "GET"); body != c.want {
				t.Errorf("%s: %q, want %q", name, body, c.want)
			}
			conn.send(get)
			if _, body := conn.response(t, "GET"); body != c.want {
				t.Errorf("%s: the second request: %q, want %q", name, body, c.want)
			}
		}
	}
	for name, send := range map[string]string{"no header": get, "a bad one": "PROXY TCP4 1.2.3.4\r\n" + get, "half of one": "PROXY TC"} {
		conn := l.dial()
		if conn.send(send); name == "half of one" {
			l.after(headerTimeout, "it is cut off", conn.readable)
		}
		if b, err := io.ReadAll(conn.r); len(b) > 0 || err != nil && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s: %q, %v", name, b, err)
		}
	}
	if n := l.counters().Errors; n.BadProxy != 2 || n.HeaderTime != 1 {
		t.Errorf("counted %+v", n)
	}
	untrusted := newTestbed(t, one(echo), func(_ *lbcore.Config, fe *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		fe.AcceptProxy = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	})
	conn := untrusted.dial()
	conn.send("PROXY TCP4 192.0.2.1 192.0.2.2 5000 8080\r\n" + get)
	if resp, _ := conn.response(t, "GET"); resp.StatusCode != 400 {
		t.Errorf("somebody who is not believed: %s", resp.Status)
	}
}

// A PROXY header also comes before TLS, and before the bytes of a TCP connection. The backend gets a header,
// too.
func TestAProxyHeaderPassesThroughEachKindOfFrontend(t *testing.T) {
	a := newAuthority(t)
	header := "PROXY TCP4 192.0.2.1 192.0.2.2 5000 8080\r\n"
	for version := 1; version <= 2; version++ {
		send := func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.SendProxy = version }
		got := make(chan string, 2)
		backend := tcpBackend(t, "s1", func(c *net.TCPConn) {
			b, err := io.ReadAll(io.LimitReader(c, 28+int64(len(header)-28)*int64(2-version)+int64(len("hello"))))
			if err == nil && strings.HasSuffix(string(b), "hello") { // a check sends only a header
				got <- string(b)
			}
		})
		want := header
		if version == 2 {
			want = "\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c\xc0\x00\x02\x01\xc0\x00\x02\x02\x13\x88\x1f\x90"
		}
		l := newTestbed(t, one(backend), tcpMode, acceptProxy, send, longChecks)
		l.dial().send(header + "hello")
		if b := <-got; b != want+"hello" {
			t.Errorf("version %d: the backend is told %q, want %q", version, b, want)
		}
		echo := tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
		l = newTestbed(t, one(echo), tcpMode, acceptProxy, withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
		c := l.dial()
		c.send(header)
		s := tls.Client(c.TCPConn, trusting(a, "x"))
		_, err := io.WriteString(s, "over TLS")
		must(t, err)
		must(t, s.CloseWrite())
		if b, err := io.ReadAll(s); err != nil || string(b) != "over TLS" {
			t.Errorf("%q, %v", b, err)
		}
	}
	// With HTTP, each request has a connection of its own, with its client's header.
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		line, _ := c.r.ReadString('\n')
		if _, err := c.request(); err == nil {
			c.send(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(line), line))
		}
	})), acceptProxy, longChecks, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.SendProxy = 1 })
	c := l.dial()
	c.send(header + get + get)
	for range 2 {
		if _, body := c.response(t, "GET"); body != header {
			t.Errorf("the backend is told %q", body)
		}
	}
	if n := l.poolState().Backends[0].Counters; n.Connects != 2 || n.Reused != 0 {
		t.Errorf("counted %+v", n)
	}
}

// A WebSocket's bytes pass through TLS on both sides, and it has its own timeout.
func TestATunnelPassesThroughTLSOnBothSides(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	cert := a.sign("app")
	backend := tcpBackend(t, "s1", func(c *net.TCPConn) {
		s := tls.Server(c, &tls.Config{Certificates: []tls.Certificate{cert}})
		var head bytes.Buffer
		for b := make([]byte, 1); !bytes.HasSuffix(head.Bytes(), []byte("\r\n\r\n")); {
			if _, err := s.Read(b); err != nil {
				return
			}
			head.Write(b)
		}
		_, _ = io.WriteString(s, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_, _ = io.Copy(s, s)
		_ = s.CloseWrite()
	})
	l := newTestbed(t, one(backend), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}), backendTLS(&lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app"}),
		longChecks, distinctTimeouts)
	open := func() *rawTLS {
		c := l.mustTLS(trusting(a, "x"))
		c.send("GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		if line, err := c.r.ReadString('\n'); err != nil || !strings.Contains(line, " 101 ") {
			t.Fatalf("%q, %v", line, err)
		}
		for line := ""; line != "\r\n"; {
			var err error
			line, err = c.r.ReadString('\n')
			must(t, err)
		}
		return c
	}
	c := open()
	const size = 3 << 20
	go func() {
		_, _ = io.Copy(c, pattern(size, 1))
		_ = c.CloseWrite()
	}()
	if got := sum(c.r); got != sum(pattern(size, 1)) {
		t.Error("something else came back")
	}
	testenv.Until(t, "the tunnel's end", func() bool { return l.counters().Tunnels == 0 && l.counters().Current == 0 })
	c = open()
	testenv.Until(t, "the tunnel is counted", func() bool { return l.counters().Tunnels == 1 })
	l.after(tunnelTimeout, "an idle tunnel is closed", func() bool { return l.counters().Tunnels == 0 })
	if _, err := io.Copy(io.Discard, c.r); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("an idle tunnel: %v", err)
	}
}

// Many servers close a TLS connection without close_notify.
func TestATLSBackendMayEndATunnelWithoutSayingSo(t *testing.T) {
	want := bytes.Repeat([]byte("0123456789abcdef"), 1<<16) // 1 MiB
	a := newAuthority(t)
	cert := a.sign("app")
	l := newTestbed(t, one(tcpBackend(t, "s1", func(c *net.TCPConn) {
		s := tls.Server(c, &tls.Config{Certificates: []tls.Certificate{cert}})
		if _, err := s.Read(make([]byte, 1)); err == nil {
			_, _ = s.Write(want)
		}
	})), tcpMode, backendTLS(&lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app"}))
	c := l.dial()
	c.send("x")
	got, err := io.ReadAll(c.r)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("the client received %d bytes of %d, or others: %v", len(got), len(want), err)
	}
	if n := l.counters().Errors.Cut; n != 0 {
		t.Errorf("%d connections count as cut", n)
	}
}

// With ModeTCP, a client may speak any protocol over TLS.
func TestATCPFrontendTakesClientsThatOfferTheirOwnProtocol(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })), tcpMode,
		withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
	for _, offers := range [][]string{nil, {"mqtt"}, {"h2"}, {"dot", "http/1.1"}} {
		cfg := trusting(a, "x")
		cfg.NextProtos = offers
		c, err := l.dialTLS(cfg)
		if err != nil {
			t.Errorf("%v: %v", offers, err)
			continue
		}
		if got := c.ConnectionState().NegotiatedProtocol; got != "" {
			t.Errorf("%v: %q was chosen", offers, got)
		}
		c.send("x")
		if b, err := c.r.ReadByte(); b != 'x' || err != nil {
			t.Errorf("%v: %q, %v", offers, b, err)
		}
	}
}

// A connection of ModeTCP without traffic lasts for Timeouts.Tunnel, whatever the other timeouts are.
func TestAnIdleTCPConnectionOutlivesTheOtherTimeouts(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) { _, _ = io.Copy(c, c.r) })), tcpMode, oneLoop, distinctTimeouts)
	c := l.dial()
	for range 3 {
		l.advance(tunnelTimeout / 2) // longer than all the others
		c.send("x")
		if b, err := c.r.ReadByte(); b != 'x' || err != nil {
			t.Fatalf("%q, %v", b, err)
		}
	}
}

// If a backend needs a PROXY header, checks must send one, too.
func TestChecksSendAPROXYHeader(t *testing.T) {
	for version, begins := range map[int]string{1: "PROXY TCP4 127.0.0.1 127.0.0.1 ", 2: "\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00"} {
		b := rawBackend(t, "s1", func(_ int, c *rawConn) {
			begins := begins
			if version == 1 {
				begins += fmt.Sprintf("%d %d\r\n", c.RemoteAddr().(*net.TCPAddr).Port, c.LocalAddr().(*net.TCPAddr).Port)
			}
			head := make([]byte, len(begins))
			if _, err := io.ReadFull(c.r, head); err != nil || string(head) != begins {
				return
			}
			if _, err := c.request(); err == nil {
				c.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			}
		})
		newTestbed(t, one(b), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
			p.SendProxy, p.Check.Question = version, byHTTP
		}) // newTestbed waits until the backend is up
	}
}

// Some servers add framing fields to every response.
func TestA101WithFramingFieldsOpensATunnel(t *testing.T) {
	const upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n"
	for _, field := range []string{"Transfer-Encoding: chunked", "Content-Length: 2"} {
		c := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
			if _, err := c.request(); err == nil {
				c.send("HTTP/1.1 101 Switching Protocols\r\n" + field + "\r\n" + upgrade + "\r\nfirst ")
				_, _ = io.Copy(c, c.r)
			}
		}))).dial()
		c.send("GET / HTTP/1.1\r\nHost: x\r\n" + upgrade + "\r\n")
		if resp, _ := c.response(t, "GET"); resp.StatusCode != 101 {
			t.Fatalf("%s: %s", field, resp.Status)
		}
		c.send("second")
		must(t, c.CloseWrite())
		if got := c.ended(t); got != "first second" {
			t.Errorf("%s: the tunnel has carried %q", field, got)
		}
	}
}

// The proxy learns of the reset from its own write, before it has read the refusal.
func TestARefusalIsPassedOnAlthoughTheClientGoesOnSending(t *testing.T) {
	b, conns := heldBackend(t, "a")
	l := newTestbed(t, one(b), tcpMode, oneLoop)
	c := l.send("/")
	app := <-conns
	release := lbcore.HoldLoops(l.Proxy)
	c.send(strings.Repeat("x", 8<<10)) // too much for a batch, which reports no error
	app.send("no")
	app.reset()
	release()
	if got, err := io.ReadAll(c.r); string(got) != "no" || err == nil {
		t.Errorf("the client gets %q and %v, want the refusal and a reset", got, err)
	}
}
