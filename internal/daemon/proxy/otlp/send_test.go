package otlp

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// partialSuccess is an ExportTraceServiceResponse with rejected_spans = 2 and error_message = "a:secret".
const partialSuccess = "\x0a\x0c\x08\x02\x12\x08a:secret"

func TestResponsesOfTheCollector(t *testing.T) {
	for why, tc := range map[string]struct {
		status           int // of the first response; 0: the connection is closed. Later ones are 200.
		retryAfter, body string
		requests, sent   int
		pause            time.Duration
	}{
		"200":             {status: 200, requests: 1, sent: 3},
		"429":             {status: 429, retryAfter: "2", requests: 2, sent: 3, pause: 2 * time.Second},
		"502":             {status: 502, requests: 2, sent: 3},
		"503":             {status: 503, retryAfter: "Wed, 21 Oct 2015 07:28:00 GMT", requests: 2, sent: 3, pause: 400 * time.Millisecond},
		"504":             {status: 504, requests: 2, sent: 3},
		"no response":     {requests: 2, sent: 3},
		"400":             {status: 400, requests: 1},
		"500":             {status: 500, requests: 1},
		"a redirect":      {status: 307, requests: 1},
		"a long pause":    {status: 503, retryAfter: "99999999999", requests: 1},
		"partial success": {status: 200, body: partialSuccess, requests: 1, sent: 1},
		"a wrong count":   {status: 200, body: "\x0a\x02\x08\x7f", requests: 1},
	} {
		t.Run(why, func(t *testing.T) {
			t.Parallel()
			var requests atomic.Int32
			var first atomic.Pointer[time.Time]
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Authorization") != "Bearer a:secret" || r.Header.Get("X-Tenant") != "1" {
					t.Errorf("headers %v", r.Header)
				}
				if now := time.Now(); requests.Add(1) == 1 {
					first.Store(&now)
				} else {
					if pause := now.Sub(*first.Load()); pause < tc.pause {
						t.Errorf("repeated after %v, want %v", pause, tc.pause)
					}
					return
				}
				if tc.status == 0 {
					panic(http.ErrAbortHandler)
				}
				w.Header().Set("Retry-After", tc.retryAfter)
				w.Header().Set("Location", "http://localhost"+r.Host[strings.IndexByte(r.Host, ':'):])
				w.WriteHeader(tc.status)
				w.Write([]byte(tc.body))
			}))
			defer server.Close()
			var log bytes.Buffer
			e := Start(server.URL, "lb1", "Authorization: Bearer a:secret\nX-Tenant: 1\n", slog.New(slog.NewTextHandler(&log, nil)))
			feed(t, e, 3)
			testenv.Until(t, "three spans are sent or lost", func() bool { sent, lost := e.Counts(); return sent+lost >= 3 })
			sent, lost := e.Counts()
			if e.Stop(); int(sent) != tc.sent || sent+lost != 3 || int(requests.Load()) != tc.requests {
				t.Errorf("%d sent and %d lost in %d requests, want %d sent in %d", sent, lost, requests.Load(), tc.sent, tc.requests)
			}
			if strings.Contains(log.String(), "secret") || (log.Len() > 0) != (lost > 0) {
				t.Errorf("log: %s", &log)
			}
		})
	}
}

func FuzzResponse(f *testing.F) {
	f.Add(200, "", []byte(partialSuccess))
	f.Add(429, "7", []byte{})
	f.Fuzz(func(t *testing.T, status int, retryAfter string, body []byte) {
		if r := new(Exporter).outcome(status, retryAfter, body, 3); r.lost < 0 || r.lost > 3 || r.lost > 0 && r.err == nil || r.retry && r.lost != 3 {
			t.Errorf("%+v", r)
		}
	})
}
