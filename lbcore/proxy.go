package lbcore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// Proxy takes requests from its frontends' listeners and has them answered by
// its pools' backends.
type Proxy struct {
	cfg     Config
	log     *slog.Logger
	engine  *engine
	checks  *checker
	changes chan struct{}
	sink    *logSink

	// draining holds the addresses given to DrainTo, or nil if there is no drain. Loops read it before each response.
	draining atomic.Pointer[[]netip.Addr]

	mu        sync.Mutex // guards the fields below; taken before Pool.mu
	started   bool
	ended     bool
	pools     map[string]*Pool
	byName    []*Pool // the same pools, sorted; replaced, never modified
	frontends map[string]*frontend
	adopted   netListeners
	limits    sharedLimits
}

// New makes a Proxy without frontends and pools. The error names each value of
// cfg that is out of bounds; elsewhere than on Linux it says that lbcore needs
// Linux.
func New(cfg Config) (*Proxy, error) { return newWithClock(cfg, loop.NewClock()) }

func newWithClock(cfg Config, clock *loop.Clock) (*Proxy, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("lbcore: %w", err)
	}
	p := newProxy(cfg)
	if p.engine, err = newEngine(cfg, clock, &p.draining, p.sink); err != nil {
		return nil, fmt.Errorf("lbcore: %w", err)
	}
	return p, nil
}

// newProxy makes a Proxy without its engine.
func newProxy(cfg Config) *Proxy {
	p := &Proxy{
		cfg:       cfg,
		log:       cfg.Log,
		changes:   make(chan struct{}, 1),
		pools:     make(map[string]*Pool),
		frontends: make(map[string]*frontend),
		checks:    newChecker(),
	}
	p.sink = newLogSink(cfg.Loops, func(err error) { cfg.Log.Error("the access log cannot be written; lines are lost", "err", err) })
	return p
}

// slots returns the length of the slices that hold state per loop. Each loop has one slot, and the last slot is for
// callers outside the loops.
func (p *Proxy) slots() int { return p.cfg.Loops + 1 }

// Run serves until ctx ends or a loop fails, and returns when all loops and
// checks have ended and every connection and listener is closed. The error is
// nil if ctx ended. Run may be called once.
func (p *Proxy) Run(ctx context.Context) error {
	p.mu.Lock()
	if p.started {
		p.mu.Unlock()
		return errors.New("lbcore: Run was called before")
	}
	p.started = true
	p.mu.Unlock()
	if runtime.GOMAXPROCS(0) <= p.cfg.Loops {
		runtime.GOMAXPROCS(p.cfg.Loops + 1)
	}

	p.checks.begin()
	go p.sink.run()
	err := p.engine.run(ctx)
	p.sink.end()
	p.checks.stop()

	p.mu.Lock()
	p.engine.closeHTTP3s()
	p.ended = true
	p.mu.Unlock()
	if err != nil {
		return fmt.Errorf("lbcore: %w", err)
	}
	return nil
}

// SetPools replaces the whole set of pools. A pool that stays (by name) keeps its backends with their state. A
// pool that is left out lets its requests in flight end. All errors are reported at once, and then nothing is
// changed.
func (p *Proxy) SetPools(pools []PoolConfig) error {
	set, err := completePools(pools)
	if err != nil {
		return fmt.Errorf("lbcore: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	next := make(map[string]*Pool, len(set))
	for i, c := range set {
		name := pools[i].Name
		if pool := p.pools[name]; pool != nil {
			pool.reconfigure(c)
			next[name] = pool
		} else {
			next[name] = newPool(p, name, c)
		}
	}
	for name, pool := range p.pools {
		if next[name] == nil {
			pool.close()
		}
	}
	if !maps.Equal(p.pools, next) {
		p.pools = next
		p.byName = slices.SortedFunc(maps.Values(next), func(a, b *Pool) int { return cmp.Compare(a.name, b.name) })
		for _, f := range p.frontends {
			f.usePools(next)
		}
	}
	p.notifyChange()
	return nil
}

// SetFrontends replaces the whole set of frontends. A frontend that stays (by name) keeps its counters and
// connections, and those of its listeners that are named again. A frontend that is left out stops listening.
// Its connections end with their next response or their idle timeout. All errors are reported at once, and then
// nothing is changed and no listener is taken over.
func (p *Proxy) SetFrontends(frontends []FrontendConfig) error {
	set, err := validateSet(frontends, FrontendConfig.withDefaults, func(c FrontendConfig) string { return c.Name })
	if err != nil {
		return fmt.Errorf("lbcore: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return errors.New("lbcore: the proxy has ended")
	}
	adopted, err := p.adopted.resolve(set)
	if err != nil {
		return fmt.Errorf("lbcore: %w", err)
	}
	if err := p.setFrontends(set); err != nil {
		p.adopted.discard(adopted)
		return err
	}
	for l := range adopted {
		l.Close() // the Proxy's own descriptor keeps the socket open
	}
	p.adopted = adopted
	return nil
}

// setFrontends brings a valid set into effect. The caller holds p.mu.
func (p *Proxy) setFrontends(set []FrontendConfig) error {
	next := make(map[string]*frontend, len(set))
	vouched := vouchedHeadersOf(set)
	var listeners []listenerConfig
	for _, c := range set {
		f := p.frontends[c.Name]
		if f == nil {
			f = newFrontend(c.Name, p.slots(), p.engine.resumeFrontend)
		}
		next[c.Name] = f
		for i, fd := range c.Listeners {
			listeners = append(listeners, listenerConfig{
				fd: fd, loop: i % p.cfg.Loops, frontend: f, serverFirst: c.serverSpeaksFirst(),
			})
		}
	}
	for _, c := range set {
		if f := next[c.Name]; f.view.Load() == nil {
			f.configure(c, p.pools, vouched) // a new frontend needs a view before its first connection arrives
		}
	}
	if p.limits.early != nil {
		p.indexLimits(next)
	}
	http3, err := p.engine.newHTTP3s(set, next)
	if err != nil {
		return fmt.Errorf("lbcore: %w", err)
	}
	if err := p.engine.setListeners(listeners); err != nil {
		p.engine.dropHTTP3s(http3)
		return fmt.Errorf("lbcore: %w", err)
	}
	p.engine.useHTTP3s(http3, set, next)
	for _, c := range set {
		if f := p.frontends[c.Name]; f != nil { // the new ones have been configured above
			f.configure(c, p.pools, vouched)
		}
	}
	for name, f := range p.frontends {
		if next[name] == nil {
			f.retired.Store(true)
		}
	}
	p.frontends = next
	p.indexLimits(next)
	return nil
}

// SetMaxConn changes FrontendConfig.MaxConn of one frontend until the next SetFrontends. It does nothing if there is no
// such frontend.
func (p *Proxy) SetMaxConn(frontend string, maximum int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.frontends[frontend]
	if f == nil || f.view.Load().cfg.MaxConn == maximum {
		return
	}
	v := *f.view.Load()
	v.cfg.MaxConn = maximum
	f.view.Store(&v)
	f.notifyRoom()
}

// Pool returns the pool with that name, or nil. It stays valid across SetPools as long as the name is in the
// set.
func (p *Proxy) Pool(name string) *Pool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pools[name]
}

// Pools yields the pools by name. With [Pool.Summary] and [Pool.Backends], a caller can read a large site piece by
// piece, without the memory that a Snapshot takes.
func (p *Proxy) Pools() iter.Seq[*Pool] {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Values(p.byName)
}

// Changes returns a channel that signals when a backend's state or the configuration has changed, and when a backend
// that is up fails its first check. Several changes may be merged into one signal.
func (p *Proxy) Changes() <-chan struct{} { return p.changes }

func (p *Proxy) notifyChange() {
	chans.Wake(p.changes)
}

// Snapshot returns all states and counters. It does not hold up any request.
func (p *Proxy) Snapshot() Snapshot { return p.snapshot((*Pool).snapshot) }

// Summary is like Snapshot, but leaves out PoolSnapshot.Backends. [Pool.Backends] yields the backends one by one.
func (p *Proxy) Summary() Snapshot { return p.snapshot((*Pool).Summary) }

// SnapshotWithoutPools is like Snapshot, but leaves out Snapshot.Pools. [Proxy.Pools] yields the pools one by one.
func (p *Proxy) SnapshotWithoutPools() Snapshot { return p.snapshot(nil) }

func (p *Proxy) snapshot(of func(*Pool) PoolSnapshot) Snapshot {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Snapshot{AccessLog: AccessLogCounters{Lines: p.sink.lines.Load(), Lost: p.sink.lost.Load()}, Memory: p.engine.memorySnapshot()}
	backlogs := p.engine.backlogs()
	for _, f := range p.frontends {
		one := f.snapshot()
		one.Counters.Backlog = backlogs[f.name]
		s.Frontends = append(s.Frontends, one)
	}
	if of != nil {
		s.Pools = slices.Grow(s.Pools, len(p.byName))
		for _, pool := range p.byName {
			s.Pools = append(s.Pools, of(pool))
		}
	}
	slices.SortFunc(s.Frontends, func(a, b FrontendSnapshot) int { return cmp.Compare(a.Name, b.Name) })
	return s
}

// Answered counts the requests that were served so far, over all current frontends. These are requests with a
// response of 2xx, 3xx or 4xx, counted when its head was passed on. It does not hold up any request.
func (p *Proxy) Answered() (n uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.frontends {
		for i := range f.slots {
			for class := 2; class <= 4; class++ {
				n += f.slots[i].responses[class].Load()
			}
		}
	}
	return n
}

// validateSet fills in defaults and validates a set; the error lists everything that is wrong.
func validateSet[T, U any](set []T, complete func(T) (U, error), name func(T) string) ([]U, error) {
	out := make([]U, len(set))
	seen := make(map[string]bool, len(set))
	var errs []error
	for i, c := range set {
		var err error
		if out[i], err = complete(c); err != nil {
			errs = append(errs, err)
		}
		if seen[name(c)] {
			errs = append(errs, fmt.Errorf("%q is given twice", name(c)))
		}
		seen[name(c)] = true
	}
	return out, errors.Join(errs...)
}

// ConnCounts are the numbers of client connections at about one moment. They include the connections of frontends that
// SetFrontends has removed.
type ConnCounts struct {
	Total int64
	// InFlight counts the connections with a request under way: from the first byte of its head until the kernel has
	// the last byte of its response.
	InFlight int64
	// Tunnels counts the connections that were upgraded to another protocol. They are not in InFlight.
	Tunnels int64
}

// Drain ends the client connections without breaking one. From now on every final response says Connection:
// close, and its connection is closed after it. If a client has sent requests ahead (pipelining), they are
// answered first, and only the last response says so. Tunnels run on.
//
// A client that speaks HTTP/2 is asked at once to open no more streams (GOAWAY). Its streams, and those that
// are on their way, are answered, and then the connection is closed.
//
// A kept connection that is idle is never closed, not even after [FrontendTimeouts].Idle. A request may be on
// its way already, and would be lost. So either the client closes the connection, or its next request is
// served. New connections are served, too. The caller decides how long to wait for all of this: see
// Connections. Drain may be called at any time.
//
// During a drain, TCP keepalive ends the connection of a client that has not answered for 35 s.
func (p *Proxy) Drain() { p.DrainTo() }

// DrainTo is like Drain, but only for connections to these addresses of this host. Without addresses it is Drain.
func (p *Proxy) DrainTo(addrs ...netip.Addr) {
	p.draining.Store(&addrs)
	p.engine.goAway()
	p.engine.adjustKeepalives()
}

// Resume undoes Drain and DrainTo.
func (p *Proxy) Resume() {
	p.draining.Store(nil)
	p.engine.adjustKeepalives()
}

// ProbeClients probes the TCP clients of these addresses for the next 45 s, with the short keepalive that [Proxy.Drain]
// uses. Call it when the clients may have moved to another host, so that dead connections do not hold their backends
// for long.
func (p *Proxy) ProbeClients(addrs ...netip.Addr) { p.engine.probeClients(addrs, drainProbes) }

// PingClients sends the silent TCP clients of these addresses one or two keepalive probes, within the next 3 s. A
// client that has closed its connection answers with a reset. Unlike [Proxy.ProbeClients], PingClients keeps the
// connections of clients that do not answer, since the network path to them may be down.
func (p *Proxy) PingClients(addrs ...netip.Addr) { p.engine.probeClients(addrs, pings) }

// probeKind says how eagerly dead clients are looked for. A greater kind overrides a lesser one.
type probeKind uint8

const (
	usualProbes probeKind = iota
	pings
	drainProbes
)

// CloseHTTP3 begins to close the HTTP/3 connections to these addresses, even those with requests under way. Call it before
// the addresses leave this host, since the clients cannot be told afterwards.
func (p *Proxy) CloseHTTP3(addrs ...netip.Addr) { p.engine.closeHTTP3Clients(addrs) }

// Connections counts the client connections. It does not hold up any request. In protocols where the client speaks
// first, such as HTTP, a new connection that has sent nothing stays in the kernel for a few seconds, and is not counted
// during that time.
func (p *Proxy) Connections() ConnCounts { return p.engine.connections() }

// UncheckedBackend names a backend whose first check is not done, as POOL/ID. It returns "" if there is none. It costs
// far less than a Snapshot.
func (p *Proxy) UncheckedBackend() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, pool := range p.pools {
		if b := pool.uncheckedBackend(); b != nil {
			return name + "/" + b.id
		}
	}
	return ""
}

func (p *Pool) uncheckedBackend() *Backend {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.backends {
		if b.status.Load().checked.IsZero() {
			return b
		}
	}
	return nil
}

// DrainingRequests counts the requests under way to backends that drain.
func (p *Proxy) DrainingRequests() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	var n int64
	for _, pool := range p.pools {
		n += pool.drainingRequests()
	}
	return n
}

func (p *Pool) drainingRequests() (n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.backends {
		if b.drain.Load() {
			n += b.inFlight()
		}
	}
	return n
}

// StopAccepting makes the proxy stop accepting connections, but keeps its listeners open. Call it when another process
// shares the listening sockets and takes over. If a later SetFrontends removes a listener, the proxy closes it without
// serving the connections in its queue. StopAccepting takes effect soon after it returns. Until then both processes may
// accept, and nothing is lost.
func (p *Proxy) StopAccepting() { p.engine.setAccepting(false) }

// StartAccepting undoes StopAccepting.
func (p *Proxy) StartAccepting() { p.engine.setAccepting(true) }
