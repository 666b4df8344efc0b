package otlp

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	trace "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

func TestSpansSayWhatHappened(t *testing.T) {
	start := time.Unix(1e9, 0)
	s := convert(&lbcore.Span{
		Trace: [16]byte{1}, ID: [8]byte{2}, Parent: [8]byte{3}, Start: start, Asked: 1, Connected: 2, Answered: -1, Total: time.Second,
		Frontend: "https", Pool: "web", Backend: "web2", Tried: []string{"web1"}, Client: netip.MustParseAddrPort("192.0.2.1:5"), TLS: true, HTTP2: true,
		Method: "GET", Host: "a", Path: "/\xff", Status: 502, Reason: "bad_gateway",
	})
	got := map[string]string{}
	for _, a := range s.Attributes {
		switch v := a.Value.Value.(type) {
		case *common.AnyValue_StringValue:
			got[a.Key] = v.StringValue
		case *common.AnyValue_IntValue:
			got[a.Key] = time.Duration(v.IntValue).String()
		}
	}
	for key, want := range map[string]string{
		"url.path": "/\uFFFD", "url.scheme": "https", "network.protocol.version": "2", "tandem.backend": "web2", "tandem.tried": "web1",
		"http.response.status_code": "502ns", "http.request.resend_count": "1ns", "error.type": "bad_gateway", "client.address": "192.0.2.1",
	} {
		if got[key] != want {
			t.Errorf("%s is %q, want %q", key, got[key], want)
		}
	}
	if len(s.Events) != 2 || s.Status.Code != trace.Status_STATUS_CODE_ERROR || s.EndTimeUnixNano-s.StartTimeUnixNano != 1e9 || len(s.ParentSpanId) != 8 {
		t.Errorf("%v", s)
	}
	if _, err := proto.Marshal(s); err != nil {
		t.Error(err)
	}
	if s := convert(&lbcore.Span{Status: 200, Asked: -1, Connected: -1, Answered: -1}); s.ParentSpanId != nil || len(s.Events) != 0 || s.Status.Code != 0 {
		t.Errorf("%v", s)
	}
}

func TestASilentCollectorHoldsNothingUp(t *testing.T) {
	got := make(chan int, 10)
	refuse := true
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		var data trace.TracesData
		if err := proto.Unmarshal(body, &data); err != nil || r.Header.Get("Content-Type") != "application/x-protobuf" || r.URL.Path != "/v1/traces" {
			t.Errorf("%s %v: %v", r.URL, r.Header, err)
		}
		if refuse {
			refuse = false
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		got <- len(data.ResourceSpans[0].ScopeSpans[0].Spans)
	}))
	defer server.Close()
	e := Start(server.URL+"/v1/traces", "lb1", "", slog.New(slog.DiscardHandler))
	feed(t, e, 3)
	testenv.Until(t, "three spans are lost", func() bool { _, lost := e.Counts(); return lost == 3 })
	feed(t, e, 2)
	e.Stop() // it still sends the waiting spans
	if n := <-got; n != 2 {
		t.Errorf("%d spans, want 2", n)
	}
	if sent, lost := e.Counts(); sent != 2 || lost != 3 {
		t.Errorf("%d sent and %d lost, want 2 and 3", sent, lost)
	}
	server.Close()
	dead := Start(server.URL, "lb1", "", slog.New(slog.DiscardHandler))
	feed(t, dead, 1)
	dead.Stop()
	if _, lost := dead.Counts(); lost != 1 {
		t.Errorf("%d lost, want 1", lost)
	}
}

func feed(t *testing.T, e *Exporter, n int) {
	t.Helper()
	for range n {
		e.Spans.Put(lbcore.Span{Trace: [16]byte{1}, ID: [8]byte{1}, Method: "GET", Status: 200})
	}
}
