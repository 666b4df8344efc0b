// Package history keeps the figures behind the charts of the status page.
package history

import (
	"cmp"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

const (
	// maxHistory limits the frontends with a history, over all balancers.
	maxHistory = 32
	// reportDelay is how long the report of a balancer that lives may take to arrive, while somebody looks.
	reportDelay = 3 * time.Second
	// maxReportGap is the longest time between two reports over which their difference is spread.
	maxReportGap = 3 * status.IdleInterval
)

// resolutions are the ranges of the page's charts, and the time that one value stands for in each.
var resolutions = [...]struct{ span, step time.Duration }{
	{5 * time.Minute, 5 * time.Second}, {time.Hour, 30 * time.Second}, {24 * time.Hour, 10 * time.Minute},
}

// History keeps the figures of all balancers' frontends for a day, in memory. So the page shows how a failover affected
// clients, even if it is opened afterwards.
//
// It adds up the differences of counters, and not the rates that balancers report. Those are means over the last
// seconds, and the means of an old and a new active balancer would count the same clients twice.
//
// The zero value is ready, and it is safe for concurrent use.
type History struct {
	mu    sync.Mutex // protects what follows
	now   time.Time  // of the last Add
	lines map[historyKey]*record
}

type historyKey struct{ node, frontend string }

// record is the history of one frontend of one balancer.
type record struct {
	last    reading
	busy    time.Time // the last reading that counted a request
	buckets [len(resolutions)][]bucket
}

// reading is a frontend's counters at one time, by this balancer's clock.
type reading struct {
	at               time.Time
	requests, errors uint64
}

// bucket is what happened in one step.
type bucket struct {
	start            int64 // Unix time in seconds
	requests, errors float64
	p50, p95, p99    time.Duration // the highest that were reported
	incomplete       bool          // the balancer may have served more than it reported
}

// Add records the reports known at c.At. A report that was recorded before adds nothing.
func (h *History) Add(c status.Cluster) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lines == nil || c.At.Unix() < h.now.Unix() { // if the clock was set back, the times after it come again
		h.lines = make(map[historyKey]*record)
	}
	h.now = c.At
	for _, v := range c.Nodes {
		if v.Status == nil {
			continue
		}
		at := c.At.Add(-v.Age - v.Status.ProxyAge)
		for _, f := range v.Status.Frontends {
			key, now := historyKey{v.Node, f.Name}, reading{at, f.Requests, f.Status["5xx"] + f.Errors["cut"]}
			if r := h.lines[key]; r != nil {
				r.add(now, f.Live)
			} else if f.Live != nil && f.Live.Requests != 0 && h.makeRoom(at) { // an idle backup must not use up the lines
				h.lines[key] = begin(now, f.Live)
			}
		}
	}
	for key, r := range h.lines {
		for i, res := range resolutions {
			n, _ := slices.BinarySearchFunc(r.buckets[i], c.At.Add(-res.span-res.step).Unix(), compareStart)
			r.buckets[i] = r.buckets[i][n:]
		}
		if c.At.Sub(r.busy) > resolutions[len(resolutions)-1].span {
			delete(h.lines, key)
		}
	}
}

// makeRoom reports whether one more line can be kept. A line that has been idle for the shortest range gives way.
func (h *History) makeRoom(now time.Time) bool {
	if len(h.lines) < maxHistory {
		return true
	}
	for key, r := range h.lines {
		if now.Sub(r.busy) > resolutions[0].span {
			delete(h.lines, key)
			return true
		}
	}
	return false
}

// begin starts a record. The frontend was idle at the report before, so its rate tells all that it has served since.
func begin(first reading, live *status.Live) *record {
	r := &record{last: first, busy: first.at}
	window := live.Window.Seconds()
	r.spread(first.at.Add(-min(live.Window, status.ViewInterval)), first.at, live.Requests*window, live.Errors*window, live)
	return r
}

func (r *record) add(now reading, live *status.Live) {
	gap := now.at.Sub(r.last.at)
	switch {
	case gap < 10*time.Millisecond: // the same report
		return
	case gap > maxReportGap || now.requests < r.last.requests || now.errors < r.last.errors: // it was away, or counts from 0
		if r.unreported() {
			r.each(r.last.at, r.last.at.Add(min(gap, status.IdleInterval)), func(b *bucket, _ float64) { b.incomplete = true })
		}
	case now.requests > r.last.requests || now.errors > r.last.errors:
		r.spread(r.last.at, now.at, float64(now.requests-r.last.requests), float64(now.errors-r.last.errors), live)
		r.busy = now.at
	}
	r.last = now
}

// unreported says whether the frontend was busy when it was last heard of, and so probably served more.
func (r *record) unreported() bool { return r.busy.Equal(r.last.at) }

// spread shares out what was counted between two times.
func (r *record) spread(from, to time.Time, requests, errors float64, live *status.Live) {
	r.each(from, to, func(b *bucket, share float64) {
		b.requests, b.errors = b.requests+requests*share, b.errors+errors*share
		if live != nil {
			b.p50, b.p95, b.p99 = max(b.p50, live.P50), max(b.p95, live.P95), max(b.p99, live.P99)
		}
	})
}

// each calls f with every bucket between two times, and the share of that time which lies in it.
func (r *record) each(from, to time.Time, f func(b *bucket, share float64)) {
	from, to = from.Round(0), to.Round(0) // buckets go by the wall clock
	for i, res := range resolutions {
		for start := from.Truncate(res.step); start.Before(to); start = start.Add(res.step) {
			n, found := slices.BinarySearchFunc(r.buckets[i], start.Unix(), compareStart)
			if !found {
				r.buckets[i] = slices.Insert(r.buckets[i], n, bucket{start: start.Unix()})
			}
			inside := min(to.Sub(start), res.step) - max(from.Sub(start), 0)
			f(&r.buckets[i][n], float64(inside)/float64(to.Sub(from)))
		}
	}
}

func compareStart(b bucket, start int64) int { return cmp.Compare(b.start, start) }

// Line contains the figures of one frontend for the page: of five minutes, an hour and a day.
type Line struct {
	Node     string `json:"node"`
	Frontend string `json:"frontend"`
	series
	Hour series `json:"hour"`
	Day  series `json:"day"`
}

// series has figures in columns, oldest first. Steps without requests are left out.
type series struct {
	Step       int64     `json:"step"` // seconds
	End        int64     `json:"end"`  // Unix time up to which steps are complete
	At         []int64   `json:"at"`   // the start of each step, as Unix time
	Requests   []float64 `json:"requests"`
	Errors     []float64 `json:"errors"`
	P50        []int64   `json:"p50"` // nanoseconds
	P95        []int64   `json:"p95"`
	P99        []int64   `json:"p99"`
	Incomplete []int64   `json:"incomplete,omitempty"` // the starts of steps that were not reported in full
}

// series returns the complete steps of one resolution.
func (r *record) series(i int, now time.Time) series {
	step := resolutions[i].step
	end := now.Add(-reportDelay).Truncate(step)
	s := series{Step: int64(step.Seconds()), End: end.Unix()}
	for _, b := range r.buckets[i] {
		if b.start >= s.End {
			break
		}
		s.At = append(s.At, b.start)
		s.Requests, s.Errors = append(s.Requests, b.requests/step.Seconds()), append(s.Errors, b.errors/step.Seconds())
		s.P50, s.P95, s.P99 = append(s.P50, int64(b.p50)), append(s.P95, int64(b.p95)), append(s.P99, int64(b.p99))
		if b.incomplete {
			s.Incomplete = append(s.Incomplete, b.start)
		}
	}
	if r.unreported() && r.last.at.Before(end) { // it has fallen silent
		for start := r.last.at.Truncate(step); start.Before(end) && start.Before(r.last.at.Add(status.IdleInterval)); start = start.Add(step) {
			s.Incomplete = append(s.Incomplete, start.Unix())
		}
	}
	return s
}

// JSON returns the whole history in a stable order.
func (h *History) JSON() []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := make([]Line, 0, len(h.lines))
	for key, r := range h.lines {
		all = append(all, Line{key.node, key.frontend, r.series(0, h.now), r.series(1, h.now), r.series(2, h.now)})
	}
	slices.SortFunc(all, func(a, b Line) int {
		return cmp.Or(cmp.Compare(a.Frontend, b.Frontend), cmp.Compare(a.Node, b.Node))
	})
	b, err := json.Marshal(all)
	if err != nil {
		return []byte("[]") // these values can always be encoded
	}
	return b
}
