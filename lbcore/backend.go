package lbcore

import (
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// Backend is one running app of a pool. Its life begins with the Pool.Set that brings its ID and address. After
// the Set that leaves it out, its life ends with its last request.
type Backend struct {
	id     string
	addr   netip.AddrPort
	socket string // instead of addr
	host   string // BackendConfig.Host
	pool   *Pool

	name              atomic.Pointer[string] // BackendConfig.Name
	withoutSNI        atomic.Bool            // see tlsClient.check
	configuredWeight  atomic.Int32           // the weight given to Pool.Set
	weight            atomic.Int32           // the weight that policies use: less during a slow start
	drain             atomic.Bool
	backup            atomic.Bool
	stickOnly         atomic.Bool                  // BackendConfig.StickyOnly
	unchecked         atomic.Bool                  // BackendConfig.Unchecked
	checkPort         atomic.Uint32                // BackendConfig.CheckPort
	ownMaxConn        atomic.Int64                 // its own maxconn; 0: the pool's
	closed            atomic.Uint64                // BackendConfig.Closed
	sticky            atomic.Pointer[stickyTokens] // of the last view; nil: none
	cookie            string                       // BackendConfig.Cookie; the pool's mu guards it
	ejection          atomic.Pointer[ejection]     // nil: it is not ejected
	suspect           atomic.Bool                  // it was silent when it should have answered: see Backend.markSuspect
	ejections         atomic.Uint64                // so far
	checks            atomic.Uint64                // made so far
	failedChecks      atomic.Uint64                // of these, bad ones
	consecutive5xx    atomic.Int32                 // 5xx responses in a row, on all loops
	consecutiveErrors atomic.Int32                 // errors in a row, on all loops
	retired           atomic.Bool                  // no longer in the set: keep no connection to it
	status            atomic.Pointer[healthStatus]

	// slots has one entry for each loop, written by that loop alone. The last entry is for Pool.Acquire,
	// guarded by Pool.mu.
	slots []backendSlot

	lastError atomic.Pointer[requestError] // the last, nil if there was none

	// What the checker has been told, and has not handled yet. More of each would say the same.
	failure              atomic.Pointer[error] // a failed connection
	recheckDue, ejectDue atomic.Bool

	checking checkState

	unreachable atomic.Bool // BackendConfig.Unreachable
	upElsewhere atomic.Bool // it is in PeerView.Up of a pool with CloseOnDown
	lost        bool        // its connections were closed; guarded by Pool.mu

	// reservations are the requests that count against its maxconn. All loops write it, so it lies far from what each
	// request reads.
	reservations atomic.Int64
	_            [56]byte
}

// requestError is what went wrong with a request.
type requestError struct {
	kind failureKind
	err  error // nil if kind says it all
	at   time.Time
}

// healthStatus is what the checker last found out.
type healthStatus struct {
	up      bool
	since   time.Time // when up last changed
	refused bool      // the last check got a bad answer, which every balancer would get
	full    bool      // the last check found too many connections
	reason  string
	failure check.Failure
	checked time.Time
	took    time.Duration
}

// backendSlot is a loop's own part of a backend.
type backendSlot struct {
	credit      int           // RoundRobin's
	turn        uint64        // when its turn comes, in a large pool
	conns       upstreams     // kept and busy connections
	lastRead    time.Duration // when its last bytes came
	connectTime time.Duration // of the last connection: see handshakeTime
	count       backendCounts
	_           [64]byte // keeps the next slot, of another core, out of the cache line
}

// backendCounts are written by one loop and read by Snapshot.
type backendCounts struct {
	requests, connects, reused, bytesIn, bytesOut atomic.Uint64
	responses                                     [6]atomic.Uint64
	current, conns                                atomic.Int64
	latency                                       lazyHistogram

	errConnect, errDied, errResponse, errTimeout atomic.Uint64
}

func newBackend(p *Pool, c BackendConfig, slots int, now time.Time) *Backend {
	b := &Backend{
		id:     c.ID,
		addr:   c.Addr,
		socket: c.Socket,
		host:   c.Host,
		pool:   p,
		slots:  make([]backendSlot, slots),
	}
	b.status.Store(&healthStatus{since: now, reason: "not checked yet"})
	b.closed.Store(c.Closed)
	b.unchecked.Store(c.Unchecked)
	b.unreachable.Store(c.Unreachable)
	b.configure(c)
	return b
}

func (b *Backend) configure(c BackendConfig) {
	b.configuredWeight.Store(int32(c.Weight))
	b.weight.Store(int32(c.Weight))
	b.drain.Store(c.Drain)
	b.backup.Store(c.Backup)
	if old := b.name.Load(); old == nil || *old != c.Name {
		b.name.Store(new(c.Name))
	}
	b.stickOnly.Store(c.StickyOnly)
	b.cookie = c.Cookie
	b.checkPort.Store(uint32(c.CheckPort))
	b.ownMaxConn.Store(int64(c.MaxConn))
	if b.closed.Swap(c.Closed) < c.Closed {
		b.pool.closeServer(b)
	}
	wasUnreachable := b.unreachable.Swap(c.Unreachable)
	if b.unchecked.Swap(c.Unchecked) != c.Unchecked || wasUnreachable != c.Unreachable {
		b.recheck()
	}
}

// ID returns the ID given to Pool.Set.
func (b *Backend) ID() string { return b.id }

// Addr returns the address given to Pool.Set. It is not valid if the backend is at a Unix socket.
func (b *Backend) Addr() netip.AddrPort { return b.addr }

// address names the address or socket at which it listens.
func (b *Backend) address() string {
	if b.socket != "" {
		return b.socket
	}
	return b.addr.String()
}

// Weight returns the weight that was given, 1 to MaxWeight.
func (b *Backend) Weight() int { return int(b.configuredWeight.Load()) }

// State returns its current state.
func (b *Backend) State() State {
	switch {
	case !b.healthy():
		return StateDown
	case b.drain.Load():
		return StateDrain
	}
	return StateUp
}

// inFlight returns the number of its requests under way, on all loops.
func (b *Backend) inFlight() (n int64) {
	for i := range b.slots {
		n += b.slots[i].count.current.Load()
	}
	return n
}

// available reports whether it gets new requests.
func (b *Backend) available() bool { return b.State() == StateUp }

// reportFailure tells the checker that a connection attempt failed. It never blocks.
func (b *Backend) reportFailure(err error) {
	if c := b.pool.proxy.checks; b.failure.Load() == nil && b.failure.CompareAndSwap(nil, &err) {
		c.post(func() { c.handleFailure(b) })
	}
}

// recordFailure counts a failure in n, and remembers it. It tells the checker if the failure says something about the
// backend's health.
func (b *Backend) recordFailure(n *backendCounts, outlier *OutlierConfig, kind failureKind, err error) {
	b.lastError.Store(&requestError{kind, err, time.Now()})
	// If this host has run out of ports or descriptors, that says nothing about the backend.
	ours := errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
	if !ours {
		b.observeError(outlier)
	}
	switch kind {
	case connectFailed, connectTimeout:
		n.errConnect.Add(1)
		if !ours {
			b.reportFailure(err)
		}
	case connClosed, declaredDown, unacked:
		n.errDied.Add(1)
		if errors.Is(err, syscall.ETIMEDOUT) || errors.Is(err, syscall.EHOSTUNREACH) {
			b.reportFailure(err)
		}
	case malformed:
		n.errResponse.Add(1)
	case serverTimeout:
		n.errTimeout.Add(1)
	}
}

// errUnacked is what markSuspect reports to the checker.
var errUnacked = errors.New("does not acknowledge TCP data")

// markSuspect tells the checker that the backend is silent, as when its host has lost its power. It never blocks.
func (b *Backend) markSuspect() {
	if !b.suspect.Load() {
		b.reportFailure(errUnacked)
	}
}

// confirmSuspect is called by the checker. Until the next good check, the pool prefers its other backends, and
// requests that wait for this one are moved.
func (b *Backend) confirmSuspect() {
	if b.status.Load().up && !b.suspect.Swap(true) {
		b.pool.refresh()
		b.pool.proxy.engine.backendSuspect(b)
	}
}

func (b *Backend) snapshot() BackendSnapshot {
	st := b.status.Load()
	s := BackendSnapshot{
		ID: b.id, Addr: b.addr, Socket: b.socket, Weight: b.Weight(), Share: int(b.weight.Load()), Backup: b.backup.Load(), MaxConn: int(b.maxConn()), State: b.State(),
		Since: st.since, Reason: st.reason, Failure: st.failure, CheckedAt: st.checked, CheckTook: st.took, Drain: b.drain.Load(),
	}
	s.Ejections, s.Spared, s.Full = b.ejections.Load(), b.spared(st), st.full
	s.Checks, s.BadChecks = b.checks.Load(), b.failedChecks.Load()
	if e := b.ejection.Load(); e != nil {
		s.EjectedUntil = e.until
		if st.up {
			s.Since, s.Reason = e.since, e.String()
		}
	}
	if t := b.lastError.Load(); t != nil {
		s.LastError, s.LastErrorAt = t.kind.String(), t.at
		if t.err != nil {
			s.LastError += ": " + t.err.Error()
		}
	}
	for i := range b.slots {
		s.Counters.add(&b.slots[i].count)
	}
	return s
}

func (c *BackendCounters) add(n *backendCounts) {
	c.Requests += n.requests.Load()
	c.Connects += n.connects.Load()
	c.Reused += n.reused.Load()
	c.BytesIn += n.bytesIn.Load()
	c.BytesOut += n.bytesOut.Load()
	c.Current += n.current.Load()
	c.Conns += n.conns.Load()
	for i := range n.responses {
		c.Responses[i] += n.responses[i].Load()
	}
	n.latency.addTo(&c.Latency)
	c.Errors.Connect += n.errConnect.Load()
	c.Errors.Died += n.errDied.Load()
	c.Errors.Response += n.errResponse.Load()
	c.Errors.Timeout += n.errTimeout.Load()
}

// rampSteps is the number of steps in which a weight grows. minRampStep is the shortest time between two steps.
const (
	rampSteps   = 50
	minRampStep = 20 * time.Millisecond
)

// rampWeight returns the weight of a backend that has been up for the time up, during a slow start that takes
// the time over. The weight grows evenly from 1. up is negative for a backend that came up after the caller had
// read the clock.
func rampWeight(weight int, up, over time.Duration) int {
	up = max(up, 0)
	if up >= over {
		return weight
	}
	return max(1, int(int64(weight)*int64(up)/int64(over)))
}

// updateWeight sets the weight that policies use. It returns after how long to call it again; 0 means never. Any
// goroutine may call it.
func (b *Backend) updateWeight(now time.Time) (again time.Duration) {
	w := b.Weight()
	if b.pool != nil {
		over := b.pool.view.Load().cfg.SlowStart
		if st := b.status.Load(); st.up && now.Sub(st.since) < over {
			w, again = rampWeight(w, now.Sub(st.since), over), max(over/rampSteps, minRampStep)
		}
	}
	b.weight.Store(int32(w))
	return again
}

// rampUp is called by the checker during a slow start. It returns after how long to call it again; 0 at the end.
func (b *Backend) rampUp(now time.Time) (again time.Duration) {
	again = b.updateWeight(now)
	if v := b.pool.view.Load(); again > 0 && (len(v.avail) > maxScanned || v.cfg.Policy == "hash") {
		b.pool.refresh() // the order of turns and the table of keys are made from the weights
	}
	return again
}

// OutlierConfig ejects backends that fail requests, whatever their checks say (passive health, like Envoy's outlier
// detection). The zero value ejects none.
type OutlierConfig struct {
	// Consecutive5xx is how many responses in a row with a status of 500 or more eject a backend; 0: none do.
	Consecutive5xx int
	// ConsecutiveErrors is how many errors in a row eject a backend; 0: none do. An error is no connection, no
	// good response, or no response in time.
	ConsecutiveErrors int
	// EjectionTime is how long the first ejection lasts. The second in a row lasts twice as long and so on, up
	// to MaxEjectionTime. The defaults are 30 s and 5 min; 100 ms to 24 h are allowed.
	EjectionTime, MaxEjectionTime time.Duration
	// MaxEjected is the percentage of a pool that may be ejected at one time, 1 to 100 (default 10). One
	// backend may be ejected in any case, but never the only one.
	MaxEjected int
}

func (c *OutlierConfig) on() bool { return c.Consecutive5xx > 0 || c.ConsecutiveErrors > 0 }

func (c *OutlierConfig) check(bad func(string, ...any)) {
	orDefault(&c.EjectionTime, 30*time.Second)
	orDefault(&c.MaxEjectionTime, max(5*time.Minute, c.EjectionTime))
	if c.MaxEjected == 0 {
		c.MaxEjected = 10
	}
	if min(c.Consecutive5xx, c.ConsecutiveErrors) < 0 || max(c.Consecutive5xx, c.ConsecutiveErrors) > 10_000 {
		bad("ejection after %d responses and %d errors: want 1 to 10000, or 0 for never", c.Consecutive5xx, c.ConsecutiveErrors)
	}
	if c.EjectionTime < 100*time.Millisecond || c.MaxEjectionTime < c.EjectionTime || c.MaxEjectionTime > 24*time.Hour {
		bad("ejection for %v to %v: want 100ms to 24h, and a maximum no shorter than the first", c.EjectionTime, c.MaxEjectionTime)
	}
	if c.MaxEjected < 1 || c.MaxEjected > 100 {
		bad("%d percent ejected at most: want 1 to 100", c.MaxEjected)
	}
}

// ejectionHistory remembers the ejections of one backend. It is pure, and owned by the checker.
type ejectionHistory struct {
	times int       // ejections in a row; each EjectionTime without trouble takes one off
	until time.Time // end of the last
}

// eject records an ejection that begins now, and returns its end.
func (e *ejectionHistory) eject(now time.Time, c *OutlierConfig) time.Time {
	if quietFor := now.Sub(e.until); e.times > 0 && quietFor > 0 {
		e.times = max(0, e.times-int(min(quietFor/c.EjectionTime, 1<<20)))
	}
	e.times = min(e.times+1, 1<<20)
	e.until = now.Add(min(c.EjectionTime*time.Duration(min(e.times, int(c.MaxEjectionTime/c.EjectionTime)+1)), c.MaxEjectionTime))
	return e.until
}

// mayEject reports whether one more of n backends may be ejected.
func mayEject(ejected, n, percent int) bool {
	return n > 1 && ejected < max(1, n*percent/100)
}

// ejection says why a backend gets no requests although its checks may be good.
type ejection struct {
	since, until time.Time
	reason       string
}

func (e *ejection) String() string {
	return fmt.Sprintf("ejected for %v: %s", e.until.Sub(e.since).Round(time.Millisecond), e.reason)
}

// healthy reports whether its checks are good and it is not ejected.
func (b *Backend) healthy() bool { return b.status.Load().up && b.ejection.Load() == nil }

// observeResponse is called by loops for each response, with the class of its status.
func (b *Backend) observeResponse(class int, c *OutlierConfig) {
	if !c.on() {
		return
	}
	if b.consecutiveErrors.Load() != 0 {
		b.consecutiveErrors.Store(0)
	}
	switch {
	case class < 5:
		if b.consecutive5xx.Load() != 0 {
			b.consecutive5xx.Store(0)
		}
	case c.Consecutive5xx > 0:
		if n := b.consecutive5xx.Add(1); int(n) >= c.Consecutive5xx {
			b.suspectOutlier(fmt.Sprintf("%d responses of 5xx in a row", n))
		}
	}
}

// observeError is called by loops for each error of the backend.
func (b *Backend) observeError(c *OutlierConfig) {
	if c.ConsecutiveErrors == 0 {
		return
	}
	if n := b.consecutiveErrors.Add(1); int(n) >= c.ConsecutiveErrors {
		b.suspectOutlier(fmt.Sprintf("%d errors in a row", n))
	}
}

// suspectOutlier asks the checker to eject the backend. It never blocks.
func (b *Backend) suspectOutlier(reason string) {
	if c := b.pool.proxy.checks; b.ejection.Load() == nil && !b.ejectDue.Swap(true) {
		c.post(func() {
			c.eject(b, reason)
			b.ejectDue.Store(false)
		})
	}
}

// eject is called by the checker. It returns nil if the backend is not ejected.
func (b *Backend) eject(e *ejectionHistory, reason string, now time.Time) *ejection {
	p := b.pool
	b.consecutive5xx.Store(0)
	b.consecutiveErrors.Store(0)
	c := &p.view.Load().cfg.Outlier
	if !c.on() || b.ejection.Load() != nil {
		return nil
	}
	next := *e
	out := &ejection{since: now, until: next.eject(now, c), reason: reason}
	if !p.tryEject(b, out, c.MaxEjected) {
		return nil
	}
	*e = next
	b.ejections.Add(1)
	p.refresh()
	p.proxy.log.Warn("backend ejected", "pool", p.name, "backend", b.id, "addr", b.address(), "for", out.until.Sub(now), "reason", reason)
	return out
}

// uneject ends the ejection, if there is one.
func (b *Backend) uneject() {
	if b.ejection.Swap(nil) == nil {
		return
	}
	b.pool.refresh()
	b.pool.proxy.log.Info("an ejected backend is back", "pool", b.pool.name, "backend", b.id, "addr", b.address())
}

// tryEject ejects b, if the pool allows one more ejected backend.
func (p *Pool) tryEject(b *Backend, out *ejection, percent int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for _, o := range p.backends {
		if o.ejection.Load() != nil {
			n++
		}
	}
	if !mayEject(n, len(p.backends), percent) {
		p.ejectRefused.Add(1)
		return false
	}
	b.ejection.Store(out)
	return true
}
