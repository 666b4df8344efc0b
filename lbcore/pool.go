package lbcore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// ErrNoBackend is returned by Pool.Acquire if every backend is unavailable, at its MaxConn, or already tried.
var ErrNoBackend = errors.New("lbcore: no backend is up")

// Pool is a named set of backends with one policy and one check.
type Pool struct {
	name  string
	proxy *Proxy
	view  atomic.Pointer[poolView] // what loops read
	slots lazySlots[poolSlot]      // one per loop

	departures departures
	failureLog logLimiter
	reentry    reentry

	queue       queue
	foundLimits atomic.Int64 // how many of its backends have a foundLimit now

	ejectRefused atomic.Uint64
	keepsShare   atomic.Bool // see KeepShare
	carriesTCP   atomic.Bool // the pool has carried a TCP session, so using a backup could split the writes to a database

	mu              sync.Mutex  // guards the fields below, and the last slot (Acquire's) of each backend and of policies
	cfg             *PoolConfig // may be shared, with the Name of another pool: see completePools
	policies        []policy    // one per slot
	tls             *tlsClient
	checkTLS        *tlsClient
	backends        []*Backend
	former          []formerBackend // removed backends whose cookies clients may still have, newest last
	closed          bool
	peers           PeerView
	outages         Outages
	maintenance     []BackendConfig // see SetMaintenance; these backends come last in the field backends
	nextMaintenance []BackendConfig // from SetMaintenance; takes effect with the next Set
	lingering       []*Backend      // removed backends whose connections CloseOnDown has not closed yet
	present         server          // the selected backend, which gets all connections (see Failback); zero if none
	publishTimer    *time.Timer     // publishes delayed changes (see publishDelay); nil if there are none
}

// Publishing a change is costly: it scans all backends, or rebuilds the hash table. And at startup all backends change
// state at about the same time. So some pools collect changes for publishDelay and publish them together: those with
// more than manyBackends backends, and those with the policy "hash".
const (
	manyBackends = 256
	publishDelay = 2 * time.Millisecond
)

// poolView is the state of a pool as the loops read it. It is immutable: publish replaces it as a whole.
type poolView struct {
	pool     *Pool
	cfg      *PoolConfig
	policies []policy
	tls      *tlsClient // nil: no TLS
	checkTLS *tlsClient // for checks; nil: no TLS
	tiers
	sticky *stickyView         // nil: no sticky sessions
	slots  lazySlots[poolSlot] // shared with the Pool: unlike the rest of this view, these counters change

	listed       bool          // Pool.Set has been called at least once
	awaitedUntil time.Duration // until this time (loops' clock), a request that finds no backend waits for one

	ownFrontends []*Backend // nil: no request can come back, so none gets passHeader
}

// poolSlot holds one loop's counters for a pool.
type poolSlot struct {
	requests, noBackend, retries    atomic.Uint64
	queued, queueFull, queueTimeout atomic.Uint64
	shed                            atomic.Uint64
	retriesRefused                  atomic.Uint64
	sticky                          stickyCounts
	retryWindow                     retryWindow // state of the retry budget; only this loop uses it
	responses                       [6]atomic.Uint64
	latency                         histogram
	outcomes                        outcomeCounts
	endings                         endingCounts
	_                               [64]byte // keeps the next slot, of another core, out of the cache line
}

func newPool(p *Proxy, name string, cfg *PoolConfig) *Pool {
	pool := &Pool{name: name, proxy: p, cfg: cfg, slots: make(lazySlots[poolSlot], p.slots())}
	pool.reentry.mark = newPassMark()
	pool.choosePolicies()
	pool.configureTLS()
	pool.publish()
	return pool
}

// choosePolicies makes a new policy for each slot. It allocates a new slice, since published views still use the old
// one. It is called with p.mu held, or before the pool is shared.
func (p *Pool) choosePolicies() {
	p.policies = make([]policy, p.proxy.slots())
	for slot := range p.policies {
		p.policies[slot] = newPolicy(p.cfg, slot)
	}
}

// configureTLS makes the TLS clients for requests and checks. It is called with p.mu held, or before the pool is
// shared.
func (p *Pool) configureTLS() {
	p.tls = newTLSClient(p.cfg.TLS, p.cfg.alpn())
	switch c := &p.cfg.Check; {
	case c.Plain:
		p.checkTLS = nil
	case c.TLS != nil:
		p.checkTLS = newTLSClient(c.TLS, "")
	default:
		p.checkTLS = p.tls
	}
}

// Name returns the name given to SetPools.
func (p *Pool) Name() string { return p.name }

// Set replaces the backends. A new backend is checked immediately, and gets requests once it has passed one check. A
// backend with an unchanged ID and address keeps its health and counters.
//
// A backend that is left out gets no new requests, and finishes those in flight. With CloseOnDown its connections are
// closed instead, unless another backend of the pool has the same address.
//
// If an ID is given twice or a backend is invalid, Set returns all errors and changes nothing.
func (p *Pool) Set(backends []BackendConfig) error {
	set := make([]BackendConfig, len(backends))
	seen := make(map[string]bool, len(backends))
	var errs []error
	for i, c := range backends {
		var err error
		if set[i], err = c.withDefaults(); err != nil {
			errs = append(errs, err)
		}
		if seen[c.ID] {
			errs = append(errs, fmt.Errorf("backend %q is given twice", c.ID))
		}
		seen[c.ID] = true
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("lbcore: pool %q: %w", p.name, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return fmt.Errorf("lbcore: pool %q was removed", p.name)
	}
	p.maintenance = nil
	for _, c := range p.nextMaintenance {
		if !seen[c.ID] {
			seen[c.ID] = true
			p.maintenance = append(p.maintenance, c)
		}
	}
	p.replace(set)
	return nil
}

// SetMaintenance names the backends that the next Set leaves out only temporarily, so call it before Set. These
// backends stay in the pool with their counters, but get no requests and no checks. Even with CloseOnDown their
// connections stay open, unless the pool selects another backend to get all connections (see Failback).
func (p *Pool) SetMaintenance(backends []BackendConfig) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nextMaintenance = slices.Clone(backends)
}

// KeepShare says whether a rule that splits traffic between pools still gives this pool its share while it has no
// backend. That suits a pool in maintenance, whose clients should get a 503 and not another pool. Turn it on before Set
// takes the backends away.
func (p *Pool) KeepShare(on bool) { p.keepsShare.Store(on) }

// inMaintenance returns the backends in maintenance whose connections CloseOnDown spares. p.mu is held.
func (p *Pool) inMaintenance() []BackendConfig {
	if !p.cfg.CloseOnDown {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.maintenance), func(c BackendConfig) bool {
		finishing := func(b *Backend) bool { return b.id == c.ID && b.finishing(b.status.Load()) }
		return p.replaced(c.address) && !slices.ContainsFunc(p.backends, finishing)
	})
}

// replace makes set and p.maintenance the backends of the pool, and publishes the change. p.mu is held.
func (p *Pool) replace(set []BackendConfig) {
	old := make(map[string]*Backend, len(p.backends))
	for _, b := range p.backends {
		old[b.id] = b
	}
	next := make([]*Backend, 0, len(set))
	var added []*Backend
	for i, c := range slices.Concat(set, p.maintenance) {
		maint := i >= len(set)
		if maint {
			c = c.forMaintenance()
		}
		b := old[c.ID]
		if b == nil || b.addr != c.Addr || b.socket != c.Socket || b.host != c.Host {
			b = newBackend(p, c, p.proxy.slots(), time.Now())
			added = append(added, b)
		} else {
			b.configure(c)
			b.updateWeight(time.Now())
			delete(old, c.ID)
		}
		b.setMaintenance(maint)
		next = append(next, b)
	}
	for _, b := range old {
		b.retired.Store(true)
		p.rememberFormer(b)
	}
	p.backends = next
	p.linger(old)
	p.publish()
	if c := p.proxy.checks; len(added)+len(old) > 0 {
		c.post(func() {
			for _, b := range old {
				c.remove(b)
				if b.inFlight() > 0 {
					p.proxy.engine.backendGone(b)
				}
			}
			c.add(added)
		})
	}
	p.proxy.notifyChange()
}

// publish makes the current state visible to loops. It is called with p.mu held, or before the pool is shared.
func (p *Pool) publish() {
	v := &poolView{pool: p, cfg: p.cfg, policies: p.policies, tls: p.tls, checkTLS: p.checkTLS, slots: p.slots}
	p.endEjectionsIfEmpty()
	v.tiers = tiersOf(p.backends, p.cfg.PanicThreshold)
	if v.onBackups && p.cfg.OneBackup {
		v.avail = v.avail[:1]
	}
	p.markUpElsewhere()
	if p.cfg.Failback.single() {
		v.tiers = p.presentTiers(v.tiers)
	} else {
		p.present = server{}
	}
	old := p.view.Load()
	if old != nil {
		p.logTierChange(old.tiers, v.tiers)
	}
	v.listed = p.backends != nil
	v.ownFrontends = ownFrontends(p.backends)
	v.awaitedUntil = p.awaitedUntil(old, v)
	v.sticky = newSticky(p.cfg, append(v.avail[:len(v.avail):len(v.avail)], v.stickOnly...))
	v.sticky.addAbsent(p)
	if !p.cfg.hashesClients() {
		v.avoidSuspects()
	}
	if p.cfg.Policy == "hash" {
		v.policies = withTable(v.policies, newMaglev(v.avail, v.outOf(p.backends)))
	}
	p.view.Store(v)
	p.outages.observe(len(v.avail) == 0, time.Now())
	p.closeLost()
	p.proxy.engine.wakeQueue(p)
}

// refresh publishes the pool's state, at once or after publishDelay. The checker calls it after a backend's state has
// changed.
func (p *Pool) refresh() {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.publishTimer != nil:
	case len(p.backends) > manyBackends || p.cfg.Policy == "hash":
		p.publishTimer = time.AfterFunc(publishDelay, p.publishLater)
	default:
		p.publish()
		p.proxy.notifyChange()
	}
}

func (p *Pool) publishLater() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.publishTimer = nil
	p.publish()
	p.proxy.notifyChange()
}

// reconfigure replaces the pool's configuration. Running health checks use the new one from their next round on.
func (p *Pool) reconfigure(cfg *PoolConfig) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cfg = cfg
	p.choosePolicies()
	p.configureTLS()
	p.publish()
	if cfg.CloseAfterResponse { // the operator has dealt with them
		for _, b := range p.backends {
			b.sentSurplus.Store(false)
		}
	}
}

// close ends the pool. Its requests in flight still end, and its checks stop.
func (p *Pool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.maintenance = true, nil
	p.replace(nil)
}

// Lease is the right to send one request to one backend.
type Lease struct {
	b        *Backend
	reserved bool // the lease counts against the backend's MaxConn, so Done must call unreserve
	done     atomic.Bool
}

// Backend returns the backend to use.
func (l *Lease) Backend() *Backend { return l.b }

// Revoked reports whether the holder must stop using the backend, since the pool has closed its own connections to it.
// See PoolConfig.CloseOnDown and Failback.
func (l *Lease) Revoked() bool { return l.b.lost.Load() }

// Done ends the lease. err says how the request went. An error that says that the connection was refused
// makes the backend suspect. Calls after the first do nothing.
func (l *Lease) Done(err error) {
	if l.done.Swap(true) {
		return
	}
	c := l.b.outsideCounts()
	c.current.Add(-1)
	if l.reserved {
		l.b.unreserve()
	}
	switch {
	case err == nil:
	case errors.Is(err, context.DeadlineExceeded):
		c.errTimeout.Add(1)
	case isDialError(err):
		c.errConnect.Add(1)
		l.b.reportFailure(err)
	default:
		c.errDied.Add(1)
	}
}

// Acquire picks a backend that is up and was not tried, for a caller outside the loops. key is for policies
// that need one. The error is ErrNoBackend. Acquire may be called from any goroutine.
func (p *Pool) Acquire(key uint64, tried ...*Backend) (*Lease, error) {
	got := p.pickOutside(pickRequest{key: key, tried: tried})
	if got.b == nil {
		return nil, fmt.Errorf("pool %q: %w", p.name, ErrNoBackend)
	}
	return newLease(got), nil
}

// pickOutside is pick for a caller outside the loops.
func (p *Pool) pickOutside(want pickRequest) pickResult {
	p.mu.Lock()
	defer p.mu.Unlock()
	want.slot = len(p.slots) - 1
	return p.view.Load().pick(want)
}

// outsideCounts returns the counters of the last slot, for the requests that are made outside the loops.
func (b *Backend) outsideCounts() *backendCounts { return &b.slots.at(len(b.slots) - 1).count }

func newLease(got pickResult) *Lease {
	c := got.b.outsideCounts()
	c.requests.Add(1)
	c.current.Add(1)
	return &Lease{b: got.b, reserved: got.reserved}
}

// Backends yields a snapshot of each backend, in the order of Set. To save memory in large pools it reuses one
// BackendSnapshot, so each pointer is valid only until the next iteration.
func (p *Pool) Backends() iter.Seq[*BackendSnapshot] {
	return func(yield func(*BackendSnapshot) bool) {
		p.mu.Lock()
		backends, v := p.backends, p.view.Load() // safe to use after Unlock: both are replaced, never modified
		inherited := p.lingeringSessions()
		p.mu.Unlock()
		var s BackendSnapshot
		for _, b := range backends {
			if s = v.snapshotOf(b, inherited); !yield(&s) {
				return
			}
		}
	}
}

func (p *Pool) snapshot() PoolSnapshot {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.totals()
	inherited := p.lingeringSessions()
	s.Backends = slices.Grow(s.Backends, len(p.backends))
	for _, b := range p.backends {
		s.Backends = append(s.Backends, p.view.Load().snapshotOf(b, inherited))
	}
	return s
}

// snapshotOf returns b's snapshot, including the fields that depend on the pool. inherited counts, by address, the
// connections still open to removed backends. Those at b's address are counted as b's.
func (v *poolView) snapshotOf(b *Backend, inherited map[string]int64) BackendSnapshot {
	s := b.snapshot()
	if inherited != nil {
		s.Counters.Current += inherited[b.address()]
	}
	s.Avoided = s.Suspect && len(v.avoided) > 0
	s.Loops = b.ownFrontend.Load() && v.pool.reentry.loopedLately()
	s.InReserve = s.Backup && (!v.onBackups || v.cfg.OneBackup && v.avail[0] != b)
	return s
}

// Summary returns the pool's snapshot without its backends, which [Pool.Backends] yields.
func (p *Pool) Summary() PoolSnapshot {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.totals()
}

// totals returns the snapshot of the pool without its backends. p.mu is held.
func (p *Pool) totals() PoolSnapshot {
	v := p.view.Load()
	s := PoolSnapshot{Name: p.name, Policy: p.cfg.Policy, Check: v.checkKind(), Up: len(v.avail) + len(v.avoided), Waiting: p.queue.length.Load(), OnBackup: v.onBackups, Panic: v.panicMode}
	queue := p.queueState()
	s.LongestWait, s.MaxWait, s.Overloaded = queue.longestWait, queue.maxWait, queue.overloaded()
	s.KeepPresent = p.cfg.KeepPresent
	s.CloseOnDown, s.Failback, s.Present, s.InMaintenance = p.cfg.CloseOnDown, p.cfg.Failback, p.present.id, p.inMaintenance()
	for slot := range p.slots.used() {
		s.Counters.add(slot)
	}
	s.Outages = p.outages
	s.Counters.EjectionsRefused = p.ejectRefused.Load()
	return s
}

func (c *PoolCounters) add(n *poolSlot) {
	c.Requests += n.requests.Load()
	c.NoBackend += n.noBackend.Load()
	c.Retries += n.retries.Load()
	c.RetriesRefused += n.retriesRefused.Load()
	c.Sticky.Kept += n.sticky.kept.Load()
	c.Sticky.Lost += n.sticky.lost.Load()
	c.Sticky.New += n.sticky.absent.Load()
	c.Queued += n.queued.Load()
	c.QueueFull += n.queueFull.Load()
	c.QueueTimeout += n.queueTimeout.Load()
	c.Shed += n.shed.Load()
	for i := range n.responses {
		c.Responses[i] += n.responses[i].Load()
	}
	n.latency.addTo(&c.Latency)
	c.Outcomes.add(&n.outcomes)
	c.Endings.add(&n.endings)
}

// healthChanged is called by the checker after a backend went up or down.
func (p *Pool) healthChanged(b *Backend, st *healthStatus, since time.Time) {
	p.refresh()
	if b.maint.Load() { // maintenance has caused the change, not a check, so do not count or log it
		return
	}
	b.countChange(st.up)
	attrs := b.logAttrs("after", st.since.Sub(since).Round(time.Millisecond))
	if st.up {
		p.proxy.log.Info("backend up", attrs...)
		return
	}
	p.proxy.log.Warn("backend down", append(attrs, "reason", st.reason)...)
	p.proxy.engine.backendGone(b)
}

// tiers are the backends of a pool that get requests. Usually these are the regular backends that are up, or the
// backups if no regular backend is up.
//
// If fewer than PanicThreshold percent are up, the pool is in panic mode, as in Envoy: all regular backends that have
// ever been checked get requests. The reason is that faulty checks or an overload are more likely than so many real
// failures at the same time.
type tiers struct {
	avail     []*Backend
	onBackups bool // avail holds the backups
	panicMode bool // avail holds all regular backends, whatever their checks say
	unchecked bool // some backend is still waiting for the result of its first check

	stickOnly  []*Backend // get requests that stick to them, and no others
	avoided    []*Backend // suspects, which get only sticky requests, and requests with no other backend left
	spares     []*Backend // unused backups that are up; a refused request tries them as a last resort
	allSuspect bool       // all backends in avail are suspect, so none is avoided
}

// avoidSuspects moves the suspect backends from avail to avoided. If all are suspect it moves none, since the fault is
// then probably on the proxy's side.
func (t *tiers) avoidSuspects() {
	var trusted, suspects []*Backend
	for _, b := range t.avail {
		if b.status.Load().suspect {
			suspects = append(suspects, b)
		} else {
			trusted = append(trusted, b)
		}
	}
	t.allSuspect = len(trusted) == 0
	if !t.allSuspect {
		t.avail = trusted
		t.avoided = suspects
	}
}

// tiersOf sorts backends into tiers. threshold is PoolConfig.PanicThreshold, in percent; 0 disables panic mode.
// Draining backends do not count toward that percentage.
func tiersOf(backends []*Backend, threshold int) (t tiers) {
	var backups, known []*Backend
	for _, b := range backends {
		st, healthy := b.status.Load(), b.healthy()
		t.unchecked = t.unchecked || st.checked.IsZero() && !b.drain.Load()
		switch {
		case b.drain.Load() && !b.keepSticky.Load():
		case b.drain.Load(), b.stickOnly.Load():
			if healthy {
				t.stickOnly = append(t.stickOnly, b)
			}
		case b.backup.Load():
			if healthy {
				backups = append(backups, b)
			}
		default:
			if healthy {
				t.avail = append(t.avail, b)
			}
			if st.up || !st.checked.IsZero() {
				known = append(known, b)
			}
		}
	}
	up := len(t.avail)
	switch {
	case up == 0 && len(backups) > 0:
		t.avail, t.onBackups = backups, true
	case up*100 < threshold*len(known):
		t.avail, t.panicMode = known, true
	default:
		t.spares = backups
	}
	return t
}

// logTierChange logs when the pool enters or leaves panic mode, and when it starts or stops using its backups.
func (p *Pool) logTierChange(old, now tiers) {
	if now.panicMode == old.panicMode && now.onBackups == old.onBackups {
		return
	}
	log := p.proxy.log.With("pool", p.name, "given_requests", len(now.avail))
	switch {
	case now.panicMode && !old.panicMode:
		log.Warn("too few backends are up; sending requests to all of them", "panic_threshold", p.cfg.PanicThreshold)
	case old.panicMode && !now.panicMode:
		log.Info("enough backends are up again; sending requests only to them")
	}
	switch {
	case p.present.id != "": // presentTiers has selected the backend, and logs its own changes
	case now.onBackups && !old.onBackups:
		log.Warn("no regular backend is up; sending requests to the backups")
	case old.onBackups && !now.onBackups && len(now.avail) > 0:
		log.Info("a regular backend is up again; the backups get no more requests")
	}
}
