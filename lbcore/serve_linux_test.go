package lbcore_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

const get = "GET / HTTP/1.1\r\nHost: x\r\n\r\n"

func hello(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		_, _ = io.WriteString(w, name)
	}
}

func one(b lbcore.BackendConfig) []lbcore.BackendConfig { return []lbcore.BackendConfig{b} }

func TestRequestsAreSpreadOverTheBackends(t *testing.T) {
	l := newTestbed(t, []lbcore.BackendConfig{
		httpBackend(t, "s1", hello("s1")), httpBackend(t, "s2", hello("s2")), httpBackend(t, "s3", hello("s3")),
	})
	got := map[string]int{}
	c := l.dial()
	for range 30 {
		c.send(get)
		resp, body := c.response(t, "GET")
		if resp.StatusCode != 200 {
			t.Fatalf("status %d", resp.StatusCode)
		}
		got[body]++
	}
	if got["s1"] != 10 || got["s2"] != 10 || got["s3"] != 10 {
		t.Fatalf("got %v, want 10 each", got)
	}
}

func TestBothSidesKeepTheirConnections(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
	c := l.dial()
	for range 20 {
		c.send(get)
		c.response(t, "GET")
	}
	testenv.Until(t, "the last is done", func() bool { return l.poolState().Backends[0].Counters.Current == 0 })
	n := l.poolState().Backends[0].Counters
	if n.Requests != 20 || n.Connects != 1 || n.Reused != 19 || n.Conns != 1 {
		t.Fatalf("backend counters %+v: want 20 requests over 1 connection", n)
	}
	f := l.counters()
	if f.Accepted != 1 || f.Current != 1 || f.Requests != 20 || f.Responses[2] != 20 {
		t.Fatalf("frontend counters %+v: want 20 requests over 1 connection", f)
	}
}

func TestClientsWishToCloseIsHonoured(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
	for _, req := range []string{
		"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
		"GET / HTTP/1.0\r\n\r\n",
	} {
		c := l.dial()
		c.send(req)
		resp, body := c.response(t, "GET")
		if !resp.Close || body != "s1" {
			t.Fatalf("close %v, body %q", resp.Close, body)
		}
		c.ended(t)
	}
}

// Responses of our own do not say "Connection: keep-alive", so an HTTP/1.0 client waits for the end of the connection.
func TestAnOwnAnswerEndsTheConnectionOfAnHTTP10Client(t *testing.T) {
	l := newTestbed(t, nil)
	c := l.dial()
	c.send("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 || !resp.Close {
		t.Fatalf("status %d, close %v", resp.StatusCode, resp.Close)
	}
	c.ended(t)
}

func TestPipelinedRequestsAreAnsweredInOrder(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s %s", r.Method, r.URL, b)
	})))
	c := l.dial()
	var all strings.Builder
	for i := range 200 {
		fmt.Fprintf(&all, "GET /%d HTTP/1.1\r\nHost: x\r\n\r\n", i)
		fmt.Fprintf(&all, "POST /%d HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc", i)
		fmt.Fprintf(&all, "PUT /%d HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nde\r\n1\r\nf\r\n0\r\n\r\n", i)
	}
	go c.send(all.String())
	for i := range 200 {
		for _, want := range []string{"GET /%d ", "POST /%d abc", "PUT /%d def"} {
			if _, body := c.response(t, "GET"); body != fmt.Sprintf(want, i) {
				t.Fatalf("answer %q, want %q", body, fmt.Sprintf(want, i))
			}
		}
	}
}

func TestOneByteAtATimeIsServed(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for {
			r, err := c.request()
			if err != nil {
				return
			}
			b, _ := io.ReadAll(r.Body)
			answer := fmt.Sprintf("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(b), b)
			for i := range len(answer) {
				c.send(answer[i : i+1])
			}
		}
	})))
	c := l.dial()
	for range 3 {
		for _, s := range "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n" {
			c.send(string(s))
		}
		if _, body := c.response(t, "POST"); body != "hello world" {
			t.Fatalf("body %q", body)
		}
	}
}

func TestAnswersWithoutBodyKeepTheConnection(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for {
			r, err := c.request()
			if err != nil {
				return
			}
			switch r.URL.Path {
			case "/204":
				c.send("HTTP/1.1 204 No Content\r\n\r\n")
			case "/304":
				c.send("HTTP/1.1 304 Not Modified\r\nContent-Length: 1000\r\n\r\n")
			case "/head":
				c.send("HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n")
			case "/headchunked":
				c.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
			default:
				c.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			}
		}
	})))
	c := l.dial()
	for range 3 {
		for _, r := range []struct {
			method, path string
			status       int
			length       string
		}{{"GET", "/204", 204, ""}, {"GET", "/304", 304, "1000"}, {"HEAD", "/head", 200, "1000"}, {"HEAD", "/headchunked", 200, ""}, {"GET", "/", 200, "0"}} {
			c.send(r.method + " " + r.path + " HTTP/1.1\r\nHost: x\r\n\r\n")
			resp, body := c.response(t, r.method)
			if length := resp.Header.Get("Content-Length"); resp.StatusCode != r.status || body != "" || length != r.length {
				t.Fatalf("%s %s: status %d, length %q, body %q", r.method, r.path, resp.StatusCode, length, body)
			}
		}
	}
	if n := l.poolState().Backends[0].Counters; n.Connects != 7 {
		t.Fatalf("%d connections to the backend, want the first one, and one after each HEAD", n.Connects)
	}
}

func TestInterimAnswersArePassedOn(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for {
			if _, err := c.request(); err != nil {
				return
			}
			c.send("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
		}
	})))
	c := l.dial()
	for range 2 {
		c.send(get)
		for _, want := range []int{103, 102, 200} {
			if resp, _ := c.response(t, "GET"); resp.StatusCode != want {
				t.Fatalf("status %d, want %d", resp.StatusCode, want)
			}
		}
	}
	c.send("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
	if resp, body := c.response(t, "GET"); resp.StatusCode != 200 || body != "ok" {
		t.Fatalf("HTTP/1.0: status %d, body %q: want the final answer alone", resp.StatusCode, body)
	}
}

// The heads of a response may be cut anywhere. Each piece is sent when the proxy has read the one before it.
func TestHeadsOfAnAnswerComeInAnyPieces(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	asked := make(chan *rawConn)
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for {
			if _, err := c.request(); err != nil {
				return
			}
			asked <- c
		}
	})), longChecks, oneLoop)
	const hint = "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"
	long := strings.Repeat("x", 8000)
	c, sent := l.dial(), uint64(0)
	for range 100 {
		answer, cuts := "", []int(nil)
		for _, head := range []string{hint, hint, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nA: " + long + "\r\n\r\n"} {
			cuts = append(cuts, len(answer)+rng.IntN(len(head)), len(answer)+len(head))
			answer += head
		}
		c.send(get)
		backend, from := <-asked, 0
		for _, to := range cuts {
			if to == from || to < len(answer) && rng.IntN(2) == 0 {
				continue
			}
			backend.send(answer[from:to])
			sent += uint64(to - from)
			from = to
			testenv.Until(t, "a piece is read", func() bool { return l.poolState().Backends[0].Counters.BytesIn == sent })
		}
		for _, want := range []int{103, 103, 200} {
			if resp, _ := c.response(t, "GET"); resp.StatusCode != want || want == 200 && resp.Header.Get("A") != long {
				t.Fatalf("status %d, want %d, or another field", resp.StatusCode, want)
			}
		}
	}
}

func TestExpectIsTheBackendsToAnswer(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/no" {
			w.WriteHeader(417)
			return
		}
		b, _ := io.ReadAll(r.Body) // sends 100
		_, _ = w.Write(b)
	})))
	c := l.dial()
	c.send("POST /yes HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n")
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 100 {
		t.Fatalf("status %d, want 100", resp.StatusCode)
	}
	c.send("hello")
	if _, body := c.response(t, "POST"); body != "hello" {
		t.Fatalf("body %q", body)
	}
	c.send("POST /no HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n")
	resp, _ := c.response(t, "POST")
	if resp.StatusCode != 417 || !resp.Close {
		t.Fatalf("status %d, close %v: want a final 417 that closes", resp.StatusCode, resp.Close)
	}
	c.send("hello") // too late, but no reset may destroy the response
	c.ended(t)
}

func TestForwardedFieldsTellTheBackendWhoAsks(t *testing.T) {
	var seen http.Header
	var host string
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) { seen, host = r.Header.Clone(), r.Host })))
	c := l.dial()
	c.send("GET / HTTP/1.1\r\nHost: example.org\r\nX-Forwarded-For: 6.6.6.6\r\nX-Secret: 1\r\nConnection: X-Secret\r\nTE: x\r\n\r\n")
	resp, _ := c.response(t, "GET")
	port := fmt.Sprint(netip.MustParseAddrPort(l.addr).Port())
	for name, want := range map[string]string{
		"X-Forwarded-For": "127.0.0.1", "X-Forwarded-Port": port, "X-Forwarded-Proto": "http", "X-Secret": "", "Te": "",
	} {
		if got := strings.Join(seen[name], "|"); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
	if host != "example.org" || resp.Header.Get("Date") == "" {
		t.Errorf("host %q, date %q", host, resp.Header.Get("Date"))
	}
	c.send("GET / HTTP/1.0\r\n\r\n")
	c.response(t, "GET")
	if host != l.addr {
		t.Errorf("host for HTTP/1.0 %q, want %q", host, l.addr)
	}
}

func TestAnswerIsGivenToAClientThatClosedItsSendingSide(t *testing.T) {
	release := make(chan bool)
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		<-release
		_, _ = io.WriteString(w, r.URL.Path)
	})))
	c := l.dial()
	c.send("GET /a HTTP/1.1\r\nHost: x\r\n\r\nGET /b HTTP/1.1\r\nHost: x\r\n\r\n")
	must(t, c.CloseWrite())
	testenv.Until(t, "request at the backend", func() bool { return l.poolState().Backends[0].Counters.Current == 1 })
	close(release)
	for _, want := range []string{"/a", "/b"} {
		if _, body := c.response(t, "GET"); body != want {
			t.Fatalf("body %q, want %q", body, want)
		}
	}
	c.ended(t)
}

func TestEarlyAnswerIsPassedOnWhileTheBodyIsStillComing(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		if _, err := c.request(); err != nil {
			return
		}
		c.send("HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno")
		_, _ = io.Copy(io.Discard, c.r)
	})))
	c := l.dial()
	c.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\nbeginning")
	resp, body := c.response(t, "POST")
	if resp.StatusCode != 403 || body != "no" || !resp.Close {
		t.Fatalf("status %d, body %q, close %v", resp.StatusCode, body, resp.Close)
	}
	c.send(strings.Repeat("x", 100_000))
	c.ended(t)
	testenv.Until(t, "backend connection closed", func() bool { return l.poolState().Backends[0].Counters.Conns == 0 })
}

func TestEarlyAnswerOfABackendThatClosesReachesTheClient(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		if _, err := c.request(); err != nil {
			return
		}
		c.send("HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno")
	}))) // closes with bytes unread: the proxy's sending fails with a reset
	for range 20 {
		c := l.dial()
		go c.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3000000\r\n\r\n" + strings.Repeat("x", 3_000_000))
		resp, err := http.ReadResponse(c.r, nil)
		must(t, err)
		// The kernel may drop the response if the reset overtakes it. The request may have been received, so it
		// is not sent again: 502.
		if resp.StatusCode != 413 && resp.StatusCode != 502 {
			t.Fatalf("status %d, want 413 or 502", resp.StatusCode)
		}
	}
}

// Many clients look at the response only when they have sent everything.
func TestAClientMaySendItsWholeBodyAfterAnEarlyAnswer(t *testing.T) {
	t.Parallel()
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(403)
	})))
	c := l.dial()
	const size = 40 << 20
	c.send(fmt.Sprintf("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", size))
	piece := make([]byte, 1<<20)
	for range size / len(piece) {
		if _, err := c.Write(piece); err != nil {
			t.Fatalf("the body is cut: %v", err)
		}
	}
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 403 {
		t.Fatalf("status %d, want 403", resp.StatusCode)
	}
}

// Small apps and scripts answer like this, and other proxies pass it on.
func TestCarelesslyWrittenAnswersReachTheClient(t *testing.T) {
	answers := []string{
		"HTTP/1.1 200 OK\nContent-Length: 5\nA: b\n\nhello",
		"HTTP/1.0 200 OK\n\nhello",
		"HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Length: 5\r\n\r\nhello",
		"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
		"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
		"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5   \r\nhello\r\n0   \r\n\r\n",
		"HTTP/1.1 200 OK\r\nConnection: Keep-Alive; timeout=5\r\nContent-Length: 5\r\n\r\nhello",
	}
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		if r, err := c.request(); err == nil {
			i, _ := strconv.Atoi(r.URL.Path[1:])
			c.send(answers[i])
		}
	})))
	for i, a := range answers {
		c := l.dial()
		c.send(fmt.Sprintf("GET /%d HTTP/1.1\r\nHost: x\r\n\r\n", i))
		if resp, body := c.response(t, "GET"); resp.StatusCode != 200 || body != "hello" {
			t.Errorf("%q becomes %s with %q", a, resp.Status, body)
		}
	}
}

// RFC 9110, 10.1.1: a client need not wait for ever, and a backend need not answer 100 at all.
func TestABodyThatDoesNotWaitFor100IsForwarded(t *testing.T) {
	expects := make(chan string, 3)
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for {
			r, err := c.request()
			if err != nil {
				return
			}
			expects <- r.Header.Get("Expect")
			b, _ := io.ReadAll(r.Body)
			c.send(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(b), b))
		}
	})), longChecks)
	c := l.dial()
	for _, tc := range []struct{ head, body, expect string }{
		{"Content-Length: 5\r\nExpect: 100-continue\r\n", "hello", "100-continue"},
		{"Transfer-Encoding: chunked\r\nExpect: 100-Continue\r\n", "5\r\nhello\r\n0\r\n\r\n", "100-continue"},
		{"Content-Length: 0\r\nExpect: 100-continue\r\n", "", ""}, // nothing to wait for
	} {
		c.send("POST / HTTP/1.1\r\nHost: x\r\n" + tc.head + "\r\n" + tc.body)
		if resp, body := c.response(t, "POST"); resp.StatusCode != 200 || body != strings.Trim(tc.body, "0123456789\r\n") {
			t.Errorf("status %d, body %q", resp.StatusCode, body)
		}
		if got := <-expects; got != tc.expect {
			t.Errorf("Expect %q, want %q", got, tc.expect)
		}
	}
	c.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: something\r\n\r\nhello")
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 417 || !resp.Close {
		t.Errorf("status %d, close %v", resp.StatusCode, resp.Close)
	}
}

// A client has only one request at a time at a backend, so the responses come in order.
func TestTheNextPipelinedRequestWaitsForTheAnswer(t *testing.T) {
	came, release := make(chan string, 2), make(chan bool)
	slow := func(w http.ResponseWriter, r *http.Request) {
		came <- r.URL.Path
		<-release
	}
	l := newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "s1", slow), httpBackend(t, "s2", slow)}, longChecks)
	c := l.dial()
	c.send("GET /1 HTTP/1.1\r\nHost: x\r\n\r\nGET /2 HTTP/1.1\r\nHost: x\r\n\r\n")
	if got := <-came; got != "/1" {
		t.Errorf("%s came first", got)
	}
	lbcore.Settle(l.Proxy)
	select {
	case got := <-came:
		t.Errorf("%s came before the answer", got)
	default:
	}
	release <- true
	c.response(t, "GET")
	if got := <-came; got != "/2" {
		t.Errorf("%s came second", got)
	}
	release <- true
	c.response(t, "GET")
}

// RFC 9112, 7.1: extensions and trailers are not passed on, and the next request after them is found.
func TestExtensionsAndTrailersStayBehind(t *testing.T) {
	r := newRecorder(t)
	l := newTestbed(t, one(r.BackendConfig), longChecks, oneLoop)
	c := l.dial()
	c.send("POST /1 HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nTrailer: A\r\n\r\n5;x=y\r\nhello\r\n0;z\r\nA: secret\r\n\r\nGET /2 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	for range 2 {
		if resp, _ := c.response(t, "GET"); resp.StatusCode != 200 {
			t.Errorf("status %d", resp.StatusCode)
		}
	}
	c.Close()
	raw := string(bytes.Join(r.take(l), nil))
	if strings.Contains(raw, "secret") || strings.Contains(raw, "x=y") || !strings.Contains(raw, "\r\n\r\n5\r\nhello\r\n0\r\n\r\nGET /2 ") {
		t.Errorf("the backend received %q", raw)
	}
}

// pattern returns a stream of n bytes that depends on seed.
func pattern(n int, seed uint64) io.Reader {
	return io.LimitReader(&noise{at: int(seed % 256 * 4001)}, int64(n))
}

// noise repeats random bytes, which is cheaper than making new ones. Their number is a prime, so that no buffer's size
// is a multiple of it.
type noise struct{ at int }

var randomBytes = sync.OnceValue(func() []byte {
	b := make([]byte, 1_048_573)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
})

func (r *noise) Read(p []byte) (int, error) {
	b := randomBytes()
	n := copy(p, b[r.at:])
	r.at = (r.at + n) % len(b)
	return n, nil
}

func sum(r io.Reader) string {
	s, _ := hashOf(r) // a stream that fails has another length
	return s
}

// mirror reads the request's body, and answers with its hash and a pattern. The request says in which size and
// framing.
func mirror(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	size, _ := strconv.Atoi(q.Get("size"))
	w.Header().Set("X-Received", sum(r.Body))
	body := pattern(size, 2)
	switch q.Get("framing") {
	case "length":
		w.Header().Set("Content-Length", strconv.Itoa(size))
		_, _ = io.Copy(w, body)
	case "chunked":
		w.(http.Flusher).Flush()
		_, _ = io.CopyBuffer(struct{ io.Writer }{w}, body, make([]byte, 1+rand.IntN(40_000)))
	case "close":
		c, bw, _ := w.(http.Hijacker).Hijack()
		defer c.Close()
		fmt.Fprintf(bw, "HTTP/1.1 200 OK\r\nX-Received: %s\r\n\r\n", w.Header().Get("X-Received"))
		_, _ = io.Copy(bw, body)
		_ = bw.Flush()
	}
}

func TestBodiesArriveWholeInBothDirections(t *testing.T) {
	t.Parallel()
	l := newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "s1", mirror), httpBackend(t, "s2", mirror)})
	for name, client := range map[string]*http.Client{
		"default buffers": {Transport: &http.Transport{}},
		"small buffers":   {Transport: &http.Transport{DialContext: smallBuffers}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Cleanup(client.CloseIdleConnections)
			sizes := []int{0, 1, 100, 4096, 65535, 65536, 65537, 200_000, 1 << 20}
			for _, size := range sizes {
				for _, to := range []string{"length", "chunked"} {
					for _, from := range []string{"length", "chunked", "close"} {
						exchange(t, client, l.url(fmt.Sprintf("/?size=%d&framing=%s", size, from)), size, to)
					}
				}
			}
			if !strings.HasPrefix(name, "small") {
				exchange(t, client, l.url(fmt.Sprintf("/?size=%d&framing=length", 16<<20)), 16<<20, "chunked")
				exchange(t, client, l.url(fmt.Sprintf("/?size=%d&framing=chunked", 16<<20)), 16<<20, "length")
			}
		})
	}
	if f := l.counters(); f.Errors != (lbcore.FrontendErrors{}) {
		t.Errorf("errors %+v", f.Errors)
	}
}

// smallBuffers dials with socket buffers of a few kilobytes.
func smallBuffers(ctx context.Context, network, addr string) (net.Conn, error) {
	d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4096)
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_SNDBUF, 4096)
		})
	}}
	return d.DialContext(ctx, network, addr)
}

// exchange posts a pattern and checks both hashes.
func exchange(t *testing.T, client *http.Client, url string, size int, framing string) {
	t.Helper()
	req, err := http.NewRequest("POST", url, pattern(size, 1))
	must(t, err)
	if framing == "length" {
		req.ContentLength = int64(size)
		if size == 0 {
			req.Body = http.NoBody
		}
	}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatalf("%s of %d: %v", framing, size, err)
	}
	defer resp.Body.Close()
	got, err := hashOf(resp.Body)
	if err != nil {
		t.Fatalf("%s: body: %v after %s", url, err, got)
	}
	if up := resp.Header.Get("X-Received"); up != sum(pattern(size, 1)) {
		t.Fatalf("%s (%s): the backend received something else", url, framing)
	}
	if got != sum(pattern(size, 2)) {
		t.Fatalf("%s (%s): the client received something else (%s)", url, framing, got)
	}
}

func TestChunksOfAllSizesAreReframed(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)))
	c := l.dial()
	content, _ := io.ReadAll(pattern(100_000, 1))
	for round := range 5 {
		rng := rand.New(rand.NewPCG(1, uint64(round)))
		var wire bytes.Buffer
		fmt.Fprintf(&wire, "POST /?size=10&framing=length HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n")
		for rest := content; len(rest) > 0; {
			n := min(1+rng.IntN(1<<rng.IntN(16)), len(rest))
			fmt.Fprintf(&wire, "%X;ext=\"1\"\r\n%s\r\n", n, rest[:n])
			rest = rest[n:]
		}
		wire.WriteString("0\r\nTrailer: dropped\r\n\r\n")
		go func(b []byte) { _, _ = c.Write(b) }(wire.Bytes())
		resp, _ := c.response(t, "POST")
		if resp.Header.Get("X-Received") != sum(bytes.NewReader(content)) {
			t.Fatalf("round %d: the backend received something else", round)
		}
	}
}

func TestChunkedAndEndlessBodiesReachOldClients(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)))
	for _, framing := range []string{"length", "chunked", "close"} {
		c := l.dial()
		c.send("GET /?size=300000&framing=" + framing + " HTTP/1.0\r\n\r\n")
		resp, body := c.response(t, "GET")
		if resp.TransferEncoding != nil || sum(strings.NewReader(body)) != sum(pattern(300_000, 2)) {
			t.Errorf("%s: encoding %v, %d bytes", framing, resp.TransferEncoding, len(body))
		}
	}
}

func TestSlowReaderStopsTheBackend(t *testing.T) {
	t.Parallel()
	const size = 64 << 20
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)))
	c := l.dial()
	c.send(fmt.Sprintf("GET /?size=%d&framing=length HTTP/1.1\r\nHost: x\r\n\r\n", size))
	l.waitStalled()
	if last := l.poolState().Backends[0].Counters.BytesIn; last > size/2 {
		t.Errorf("%d bytes were taken from the backend for a client that reads none", last)
	}
	resp, err := http.ReadResponse(c.r, nil)
	if must(t, err); sum(resp.Body) != sum(pattern(size, 2)) {
		t.Errorf("the client received something else")
	}
}

func TestSlowBackendStopsTheUploader(t *testing.T) {
	t.Parallel()
	const size = 64 << 20
	release := make(chan bool)
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		<-release
		mirror(w, r)
	})))
	c := l.dial()
	go func() {
		c.send(fmt.Sprintf("POST /?size=1&framing=length HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", size))
		_, _ = io.Copy(struct{ io.Writer }{c}, pattern(size, 1))
	}()
	l.waitStalled()
	if last := l.counters().BytesIn; last > size/2 {
		t.Errorf("%d bytes were taken from the client for a backend that reads none", last)
	}
	close(release)
	if resp, _ := c.response(t, "POST"); resp.Header.Get("X-Received") != sum(pattern(size, 1)) {
		t.Errorf("the backend received something else")
	}
}

// h11 is a third parser, from other authors and in another language: python3-h11. One process of it reads
// everything for this process. It ends with its input, that is with this process.
var h11 struct {
	sync.Mutex // protects what follows
	in         io.Writer
	out        *bufio.Reader
}

// debianPython is the Python that has Debian's packages, whatever else is installed.
const debianPython = "/usr/bin/python3"

func needH11(t testing.TB) {
	t.Helper()
	h11.Lock()
	defer h11.Unlock()
	if h11.in != nil {
		return
	}
	if err := exec.Command(debianPython, "-c", "import h11").Run(); err != nil {
		testenv.Missing(t, "python3-h11 (%v): apt-get install python3-h11", err)
	}
	cmd := exec.Command(debianPython, "testdata/h11_reader.py")
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	h11.in, h11.out = in, bufio.NewReader(out)
}

// readByH11 is readByOurs with h11. rest is "cut" if bytes are missing.
func readByH11(t testing.TB, raw []byte) (list []message, rest string) {
	t.Helper()
	needH11(t)
	h11.Lock()
	defer h11.Unlock()
	_, err := h11.in.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(raw))), raw...))
	must(t, err)
	line, err := h11.out.ReadBytes('\n')
	must(t, err)
	var read struct {
		Requests []message
		Rest     string
	}
	must(t, json.Unmarshal(line, &read))
	return read.Requests, read.Rest
}

// latin1 is how the Python side writes bytes.
func latin1(list []message) []message {
	out := make([]message, len(list))
	for i, m := range list {
		out[i] = message{asLatin1(m.Method), asLatin1(m.Target), asLatin1(m.Host), asLatin1(m.Body), asLatin1(m.From)}
	}
	return out
}

func asLatin1(s string) string {
	r := make([]rune, len(s))
	for i := range len(s) {
		r[i] = rune(s[i])
	}
	return string(r)
}

// The comparison can fail: h11 does not read everything as the others do.
func TestTheThirdParserReads(t *testing.T) {
	list, rest := readByH11(t, []byte(get+"POST /a HTTP/1.1\r\nHost: \xe9\r\nTransfer-Encoding: chunked\r\n\r\n3\r\na\xffc\r\n0\r\n\r\n"+get[:9]))
	if len(list) != 2 || list[1] != (message{"POST", "/a", "é", "aÿc", ""}) || rest != "cut" {
		t.Errorf("%+v, %q", list, rest)
	}
	if _, rest := readByH11(t, []byte("GET / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab")); rest == "" || rest == "cut" {
		t.Errorf("two lengths: %q", rest)
	}
}

// RFC 9112, 9.3 and 6.3: how answers of an HTTP/1.0 backend are read, and what happens to its connection.
func TestBackendsThatSpeakHTTP10(t *testing.T) {
	for _, tc := range []struct {
		name, answer string
		status       int
		reused       bool
	}{
		{"until the end", "HTTP/1.0 200 OK\r\n\r\nhello", 200, false},
		{"with a length", "HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\nhello", 200, false},
		{"with a length, kept", "HTTP/1.0 200 OK\r\nConnection: keep-alive\r\nContent-Length: 5\r\n\r\nhello", 200, true},
		{"kept without a length", "HTTP/1.0 200 OK\r\nConnection: keep-alive\r\n\r\nhello", 200, false},
		{"kept without a body", "HTTP/1.0 204 No\r\nConnection: keep-alive\r\n\r\n", 204, true},
		{"chunked, which only HTTP/1.1 knows", "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n", 200, false},
		{"with an upgrade, which it cannot mean", "HTTP/1.0 101 No\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n", 502, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
				for {
					if r, err := c.request(); err != nil || r.ProtoMinor != 1 {
						return
					}
					c.send(tc.answer)
					if !tc.reused {
						return // and end the connection
					}
				}
			})), longChecks, oneLoop)
			c := l.dial()
			for range 2 {
				c.send(get)
				resp, body := c.response(t, "GET")
				if resp.StatusCode != tc.status || resp.Proto != "HTTP/1.1" || tc.status == 200 && body != "hello" {
					t.Fatalf("%s %s, body %q", resp.Proto, resp.Status, body)
				}
				if resp.Close {
					c = l.dial()
				}
			}
			if n := l.poolState().Backends[0].Counters; n.Reused > 0 != tc.reused {
				t.Errorf("%d requests on a kept connection, want any: %v", n.Reused, tc.reused)
			}
		})
	}
}

// RFC 9112, 9.3 and 9110, 15.2: an HTTP/1.0 client's connection ends with its
// answer unless it asks for more, and it never sees an interim response.
func TestClientsThatSpeakHTTP10(t *testing.T) {
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for {
			r, err := c.request()
			if err != nil {
				return
			}
			c.send("HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\n")
			if r.ProtoMinor == 1 && r.Header.Get("Connection") == "" {
				c.send(okResponse)
			}
		}
	})), longChecks, oneLoop)
	c := l.dial()
	for range 2 {
		c.send("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
		resp, body := c.response(t, "GET")
		if resp.StatusCode != 200 || !strings.EqualFold(resp.Header.Get("Connection"), "keep-alive") || body != "ok" {
			t.Fatalf("%s, %v, body %q", resp.Status, resp.Header, body)
		}
	}
	c.send("GET / HTTP/1.0\r\n\r\n")
	if got := c.ended(t); !strings.HasPrefix(got, "HTTP/1.1 200 ") || !strings.Contains(got, "Connection: close") {
		t.Errorf("got %q", got)
	}
	if n := l.counters(); n.Requests != 3 || n.Responses[1] != 3 || n.Errors != (lbcore.FrontendErrors{}) {
		t.Errorf("%+v", n)
	}
}

// What a client says about itself reaches a backend only if the client is a trusted proxy. Our own entry comes
// after it.
func TestWhoIsBelievedAndWhatIsTold(t *testing.T) {
	const present = "X-Forwarded-For: 6.6.6.6\r\nForwarded: for=6.6.6.6;proto=https\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: evil\r\nVia: 1.0 cdn\r\n"
	loopback, other := netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("10.0.0.0/8")
	for _, tc := range []struct {
		name string
		set  func(*lbcore.FrontendConfig)
		want map[string]string
	}{
		{"nobody is, by default", func(*lbcore.FrontendConfig) {}, map[string]string{
			"X-Forwarded-For": "127.0.0.1", "X-Forwarded-Proto": "http", "Via": "1.0 cdn",
		}},
		{"another network is", func(f *lbcore.FrontendConfig) { f.Trusted = []netip.Prefix{other} }, map[string]string{
			"X-Forwarded-For": "127.0.0.1", "X-Forwarded-Proto": "http", "Via": "1.0 cdn",
		}},
		{"its network is", func(f *lbcore.FrontendConfig) { f.Trusted = []netip.Prefix{other, loopback} }, map[string]string{
			"X-Forwarded-For": "6.6.6.6, 127.0.0.1", "X-Forwarded-Proto": "https", "X-Forwarded-Host": "evil",
			"Forwarded": "for=6.6.6.6;proto=https", "Via": "1.0 cdn",
		}},
		{"in the standard's field", func(f *lbcore.FrontendConfig) { f.Forwarded = "forwarded" }, map[string]string{
			"Forwarded": "for=127.0.0.1;proto=http", "Via": "1.0 cdn",
		}},
		{"in both, trusted, with a name", func(f *lbcore.FrontendConfig) {
			f.Forwarded, f.Trusted, f.Via = "both", []netip.Prefix{loopback}, "tandem"
		}, map[string]string{
			"X-Forwarded-For": "6.6.6.6, 127.0.0.1", "X-Forwarded-Proto": "https", "X-Forwarded-Host": "evil",
			"Forwarded": "for=6.6.6.6;proto=https, for=127.0.0.1;proto=https", "Via": "1.0 cdn|1.1 tandem",
		}},
		{"nothing is told", func(f *lbcore.FrontendConfig) { f.Forwarded = "none" }, map[string]string{"Via": "1.0 cdn"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var seen http.Header
			l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) { seen = r.Header.Clone() })),
				func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { tc.set(f) })
			c := l.dial()
			c.send("GET / HTTP/1.1\r\nHost: x\r\n" + present + "\r\n")
			c.response(t, "GET")
			seen.Del("X-Forwarded-Port")
			for name := range seen {
				if got := strings.Join(seen[name], "|"); got != tc.want[name] {
					t.Errorf("%s: %q, want %q", name, got, tc.want[name])
				}
			}
			if len(seen) != len(tc.want) {
				t.Errorf("%v, want %v", seen, tc.want)
			}
		})
	}
}

// Two times are counted apart: how long the backend took for its header, and how long the client waited for
// everything.
func TestLatenciesAreCountedWhereTheyArise(t *testing.T) {
	const wait = 30 * time.Millisecond
	dead, stop := stoppable(t, "dead")
	came, goOn := make(chan bool), make(chan bool)
	slow := httpBackend(t, "slow", func(w http.ResponseWriter, _ *http.Request) {
		came <- true
		<-goOn
		w.(http.Flusher).Flush()
		<-goOn
	})
	l := newTestbed(t, []lbcore.BackendConfig{slow, dead}, longChecks)
	stop()
	for range 4 { // every second one tries the dead backend first
		c := l.dial()
		c.send(get)
		<-came
		l.advance(wait)
		goOn <- true
		_, err := c.r.Peek(1)
		must(t, err)
		l.advance(wait)
		goOn <- true
		c.response(t, "GET")
		c.send("nonsense\r\n\r\n") // this is no request
		c.response(t, "GET")
	}
	var frontend lbcore.Histogram
	testenv.Until(t, "all is counted", func() bool { frontend = l.counters().Latency; return frontend.Count() == 4 })
	pool, backends := l.poolState().Counters, l.poolState().Backends
	for what, h := range map[string]lbcore.Histogram{"backend": backends[0].Counters.Latency, "pool": pool.Latency} {
		if h.Count() != 4 || h.Sum != 4*wait || frontend.Sum != 8*wait {
			t.Errorf("%s: %d in %v; the clients waited %v", what, h.Count(), h.Sum, frontend.Sum)
		}
	}
	if half := frontend.Quantile(0.5); half < wait*2*3/4 {
		t.Errorf("half of the clients waited %v, want more than %v", half, 2*wait)
	}
	if pool.Requests != 4 || pool.Responses[2] != 4 || pool.Retries == 0 || pool.NoBackend != 0 {
		t.Errorf("pool: %+v", pool)
	}
	if n := backends[1].Counters.Latency.Count(); n != 0 {
		t.Errorf("the dead one has answered %d times", n)
	}
}

func TestAPoolGoesOnCountingWhenItsBackendsLeave(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
	c := l.dial()
	c.send(get)
	c.response(t, "GET")
	must(t, l.Pool("web").Set(nil))
	c.send(get)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 {
		t.Fatal(resp.Status)
	}
	testenv.Until(t, "both are counted", func() bool { n := l.counters(); return n.Latency.Count() == 2 })
	n := l.poolState().Counters
	if n.Requests != 2 || n.NoBackend != 1 || n.Latency.Count() != 1 {
		t.Errorf("%+v", n)
	}
}

// ntlmBackend asks each connection to sign in. After that, it takes everything that comes on the connection for
// that user's, as RFC 4559, 6 warns.
func ntlmBackend(t *testing.T, id string) lbcore.BackendConfig {
	return rawBackend(t, id, func(_ int, c *rawConn) {
		user := ""
		for {
			r, err := c.request()
			if err != nil {
				return
			}
			if who, ok := strings.CutPrefix(r.Header.Get("Authorization"), "NTLM "); ok {
				user = who
			}
			switch {
			case r.URL.Path == "/open":
				c.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			case user == "":
				c.send("HTTP/1.1 401 Who\r\nWWW-Authenticate: NTLM\r\nContent-Length: 0\r\n\r\n")
			default:
				c.send(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(user), user))
			}
		}
	})
}

// If a user has signed in on a connection to a backend, only that user's requests go there.
func TestAConnectionThatWasSignedInServesItsClientOnly(t *testing.T) {
	for name, client := range map[string]func() *http.Client{
		"HTTP/1.1": func() *http.Client {
			tr := &http.Transport{MaxConnsPerHost: 1}
			t.Cleanup(tr.CloseIdleConnections)
			return &http.Client{Transport: tr}
		},
		"HTTP/2": func() *http.Client { return h2Client(t) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestbed(t, []lbcore.BackendConfig{ntlmBackend(t, "a"), ntlmBackend(t, "b")}, withHTTP2, oneLoop)
			roundTrip := func(c *http.Client, path, user string) string {
				t.Helper()
				req, err := http.NewRequestWithContext(t.Context(), "GET", l.url(path), nil)
				must(t, err)
				if user != "" {
					req.Header.Set("Authorization", "NTLM "+user)
				}
				resp, err := c.Do(req)
				must(t, err)
				defer resp.Body.Close()
				b, err := io.ReadAll(resp.Body)
				must(t, err)
				return fmt.Sprint(resp.StatusCode, " ", string(b))
			}
			alice := client()
			roundTrip(alice, "/open", "") // leaves a connection that any client may use
			if got := roundTrip(alice, "/", ""); got != "401 " {
				t.Fatalf("without a name: %s", got)
			}
			if got := roundTrip(alice, "/", "alice"); got != "200 alice" {
				t.Fatalf("signed in: %s", got)
			}
			for range 6 {
				if got := roundTrip(alice, "/", ""); got != "200 alice" {
					t.Errorf("who has signed in is taken for %s", got)
				}
				untrusted := client()
				if got := roundTrip(untrusted, "/", ""); got != "401 " {
					t.Errorf("a stranger is taken for %s", got)
				}
				untrusted.CloseIdleConnections()
			}
			alice.CloseIdleConnections()
			testenv.Until(t, "the connection ends with its client", func() bool {
				n := int64(0)
				for _, b := range l.poolState().Backends {
					n += b.Counters.Conns
				}
				return n <= 1 // the one from /open
			})
		})
	}
}

// RFC 9110, 7.6.2: the last recipient that a request may reach answers it.
func TestMaxForwardsEndsHere(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))))
	for in, want := range map[string]int{"OPTIONS 0": 200, "TRACE 0": 501, "OPTIONS 1": 200, "GET 0": 200} {
		method, n, _ := strings.Cut(in, " ")
		c := l.dial()
		c.send(method + " / HTTP/1.1\r\nHost: a\r\nMax-Forwards: " + n + "\r\n\r\n")
		resp, body := c.response(t, method)
		if ours := body == "" || want != 200; resp.StatusCode != want || ours != (n == "0" && method != "GET") {
			t.Errorf("%s: %s %q", in, resp.Status, body)
		}
	}
}
