package lbcore_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

func inLog(format lbcore.LogFormat) testbedOption {
	return func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.AccessLog.Format = format }
}

// logged starts the access log of a bed, and returns a function that reads its lines.
func logged(t *testing.T, l *testbed) (lines func(n int) []string) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "access.log")
	f, err := os.Create(name)
	must(t, err)
	l.SetAccessLog(f)
	return func(n int) (all []string) {
		t.Helper()
		testenv.Until(t, fmt.Sprintf("%d lines", n), func() bool {
			if lbcore.HoldsLogLines(l.Proxy) {
				l.advance(lbcore.LogFlushDelay)
			}
			b, err := os.ReadFile(name)
			must(t, err)
			all = strings.Split(strings.TrimSuffix(string(b), "\n"), "\n")
			return len(b) > 0 && len(all) >= n
		})
		return all
	}
}

func TestTheLogCountsRetries(t *testing.T) {
	dead, stop := stoppable(t, "dead")
	stop()
	l := newTestbed(t, []lbcore.BackendConfig{dead, httpBackend(t, "s1", hello("s1"))}, longChecks, oneLoop, inLog(lbcore.LogJSON), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Checker = alwaysHealthy{}
	})
	lines := logged(t, l)
	c := l.dial()
	for range 2 { // one of them reaches the dead backend first
		c.send(get)
		if resp, _ := c.response(t, "GET"); resp.StatusCode != 200 {
			t.Fatal(resp.Status)
		}
	}
	if text := strings.Join(lines(2), "\n"); strings.Count(text, `"retries":1,`) != 1 || strings.Count(text, `"retries"`) != 1 {
		t.Error(text)
	}
}

// Each way in which a request can end has its flags, status and reason.
func TestTheLogSaysHowARequestEnded(t *testing.T) {
	t.Parallel()
	slow := make(chan bool, 2)
	dead, stop := stoppable(t, "dead")
	stop()
	l := newTestbed(t, nil, longChecks, oneLoop, distinctTimeouts, inLog(lbcore.LogJSON), func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Checker = alwaysHealthy{}
		p.Retries = new(int)
		f.Rules = []route.Rule{
			{Name: "dead", Paths: []string{"/dead"}, Pool: "dead"},
			{Name: "none", Paths: []string{"/none"}, Pool: "none"},
			{Name: "moved", Paths: []string{"/moved"}, Redirect: "https://{host}{path}"},
		}
	})
	other, empty := l.pool, l.pool
	other.Name, empty.Name = "dead", "none"
	must(t, l.SetPools([]lbcore.PoolConfig{l.pool, other, empty}))
	must(t, l.Pool("dead").Set(one(dead)))
	must(t, l.Pool("web").Set(one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for {
			r, err := c.request()
			if err != nil {
				return
			}
			switch r.URL.Path {
			case "/slow":
				slow <- true
				<-t.Context().Done()
			case "/bad":
				c.send("HTTP/9.9 huh\r\n\r\n")
			case "/cut":
				c.send("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n12345")
				return
			default:
				c.send(okResponse)
			}
		}
	}))))
	testenv.Until(t, "up", func() bool { s := l.Snapshot(); return s.Pools[0].Up == 1 && s.Pools[2].Up == 1 })
	lines := logged(t, l)
	type line struct {
		Method, Target, Host, Rule, Pool, Backend, Flags, Reason, Client, Frontend string
		Status, Retries                                                            int
		UserAgent                                                                  string  `json:"user_agent"`
		In                                                                         int     `json:"bytes_in"`
		Out                                                                        int     `json:"bytes_out"`
		Total                                                                      float64 `json:"total_ms"`
		Response                                                                   float64 `json:"response_ms"`
	}
	n := 0
	for _, tc := range []struct {
		request string
		status  int
		flags   string
		reason  string
		backend string
		leave   bool
	}{
		{"GET /ok?a=\"b HTTP/1.1\r\nHost: x.example\r\nUser-Agent: it\r\n\r\n", 200, "--", "", "s1", false},
		{"GET /moved HTTP/1.1\r\nHost: x\r\n\r\n", 302, "LR", "", "", false},
		{"GET /../ok HTTP/1.1\r\nHost: x\r\n\r\n", 400, "PR", "ambiguous_path", "", false},
		{"GET /dead HTTP/1.1\r\nHost: x\r\n\r\n", 502, "SC", "bad_gateway", "dead", false},
		{"GET /none HTTP/1.1\r\nHost: x\r\n\r\n", 503, "SC", "no_backend", "", false},
		{"GET /bad HTTP/1.1\r\nHost: x\r\n\r\n", 502, "PH", "bad_gateway", "s1", false},
		{"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n", 504, "sH", "timeout", "s1", false},
		{"GET /cut HTTP/1.1\r\nHost: x\r\n\r\n", 200, "SD", "cut", "s1", false},
		{"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n", 0, "CH", "aborted", "s1", true},
		{"GET / HTTP/1.1\r\n\r\n", 400, "PR", "host-missing", "", false},
		{"GET / HT", 408, "cR", "client_timeout", "", false},
	} {
		c := l.dial()
		c.send(tc.request)
		switch tc.status {
		case 504:
			<-slow
			l.after(serverTimeout, "the backend is given up", c.readable)
		case 408:
			l.after(headerTimeout, "the client is given up", c.readable)
		}
		if tc.leave {
			<-slow
			c.reset()
		} else {
			if r, err := http.ReadResponse(c.r, nil); err == nil {
				_, _ = io.Copy(io.Discard, r.Body) // otherwise the client would be the first to leave
			}
			c.reset()
		}
		n++
		var got line
		text := lines(n)[n-1]
		must(t, json.Unmarshal([]byte(text), &got))
		if got.Status != tc.status || got.Flags != tc.flags || got.Reason != tc.reason || got.Backend != tc.backend || !strings.HasPrefix(got.Client, "127.0.0.1:") || got.Client == "127.0.0.1:0" || got.Frontend != "http" || got.Retries != 0 {
			t.Errorf("%q: %s", tc.request, text)
		}
		switch {
		case n == 1 && (got.Method != "GET" || got.Target != `/ok?a="b` || got.Host != "x.example" || got.UserAgent != "it" || got.Pool != "web" || got.In != len(tc.request) || got.Out < len(okResponse) || got.Rule != ""):
			t.Error(text)
		case n == 2 && (got.Rule != "moved" || got.Pool != ""):
			t.Error(text)
		case n == 7 && (got.Total != float64(serverTimeout.Milliseconds()) || got.Response != 0):
			t.Error(text)
		case n == 10 && got.Method != "":
			t.Error(text)
		}
	}
	testenv.Until(t, "counted", func() bool { a := l.Snapshot().AccessLog; return a.Lines == uint64(n) && a.Lost == 0 })
}

func TestTheLogInHAProxysForm(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), longChecks, oneLoop, inLog(lbcore.LogHAProxy))
	lines := logged(t, l)
	c := l.dial()
	c.send(get + get)
	c.response(t, "GET")
	c.response(t, "GET")
	want := regexp.MustCompile(`^\w{3} [ \d]\d \d\d:\d\d:\d\d \S+ tandem\[\d+\]: 127\.0\.0\.1:\d+ \[\d\d/\w{3}/\d{4}:\d\d:\d\d:\d\d\.\d{3}\] http web/s1 \d+/\d+/\d+/\d+/\d+ 200 \d+ - - ---- 1/1/1/1/0 0/0 "GET / HTTP/1\.1"$`)
	for _, line := range lines(2) {
		if !want.MatchString(line) {
			t.Errorf("%q", line)
		}
	}
}

// Each stream of HTTP/2 has a line, and each TCP connection.
func TestTheLogOfHTTP2AndOfTCP(t *testing.T) {
	t.Parallel()
	t.Run("http2", func(t *testing.T) {
		l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), longChecks, withHTTP2, inLog(lbcore.LogJSON))
		lines, c := logged(t, l), h2Client(t)
		get2(t, c, l.url("/one?a=b"))
		get2(t, c, l.url("/two"))
		want := regexp.MustCompile(`"frontend":"http","client":"127\.0\.0\.1:\d+","method":"GET","host":"127\.0\.0\.1:\d+","target":"/(one\?a=b|two)","proto":"HTTP/2\.0","pool":"web","backend":"s1","status":200,"bytes_in":\d+,"bytes_out":\d+,.*"flags":"--"`)
		for _, line := range lines(2) {
			if !want.MatchString(line) {
				t.Errorf("%s", line)
			}
		}
	})
	t.Run("tcp", func(t *testing.T) {
		l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) { _, _ = io.Copy(c, c.r) })), longChecks, inLog(lbcore.LogJSON),
			func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Mode = lbcore.ModeTCP })
		lines, c := logged(t, l), l.dial()
		c.send("hello")
		must(t, c.CloseWrite())
		c.ended(t)
		want := regexp.MustCompile(`"frontend":"http","client":"127\.0\.0\.1:\d+","pool":"web","backend":"s1","bytes_in":5,"bytes_out":5,.*"flags":"--"`)
		if line := lines(1)[0]; !want.MatchString(line) || strings.Contains(line, "method") || strings.Contains(line, "status") {
			t.Errorf("%s", line)
		}
	})
}

func TestTheLogLeavesOutWhatWentWell(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/no" {
			w.WriteHeader(404)
		}
	})), longChecks, oneLoop, inLog(lbcore.LogJSON), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.AccessLog.Sample = 5 })
	lines := logged(t, l)
	c := l.dial()
	for i := range 50 {
		path := "/"
		if i%10 == 9 {
			path = "/no"
		}
		c.send("GET " + path + " HTTP/1.1\r\nHost: x\r\n\r\n")
		c.response(t, "GET")
	}
	all := strings.Join(lines(14), "\n")
	if n, m := strings.Count(all, `"status":200`), strings.Count(all, `"status":404`); n != 9 || m != 5 {
		t.Errorf("%d lines of 45 good requests, %d of 5 others", n, m)
	}
}

// If nobody reads the log, the proxy goes on, and counts the lost lines. Another file can take its place.
func TestALogThatBlocksIsLost(t *testing.T) {
	l := newTestbed(t, one(fixed(t, "s1", okResponse)), longChecks, oneLoop, inLog(lbcore.LogJSON))
	var fds [2]int
	must(t, unix.Pipe2(fds[:], unix.O_CLOEXEC))
	defer unix.Close(fds[0])
	l.SetAccessLog(os.NewFile(uintptr(fds[1]), "pipe"))
	c := l.dial()
	must(t, c.SetDeadline(time.Now().Add(5*time.Minute)))
	long, buf := []byte("GET /"+strings.Repeat("x", 2000)+" HTTP/1.1\r\nHost: x\r\n\r\n"), make([]byte, 4096)
	n := 0
	testenv.Until(t, "lines are lost", func() bool {
		for range 100 {
			roundTripOnce(t, c, long, buf, []byte("\r\n\r\nok"))
			n++
		}
		return l.Snapshot().AccessLog.Lost > 0
	})
	lines := logged(t, l)
	must(t, unix.SetNonblock(fds[0], true))
	testenv.Until(t, "the new file is written", func() bool {
		for b := make([]byte, 1<<16); ; {
			if k, err := unix.Read(fds[0], b); k <= 0 || err != nil {
				break
			}
		}
		roundTripOnce(t, c, []byte(get), buf, []byte("\r\n\r\nok"))
		n++
		return l.Snapshot().AccessLog.Lines > 20
	})
	if got := lines(1); !strings.Contains(got[0], `"status":200`) {
		t.Errorf("%q", got[0])
	}
	testenv.Until(t, "every line is accounted for", func() bool {
		a := l.Snapshot().AccessLog
		return a.Lines+a.Lost == uint64(n)
	})
}

func TestLoggingAllocatesNothing(t *testing.T) {
	l := newTestbed(t, one(fixed(t, "s1", okResponse)), longChecks, oneLoop, inLog(lbcore.LogHAProxy))
	f, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	must(t, err)
	l.SetAccessLog(f)
	if n := allocsOf(t, l, get, okResponse[len(okResponse)-5:]); n >= 500 {
		t.Errorf("%d allocations for 1000 requests", n)
	}
}

func TestTheLogNamesThePoolThatHasNoBackend(t *testing.T) {
	l := newTestbed(t, nil, inLog(lbcore.LogJSON))
	lines := logged(t, l)
	resp, err := http.Get(l.url("/"))
	must(t, err)
	resp.Body.Close()
	if line := lines(1)[0]; resp.StatusCode != 503 || !strings.Contains(line, `"pool":"web"`) {
		t.Errorf("%s: %s", resp.Status, line)
	}
}
