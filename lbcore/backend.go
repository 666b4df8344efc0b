package lbcore

import (
	"cmp"
	"errors"
	"net/netip"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// Backend is one running app of a pool. It is created by the first Pool.Set that lists its ID and address. Once a later
// Set leaves it out, it lives on until its last request has ended.
type Backend struct {
	id     string
	addr   netip.AddrPort
	socket string // the path of a Unix socket, used instead of addr
	host   string // BackendConfig.Host
	pool   *Pool

	name              atomic.Pointer[string] // BackendConfig.Name
	withoutSNI        atomic.Bool            // TLS connections to it omit SNI; see tlsClient.check
	configuredWeight  atomic.Int32           // the weight given to Pool.Set, times weightScale
	weight            atomic.Int32           // the weight that policies use: less during a slow start
	drain             atomic.Bool
	maint             atomic.Bool // it is in maintenance
	backup            atomic.Bool
	stickOnly         atomic.Bool                  // BackendConfig.StickyOnly
	keepShare         atomic.Bool                  // BackendConfig.KeepShare
	keepSticky        atomic.Bool                  // BackendConfig.KeepSticky
	unchecked         atomic.Bool                  // BackendConfig.Unchecked
	ownFrontend       atomic.Bool                  // BackendConfig.OwnFrontend
	checkPort         atomic.Uint32                // BackendConfig.CheckPort
	ownMaxConn        atomic.Int64                 // BackendConfig.MaxConn; 0: the pool's limit applies
	closed            atomic.Uint64                // BackendConfig.Closed
	sticky            atomic.Pointer[stickyTokens] // its sticky cookie's values in the latest poolView, or nil
	cookie            string                       // BackendConfig.Cookie; the pool's mu guards it
	ejection          atomic.Pointer[ejection]     // nil unless it is ejected as an outlier
	hedgeExtra        atomic.Int64                 // the time.Duration that hedgeDelay adds to hedgeAfter
	workersWanted     atomic.Int64                 // idle connections to be closed; see engine.freeWorker
	silenceCountedAt  atomic.Int64                 // when observeSilence last counted a timeout as an error
	ejections         atomic.Uint64                // how often it has been ejected
	checks            atomic.Uint64                // how many health checks it has had
	failedChecks      atomic.Uint64                // how many of those checks have failed
	falls             atomic.Pointer[falls]        // how often it went down; nil: its health has never changed
	consecutive5xx    atomic.Int32                 // 5xx responses in a row, on all loops
	consecutiveErrors atomic.Int32                 // errors in a row, on all loops
	sentSurplus       atomic.Bool                  // see stopSharing
	retired           atomic.Bool                  // it has left the pool, so no connection to it is kept
	status            atomic.Pointer[healthStatus]

	// slots has one entry for each loop, written by that loop alone. The last entry is for Pool.Acquire,
	// guarded by Pool.mu.
	slots lazySlots[backendSlot]

	departures departures

	lastError atomic.Pointer[requestError] // the latest failure of a request; nil if there was none

	// Reports that have been posted to the checker and are not handled yet. While one is pending, further reports of
	// the same kind are dropped, since they would add nothing.
	failure                       atomic.Pointer[error] // the error of a request's failed attempt to connect
	recheckDue, ejectDue, lateDue atomic.Bool

	checking checkState
	found    foundLimit
	shedders *shedders // see queue.shedders; the queue's mu guards it

	// For finishing.
	selectedWith              atomic.Pointer[healthStatus] // the latest passing status with which it was the selected backend
	portProbed, refusesProbes atomic.Bool                  // see probePort

	downBecause atomic.Pointer[string] // see BackendConfig.downBecause; nil: its checks decide
	upElsewhere atomic.Bool            // another balancer sees it up (PeerView.Up); only with CloseOnDown
	lost        atomic.Bool            // closeLost has closed its connections; changed only under Pool.mu

	// reservations counts the requests that count against the backend's MaxConn. All loops write it, so it is kept off
	// the cache lines of the fields that every request reads.
	reservations atomic.Int64
	_            [56]byte
}

// requestError is what went wrong with a request.
type requestError struct {
	kind failureKind
	err  error // the cause; nil if kind alone describes the failure
	at   time.Time
}

// healthStatus is what the checker last found out.
type healthStatus struct {
	up      bool
	wasUp   bool
	suspect bool
	outage  outage
	since   time.Time // when up last changed
	refused bool      // the last check got an answer that fails it, so other balancers' checks would fail too
	full    bool      // the server refused the last check because it has too many connections
	reason  string
	failure check.Failure
	checked time.Time
	took    time.Duration

	silence bool   // the last check got no answer
	alive   bool   // the last check could connect, or the backend has answered a request since the check before
	answers uint64 // the value of Backend.answers at the last check

	portClosed bool // only with KeepPresent: see Backend.hasClosedPort

	lastFault fault
}

func notChecked(now time.Time) *healthStatus {
	return &healthStatus{since: now, reason: "not checked yet"}
}

// backendSlot is a loop's own part of a backend.
type backendSlot struct {
	credit       int           // its current credit in smooth weighted round robin
	turn         uint64        // the virtual time of its next turn, for round robin in a large pool
	conns        upstreams     // this loop's connections to the backend, idle and in use
	lastRead     time.Duration // when this loop last received bytes from the backend
	responseTime time.Duration // a moving average
	count        backendCounts
	_            [64]byte // padding: another core writes the next slot, which must not share a cache line
}

// backendCounts are written by one loop and read by Snapshot.
type backendCounts struct {
	requests, connects, reused, bytesIn, bytesOut atomic.Uint64
	responses                                     [6]atomic.Uint64
	accepted                                      atomic.Uint64 // the connects that succeeded
	current, conns                                atomic.Int64
	latency                                       lazyHistogram
	outcomes                                      outcomeCounts
	endings                                       endingCounts

	errConnect, errDied, errResponse, errTimeout atomic.Uint64
}

func newBackend(p *Pool, c BackendConfig, slots int, now time.Time) *Backend {
	b := &Backend{
		id:     c.ID,
		addr:   c.Addr,
		socket: c.Socket,
		host:   c.Host,
		pool:   p,
		slots:  make(lazySlots[backendSlot], slots),
	}
	b.status.Store(notChecked(now))
	b.closed.Store(c.Closed)
	b.unchecked.Store(c.Unchecked)
	b.downBecause.Store(c.downBecause())
	b.configure(c)
	return b
}

func (b *Backend) configure(c BackendConfig) {
	b.configuredWeight.Store(int32(c.Weight * weightScale))
	b.weight.Store(int32(c.Weight * weightScale))
	b.drain.Store(c.Drain)
	b.backup.Store(c.Backup)
	if old := b.name.Load(); old == nil || *old != c.Name {
		b.name.Store(new(c.Name))
	}
	b.stickOnly.Store(c.StickyOnly)
	b.keepShare.Store(c.KeepShare)
	b.keepSticky.Store(c.KeepSticky)
	b.ownFrontend.Store(c.OwnFrontend)
	b.cookie = c.Cookie
	b.checkPort.Store(uint32(c.CheckPort))
	b.ownMaxConn.Store(int64(c.MaxConn))
	if b.closed.Swap(c.Closed) < c.Closed {
		b.pool.closeServer(b)
	}
	because := c.downBecause()
	wasBecause := b.downBecause.Swap(because)
	wasUnchecked := b.unchecked.Swap(c.Unchecked)
	if wasUnchecked != c.Unchecked || !reflect.DeepEqual(wasBecause, because) {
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
func (b *Backend) Weight() int { return int(b.configuredWeight.Load()) / weightScale }

// State returns its current state.
func (b *Backend) State() State {
	switch {
	case b.maint.Load():
		return StateMaint
	case !b.healthy():
		return StateDown
	case b.drain.Load():
		return StateDrain
	}
	return StateUp
}

// inFlight returns the number of its requests under way, on all loops.
func (b *Backend) inFlight() (n int64) {
	for i := range b.slots { // without an iterator, so that it is inlined in the policies
		if slot := b.slots[i].Load(); slot != nil {
			n += slot.count.current.Load()
		}
	}
	return n
}

// available reports whether it gets new requests.
func (b *Backend) available() bool { return b.State() == StateUp }

// gone reports whether it is down by its checks, is in maintenance, or has left its pool.
func (b *Backend) gone() bool { return b.retired.Load() || b.maint.Load() || !b.status.Load().up }

// answers counts the connections that it has accepted, and the responses that it has sent.
func (b *Backend) answers() (n uint64) {
	for slot := range b.slots.used() {
		n += slot.count.accepted.Load()
	}
	return n + b.responses()
}

// responses counts the responses that it has sent.
func (b *Backend) responses() (n uint64) {
	for slot := range b.slots.used() {
		c := &slot.count
		for class := range c.responses {
			n += c.responses[class].Load()
		}
	}
	return n
}

// received counts the bytes that all loops have received from the backend.
func (b *Backend) received() (n uint64) {
	for slot := range b.slots.used() {
		n += slot.count.bytesIn.Load()
	}
	return n
}

// maxBusy is how long after going down a backend may still be working on requests that this proxy has sent to it.
const maxBusy = 30 * time.Second

// busy reports whether the backend is down or ejected but still answers; see BackendSnapshot.Busy.
func (b *Backend) busy(st *healthStatus) bool {
	switch {
	case st.up:
		return b.ejection.Load() != nil
	case !st.wasUp || time.Since(st.since) > maxBusy:
		return false
	case st.silence:
		return st.alive || b.answers() != st.answers
	}
	return st.reason == "" // its last check has passed, but it needs more passes to be up
}

// hedgeDelay returns how long an attempt to connect to b may take before a second one begins, to another backend.
func (b *Backend) hedgeDelay() time.Duration { return hedgeAfter + time.Duration(b.hedgeExtra.Load()) }

func (b *Backend) setHedgeDelay(d time.Duration) {
	// All loops share hedgeExtra, so it is written only if it changes. In a LAN it never does.
	if b.hedgeDelay() != d {
		b.hedgeExtra.Store(int64(d - hedgeAfter))
	}
}

// reportFailure tells the checker that a connection attempt failed. It never blocks.
func (b *Backend) reportFailure(err error) {
	if b.pool.proxy.engine.isShortage(err) {
		return
	}
	if isSilence(err) {
		b.reportLate()
		return
	}
	if c := b.pool.proxy.checks; b.failure.Load() == nil && b.failure.CompareAndSwap(nil, &err) {
		c.post(func() { c.handleFailure(b) })
	}
}

// reportLate tells the checker that the backend's host is late in acknowledging a SYN or a request. It never blocks.
func (b *Backend) reportLate() {
	if st := b.status.Load(); !st.up || st.suspect || b.lateDue.Swap(true) {
		return
	}
	c := b.pool.proxy.checks
	c.post(func() {
		b.lateDue.Store(false)
		c.handleLate(b)
	})
}

// recordFailure counts a failure in n, and remembers it. It tells the checker if the failure says something about the
// backend's health. took is how long the attempt has lasted. A shortage of this host is no failure of the backend.
func (b *Backend) recordFailure(n *backendCounts, outlier *OutlierConfig, kind failureKind, err error, took time.Duration) {
	if b.pool.proxy.engine.isShortage(err) {
		return
	}
	b.lastError.Store(&requestError{kind, err, time.Now()})
	n.errorsOf(kind).Add(1)
	switch {
	case kind == unacked: // a late acknowledgement is only a suspicion, and not an error of the backend
	case isHostError(err): // the client has chosen the name, so only checks can judge the backend
	case isRefusal(err) && (b.failure.Load() != nil || b.status.Load().suspect):
		// The backend's failure has already been reported. So skip outlier detection, for which all requests that fail
		// in one outage count as one error.
		b.reportFailure(err)
	case kind.isSilence(err):
		now := b.pool.proxy.engine.now()
		b.observeSilence(outlier, max(now-took, 0), now)
		if kind != serverTimeout {
			b.reportLate()
		}
	default:
		b.observeError(outlier)
		if kind == connectFailed {
			b.reportFailure(err)
		}
	}
}

func (n *backendCounts) errorsOf(kind failureKind) *atomic.Uint64 {
	switch kind {
	case connectFailed, connectTimeout:
		return &n.errConnect
	case malformed:
		return &n.errResponse
	case serverTimeout:
		return &n.errTimeout
	}
	return &n.errDied
}

var errUnacked = errors.New("does not acknowledge TCP data")

func (b *Backend) snapshot() BackendSnapshot {
	st := b.status.Load()
	s := BackendSnapshot{
		ID: b.id, Addr: b.addr, Socket: b.socket, Weight: b.Weight(), Share: max(1, int(b.weight.Load())/weightScale), Backup: b.backup.Load(), MaxConn: int(b.maxConn()), State: b.State(),
		Since: st.since, Reason: st.reason, Failure: st.failure, CheckedAt: st.checked, CheckTook: st.took, Drain: b.drain.Load(),
	}
	s.Ejections, s.Spared, s.Full = b.ejections.Load(), b.spared(st), st.full
	s.FoundLimit = int(b.found.limit.Load())
	s.Suspect, s.StickyOnly = st.suspect, b.stickOnly.Load()
	s.Busy, s.Finishing, s.SentSurplus = b.busy(st), b.finishing(st), b.sentSurplus.Load()
	f := b.fallsNow()
	s.Falls, s.BadChecksWhenUp = f.count, f.failedWhenUp
	s.Checks, s.BadChecks = b.checks.Load(), b.failedChecks.Load()
	if e := b.ejection.Load(); e != nil {
		s.EjectedUntil = e.until
		if st.up {
			s.Since, s.Reason = e.since, e.String()
		}
	}
	if s.State == StateMaint {
		s.CheckedAt, s.Busy, s.Suspect = time.Time{}, false, false
	}
	if t := b.lastError.Load(); t != nil {
		s.LastError, s.LastErrorAt = t.kind.describe(t.err), t.at
	}
	for slot := range b.slots.used() {
		s.Counters.add(&slot.count)
	}
	s.Counters.Requests += s.Counters.Endings.Repeated // see countAttempt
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
	c.Outcomes.add(&n.outcomes)
	c.Endings.add(&n.endings)
	c.Errors.Connect += n.errConnect.Load()
	c.Errors.Died += n.errDied.Load()
	c.Errors.Response += n.errResponse.Load()
	c.Errors.Timeout += n.errTimeout.Load()
}

// weightScale multiplies the weights that policies use. Weights are integers, so without it a slow start could not
// reduce a configured weight of 1.
const weightScale = 16

// rampSteps is the number of steps in which a weight grows during a slow start. minRampStep is the shortest time
// between two steps.
const (
	rampSteps   = 50
	minRampStep = 20 * time.Millisecond
)

// rampWeight returns a backend's weight during a slow start, in which the weight grows evenly from 1. up is how long
// the backend has been up, and over is the length of the slow start. up is negative for a backend that came up after
// the caller had read the clock.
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
	w := int(b.configuredWeight.Load())
	if b.pool != nil {
		over := b.pool.view.Load().cfg.SlowStart
		if st := b.status.Load(); st.up && now.Sub(st.since) < over {
			w, again = rampWeight(w, now.Sub(st.since), over), max(over/rampSteps, minRampStep)
		}
	}
	b.weight.Store(int32(w))
	return again
}

// rampUp updates the weight during a slow start. It returns how long the checker should wait before calling it again,
// or 0 when the slow start is over.
func (b *Backend) rampUp(now time.Time) (again time.Duration) {
	again = b.updateWeight(now)
	if v := b.pool.view.Load(); again > 0 && (len(v.avail) > maxScanned || v.cfg.Policy == "hash") {
		b.pool.refresh() // the round-robin order and the hash table are built from the weights
	}
	return again
}

// A backend in maintenance is one that drains and is not checked. So it keeps its connections and its counters. When
// the maintenance ends it counts as new, and gets requests once it has passed one check.

// forMaintenance returns the configuration that a backend has during its maintenance.
func (c BackendConfig) forMaintenance() BackendConfig {
	c.Drain, c.Unchecked = true, true
	c.Unreachable, c.Failing = false, ""
	c.Weight = cmp.Or(c.Weight, DefaultWeight)
	return c
}

// setMaintenance is called with the pool's mu held, before the change is published.
func (b *Backend) setMaintenance(on bool) {
	if b.maint.Load() == on {
		return
	}
	c := b.pool.proxy.checks
	if on {
		b.maint.Store(true)
		c.post(func() {
			b.countChange(false)
			b.pool.proxy.engine.backendGone(b)
		})
		return
	}
	b.status.Store(notChecked(time.Now()))
	b.sentSurplus.Store(false)
	b.maint.Store(false)
	c.post(func() {
		b.checking.health = health{}
		b.status.Store(notChecked(time.Now())) // again, since the checker may have stored another status meanwhile
		b.pool.refresh()
		c.recheck(b)
	})
}
