package lbcore

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/textproto"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// Bounds of a subrequester.
const (
	maxSubresponseHead = 32 << 10 // bytes
	maxSubresponseBody = 64 << 10 // bytes
	maxSubrequestIdle  = 64       // kept connections
)

// subrequester sends the proxy's own requests to backends, in HTTP/1.1, and keeps their connections for the
// pool's idle timeout. It blocks, so it runs outside the loops.
type subrequester struct {
	mu   sync.Mutex
	idle []*subrequestConn
}

type subrequestConn struct {
	net.Conn
	backend *Backend
	buf     []byte      // room for a whole head
	gotByte bool        // a byte of the current response has been read
	expiry  *time.Timer // closes the connection when it has been idle for too long
}

type subresponse struct {
	status int
	header textproto.MIMEHeader
	body   []byte // nil if it exceeds maxSubresponseBody
}

func (c *subrequestConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.backend.outsideCounts().bytesIn.Add(uint64(n))
	c.gotByte = c.gotByte || n > 0
	return n, err
}

func (c *subrequestConn) close() {
	c.Close()
	c.backend.outsideCounts().conns.Add(-1)
}

// do sends a request, which must be idempotent, and reads the response. With an error, kind says what has failed.
func (s *subrequester) do(ctx context.Context, v *poolView, b *Backend, request []byte) (_ *subresponse, kind failureKind, _ error) {
	timedOut := func(err error) bool {
		e, is := errors.AsType[net.Error](err)
		return is && e.Timeout() || ctx.Err() != nil
	}
	n := b.outsideCounts()
	for c := s.take(b); ; c = nil {
		reused := c != nil
		if reused {
			n.reused.Add(1)
		} else {
			conn, err := dialBackend(ctx, v, b)
			switch {
			case err != nil && timedOut(err):
				return nil, connectTimeout, err
			case err != nil:
				return nil, connectFailed, err
			}
			n.connects.Add(1)
			n.conns.Add(1)
			c = &subrequestConn{Conn: conn, backend: b, buf: make([]byte, maxSubresponseHead)}
		}
		resp, reusable, err := c.roundTrip(ctx, request, v.cfg.Timeouts.Server)
		if !reusable || !s.keep(c, v.cfg) {
			c.close()
		}
		switch {
		case err == nil:
			return resp, 0, nil
		case timedOut(err):
			return nil, serverTimeout, err
		case c.gotByte:
			return nil, malformed, err
		case !reused: // the backend may have closed a reused connection while it was idle, so that case is retried
			return nil, connClosed, err
		}
	}
}

func dialBackend(ctx context.Context, v *poolView, b *Backend) (net.Conn, error) {
	network, addr := "tcp", b.addr.String()
	if b.socket != "" {
		network, addr = "unix", b.socket
	}
	d := &net.Dialer{Timeout: v.cfg.Timeouts.Connect}
	if v.tls != nil {
		conn, err := (&tls.Dialer{NetDialer: d, Config: v.tls.config(b, true)}).DialContext(ctx, network, addr)
		return conn, explainTLS(err)
	}
	return d.DialContext(ctx, network, addr)
}

// take returns the newest idle connection to b, or nil.
func (s *subrequester) take(b *Backend) *subrequestConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, c := range slices.Backward(s.idle) {
		if c.backend == b && c.expiry.Stop() {
			s.idle = slices.Delete(s.idle, i, i+1)
			return c
		}
	}
	return nil
}

// keep adds c to the idle connections. It returns false if there is no room for c.
func (s *subrequester) keep(c *subrequestConn, cfg *PoolConfig) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	same := 0
	for _, o := range s.idle {
		if o.backend == c.backend {
			same++
		}
	}
	if len(s.idle) == maxSubrequestIdle || same >= cfg.MaxIdle {
		return false
	}
	s.idle = append(s.idle, c)
	c.expiry = time.AfterFunc(cfg.Timeouts.Idle, func() {
		s.mu.Lock()
		s.idle = slices.DeleteFunc(s.idle, func(o *subrequestConn) bool { return o == c })
		s.mu.Unlock()
		c.close()
	})
	return true
}

func (c *subrequestConn) roundTrip(ctx context.Context, request []byte, timeout time.Duration) (resp *subresponse, reusable bool, err error) {
	// SetDeadline fails only on a closed connection, and then so does the write.
	_ = c.SetDeadline(time.Now().Add(timeout))
	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })
	c.gotByte = false
	n, err := c.Write(request)
	c.backend.outsideCounts().bytesOut.Add(uint64(n))
	if err == nil {
		resp, reusable, err = readSubresponse(c, c.buf)
	}
	return resp, stop() && reusable, err
}

// readSubresponse reads a final response. buf has maxSubresponseHead bytes.
func readSubresponse(r io.Reader, buf []byte) (resp *subresponse, reusable bool, err error) {
	var head http1.Response
	in, err := readFinalHead(r, buf, &head)
	if err != nil {
		return nil, false, err
	}
	resp = &subresponse{status: head.Status, header: textproto.MIMEHeader{}}
	for i := range head.NumFields() {
		name, value := head.Field(i)
		resp.header.Add(string(name), string(value))
	}
	var body http1.BodyReader
	body.Reset(head.Body, 0, true)
	for {
		data, n, done, bad := body.Next(in)
		resp.body, in = append(resp.body, data...), in[n:]
		switch {
		case bad != nil:
			return nil, false, bad
		case len(resp.body) > maxSubresponseBody:
			resp.body = nil
			return resp, false, nil
		case done:
			return resp, head.KeepAlive && len(in) == 0, nil
		case n > 0:
			continue
		}
		n, err := io.ReadAtLeast(r, buf, 1)
		if errors.Is(err, io.EOF) && body.EOF() == nil {
			return resp, false, nil
		} else if err != nil {
			return nil, false, err
		}
		in = buf[:n]
	}
}

// readFinalHead skips interim responses, and returns the bytes that came after the head.
func readFinalHead(r io.Reader, buf []byte, head *http1.Response) (rest []byte, err error) {
	for filled, interim := 0, 0; interim <= 8; {
		n, bad := head.Parse(buf[:filled], &http1.Limits{Head: len(buf)}, http1.RequestInfo{})
		switch {
		case bad != nil:
			return nil, bad
		case n > 0 && !head.Interim():
			return buf[n:filled], nil
		case n > 0:
			filled, interim = copy(buf, buf[n:filled]), interim+1
		default:
			if n, err = io.ReadAtLeast(r, buf[filled:], 1); err != nil {
				return nil, err
			}
			filled += n
		}
	}
	return nil, errors.New("too many interim responses")
}

// A subrequest is a GET that the proxy itself sends to a pool. It runs outside the loops, but behaves like an exchange
// on a loop: it follows the pool's policy, queue, timeouts and retries, and its results go into the pool's counters and
// passive health checks.
type subrequest struct {
	pool    *Pool
	send    func(context.Context, *poolView, *Backend, []byte) (*subresponse, failureKind, error) // see subrequester.do
	message []byte
	// hedgeAfter is how long an attempt may take before a second attempt begins beside it. A backend that hangs would
	// otherwise use up all the time. A request that waits for a restart also stops waiting this long before its
	// deadline, so that another backend can still answer.
	hedgeAfter time.Duration

	retryState
	attempts []*subattempt
	running  int
	ended    chan *subattempt
}

// subattempt is one attempt of a subrequest.
type subattempt struct {
	backend *Backend
	cancel  context.CancelCauseFunc
	resp    *subresponse
	kind    failureKind // 0: there is a response
	err     error
}

// errOvertaken ends an attempt when a later one has got its response first.
var errOvertaken = errors.New("another backend responded first")

// run returns a response with a status below 500, or nil. ctx must have a deadline, and be canceled afterwards.
func (s *subrequest) run(ctx context.Context) *subresponse {
	s.pool.countSubrequest()
	s.slot = len(s.pool.slots) - 1
	s.ended = make(chan *subattempt, 2) // at most two attempts run at a time
	first := pickResult{full: true}
	if s.pool.waiting.Load() == 0 { // do not overtake requests that are queued
		first = s.pool.pickOutside(s.pickRequest)
	}
	for s.dispatchTo(ctx, first); s.running > 0; {
		newest := s.attempts[len(s.attempts)-1]
		select {
		case <-time.After(s.hedgeAfter):
			if s.running == 1 {
				s.failed(ctx, newest.backend, failure{kind: declaredDown, sent: true})
			}
		case a := <-s.ended:
			s.running, s.last = s.running-1, a.backend
			if a.resp != nil && a.resp.status < 500 {
				for _, earlier := range s.attempts[:slices.Index(s.attempts, a)] {
					earlier.cancel(errOvertaken)
				}
				return a.resp
			}
			if a != newest && s.running > 0 { // a later attempt is still running, and serves as the retry
				continue
			}
			f := failure{kind: a.kind, err: a.err}
			// No client has seen any of the response, so the attempt can be retried as if the connection had closed.
			if !f.unaccepted() {
				f.kind, f.sent = connClosed, true
			}
			s.failed(ctx, a.backend, f)
		}
	}
	return nil
}

// failed handles an attempt that has failed or hangs, as decideRetry says.
func (s *subrequest) failed(ctx context.Context, b *Backend, f failure) {
	if ctx.Err() != nil {
		return
	}
	deadline, _ := ctx.Deadline()
	f.repeatable, f.replayable = true, true
	f.hedged = s.running > 0
	s.pool.mu.Lock()
	f.hurried = time.Until(deadline) <= s.hedgeAfter+s.pool.cfg.pauseAfter(s.pausedFor, false)
	// After a connect timeout the subrequest is not pinned, since it has no time to wait for the same backend again.
	f.pinned = f.kind != connectTimeout && s.sticksTo(b, s.pool.cfg)
	next := s.afterFailure(s.pool.view.Load(), b, f)
	s.pool.mu.Unlock()
	if next.pause > 0 {
		s.pause(ctx, next.pause)
	} else if !next.none() {
		s.dispatchTo(ctx, next.pickResult)
	}
}

func (s *subrequest) pause(ctx context.Context, length time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(length):
		s.pool.mu.Lock()
		got := s.pickAfterPause(s.pool.view.Load(), length)
		s.pool.mu.Unlock()
		s.dispatchTo(ctx, got)
	}
}

// dispatchTo begins an attempt on the chosen backend, after a wait in the queue if all are full.
func (s *subrequest) dispatchTo(ctx context.Context, got pickResult) {
	p := s.pool
	if got.full {
		got = p.pickInTurn(ctx, s.pickRequest)
	}
	switch pause := s.pauseForBackend(p.view.Load()); {
	case got.b != nil:
		s.start(ctx, newLease(got))
	case got.full:
	case pause > 0:
		s.pause(ctx, pause)
	default:
		p.outsideSlot().noBackend.Add(1)
	}
}

func (s *subrequest) start(ctx context.Context, lease *Lease) {
	if len(s.attempts) > 0 {
		s.pool.outsideSlot().retries.Add(1)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	a := &subattempt{backend: lease.b, cancel: cancel}
	s.attempts = append(s.attempts, a)
	s.running++
	go func() {
		a.resp, a.kind, a.err = s.attempt(ctx, lease.b)
		lease.Done(nil)
		s.ended <- a
	}()
}

// attempt asks one backend, and records the outcome.
func (s *subrequest) attempt(ctx context.Context, b *Backend) (*subresponse, failureKind, error) {
	p, began := s.pool, time.Now()
	v := p.view.Load()
	resp, kind, err := s.send(ctx, v, b, s.message)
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
	case cause != context.Canceled:
		// A canceled attempt is not recorded as a failure. It only lost to an attempt that began earlier.
		b.recordFailure(b.outsideCounts(), &v.cfg.Outlier, kind, err, time.Since(began))
	}
	return resp, kind, err
}

// outsideSlot and outsideCounts return the last slot, which counts the requests that are made outside the loops.
func (p *Pool) outsideSlot() *poolSlot           { return &p.slots[len(p.slots)-1] }
func (b *Backend) outsideCounts() *backendCounts { return &b.slots[len(b.slots)-1].count }

func (p *Pool) countSubrequest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outsideSlot().requests.Add(1)
	p.outsideSlot().retryWindow.request(p.proxy.engine.now())
}

// pickInTurn waits in the pool's queue, and then picks a backend as pickOutside does. The result has full set if the
// queue had no room or the wait timed out.
func (p *Pool) pickInTurn(ctx context.Context, want pickRequest) pickResult {
	cfg, n := p.view.Load().cfg, p.outsideSlot()
	if !p.startWaiting(*cfg.Queue) {
		n.queueFull.Add(1)
		return pickResult{full: true}
	}
	defer p.stopWaiting()
	n.queued.Add(1)
	ctx, cancel := context.WithTimeout(ctx, cfg.QueueTimeout)
	defer cancel()
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		if got := p.pickOutside(want); !got.full {
			return got
		}
		select {
		case <-p.freed:
		case <-ctx.Done():
		}
	}
	n.queueTimeout.Add(1)
	return pickResult{full: true}
}
