package lbcore_test

import (
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// record makes the frontend record one request in sample.
func record(s *lbcore.Spans, sample int) testbedOption {
	return func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Tracing = &lbcore.Tracing{Sample: sample, Spans: s}
	}
}

func nextSpan(t *testing.T, s *lbcore.Spans) lbcore.Span {
	t.Helper()
	select {
	case span := <-s.Queue():
		return span
	case <-time.After(testenv.Patience):
		t.Fatal("no span has come")
		return lbcore.Span{}
	}
}

const senderTrace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

// traceparentSeen answers with what a backend is told about the trace.
func traceparentSeen(w http.ResponseWriter, r *http.Request) {
	fmt.Fprint(w, strings.Join(r.Header["Traceparent"], "+"), " ", strings.Join(r.Header["Tracestate"], "+"))
}

func TestARequestIsASpanOfItsTrace(t *testing.T) {
	for _, c := range []struct {
		name    string
		client  func(testing.TB) *http.Client
		options []testbedOption
	}{{"http1", h1Client, nil}, {"h2", h2Client, []testbedOption{withHTTP2, toHTTP2}}} {
		t.Run(c.name, func(t *testing.T) {
			spans := lbcore.NewSpans(10)
			l := newTestbed(t, one(h2Backend(t, "b", traceparentSeen)), append(c.options, record(spans, 1))...)
			client := c.client(t)
			for _, parent := range []string{"", senderTrace, "nonsense"} {
				lines := []string{"Tracestate: a=b"}
				if parent != "" {
					lines = append(lines, "Traceparent: "+parent)
				}
				began := time.Now()
				resp := fetch(t, client, "GET", l.url("/path?secret=1"), lines...)
				body, err := io.ReadAll(resp.Body)
				must(t, err)
				s := nextSpan(t, spans)
				joined := parent == senderTrace
				want := fmt.Sprintf("00-%x-%x-01 ", s.Trace, s.ID)
				if joined {
					want += "a=b"
				}
				if string(body) != want || (hex.EncodeToString(s.Trace[:]) == senderTrace[3:35]) != joined || (hex.EncodeToString(s.Parent[:]) == senderTrace[36:52]) != joined {
					t.Errorf("after %q the backend is told %q, want %q", parent, body, want)
				}
				if s.Method != "GET" || s.Path != "/path" || s.Host != l.addr || s.Status != 200 || s.Backend != "b" || s.Pool != "web" || s.Frontend != "http" || s.Tried != nil {
					t.Errorf("%+v", s)
				}
				if s.Asked < 0 || s.Connected < s.Asked || s.Answered < s.Connected || s.Total < s.Answered || s.Start.Before(began) || s.Start.After(time.Now()) {
					t.Errorf("times %+v", s)
				}
			}
		})
	}
}

func TestASpanTellsOfFailedAttempts(t *testing.T) {
	spans := lbcore.NewSpans(100)
	dead, stop := stoppable(t, "dead")
	l := newTestbed(t, []lbcore.BackendConfig{dead, httpBackend(t, "well", traceparentSeen)}, record(spans, 1), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Checker = alwaysHealthy{}
	})
	stop()
	for range 20 {
		resp := fetch(t, h1Client(t), "GET", l.url("/"))
		_, _ = io.Copy(io.Discard, resp.Body)
		if s := nextSpan(t, spans); len(s.Tried) == 1 {
			if s.Tried[0] != "dead" || s.Backend != "well" || s.Status != 200 {
				t.Errorf("%+v", s)
			}
			return
		}
	}
	t.Error("no request was tried twice")
}

// A client that is not trusted cannot have all its requests recorded. If nobody reads the spans, requests go
// on.
func TestTracesAreSampled(t *testing.T) {
	spans := lbcore.NewSpans(3)
	get := func(l *testbed, n int) (last string) {
		for range n {
			resp := fetch(t, h1Client(t), "GET", l.url("/"), "Traceparent: "+senderTrace)
			b, err := io.ReadAll(resp.Body)
			must(t, err)
			last = string(b)
		}
		return last
	}
	oneLoop := func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { c.Loops = 1 }
	l := newTestbed(t, one(httpBackend(t, "b", traceparentSeen)), record(spans, 10), oneLoop)
	if last := get(l, 9); last != senderTrace+" " || len(spans.Queue()) != 0 {
		t.Errorf("%d spans after 9 requests of which one in 10 is recorded; the backend is told %q", len(spans.Queue()), last)
	}
	get(l, 1)
	nextSpan(t, spans)
	trusted := newTestbed(t, one(httpBackend(t, "b", traceparentSeen)), record(spans, 10), oneLoop, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Trusted = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	})
	get(trusted, 5)
	testenv.Until(t, "two spans too many are lost", func() bool { return spans.Lost() == 2 && len(spans.Queue()) == 3 })
}

func TestTheAccessLogNamesTheTrace(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", traceparentSeen)), record(lbcore.NewSpans(1), 1000), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.AccessLog.Format = lbcore.LogJSON
	})
	lines := logged(t, l)
	fetch(t, h1Client(t), "GET", l.url("/"), "Traceparent: "+senderTrace)
	if line := lines(1)[0]; !strings.Contains(line, `"trace":"`+senderTrace[3:35]+`"`) {
		t.Errorf("the line is %s", line)
	}
}
