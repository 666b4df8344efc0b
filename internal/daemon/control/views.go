package control

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/membership"
)

const (
	// viewedFor is how long somebody counts as looking after a request.
	viewedFor = 10 * time.Second
	// viewTimeout limits one question, and viewWait the wait for answers during a look.
	viewTimeout = 3 * time.Second
	// viewFresh is how old an answer may be for a single question. An operator who has just given a command wants to see
	// its effect.
	viewFresh = 100 * time.Millisecond
	viewWait  = 500 * time.Millisecond
	// maxViews limits the balancers that are shown. It is the number that the election knows at most.
	maxViews = 32
)

// views keeps the last report of each other balancer. It asks for new ones while run runs.
type views struct {
	query   func(ctx context.Context, node string) ([]byte, error)
	others  func() []membership.Member // the other balancers that gossip knows, including dead ones
	running sync.WaitGroup

	ownAlerts atomic.Pointer[[]status.Alert] // for this balancer's own report; nil: it does not follow troubles

	// These may be nil. They are called beside the other work, and may wait until their context ends.
	reported func(context.Context, *status.Status) // gets each report before it is shown
	watched  func(context.Context)                 // is called once a second while somebody looks

	mu      sync.Mutex      // protects what follows
	serving context.Context // while run runs
	nodes   map[string]*view
	viewed  time.Time // when somebody last looked
}

func newViews(others func() []membership.Member, ask func(context.Context, string) ([]byte, error)) *views {
	return &views{query: ask, others: others, nodes: make(map[string]*view)}
}

// run allows questions to the other balancers until ctx ends. It returns when all questions have ended.
func (v *views) run(ctx context.Context) error {
	v.serve(ctx)
	<-ctx.Done()
	v.stop()
	v.running.Wait()
	return nil
}

// tick asks the balancers that are due. It must be called once a second.
func (v *views) tick(now time.Time) {
	v.refresh(now, v.every(now)-status.ViewInterval/10)
	v.mu.Lock()
	defer v.mu.Unlock()
	if ctx := v.serving; ctx != nil && v.watched != nil && v.interval(now) == status.ViewInterval {
		v.running.Go(func() { v.watched(ctx) })
	}
}

func (v *views) serve(ctx context.Context) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.serving = ctx
}

// stop prevents further questions.
func (v *views) stop() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.serving = nil
}

// view is one other balancer.
type view struct {
	report  report
	at      time.Time // when the report arrived; zero: never
	clock   clock
	err     string        // why the last question failed
	queried time.Time     // time of the last question
	done    chan struct{} // closed when the present question has ended; nil: there is none
}

func (v *views) markViewed(now time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.viewed = now
}

// refresh asks the balancers whose answer is older than age, and forgets those that gossip no longer knows. It does not
// wait: each returned channel is closed when a question has ended.
func (v *views) refresh(now time.Time, age time.Duration) (asking []chan struct{}) {
	others := v.others()
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.serving == nil {
		return nil
	}
	known := make(map[string]bool)
	for _, m := range others[:min(len(others), maxViews)] {
		known[m.Name] = true
		n := v.nodes[m.Name]
		if n == nil {
			n = new(view)
			v.nodes[m.Name] = n
		}
		if n.done == nil && m.State.Present() && now.Sub(n.queried) >= age {
			n.queried, n.done = now, make(chan struct{})
			ctx := v.serving
			v.running.Go(func() { v.fetch(ctx, m.Name, n) })
		}
		if n.done != nil {
			asking = append(asking, n.done)
		}
	}
	for name, n := range v.nodes {
		if !known[name] && n.done == nil {
			delete(v.nodes, name)
		}
	}
	return asking
}

// every returns how often the others are asked now.
func (v *views) every(now time.Time) time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.interval(now)
}

func (v *views) interval(now time.Time) time.Duration {
	if now.Sub(v.viewed) < viewedFor {
		return status.ViewInterval
	}
	return status.IdleInterval
}

// fetch asks one node, within viewTimeout.
func (v *views) fetch(ctx context.Context, name string, n *view) {
	bound, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	var r report
	sent := time.Now()
	b, err := v.query(bound, name)
	got := time.Now()
	if err == nil {
		r, err = unpack(name, b)
	}
	if err == nil && v.reported != nil {
		comparing, cancel := context.WithTimeout(ctx, status.ViewInterval) // the report must not grow old meanwhile
		v.reported(comparing, &r.Status)
		cancel()
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		n.err = fmt.Sprintf("no answer within %v", viewTimeout)
	case err != nil:
		n.err = err.Error()
	default:
		n.report, n.at, n.err = r, got, ""
		n.clock = n.clock.better(readClock(sent, r.Status.At, got))
	}
	close(n.done)
	n.done = nil
}

// list returns what is known of the other balancers at now.
func (v *views) list(now time.Time) (out []status.NodeView) {
	others := v.others()
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, m := range others[:min(len(others), maxViews)] {
		one := status.NodeView{Node: m.Name, Member: status.MemberState(m.State.String()), Addr: netip.AddrPortFrom(m.Addr, m.Port)}
		if n := v.nodes[m.Name]; n != nil {
			one.Error = n.err
			if !n.at.IsZero() {
				s := n.report.Status
				one.Age, one.Status, one.Newest = now.Sub(n.at), &s, n.report.Newest
				one.ClockOffset, one.ClockExact = n.clock.offset, n.clock.exact
			}
		}
		out = append(out, one)
	}
	return out
}

// alerts returns the alerts of the other balancers that follow troubles, by name.
func (v *views) alerts() map[string][]status.Alert {
	v.mu.Lock()
	defer v.mu.Unlock()
	all := map[string][]status.Alert{}
	for name, n := range v.nodes {
		if n.report.Alerts != nil {
			all[name] = *n.report.Alerts
		}
	}
	return all
}

// refreshNow records that somebody looks, and waits for new reports.
func (v *views) refreshNow(ctx context.Context) {
	now := time.Now()
	v.markViewed(now)
	v.await(ctx, now)
}

// await asks the balancers whose reports are old. It returns when they have answered, or after viewWait, or when ctx ends.
func (v *views) await(ctx context.Context, now time.Time) {
	bound, cancel := context.WithTimeout(ctx, viewWait)
	defer cancel()
	for _, done := range v.refresh(now, viewFresh) {
		select {
		case <-done:
		case <-bound.Done():
			return
		}
	}
}

// Balancers ask each other for their status, so that each can show the whole cluster. Any member with the gossip key
// could send a false answer. So the answers are only shown to people, also by the event trouble, and no decision about
// traffic depends on them.

const (
	statusRequest  = "status v1"
	membersRequest = "members v1" // the answer is []status.Member, as compressed JSON
	// maxNewest limits the timeline entries in a report.
	maxNewest = 50
	// maxReport limits an uncompressed report, in bytes. About 10,000 backends fit.
	maxReport = 16 << 20
)

// report is what a balancer tells a peer of itself, as compressed JSON. It does not contain the members, since each balancer knows
// them itself.
type report struct {
	Status status.Status  `json:"status"`
	Newest []status.Entry `json:"newest"`

	Alerts *[]status.Alert `json:"alerts,omitempty"` // nil: it does not follow troubles
}

// pack encodes r in at most limit bytes. If it does not fit, older entries are removed first, then the rules, then
// details of the backends, then the backends, and at last the counters of the pools.
func (r report) pack(limit int) ([]byte, error) {
	r.Status.Members = nil
	for _, less := range []func(){
		func() {},
		func() { r.Newest = newestOf(r.Newest, 10) },
		func() { r.Status.Frontends = r.Status.Brief().Frontends },
		func() { r.Status.Pools = withoutDetails(r.Status.Pools) },
		func() { r.Status.Pools = withoutCounters(r.Status.Pools) },
		func() { r.Status.Pools = withoutBackends(r.Status.Pools) },
		func() { clearPoolCounters(r.Status.Pools) },
	} {
		less()
		if b, err := compressUpTo(r, limit); !errors.Is(err, errTooLong) {
			return b, err
		}
	}
	return nil, errors.New("this balancer's status is too large to be sent")
}

// newestOf returns the last n entries. If the last takeover of a VIP is older, it replaces the first of them.
func newestOf(all []status.Entry, n int) []status.Entry {
	first := max(0, len(all)-n)
	newest := slices.Clone(all[first:])
	for i, e := range slices.Backward(all) {
		if e.Kind == timeline.KindState && e.Enters(status.GroupActive) {
			if i < first {
				newest[0] = e
			}
			break
		}
	}
	return newest
}

// withoutDetails removes details of backends that only their own balancer's metrics show.
func withoutDetails(pools []status.Pool) []status.Pool {
	out := make([]status.Pool, len(pools))
	for i, p := range pools {
		bs := make([]status.Backend, len(p.Backends))
		for j, b := range p.Backends {
			b.Status, b.ErrorsBy, b.LastError = nil, nil, ""
			b.Endings, b.Falls, b.BadChecksWhenUp = status.Endings{}, 0, 0
			bs[j] = b
		}
		p.Backends, p.Endings, p.Outages = bs, status.Endings{}, status.Outages{}
		out[i] = p
	}
	return out
}

// withoutCounters also removes most figures of the backends that are up, and rounds the others.
func withoutCounters(pools []status.Pool) []status.Pool {
	out := make([]status.Pool, len(pools))
	for i, p := range pools {
		p.Backends = slices.Clone(p.Backends)
		for j := range p.Backends {
			b := &p.Backends[j]
			if b.State != status.BackendUp {
				continue
			}
			b.Since, b.CheckedAt, b.LastAt = b.Since.Truncate(time.Second), time.Time{}, time.Time{}
			b.CheckTook, b.Checks, b.BadChecks, b.Conns, b.Connects, b.Reused, b.BytesIn, b.BytesOut = 0, 0, 0, 0, 0, 0, 0, 0
			b.Outcomes = status.Outcomes{}
			if l := b.Live; l != nil {
				const exact = 100 * time.Microsecond
				b.Live = &status.Live{
					Window: l.Window.Round(time.Second), Requests: math.Round(10*l.Requests) / 10, Errors: math.Round(10*l.Errors) / 10,
					P50: l.P50.Round(exact), P95: l.P95.Round(exact), P99: l.P99.Round(exact), OtherErrors: math.Round(10*l.OtherErrors) / 10,
				}
			}
		}
		out[i] = p
	}
	return out
}

// withoutBackends leaves only the number of the backends that are up.
func withoutBackends(pools []status.Pool) []status.Pool {
	out := make([]status.Pool, len(pools))
	for i, p := range pools {
		p.MoreUp = p.Up()
		p.Backends = []status.Backend{}
		out[i] = p
	}
	return out
}

// clearPoolCounters leaves of each pool its state, and what has recently happened to its clients if some have failed.
func clearPoolCounters(pools []status.Pool) {
	for i := range pools {
		p := &pools[i]
		p.Requests, p.Retries, p.Queued, p.Outcomes = 0, 0, 0, status.Outcomes{}
		p.Status, p.Sticky, p.Queue, p.Live = nil, nil, nil, nil
		if p.Recent != nil && p.Recent.Unserved() == 0 {
			p.Recent = nil
		}
	}
}

// gzipWriters are reused, since each of them has hundreds of kilobytes.
var gzipWriters = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // fails only for invalid levels
	return z
}}

// compressJSON encodes and compresses an answer to another balancer.
func compressJSON(r any) ([]byte, error) { return compressUpTo(r, math.MaxInt) }

var errTooLong = errors.New("it is too long")

// boundedBuffer refuses more than limit bytes.
type boundedBuffer struct {
	data  []byte
	limit int
}

func (b *boundedBuffer) Write(p []byte) (int, error) {
	if len(p) > b.limit-len(b.data) {
		return 0, errTooLong
	}
	b.data = append(b.data, p...)
	return len(p), nil
}

// compressUpTo is compressJSON, but stops with errTooLong as soon as the result exceeds limit bytes.
func compressUpTo(r any, limit int) ([]byte, error) {
	b := boundedBuffer{limit: limit}
	z := gzipWriters.Get().(*gzip.Writer)
	defer gzipWriters.Put(z)
	z.Reset(&b)
	if err := jsonv2.MarshalWrite(z, r, json.DefaultOptionsV1()); err != nil {
		return nil, fmt.Errorf("report: %w", err)
	}
	if err := z.Close(); err != nil {
		return nil, fmt.Errorf("report: %w", err)
	}
	return b.data, nil
}

// decompressJSON decodes the answer of another balancer. Any member could have sent it, so each text becomes one plain line.
func decompressJSON(b []byte, into any) error {
	z, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		return fmt.Errorf("report: %w", err)
	}
	text, err := io.ReadAll(io.LimitReader(z, maxReport+1))
	switch {
	case err != nil:
		return fmt.Errorf("report: %w", err)
	case len(text) > maxReport:
		return fmt.Errorf("report: more than %d bytes", maxReport)
	}
	if err := json.Unmarshal(api.Printable(text, " "), into); err != nil {
		return fmt.Errorf("report: %w", err)
	}
	return nil
}

// unpack decodes the report of the balancer called node.
func unpack(node string, b []byte) (report, error) {
	var r report
	if err := decompressJSON(b, &r); err != nil {
		return report{}, err
	}
	if r.Status.Node != node {
		return report{}, fmt.Errorf("report: %s says that it is %q", node, r.Status.Node)
	}
	r.Status.Members = nil
	r.Newest = r.Newest[max(0, len(r.Newest)-maxNewest):]
	return r, nil
}

// clockAge is how long an older but more exact reading of another node's clock is preferred.
const clockAge = time.Minute

// clock compares another node's clock with this one's.
type clock struct {
	offset time.Duration // how far the other clock is ahead
	exact  time.Duration // the possible error, in either direction
	read   time.Time     // when the other clock was read; zero: never
}

// readClock compares two clocks. This one showed sent at the question and got at the answer. The other one showed said
// in between.
func readClock(sent, reported, got time.Time) clock {
	half := got.Sub(sent) / 2
	return clock{offset: reported.Sub(sent.Add(half)), exact: half, read: got}
}

// better returns the new reading, or the old one while that is more exact and recent.
func (c clock) better(fresh clock) clock {
	if !c.read.IsZero() && c.exact < fresh.exact && fresh.read.Sub(c.read) < clockAge {
		return c
	}
	return fresh
}
