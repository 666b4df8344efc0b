package proxy

import (
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
)

// state returns what control shows, and the summary by which the keeper judges whether this balancer can serve.
func (p *Process) state() (full *ipc.PackedState, brief *ipc.ProxyState) {
	full = &ipc.PackedState{ProxyState: p.stateWithoutPools()}
	full.Grow(int(p.reportSize.Load() * 17 / 16)) // with room for counters that have grown
	var ready readiness
	setup, views := p.setup.Load(), map[string]ipc.PoolView{}
	for pool := range p.core.Pools() {
		if pool.Name() == settings.StatsPool { // the statistics page does not show how well this node serves
			continue
		}
		summary := pool.Summary()
		p.addView(views, pool, &summary)
		state := poolState(&summary)
		setup.describePool(&state)
		full.AddPool(&state)
		ready.addPool(summary.Present)
		for b := range pool.Backends() {
			full.AddBackend(new(backendState(b)))
			ready.addBackend(b)
		}
	}
	p.reportSize.Store(int64(full.Size()))
	brief = ready.state()
	brief.Views = views
	full.Up, full.Total = brief.Up, brief.Total
	if full.Memory != nil && full.Memory.Low {
		brief.Memory = &status.Memory{Low: true}
	}
	return full, brief
}

func (p *Process) stateWithoutPools() ipc.ProxyState {
	s := p.core.SnapshotWithoutPools()
	out := ipc.ProxyState{LatencyBounds: latencyBounds, Retired: p.retired.Load()}
	out.LogLines, out.LogLost = s.AccessLog.Lines, s.AccessLog.Lost+p.collectors.dropped()
	out.Shortage = p.core.Shortage()
	if m := s.Memory; m.Budget > 0 {
		out.Memory = &status.Memory{Budget: m.Budget, Used: m.Used, Low: m.Low, Shed: m.Shed, Refused: m.Refused}
	}
	for _, f := range s.Frontends {
		c := f.Counters
		rules := ruleStates(f.Rules)
		out.Frontends = append(out.Frontends, status.Frontend{
			Name: f.Name, Connections: c.Accepted, Current: c.Current, Requests: c.Requests,
			BytesIn: c.BytesIn, BytesOut: c.BytesOut, Status: classes(c.Responses),
			Tunnels: c.Tunnels, Retries: c.Retries, Outcomes: outcomes(c.Outcomes), Backlog: c.Backlog,
			Errors: map[string]uint64{
				"bad_request": c.Errors.BadRequest, "max_body_bytes": c.Errors.LargeBody, "no_rule": c.Errors.NoRule, "no_backend": c.Errors.NoBackend, "bad_gateway": c.Errors.BadGateway,
				"timeout": c.Errors.Timeout, "client_timeout": c.Errors.HeaderTime, "aborted": c.Errors.Aborted, "cut": c.Errors.Cut,
				"bad_proxy_header": c.Errors.BadProxy, "bad_tls_greeting": c.Errors.BadHello,
				"queue_full": c.Errors.QueueFull, "queue_timeout": c.Errors.QueueTime, "overload": c.Errors.Shed,
				"source_denied": c.Errors.SourceDenied, "source_rate": c.Errors.SourceRate, "source_maxconn": c.Errors.SourceConns, "maxconn": c.Errors.Full,
				status.ReasonBlocked: c.Errors.Blocked,
			},
			Latency: histogram(&c.Latency), TLS: tlsState(c.TLS), HTTP2: http2State(c.HTTP2), HTTP3: http2State(c.HTTP3), Rules: rules, Compression: compressionState(c.Compression),
		})
	}
	return out
}

// All pools and backends that have counted nothing share these maps, which are never changed.
var (
	noResponses = map[string]uint64{"1xx": 0, "2xx": 0, "3xx": 0, "4xx": 0, "5xx": 0}
	noErrors    = map[string]uint64{"connect": 0, "died": 0, "response": 0, "timeout": 0}
	noRefusals  = map[string]uint64{"full": 0, "timeout": 0, "overload": 0}
)

func poolState(p *lbcore.PoolSnapshot) status.Pool {
	c, refusals := &p.Counters, noRefusals
	if c.QueueFull+c.QueueTimeout+c.Shed > 0 {
		refusals = map[string]uint64{"full": c.QueueFull, "timeout": c.QueueTimeout, "overload": c.Shed}
	}
	return status.Pool{
		Name: p.Name, Policy: p.Policy, Check: p.Check, OnBackup: p.OnBackup, Panic: p.Panic, Present: p.Present,
		Waiting: p.Waiting, Queued: c.Queued, Queue: refusals, Sticky: stickyCounts(c.Sticky),
		LongestWait: p.LongestWait, MaxWait: p.MaxWait, Overloaded: p.Overloaded,
		RetriesRefused: c.RetriesRefused, EjectionsRefused: c.EjectionsRefused,
		Requests: c.Requests, Status: classes(c.Responses), Outcomes: outcomes(c.Outcomes),
		NoBackend: c.NoBackend, Retries: c.Retries, Latency: histogram(&c.Latency),
		Endings: endings(&c.Endings), Outages: status.Outages(p.Outages),
	}
}

func backendState(b *lbcore.BackendSnapshot) status.Backend {
	c, e := &b.Counters, &b.Counters.Errors
	failed, reasons := e.Connect+e.Died+e.Response+e.Timeout, noErrors
	if failed > 0 {
		reasons = map[string]uint64{"connect": e.Connect, "died": e.Died, "response": e.Response, "timeout": e.Timeout}
	}
	weight, present := b.Weight, share(b)
	if b.StickyOnly {
		weight, present = 0, 0
	}
	return status.Backend{
		ID: b.ID, Addr: b.Addr, Socket: b.Socket, State: status.BackendState(b.State), Since: b.Since, Reason: b.Reason, Weight: weight,
		Failure: status.CheckFailure{Stage: status.CheckStage(b.Failure.Stage), Cause: status.CheckCause(b.Failure.Cause), Status: b.Failure.Status},
		Share:   present, Backup: b.Backup, Spared: b.Spared, Full: b.Full,
		SentSurplus: b.SentSurplus, Loops: b.Loops, MaxConn: b.MaxConn, EjectedUntil: b.EjectedUntil, Ejections: b.Ejections,
		Suspect: b.Suspect, Avoided: b.Avoided, Busy: b.Busy, FoundLimit: b.FoundLimit,
		Current: c.Current, Requests: c.Requests, Status: classes(c.Responses), Errors: failed, ErrorsBy: reasons,
		Conns: c.Conns, Connects: c.Connects, Reused: c.Reused, BytesIn: c.BytesIn, BytesOut: c.BytesOut,
		CheckedAt: b.CheckedAt, CheckTook: b.CheckTook, Checks: b.Checks, BadChecks: b.BadChecks, LastError: b.LastError, LastAt: b.LastErrorAt,
		Latency: histogram(&c.Latency), Outcomes: outcomes(c.Outcomes),
		Endings: endings(&c.Endings), Falls: b.Falls, BadChecksWhenUp: b.BadChecksWhenUp,
	}
}

func endings(e *lbcore.Endings) status.Endings {
	return status.Endings{
		NotConnected: e.NotConnected, OwnErrors: e.OwnErrors, ClientAborts: e.ClientAborts, ServerAborts: e.ServerAborts,
		Repeated: e.Repeated, Moved: e.Moved, Mean: status.Times(e.Mean), Max: status.Times(e.Max),
	}
}

func outcomes(o lbcore.Outcomes) status.Outcomes {
	return status.Outcomes{
		Served: o.Served, AppError: o.AppError, BadGateway: o.BadGateway, Timeout: o.Timeout, GaveUp: o.GaveUp,
		NoBackend: o.NoBackend, QueueLimit: o.QueueLimit, ProxyError: o.ProxyError,
	}
}

// forwardedPools returns a snapshot with only the pools of these frontends.
func (p *Process) forwardedPools(frontends []settings.Frontend) (s lbcore.Snapshot) {
	for pool := range p.core.Pools() {
		if slices.ContainsFunc(frontends, func(f settings.Frontend) bool { return f.Pool == pool.Name() }) {
			one := pool.Summary()
			for b := range pool.Backends() {
				one.Backends = append(one.Backends, *b)
			}
			s.Pools = append(s.Pools, one)
		}
	}
	return s
}

// share returns the share of a backend whose weight is reduced now, and 0 for all others.
func share(b *lbcore.BackendSnapshot) int {
	if b.State != lbcore.StateUp || b.Share == b.Weight {
		return 0
	}
	return b.Share
}

// classes counts responses by the first digit of their status.
func classes(n [6]uint64) map[string]uint64 {
	if n == [6]uint64{} {
		return noResponses
	}
	return map[string]uint64{"1xx": n[1], "2xx": n[2], "3xx": n[3], "4xx": n[4], "5xx": n[5]}
}

// latencyBounds are the upper bounds of each histogram's buckets. The last bucket has none.
var latencyBounds = func() (bounds []time.Duration) {
	for i := range lbcore.HistogramBuckets - 1 {
		bounds = append(bounds, lbcore.HistogramBound(i))
	}
	return bounds
}()

// histogram leaves out the empty buckets at both ends.
func histogram(h *lbcore.Histogram) status.Histogram {
	from, to := 0, len(h.Counts)
	for from < to && h.Counts[from] == 0 {
		from++
	}
	for to > from && h.Counts[to-1] == 0 {
		to--
	}
	if from == to {
		return status.Histogram{}
	}
	return status.Histogram{From: from, Counts: slices.Clone(h.Counts[from:to]), Sum: h.Sum}
}
