package lbcore

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/trace"
)

// traceState is what an exchange knows about its trace.
type traceState struct {
	trace.Context         // the proxy's own span if the request is recorded; else the sender's context, or zero
	parent        [8]byte // the sender's span
}

// joinTrace finds out which trace the request in x.req belongs to, and whether its span is recorded.
func (x *exchange) joinTrace(t *Tracing) {
	r := &x.rec.trace
	if v := x.req.Get("traceparent"); v != nil {
		r.Context, _ = trace.Parse(v)
	}
	wanted := r.Sampled && x.view.forwarded.trusts(netip.AddrFrom16(x.c.peer).Unmap())
	if r.Sampled = wanted || !x.w.skipTrace(t.Sample); !r.Sampled {
		return
	}
	r.parent = r.Span
	if r.Trace == ([16]byte{}) {
		binary.BigEndian.PutUint64(r.Trace[:8], rand.Uint64())
		binary.BigEndian.PutUint64(r.Trace[8:], rand.Uint64()|1)
	}
	binary.BigEndian.PutUint64(r.Span[:], rand.Uint64()|1)
}

// skipTrace reports whether to leave this request out of the sample.
func (w *worker) skipTrace(sample int) bool {
	if w.untraced++; w.untraced < sample {
		return true
	}
	w.untraced = 0
	return false
}

// endSpan records the span of an exchange that has ended.
func (x *exchange) endSpan() {
	r, t := &x.rec, x.view.cfg.Tracing
	now := x.w.Now()
	path, _, _ := bytes.Cut(r.field(2), []byte{'?'})
	s := Span{
		Trace: r.trace.Trace, ID: r.trace.Span, Parent: r.trace.parent,
		Start: time.Now().Add(r.startAt - now), Asked: since(r.startAt, r.firstAttemptAt), Connected: since(r.startAt, r.connectedAt), Answered: since(r.startAt, r.responseAt), Total: now - r.startAt,
		Frontend: x.c.f.name, Client: netip.AddrPortFrom(netip.AddrFrom16(x.c.peer).Unmap(), x.c.port), TLS: x.c.overTLS(), HTTP2: x.c.via.stream != nil, HTTP3: x.c.overHTTP3(),
		Method: string(r.field(0)), Host: string(r.field(1)), Path: string(path), Status: r.status, Reason: r.reason,
	}
	if x.pool != nil {
		s.Pool = x.targetPool.name
	}
	if r.backend != nil {
		s.Backend = r.backend.id
	}
	for _, b := range x.tried {
		s.Tried = append(s.Tried, b.id)
	}
	if x.rule != nil {
		s.Rule = x.rule.name
	}
	r.trace.Sampled = false // a request has only one span
	t.Spans.Put(s)
}
