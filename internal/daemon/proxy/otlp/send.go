package otlp

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	collector "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	trace "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

// sameOrigin follows redirects only within the collector's origin, since they would take the headers elsewhere.
func sameOrigin(r *http.Request, via []*http.Request) error {
	if len(via) >= 10 || r.URL.Scheme != via[0].URL.Scheme || r.URL.Host != via[0].URL.Host {
		return http.ErrUseLastResponse
	}
	return nil
}

// tlsTransport returns a transport that trusts the system's roots as of the last reload.
func (e *Exporter) tlsTransport() *http.Transport {
	if roots := certchain.SystemRoots(); e.transport == nil || e.transport.TLSClientConfig.RootCAs != roots {
		e.transport = http.DefaultTransport.(*http.Transport).Clone() // the former one's idle connections time out
		e.transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	}
	return e.transport
}

func parseHeaders(lines string) http.Header {
	h := http.Header{}
	for line := range strings.Lines(lines) {
		name, value, _ := strings.Cut(line, ":")
		h.Add(name, strings.TrimSpace(value))
	}
	return h
}

// result is the outcome of one request to the collector.
type result struct {
	lost  int
	err   error         // why spans are lost
	retry bool          // the specification allows another attempt
	after time.Duration // the collector's Retry-After
}

// export sends a batch, and counts its spans.
func (e *Exporter) export(ctx context.Context, spans []*trace.Span) {
	body, err := proto.Marshal(&collector.ExportTraceServiceRequest{ResourceSpans: []*trace.ResourceSpans{{
		Resource: e.resource, ScopeSpans: []*trace.ScopeSpans{{Scope: &common.InstrumentationScope{Name: "tandem"}, Spans: spans}},
	}}})
	r := result{lost: len(spans), err: err}
	if err == nil {
		r = e.send(ctx, body, len(spans))
	}
	if now := time.Now(); r.lost > 0 && now.Sub(e.lastLogged) > logInterval {
		e.lastLogged = now
		e.log.Warn("traces are lost: the collector does not accept them", "endpoint", e.endpoint, "err", r.err)
	}
	e.sent.Add(uint64(len(spans) - r.lost))
	e.lost.Add(uint64(r.lost))
	chans.Sleep(ctx, min(r.after, retryLimit)) // the next batch must not come sooner, either
}

// send posts n spans until the collector gives a final response, or retryLimit is over.
func (e *Exporter) send(ctx context.Context, body []byte, n int) result {
	if ctx.Err() != nil {
		return e.post(context.Background(), endLimit, body, n)
	}
	end, pauses := time.Now().Add(retryLimit), backoff.Backoff{Min: firstPause, Max: maxPause}
	for {
		r := e.post(ctx, sendLimit, body, n)
		pause := pauses.Next()
		pause = max(pause/2+rand.N(pause/2), r.after)
		if !r.retry || pause > time.Until(end) || !chans.Sleep(ctx, pause) {
			return r
		}
	}
}

// post makes one attempt with n spans.
func (e *Exporter) post(ctx context.Context, limit time.Duration, body []byte, n int) result {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.endpoint, bytes.NewReader(body))
	if err != nil {
		return result{lost: n, err: err}
	}
	req.Header = e.header.Clone()
	req.Header.Set("Content-Type", "application/x-protobuf")
	var c http.Client
	if req.URL.Scheme == "https" {
		c.Transport = e.tlsTransport()
	}
	if len(e.header) > 0 {
		c.CheckRedirect = sameOrigin
	}
	resp, err := c.Do(req)
	if err != nil {
		return result{lost: n, err: cmp.Or(errors.Unwrap(err), err), retry: true}
	}
	defer resp.Body.Close()
	answer, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponse)) // the status counts, even if the body is cut
	return e.outcome(resp.StatusCode, resp.Header.Get("Retry-After"), answer, n)
}

// outcome interprets the response to a request with n spans.
func (e *Exporter) outcome(status int, retryAfter string, body []byte, n int) result {
	r := result{lost: n, err: fmt.Errorf("it answers %d %s", status, http.StatusText(status))}
	switch {
	case status/100 == 2:
		var resp collector.ExportTraceServiceResponse
		if proto.Unmarshal(body, &resp) != nil {
			return result{}
		}
		partial := resp.GetPartialSuccess()
		r.lost = int(min(max(partial.GetRejectedSpans(), 0), int64(n)))
		r.err = fmt.Errorf("it rejects %d of %d: %.200q", r.lost, n, e.redact(partial.GetErrorMessage()))
	case status == http.StatusTooManyRequests, status == http.StatusBadGateway, status == http.StatusServiceUnavailable, status == http.StatusGatewayTimeout:
		r.retry = true
		if seconds, err := strconv.ParseUint(retryAfter, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
			r.after = time.Duration(seconds) * time.Second
		} else if at, err := http.ParseTime(retryAfter); err == nil {
			r.after = time.Until(at)
		}
	}
	return r
}

// redact removes the words of the headers' values from a message of the collector, which may quote them.
func (e *Exporter) redact(message string) string {
	for _, values := range e.header {
		for word := range strings.FieldsSeq(strings.Join(values, " ")) {
			message = strings.ReplaceAll(message, word, "***")
		}
	}
	return message
}
