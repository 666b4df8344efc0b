package lbcore

import (
	"net/netip"
	"sync/atomic"
	"time"
)

// Tracing records requests of a frontend as spans (W3C Trace Context). If a request has a traceparent header, its span
// joins that trace. The backend gets a traceparent header that names the proxy's span.
type Tracing struct {
	// Sample makes the frontend record one in every Sample requests; it must be at least 1. A request that a proxy in
	// FrontendConfig.Trusted has marked as sampled is always recorded.
	Sample int
	Spans  *Spans
}

// Spans queues finished spans. A loop never waits for the reader: when the queue is full, spans are lost and counted.
type Spans struct {
	queue chan Span
	lost  atomic.Uint64
}

// NewSpans returns a queue for up to room spans.
func NewSpans(room int) *Spans { return &Spans{queue: make(chan Span, room)} }

// Queue returns the spans of requests that have ended.
func (s *Spans) Queue() <-chan Span { return s.queue }

// Lost counts spans that found the queue full.
func (s *Spans) Lost() uint64 { return s.lost.Load() }

// Put adds a span, or counts it as lost.
func (s *Spans) Put(span Span) {
	select {
	case s.queue <- span:
	default:
		s.lost.Add(1)
	}
}

// Span describes one request.
type Span struct {
	Trace      [16]byte
	ID, Parent [8]byte // Parent is zero if the trace begins here

	Start     time.Time     // when the request's first byte came
	Asked     time.Duration // from Start until the first attempt on a backend; -1: there was none
	Connected time.Duration // from Start until there was a connection to the backend that answered
	Answered  time.Duration // from Start until the head of that backend's response had come
	Total     time.Duration // from Start until the kernel had the last byte of the response

	Frontend, Rule, Pool string
	Backend              string   // the last backend that was tried
	Tried                []string // the backends that were tried earlier, and failed
	Client               netip.AddrPort
	TLS, HTTP2           bool
	HTTP3                bool   // if true, HTTP2 is true too: the proxy translates HTTP/3 into HTTP/2
	Method, Host, Path   string // Path omits the query, which may hold secrets
	Status               int    // 0: no response was sent
	Reason               string // why the proxy ended the request, as a keyword that never changes
}

func (t *Tracing) check(bad func(string, ...any)) {
	if t != nil && (t.Sample < 1 || t.Sample > MaxSample || t.Spans == nil) {
		bad("tracing one in %d requests: want 1 to %d, and a queue for the spans", t.Sample, MaxSample)
	}
}
