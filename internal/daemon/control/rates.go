package control

import (
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

const (
	// liveWindow is the time over which present rates and latencies are measured.
	liveWindow = 5 * time.Second
	// maxReports limits the reports of a proxy that are kept for that. One comes each second, and one more with each
	// change of a backend. With many changes the window is shorter.
	maxReports = 16
)

// liveKey names a frontend, a pool, or a backend of a pool.
type liveKey struct{ pool, backend, frontend string }

// counters has the counters that rates are computed from.
type counters struct {
	requests, errors, in, out uint64
	latency                   status.Histogram
	refused, otherErrors      uint64
	connections               uint64
}

func frontendCounters(f *status.Frontend) counters {
	other := f.Outcomes.GaveUp
	if f.Requests == 0 { // mode tcp, whose failures have no status
		other = f.Outcomes.Unserved()
	}
	return counters{f.Requests, f.Status["5xx"] + f.Errors["cut"], f.BytesIn, f.BytesOut, f.Latency, status.Refused(f.Errors), other, f.Connections}
}

func backendCounters(b *status.Backend) counters {
	return counters{requests: b.Requests, errors: b.Errors, otherErrors: b.AllErrors() - b.Errors, in: b.BytesIn, out: b.BytesOut, latency: b.Latency}
}

func poolCounters(p *status.Pool) counters {
	sum := counters{requests: p.Requests, errors: p.NoBackend, latency: p.Latency}
	sum.otherErrors = p.Outcomes.AppError + p.Outcomes.GaveUp + p.Outcomes.QueueLimit
	for i := range p.Backends {
		b := &p.Backends[i]
		sum.errors, sum.in, sum.out = sum.errors+b.Errors, sum.in+b.BytesIn, sum.out+b.BytesOut
	}
	return sum
}

// sample is what rates need of one report. It leaves out what has counted nothing.
type sample struct {
	at               time.Time
	frontends, pools []keyedCounters // pools has their backends too
}

type keyedCounters struct {
	key liveKey
	counters
}

func sampleOf(s *ipc.ProxyState, now time.Time, room int) sample {
	out := sample{at: now, pools: make([]keyedCounters, 0, room)}
	add := func(to *[]keyedCounters, key liveKey, c counters) {
		if c.requests|c.errors|c.in|c.out|c.refused|c.connections != 0 || len(c.latency.Counts) > 0 {
			*to = append(*to, keyedCounters{key, c})
		}
	}
	for i := range s.Frontends {
		add(&out.frontends, liveKey{frontend: s.Frontends[i].Name}, frontendCounters(&s.Frontends[i]))
	}
	for i := range s.Pools {
		p := &s.Pools[i]
		add(&out.pools, liveKey{pool: p.Name}, poolCounters(p))
		for j := range p.Backends {
			add(&out.pools, liveKey{pool: p.Name, backend: p.Backends[j].ID}, backendCounters(&p.Backends[j]))
		}
	}
	return out
}

// reportWindow has a sample of each report of one proxy within liveWindow, oldest first.
type reportWindow []sample

// add stores a new report, and returns the rates since the oldest one.
func (r *reportWindow) add(s *ipc.ProxyState, now time.Time) *liveRates {
	room := 0
	if n := len(*r); n > 0 {
		room = len((*r)[n-1].pools)
	}
	*r = append(*r, sampleOf(s, now, room))
	for len(*r) > 2 && (now.Sub((*r)[1].at) >= liveWindow || len(*r) > maxReports) {
		(*r)[0], *r = sample{}, (*r)[1:]
	}
	first := (*r)[0]
	if took := now.Sub(first.at); took > 0 {
		return &liveRates{took, s.LatencyBounds, indexLater(first.frontends), indexLater(first.pools)}
	}
	return nil
}

// indexLater returns a function that makes a map of the list at its first call. The rates of pools are rarely asked for.
func indexLater(list []keyedCounters) func() map[liveKey]*counters {
	return sync.OnceValue(func() map[liveKey]*counters {
		index := make(map[liveKey]*counters, len(list))
		for i := range list {
			index[list[i].key] = &list[i].counters
		}
		return index
	})
}

// liveRates computes rates from the counters of a proxy's newest report. It is safe for concurrent use. nil knows none.
type liveRates struct {
	took             time.Duration // since the oldest report
	bounds           []time.Duration
	frontends, pools func() map[liveKey]*counters // of that report
}

// of returns the rates of one key. Counters that the oldest report lacks have started at 0.
func (r *liveRates) of(key liveKey, now counters) *status.Live {
	if r == nil {
		return nil
	}
	index, then := r.pools, counters{}
	if key.pool == "" {
		index = r.frontends
	}
	if c := index()[key]; c != nil {
		then = *c
	}
	rate := func(was, is uint64) float64 {
		if is < was {
			return 0 // another app with the same name
		}
		return float64(is-was) / r.took.Seconds()
	}
	l := &status.Live{
		Window: r.took, Requests: rate(then.requests, now.requests), Errors: rate(then.errors, now.errors),
		Refused: rate(then.refused, now.refused), BytesIn: rate(then.in, now.in), BytesOut: rate(then.out, now.out),
		OtherErrors: rate(then.otherErrors, now.otherErrors), Connections: rate(then.connections, now.connections),
	}
	h := now.latency.Sub(then.latency)
	l.P50, l.P95, l.P99 = h.Quantile(0.50, r.bounds), h.Quantile(0.95, r.bounds), h.Quantile(0.99, r.bounds)
	return l
}
