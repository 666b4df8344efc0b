package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The generator sends requests to the backend itself, without a proxy. It must count the responses, and the
// processor time of the given process.
func TestGeneratorCountsAnswersAndProcessorTime(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	l.Close()
	go func() {
		if err := serveBackend(addr); err != nil {
			t.Error(err)
		}
	}()
	for _, s := range nearScenarios {
		if s.h2 > 0 || s.h3 > 0 || s.mode == loadLatency {
			continue // the backend speaks only HTTP/1.1, and a latencyGenerator has its own
		}
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			s.conns, s.tls, s.again, s.loads = 4, false, false, false // the backend speaks no TLS, and loads no file
			var got ProxyTrial
			var err error
			// A busy machine needs longer for four requests, and for one tick of processor time.
			for d := 300 * time.Millisecond; (got.Requests < 4 || got.Value == 0 && s.mode != loadIdle) && got.Failed == 0 && d < 10*time.Second; d *= 2 {
				got, err = (&loadGenerator{scenario: s, addr: addr, pid: os.Getpid(), warm: 20 * time.Millisecond, time: d}).run()
			}
			if err != nil || got.Failed > 0 || got.Requests < 4 {
				t.Errorf("%+v, %v", got, err)
			}
			if s.mode != loadIdle && (got.Value <= 0 || got.PerS <= 0) {
				t.Errorf("%+v", got)
			}
		})
	}
}

func TestLatencyGeneratorIsClientAndBackend(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	backend := netip.MustParseAddrPort(l.Addr().String())
	var passed atomic.Int64
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		passed.Add(1)
		r.SetURL(&url.URL{Scheme: "http", Host: backend.String()})
	}})
	defer proxy.Close()
	l.Close()
	got, err := measureLatency(scenario{conns: 4, rate: 1000}, netip.MustParseAddrPort(proxy.Listener.Addr().String()), backend,
		func() error { return nil }, 0, time.Second)
	if errors.Is(err, errAllLeftOut) { // on a busy machine
		err = nil
	}
	if err != nil || got.Requests == 0 || int64(got.Requests) != passed.Load() || len(got.Waits) > got.Requests {
		t.Errorf("%d of %d requests are counted, with %d times: %v", got.Requests, passed.Load(), len(got.Waits), err)
	}
}

func TestGeneratorKnowsBadAnswers(t *testing.T) {
	for answer, want := range map[string]string{
		"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok":                          "",
		"HTTP/1.1 200 OK\r\nContent-Type: x\r\nContent-Length: 2\r\n\r\nok":       "",
		"HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n":                            "503",
		"HTTP/1.1 200 OK\r\nX: y\r\n\r\n":                                         "length",
		"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok":                          "EOF",
		"HTTP/1.1 200 OK\r\nA: " + strings.Repeat("x", 8192) + "\r\nB: c\r\n\r\n": "long",
	} {
		c, s := net.Pipe()
		go func() {
			_, _ = s.Read(make([]byte, 4096))
			_, _ = io.WriteString(s, answer)
			s.Close()
		}()
		err := roundTrip(c, request("/", false), make([]byte, 4096))
		if got := fmt.Sprint(err); want == "" && err != nil || !strings.Contains(got, want) {
			t.Errorf("%.60q: %v, want %q", answer, err, want)
		}
		c.Close()
	}
}

func TestSpendingOfAProcessAndItsChildren(t *testing.T) {
	before := usageOfTree(os.Getpid())
	if len(before) == 0 || before[os.Getpid()].mem < 1 {
		t.Fatalf("%v", before)
	}
	one, all := time.Duration(0), time.Duration(0)
	testenv.Until(t, "the test has used the processor", func() bool {
		for range 100 { // this is the work
			one, all = before.cpuTo(usageOfTree(os.Getpid()))
		}
		return one >= 2*tick
	})
	if one < 2*tick || all < one || one > 10*time.Second {
		t.Errorf("one %v, all %v", one, all)
	}
	if got := usageOfTree(1 << 29); len(got) != 0 {
		t.Errorf("a process that does not exist has %v", got)
	}
}
