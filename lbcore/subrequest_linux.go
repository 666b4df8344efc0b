package lbcore

import (
	"errors"
	"net/textproto"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// Bounds of the response to a subrequest, in bytes.
const (
	maxSubresponseHead = 32 << 10
	maxSubresponseBody = 64 << 10
)

// subrequestView has the frontend settings of a subrequest's exchange: no rules, no filters and no log.
var subrequestView = &frontendView{limits: http1.Limits{Head: maxSubresponseHead}}

// A subrequest is a GET that the proxy itself sends to a pool, on behalf of a client. An ordinary exchange carries it,
// so it follows all rules of the pool.
//
// No client sees the response before it is whole. So a subrequest can do one thing that other requests cannot: ask a
// second backend if the first one hangs, answers with a 5xx, or breaks its response off.
type subrequest struct {
	w        *worker
	pool     *Pool
	owner    *client   // the connection of the client
	via      transport // what a PROXY header says about that client
	head     []byte
	host     string // the value of its Host header
	connAuth bool   // see requestState.connAuth
	want     pickRequest

	deadline   time.Duration
	hedgeAfter time.Duration // how long an attempt may take before a second backend is asked
	timer      loop.Timer
	running    []*subclient // at most two, the older one first
	done       func()       // called once, on the loop, when the fields below are final

	response *subresponse // nil: no backend has answered with a status below 500
	backend  *Backend     // the last backend that has answered or failed
	retries  int
	delayed  bool // it has waited for a restart, or for hedgeAfter
}

// subclient is the client of a subrequest's exchange. It has no socket, and collects the response in memory.
type subclient struct {
	client
	transport transport
	request   *subrequest
	received  []byte
}

// newSubrequest returns a subrequest on behalf of the client of x. head is the whole request.
func (x *exchange) newSubrequest(pool *Pool, host string, head []byte, timeout time.Duration) *subrequest {
	v := pool.view.Load()
	s := &subrequest{
		w: x.w, pool: pool, owner: x.c.conn(), via: transport{proto: x.c.via.proto}, head: head, host: host, connAuth: x.req.ConnAuth(),
		want:     pickRequest{key: x.hashKey(v), preferred: x.stickyBackend(v)},
		deadline: x.w.Now() + timeout, hedgeAfter: signInHedgeAfter(timeout),
	}
	if v.cfg.SendProxy != 0 {
		s.via.src, s.via.dst = x.c.source(), x.c.destination()
	}
	return s
}

// start sends the subrequest, and calls done when it has ended. Both happen in a later turn of the loop, since the
// caller's request still uses the loop's buffers.
func (s *subrequest) start(done func()) {
	s.done = done
	s.w.Post(func() {
		s.w.Wheel.Set(&s.timer, s, s.w.Now()+s.hedgeAfter)
		c := s.newClient(retryState{pickRequest: s.want})
		c.x.dispatch()
		c.run()
	})
}

// newClient adds a client whose exchange is ready to be dispatched.
func (s *subrequest) newClient(state retryState) *subclient {
	c := &subclient{transport: s.via, request: s}
	c.transport.sub = c
	c.client = client{w: s.w, via: &c.transport, f: s.w.engine.subrequests, fd: noSocket, phase: phaseBusy, writable: true}
	s.running = append(s.running, c)

	// The exchange's HTTP version stays 1.0, so the response comes without chunks and interim responses.
	x := s.w.newExchange(&c.client)
	c.x = x
	x.setView(subrequestView)
	x.targetPool, x.pool, x.retryState = s.pool, s.pool.view.Load(), state
	x.headDoneAt, x.effect, x.connAuth, x.replayable = s.w.Now(), onlyReads, s.connAuth, true
	copy(x.method[:], "GET")
	x.toBackend.buffer(s.w, s.head)
	x.toBackend.done = true
	if x.pool.tls.sendsHost() {
		x.hostName = serverNameOf(s.host)
	}
	return c
}

// askAnother begins a second exchange, because the backend of x hangs or has failed. It does nothing unless the pool's
// rules allow a retry.
func (s *subrequest) askAnother(x *exchange, f failure) {
	state := x.retryState
	state.tried = slices.Clone(state.tried)
	f.sent, f.repeatable, f.replayable = true, true, true
	next := state.afterFailure(s.pool.view.Load(), x.rec.backend, f)
	if next.none() {
		return
	}
	x.resent = true
	c := s.newClient(state)
	c.x.dispatchTo(next.pickResult)
	s.w.Post(c.run) // not now, since x may be in the middle of its turn
}

// Expired implements loop.Expirer.
func (s *subrequest) Expired() {
	now := s.w.Now()
	s.delayed = true
	if now >= s.deadline {
		s.end(s.running, errSignInTimeout)
		return
	}
	next := now + s.hedgeAfter
	x := s.running[0].x
	due := x.since + s.hedgeAfter
	if x.up != nil && now < due {
		next = due
	}
	s.w.Wheel.Set(&s.timer, s, min(next, s.deadline))
	if x.up != nil && now >= due {
		s.askAnother(x, failure{kind: declaredDown, hedged: true})
	}
}

var (
	errOvertaken     = errors.New("another backend responded first")
	errSignInTimeout = errors.New("forward_auth_timeout has passed")
)

// end closes the exchanges that are still running, and reports the result. Those in late have taken too long.
func (s *subrequest) end(late []*subclient, cause error) {
	s.w.Wheel.Stop(&s.timer)
	running := s.running
	s.running = nil
	for _, c := range late {
		c.x.blameDelay(cause)
	}
	for _, c := range running {
		c.close()
	}
	s.w.Post(s.done)
}

// blameDelay records a timeout for the backend or the queue for which the exchange is waiting.
func (x *exchange) blameDelay(cause error) {
	if x.queued() {
		x.pool.slots.at(x.w.slot).queueTimeout.Add(1)
	}
	if u := x.up; u != nil {
		kind := serverTimeout
		if u.connecting {
			kind = connectTimeout
		}
		x.recordFailure(u.b, kind, cause)
		x.logFailure(u.b, kind, cause, 0)
	}
}

// exchangeEnded is called when the exchange of c ends, for any reason.
func (c *subclient) exchangeEnded() {
	s, x := c.request, c.x
	s.retries += x.rec.retries
	s.delayed = s.delayed || x.pausedFor > 0
	if x.rec.backend != nil && s.response == nil {
		s.backend = x.rec.backend
	}
	i := slices.Index(s.running, c)
	if i < 0 { // end is closing it
		return
	}
	s.running = slices.Delete(s.running, i, i+1)
	if whole := x.toClient.done || c.isFull(); whole && x.rec.status < 500 {
		s.response = parseSubresponse(c.received)
		s.end(s.running[:i], errOvertaken)
		return
	}
	if x.requestSent {
		s.askAnother(x, failure{kind: connClosed})
	}
	if len(s.running) == 0 {
		s.end(nil, nil)
	}
}

// collect implements client.write. It gives up a response that has become too long.
func (c *subclient) collect(buf []byte) int {
	c.received = append(c.received, buf...)
	c.broken = c.isFull()
	return len(buf)
}

func (c *subclient) isFull() bool { return len(c.received) > http1.MaxHead+maxSubresponseBody }

// hurried reports whether the request should not wait for one particular backend: see failure.hurried.
func (x *exchange) hurried() bool {
	if c := x.c.via.sub; c != nil && x.mustHurry(x.pool.cfg, c.request.deadline-x.w.Now(), c.request.hedgeAfter) {
		return true
	}
	return x.w.paused >= maxPaused
}

// parseSubresponse parses a response that an exchange has written. It returns nil if the head has grown too large.
func parseSubresponse(received []byte) *subresponse {
	var head http1.Response
	n, _ := head.Parse(received, &http1.Limits{Head: http1.MaxHead, Fields: http1.MaxFields}, http1.RequestInfo{})
	if n == 0 {
		return nil
	}
	r := &subresponse{status: head.Status, header: textproto.MIMEHeader{}}
	for i := range head.NumFields() {
		name, value := head.Field(i)
		r.header.Add(string(name), string(value))
	}
	if body := received[n:]; len(body) > 0 && len(body) <= maxSubresponseBody {
		r.body = body
	}
	return r
}
