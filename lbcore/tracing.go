package lbcore

import (
	"net/netip"
	"sync/atomic"
	"time"
)

// Tracing records requests of a frontend as spans of traces (W3C Trace Context). If the sender of a request
// names a trace, the request belongs to that one. Backends are told of the span.
type Tracing struct {
	// Sample is the number of requests of which one is recorded. If a proxy in FrontendConfig.Trusted has a
	// request recorded, it is always recorded here, too. At least 1.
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
	ID, Parent [8]byte // no Parent: the trace begins here

	Start     time.Time     // when its first byte came
	Asked     time.Duration // from Start until the first attempt on a backend; -1: there was none
	Connected time.Duration // from Start until there was a connection to the backend that answered
	Answered  time.Duration // from Start until the head of its response had come
	Total     time.Duration // from Start until the kernel had the last byte of the response

	Frontend, Rule, Pool string
	Backend              string   // the last one that was tried
	Tried                []string // backends before it, which failed
	Client               netip.AddrPort
	TLS, HTTP2           bool
	HTTP3                bool   // HTTP2 is set as well, since HTTP/3 becomes HTTP/2 inside
	Method, Host, Path   string // without the query, which may hold secrets
	Status               int    // 0: no response was sent
	Reason               string // why the proxy ended it, a stable word
}

func (t *Tracing) check(bad func(string, ...any)) {
	if t != nil && (t.Sample < 1 || t.Sample > MaxSample || t.Spans == nil) {
		bad("tracing one in %d requests: want 1 to %d, and a queue for the spans", t.Sample, MaxSample)
	}
}
