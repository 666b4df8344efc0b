package lbcore_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

func TestRefusedRequestsGetTheirStatusAndAClosedConnection(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Limits = lbcore.Limits{Head: 4096, Body: 1000}
	})
	for _, tc := range []struct {
		name, request string
		status        int
	}{
		{"no request line", "hello\r\n\r\n", 400},
		{"bare LF", "GET / HTTP/1.1\nHost: x\n\n", 400},
		{"no host", "GET / HTTP/1.1\r\n\r\n", 400},
		{"length and coding", "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400},
		{"bad chunk", "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400},
		{"long body", "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1001\r\n\r\n", 413},
		{"long chunked body", "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3e9\r\n" + strings.Repeat("x", 1001) + "\r\n0\r\n\r\n", 413},
		{"long line", "GET /" + strings.Repeat("x", 5000) + " HTTP/1.1\r\nHost: x\r\n\r\n", 414},
		{"long head", "GET / HTTP/1.1\r\nHost: x\r\nA: " + strings.Repeat("x", 5000) + "\r\n\r\n", 431},
		{"unknown coding", "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: gzip, chunked\r\n\r\n", 501},
		{"version", "GET / HTTP/2.0\r\nHost: x\r\n\r\n", 505},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := l.dial()
			c.send(get)
			c.response(t, "GET") // a good one first
			c.send(tc.request)
			resp, _ := c.response(t, "GET")
			if resp.StatusCode != tc.status || !resp.Close {
				t.Fatalf("status %d, close %v: want %d and close", resp.StatusCode, resp.Close, tc.status)
			}
			c.ended(t)
			c.Close()
		})
	}
	if n := l.counters(); n.Errors.BadRequest != 9 || n.Errors.LargeBody != 2 {
		t.Errorf("%d bad requests and %d large bodies counted, want 9 and 2", n.Errors.BadRequest, n.Errors.LargeBody)
	}
	testenv.Until(t, "connections end", func() bool { return l.counters().Current == 0 })
}

func TestAReloadMayLowerTheLimitOfAHeadThatIsComingIn(t *testing.T) {
	l := newTestbed(t, nil)
	c := l.dial()
	c.send("GET / HTTP/1.1\r\nHost: x\r\nA: " + strings.Repeat("x", 3000))
	testenv.Until(t, "the beginning is read", func() bool { return l.counters().BytesIn > 3000 })
	l.fe.Limits.Head = 1024
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	c.send("x")
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 431 {
		t.Errorf("%s", resp.Status)
	}
}

func TestRefusalIsNotLostToAReset(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Limits.Body = 1000
	})
	for range 10 {
		c := l.dial()
		go func() { // sends all of its body before it reads
			c.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 4000000\r\n\r\n" + strings.Repeat("x", 4_000_000))
			_ = c.CloseWrite()
		}()
		testenv.Until(t, "the response has come, before most of the body has left", c.readable)
		lbcore.Settle(l.Proxy)
		if got := c.ended(t); !strings.HasPrefix(got, "HTTP/1.1 413 ") {
			t.Fatalf("got %q", got)
		}
	}
}

func TestNoBackendIs503(t *testing.T) {
	dead, stop := stoppable(t, "s1")
	stop()
	for name, backends := range map[string][]lbcore.BackendConfig{
		"empty pool": nil,
		"drained":    {withDrain(httpBackend(t, "s1", hello("s1")))},
		"down":       {dead},
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestbed(t, nil)
			must(t, l.Pool("web").Set(backends))
			c := l.dial()
			for range 2 {
				c.send(get)
				if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 || resp.Close {
					t.Fatalf("status %d, close %v: want 503 on a connection that stays", resp.StatusCode, resp.Close)
				}
			}
			if n := l.counters(); n.Errors.NoBackend != 2 || n.Responses[5] != 2 {
				t.Errorf("counters %+v", n)
			}
		})
	}
}

func TestFrontendWithoutPoolIs503(t *testing.T) {
	l := newTestbed(t, nil)
	must(t, l.SetPools(nil))
	c := l.dial()
	c.send(get)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 {
		t.Fatalf("status %d", resp.StatusCode)
	}
}

func withDrain(b lbcore.BackendConfig) lbcore.BackendConfig {
	b.Drain = true
	return b
}

func TestBadAnswersAre502(t *testing.T) {
	for name, answer := range map[string]string{
		"nothing":         "",
		"no HTTP":         "hello\r\n\r\n",
		"half a head":     "HTTP/1.1 200 OK\r\nContent-Le",
		"two lengths":     "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
		"switching":       "HTTP/1.1 101 Switching Protocols\r\n\r\n",
		"interim, no end": "HTTP/1.0 200",
		"long head":       "HTTP/1.1 200 OK\r\nA: " + strings.Repeat("x", 70_000) + "\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
				if _, err := c.request(); err == nil {
					c.send(answer)
				}
			})))
			c := l.dial()
			for range 2 {
				c.send(get)
				if resp, _ := c.response(t, "GET"); resp.StatusCode != 502 || resp.Close {
					t.Fatalf("status %d, close %v: want 502 on a connection that stays", resp.StatusCode, resp.Close)
				}
			}
			if n := l.counters(); n.Errors.BadGateway != 2 {
				t.Errorf("counters %+v", n)
			}
			if b := l.poolState().Backends[0]; b.LastError == "" || b.LastErrorAt.IsZero() {
				t.Error("the snapshot does not say what went wrong")
			} else {
				t.Log(b.LastError)
			}
		})
	}
}

func TestInterimAnswersAreBounded(t *testing.T) {
	for n, want := range map[int]int{100: 200, 101: 502} {
		l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
			if _, err := c.request(); err == nil {
				c.send(strings.Repeat("HTTP/1.1 102 Processing\r\n\r\n", n) + okResponse)
			}
		})), longChecks)
		c := l.dial()
		for range 2 { // each request starts a new count
			c.send(get)
			for range 100 {
				if resp, _ := c.response(t, "GET"); resp.StatusCode != 102 {
					t.Fatalf("status %d", resp.StatusCode)
				}
			}
			if resp, _ := c.response(t, "GET"); resp.StatusCode != want {
				t.Errorf("after %d interim answers: status %d, want %d", n, resp.StatusCode, want)
			}
		}
	}
}

func TestCutAnswersAreSeenAsCut(t *testing.T) {
	for name, answer := range map[string]string{
		"length":    "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n12345",
		"chunked":   "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\na\r\n12345",
		"bad chunk": "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n12345\r\nzz\r\n",
	} {
		for _, version := range []string{"1.1", "1.0"} {
			t.Run(name+" "+version, func(t *testing.T) {
				l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
					if _, err := c.request(); err == nil {
						c.send(answer)
					}
				})))
				c := l.dial()
				fmt.Fprintf(c, "GET / HTTP/%s\r\nHost: x\r\n\r\n", version)
				got, err := io.ReadAll(c.r)
				if err == nil && version == "1.0" && name != "length" {
					t.Errorf("a HTTP/1.0 client got an orderly end after %q", got)
				}
				if strings.HasSuffix(string(got), "0\r\n\r\n") {
					t.Errorf("got a whole answer: %q", got)
				}
				testenv.Until(t, "cut counted", func() bool { return l.counters().Errors.Cut == 1 })
			})
		}
	}
}

// RFC 9112, 9.2 and 11.1: bytes that no request asked for must not become the response to the next request. If a
// body is spliced, its end is reached without a look at what follows.
func TestSurplusBytesSpoilTheBackendsConnection(t *testing.T) {
	for _, size := range []int{2, 32 << 10, 64<<10 - len("HTTP/1.1 200 OK\r\nContent-Length: 65497\r\n\r\n"), 300_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			const surplus = "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\npoison"
			answer := []byte(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n", size) + strings.Repeat("x", size) + surplus)
			l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
				for {
					if _, err := c.request(); err != nil {
						return
					}
					_, _ = c.Write(answer)
				}
			})), longChecks)
			c := l.dial()
			for range 5 {
				c.send(get)
				if _, body := c.response(t, "GET"); len(body) != size || strings.Contains(body, "poison") {
					t.Fatalf("a body of %d bytes", len(body))
				}
			}
			if n := l.poolState().Backends[0].Counters; n.Reused != 0 {
				t.Errorf("reused %d times", n.Reused)
			}
		})
	}
}

// recorder is a backend that keeps what each of its connections has received. It answers everything that
// net/http accepts as a request.
type recorder struct {
	lbcore.BackendConfig
	mu   sync.Mutex // protects what follows
	raw  []*bytes.Buffer
	open int64 // connections
}

func newRecorder(t testing.TB) *recorder {
	r := new(recorder)
	r.BackendConfig = rawBackend(t, "s1", func(_ int, c *rawConn) {
		buf := new(bytes.Buffer)
		r.mu.Lock()
		r.raw = append(r.raw, buf)
		r.open++
		r.mu.Unlock()
		defer func() {
			r.mu.Lock()
			r.open--
			r.mu.Unlock()
		}()
		br := bufio.NewReader(io.TeeReader(c.r, lockedWriter{r, buf}))
		for {
			req, err := http.ReadRequest(br)
			if err != nil {
				c.send("HTTP/1.1 400 Bad\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
				return
			}
			if _, err := io.Copy(io.Discard, req.Body); err != nil {
				return
			}
			c.send(okResponse)
		}
	})
	return r
}

type lockedWriter struct {
	r *recorder
	w io.Writer
}

func (l lockedWriter) Write(b []byte) (int, error) {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	return l.w.Write(b)
}

// take waits until the proxy's exchanges have ended and everything that they sent has arrived. It returns what
// every connection has received, and forgets it.
func (r *recorder) take(l *testbed) (out [][]byte) {
	testenv.Until(l.t, "the exchange ends", func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return l.Connections().Total == 0 && r.open == l.poolState().Backends[0].Counters.Conns
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.raw {
		if b.Len() > 0 {
			out = append(out, bytes.Clone(b.Bytes()))
		}
		b.Reset()
	}
	return out
}

// message is a request as a parser sees it.
type message struct{ Method, Target, Host, Body, From string }

// readByNetHTTP and readByOurs split what a backend received into requests, and
// return what is left.
func readByNetHTTP(raw []byte) (list []message, rest string) {
	br := bufio.NewReader(bytes.NewReader(raw))
	for {
		if _, err := br.Peek(1); err != nil {
			return list, ""
		}
		r, err := http.ReadRequest(br)
		if err != nil {
			return list, "head: " + err.Error()
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return list, "body: " + err.Error()
		}
		list = append(list, message{r.Method, r.RequestURI, r.Host, string(body), strings.Join(r.Header["X-Forwarded-For"], "|")})
	}
}

func readByOurs(raw []byte) (list []message, rest string) {
	for len(raw) > 0 {
		var r http1.Request
		n, err := r.Parse(raw, &http1.Limits{Head: http1.MaxHead, Fields: http1.MaxFields})
		if err != nil || n == 0 {
			return list, fmt.Sprintf("head: %v", err)
		}
		m := message{string(r.Method), string(r.Target), string(r.Host), "", string(r.Get("x-forwarded-for"))}
		var body http1.BodyReader
		body.Reset(r.Body, 0, false)
		for raw = raw[n:]; ; {
			data, n, done, err := body.Next(raw)
			m.Body += string(data)
			raw = raw[n:]
			if err != nil || !done && n == 0 {
				return list, fmt.Sprintf("body: %v", err)
			}
			if done {
				break
			}
		}
		list = append(list, m)
	}
	return list, ""
}

// mustBeOneReading fails if two of three parsers read differently what a backend received. It also fails if one
// of them reads a request that is not ours: ours carry the address that we add. whole says that the client did
// not break off.
func mustBeOneReading(t *testing.T, sent string, raw []byte, whole bool) (n int) {
	t.Helper()
	theirs, restTheirs := readByNetHTTP(raw)
	ours, restOurs := readByOurs(raw)
	third, restThird := readByH11(t, raw)
	cut := strings.HasSuffix(restTheirs, "EOF") && strings.HasSuffix(restOurs, "<nil>") && restThird == "cut" // cut by the client, but not malformed
	if !slices.Equal(theirs, ours) || !slices.Equal(latin1(theirs), third) || restTheirs+restOurs+restThird != "" && (whole || !cut) {
		t.Fatalf("%q\nbecame %q\nread as %+v (%s)\nas      %+v (%s)\nand as  %+v (%s)", sent, raw, theirs, restTheirs, ours, restOurs, third, restThird)
	}
	for _, m := range theirs {
		if m.From != "127.0.0.1" {
			t.Fatalf("%q\nbecame %q\nin which %+v is no request of ours", sent, raw, m)
		}
	}
	return len(theirs)
}

const smuggled = "GET /smuggled HTTP/1.1\r\nHost: x\r\nX: "

// attacks are requests whose end two parsers could see in different places. After each of them come more bytes,
// which could become a request, or part of one.
func attacks() (list []string) {
	post := func(fields, body string) {
		list = append(list, "POST /attack HTTP/1.1\r\nHost: x\r\n"+fields+"\r\n\r\n"+body)
	}
	chunked := "0\r\n\r\n" + smuggled
	for _, te := range []string{
		"Transfer-Encoding: chunked", "transfer-encoding: CHUNKED", "Transfer-Encoding : chunked", "Transfer-Encoding:\tchunked",
		"Transfer-Encoding: xchunked", "Transfer-Encoding: chunked, identity", "Transfer-Encoding: identity, chunked",
		"Transfer-Encoding: chunked, chunked", "Transfer-Encoding: gzip, chunked", "Transfer-Encoding: \"chunked\"",
		"Transfer-Encoding: chunked;q=1", "Transfer-Encoding: chunked\x00", "Transfer-Encoding: \x0bchunked", "Transfer-Encoding: chunked\x0c",
		"Transfer-Encoding: ,chunked", "Transfer-Encoding: chunked,", "Transfer-Encoding:\r\n chunked", "Transfer-Encoding: x\r\nTransfer-Encoding: chunked",
		"Transfer-Encoding: chunked\r\nTransfer-Encoding: x", "Transfer_Encoding: chunked", "Transfer-Encoding\t: chunked", " Transfer-Encoding: chunked",
		"X: y\rTransfer-Encoding: chunked", "X: y\nTransfer-Encoding: chunked", "Transfer-Encoding: chunked\n", "Transfer-Encoding\x00: chunked",
		"Transfer-Encoding:", "Transfer-Encoding: chunked\r\nConnection: Transfer-Encoding", "Transfer\xadEncoding: chunked", "Transfer-Encoding: chun\xc7ked",
	} {
		post(te, chunked)
		post("Content-Length: 5\r\n"+te, chunked)
		post(te+"\r\nContent-Length: 0", chunked)
	}
	for _, cl := range []string{
		"5", "+5", "-5", "5 ", "05", "0x5", "5, 5", "5,6", "5;", "5\x00", "5.0", "5e0", "\x0b5", "", " ", "9223372036854775807", "9223372036854775808",
		"18446744073709551621", "4294967301", "5\r\nContent-Length: 6", "5\r\nContent-Length: 5", "5\r\n ", "5\r\n\t1", "٥", "5_0", "1 0", "5\r\nContent_Length: 0",
		"5\r\nConnection: Content-Length", "5\r\nContent-Length : 0", "0\r\nContent-Length: 0", "5\n", "5\rX: y",
	} {
		post("Content-Length: "+cl, "12345"+smuggled)
	}
	for _, size := range []string{
		"5", "05", "0000000000000005", "00000000000000005", "+5", "-5", "0x5", " 5", "5 ", "5\t", "5;a", "5;a=b", "5;a=\"\r\n\"", "5;\n", "5;a\x00", "5\x00", "5\n", "5\r", "5\r\r",
		"100000005", "10000000000000005", "fffffffffffffffb", "5 5", "5,", "5g", "", ";", "5;" + strings.Repeat("x", 300), "\r\n5", "5_",
	} {
		post("Transfer-Encoding: chunked", size+"\r\nhello\r\n0\r\n\r\n"+smuggled)
	}
	for _, end := range []string{"\n", "\r", "", "x\r\n", "\r\r\n", " \r\n", "\x00\r\n"} {
		post("Transfer-Encoding: chunked", "5\r\nhello"+end+"0\r\n\r\n"+smuggled)
		post("Transfer-Encoding: chunked", "5\r\nhello\r\n0\r\n"+end+smuggled)
		post("Transfer-Encoding: chunked", "5\r\nhello\r\n0"+end+"\r\n"+smuggled)
	}
	for _, trailer := range []string{"A: b", "Content-Length: 5", "Transfer-Encoding: chunked", "A", "A b: c", " A: b", "A: b\nB: c", "A: b\rB: c", ": b", "A: \x00"} {
		post("Transfer-Encoding: chunked\r\nTrailer: A", "5\r\nhello\r\n0\r\n"+trailer+"\r\n\r\n"+smuggled)
	}
	for _, head := range []string{
		"GET /attack HTTP/1.1\nHost: x\n\n", "GET /attack HTTP/1.1\r\nHost: x\r\n\n", "GET /attack HTTP/1.1\r\nHost: x\r\rX: y\r\n\r\n",
		"GET /attack HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n", "GET /attack HTTP/1.1\r\nHost: x, y\r\n\r\n", "GET /attack HTTP/1.1\r\nHost: x\r\nhost: x\r\n\r\n",
		"GET http://y/attack HTTP/1.1\r\nHost: x\r\n\r\n", "GET http://x@y/attack HTTP/1.1\r\nHost: x\r\n\r\n", "GET /attack HTTP/1.1\r\nHost: x\r\n X: y\r\n\r\n",
		"GET /a HTTP/1.1\r\nHost: x\r\n\r\nX HTTP/1.1\r\n\r\n", "GET /a b HTTP/1.1\r\nHost: x\r\n\r\n", "GET /a\tHTTP/1.1\r\nHost: x\r\n\r\n", "GET  /a HTTP/1.1\r\nHost: x\r\n\r\n",
		"GET /attack HTTP/1.1 \r\nHost: x\r\n\r\n", "GET /attack HTTP/1.10\r\nHost: x\r\n\r\n", "GET /attack HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n" + chunked,
		"GET /attack\r\n\r\n", "GET /attack HTTP/0.9\r\n\r\n", "\r\n\r\nGET /attack HTTP/1.1\r\nHost: x\r\n\r\n", "GET /attack\x00 HTTP/1.1\r\nHost: x\r\n\r\n",
		"GET /%0d%0aX:y HTTP/1.1\r\nHost: x\r\n\r\n", "GET /a\r\nX: y HTTP/1.1\r\nHost: x\r\n\r\n", "GET /attack HTTP/1.1\r\nHost: x\r\nX: a\x00b\r\n\r\n",
		"GET /attack HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n12345", "HEAD /attack HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n12345",
		"CONNECT x:80 HTTP/1.1\r\nHost: x\r\n\r\n", "GET /attack HTTP/1.1\r\nHost: x\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: A\r\n\r\n",
		"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "GET /attack HTTP/1.1\r\nHost: x\r\nConnection: Host\r\n\r\n", "GET /attack HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: 127.0.0.1\r\nConnection: X-Forwarded-For\r\n\r\n",
		"GET /attack HTTP/1.1\r\nHost: x\r\nX_Forwarded_For: 6.6.6.6\r\n\r\n", "GET /attack HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
	} {
		list = append(list, head+smuggled, head+get)
	}
	return list
}

// RFC 9112, 11.2: whatever gets through can be read in one way only.
func TestNothingThatTwoParsersReadDifferentlyReachesABackend(t *testing.T) {
	r := newRecorder(t)
	l := newTestbed(t, one(r.BackendConfig), longChecks, oneLoop)
	list, through := attacks(), 0
	for _, attack := range list {
		c := l.dial()
		c.send(attack)
		must(t, c.CloseWrite())
		_, _ = io.Copy(io.Discard, c.r)
		c.Close()
		for _, raw := range r.take(l) {
			through += mustBeOneReading(t, attack, raw, !bytes.Contains(raw, []byte("POST")))
		}
	}
	if len(list) < 150 || through < 20 {
		t.Errorf("%d attacks, %d requests got through: the test proves little", len(list), through)
	}
	t.Logf("%d attacks, %d requests reached the backend", len(list), through)
}

// FuzzForwarding checks the same for any bytes that a client sends.
func FuzzForwarding(f *testing.F) {
	for _, a := range attacks() {
		f.Add([]byte(a))
	}
	f.Add([]byte(get + post(5) + get))
	f.Add([]byte("PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3;x\r\nabc\r\n0\r\nA: b\r\n\r\n" + get))
	r := newRecorder(f)
	l := newRealTimeTestbed(f, one(r.BackendConfig), longChecks, oneLoop, func(_ *lbcore.Config, fe *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		fe.Timeouts.HalfClose, fe.Timeouts.Client, p.Timeouts.Server = time.Second, time.Second, time.Second
	})
	f.Fuzz(func(t *testing.T, in []byte) {
		l.t = t
		c := l.dial()
		defer c.Close()
		_, _ = c.Write(in)
		_ = c.CloseWrite()
		_, _ = io.Copy(io.Discard, c.r)
		c.Close()
		for _, raw := range r.take(l) {
			mustBeOneReading(t, string(in), raw, false)
		}
	})
}

// FuzzExchange sends any bytes to both sides of a proxy. Client and backend each send theirs in one or two
// pieces, and close. Nothing may panic, and nothing may be left over.
func FuzzExchange(f *testing.F) {
	for _, s := range [][2]string{
		{get, okResponse},
		{get + get + post(5), okResponse + okResponse},
		{"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\nuntil the end"},
		{"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"},
		{"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n", "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n"},
		{"HEAD / HTTP/1.0\r\n\r\nrest", "HTTP/1.1 304 Not Modified\r\nContent-Length: 7\r\n\r\n"},
		{post(100)[:90], "HTTP/1.1 413 No\r\nContent-Length: 0\r\n\r\n"},
		{"GET /" + strings.Repeat("x", 20_000), "HTTP/1.1 2"},
	} {
		f.Add([]byte(s[0]), []byte(s[1]), uint16(3), uint16(10))
	}
	var mu sync.Mutex
	var answer []byte
	var cut int
	b := rawBackend(f, "s1", func(_ int, c *rawConn) {
		mu.Lock()
		first, second := split(answer, cut)
		mu.Unlock()
		_, _ = c.Write(first)
		_, _ = c.Write(second)
		_ = c.CloseWrite()
		_, _ = io.Copy(io.Discard, c.r)
	})
	l := newRealTimeTestbed(f, one(b), longChecks, func(c *lbcore.Config, fe *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		c.Loops = 1
		fe.Timeouts.HalfClose, fe.Timeouts.Client, p.Timeouts.Server = time.Second, time.Second, time.Second
	})
	f.Fuzz(func(t *testing.T, request, reply []byte, cutRequest, cutReply uint16) {
		mu.Lock()
		answer, cut = reply, int(cutReply)
		mu.Unlock()
		l.t = t
		c := l.dial()
		defer c.Close()
		first, second := split(request, int(cutRequest))
		_, _ = c.Write(first)
		_, _ = c.Write(second)
		_ = c.CloseWrite()
		_, _ = io.Copy(io.Discard, c.r)
		c.Close()
		testenv.Until(t, "nothing is left over", func() bool {
			return l.counters().Current == 0 && l.poolState().Backends[0].Counters.Current == 0
		})
	})
}

func split(b []byte, at int) (first, second []byte) {
	at = min(at, len(b))
	return b[:at], b[at:]
}

func TestErrorPagesTakeThePlaceOfOurOwnAnswers(t *testing.T) {
	l := newTestbed(t, nil, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.ErrorPages = map[int]lbcore.ErrorPage{503: {Type: "text/html", Body: []byte("<h1>Sorry</h1>")}}
		f.ResponseHeaders = [][2]string{{"X-A", "b"}}
	})
	c := l.dial()
	for _, method := range []string{"GET", "HEAD"} {
		c.send(method + " / HTTP/1.1\r\nHost: x\r\n\r\n")
		resp, body := c.response(t, method)
		if resp.StatusCode != 503 || resp.ContentLength != 14 || resp.Header.Get("Content-Type") != "text/html" || resp.Header.Get("X-A") != "b" || resp.Header.Get("Cache-Control") != "no-store" || body != map[string]string{"GET": "<h1>Sorry</h1>"}[method] {
			t.Errorf("%s: %d %v %q", method, resp.StatusCode, resp.Header, body)
		}
	}
	c.send("GET /\r\n\r\n")
	if resp, body := c.response(t, "GET"); resp.StatusCode != 400 || body != "400 Bad Request\n" {
		t.Errorf("%d %q", resp.StatusCode, body)
	}
}
