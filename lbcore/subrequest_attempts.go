package lbcore

import (
	"context"
	"errors"
	"time"
)

// A subrequest is a GET of the proxy's own to a pool. It does outside the loops what an exchange does on one: it follows
// the pool's policy, queue, timeouts and retries, and feeds its counters and its passive health.
type subrequest struct {
	pool      *Pool
	client    *subrequester
	message   []byte
	key       uint64
	preferred *Backend
	// hedgeAfter is how long an attempt may take before a second one begins beside it. A backend that hangs would
	// otherwise use up all the time.
	hedgeAfter time.Duration

	pausedFor time.Duration // the sum of its pauses between attempts

	attempts int
	last     *Backend // of the attempt that ended last; nil: none began
	tried    []*Backend
	resent   bool                      // it was repeated although a backend may have received it
	cancels  []context.CancelCauseFunc // of all attempts, in order
	running  int
	ended    chan subattempt
}

// subattempt is how one attempt has ended.
type subattempt struct {
	index   int
	backend *Backend
	resp    *subresponse
	kind    failureKind // 0: there is a response
}

// errOvertaken ends an attempt when a later one has got its response first.
var errOvertaken = errors.New("another backend responded first")

// run returns a response with a status below 500, or nil. ctx must have a deadline, and be canceled afterwards.
func (s *subrequest) run(ctx context.Context) *subresponse {
	s.pool.countSubrequest()
	s.ended = make(chan subattempt, 2) // no more run at a time
	hedge := time.NewTimer(s.hedgeAfter)
	defer hedge.Stop()
	for s.start(ctx); s.running > 0; {
		if s.running == 1 {
			hedge.Reset(s.hedgeAfter)
		}
		select {
		case <-hedge.C:
			s.retry(ctx, true)
		case a := <-s.ended:
			s.running, s.last = s.running-1, a.backend
			if a.resp != nil && a.resp.status < 500 {
				for _, cancel := range s.cancels[:a.index] {
					cancel(errOvertaken)
				}
				return a.resp
			}
			unsent := a.kind == connectFailed || a.kind == connectTimeout
			if s.retry(ctx, !unsent); unsent && s.running == 0 {
				s.retryAfterDelay(ctx)
			}
		}
	}
	return nil
}

// retry starts an attempt on another backend, if the pool allows one. As in decideRetry, a request that a backend may
// have received is repeated only once.
func (s *subrequest) retry(ctx context.Context, received bool) {
	cfg := s.pool.view.Load().cfg
	if ctx.Err() != nil || s.running > 1 || s.attempts > *cfg.Retries || received && s.resent || !s.pool.maySubrequestRetry() {
		return
	}
	if s.start(ctx) && received {
		s.resent = true
	}
}

// retryAfterDelay tries all backends again: see PoolConfig.RetryDelay and PoolConfig.RestartWait.
func (s *subrequest) retryAfterDelay(ctx context.Context) {
	delay := s.pool.view.Load().cfg.pauseAfter(s.pausedFor)
	if delay == 0 {
		return
	}
	s.pausedFor += delay
	select {
	case <-ctx.Done():
	case <-time.After(delay):
		s.tried = nil
		s.start(ctx)
	}
}

// start begins an attempt, and reports whether there was a backend for it. It waits in the pool's queue only if no other
// attempt runs.
func (s *subrequest) start(ctx context.Context) bool {
	p, want := s.pool, pickRequest{key: s.key, preferred: s.preferred, tried: s.tried}
	var lease *Lease
	full := true
	if p.waiting.Load() == 0 { // requests that wait already come first
		lease, full = p.acquire(want)
	}
	if full && s.running == 0 {
		lease, full = p.acquireInTurn(ctx, want)
	}
	switch {
	case lease == nil && !full && s.attempts == 0:
		p.outsideSlot().noBackend.Add(1)
		return false
	case lease == nil:
		return false
	case s.attempts > 0:
		p.outsideSlot().retries.Add(1)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	a := subattempt{index: s.attempts, backend: lease.b}
	s.attempts, s.running = s.attempts+1, s.running+1
	s.tried, s.cancels = append(s.tried, lease.b), append(s.cancels, cancel)
	go func() {
		a.resp, a.kind = s.attempt(ctx, lease.b)
		lease.Done(nil)
		s.ended <- a
	}()
	return true
}

// attempt asks one backend, and records the outcome.
func (s *subrequest) attempt(ctx context.Context, b *Backend) (*subresponse, failureKind) {
	p, began := s.pool, time.Now()
	v := p.view.Load()
	resp, kind, err := s.client.do(ctx, v, b, s.message)
	switch cause := context.Cause(ctx); {
	case err == nil:
		class, took := min(resp.status/100, 5), time.Since(began)
		b.outsideCounts().responses[class].Add(1)
		p.outsideSlot().responses[class].Add(1)
		p.outsideSlot().latency.observe(took)
		p.mu.Lock()
		b.outsideCounts().latency.observe(took)
		p.mu.Unlock()
		b.observeResponse(class, &v.cfg.Outlier)
	case cause == errOvertaken:
		b.recordFailure(b.outsideCounts(), &v.cfg.Outlier, kind, cause, time.Since(began))
	case cause != context.Canceled: // otherwise an earlier attempt has won, which says nothing about this backend
		b.recordFailure(b.outsideCounts(), &v.cfg.Outlier, kind, err, time.Since(began))
	}
	return resp, kind
}

// outsideSlot and outsideCounts are for requests outside the loops.
func (p *Pool) outsideSlot() *poolSlot           { return &p.slots[len(p.slots)-1] }
func (b *Backend) outsideCounts() *backendCounts { return &b.slots[len(b.slots)-1].count }

// processStart is where the clock of the retry budget outside the loops begins.
var processStart = time.Now()

func (p *Pool) countSubrequest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outsideSlot().requests.Add(1)
	p.outsideSlot().retryWindow.request(time.Since(processStart))
}

// maySubrequestRetry spends some of the retry budget, if there is any left.
func (p *Pool) maySubrequestRetry() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.cfg.RetryBudget; b == nil || p.outsideSlot().retryWindow.retry(time.Since(processStart), b, 1) {
		return true
	}
	p.outsideSlot().retriesRefused.Add(1)
	return false
}

// acquireInTurn is acquire after a wait in the pool's queue. full says that the wait was in vain.
func (p *Pool) acquireInTurn(ctx context.Context, want pickRequest) (lease *Lease, full bool) {
	cfg, n := p.view.Load().cfg, p.outsideSlot()
	defer p.waiting.Add(-1)
	if p.waiting.Add(1) > int64(*cfg.Queue) {
		n.queueFull.Add(1)
		return nil, true
	}
	n.queued.Add(1)
	ctx, cancel := context.WithTimeout(ctx, cfg.QueueTimeout)
	defer cancel()
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		if lease, full = p.acquire(want); !full {
			return lease, false
		}
		select {
		case <-p.freed:
		case <-ctx.Done():
		}
	}
	n.queueTimeout.Add(1)
	return nil, true
}
