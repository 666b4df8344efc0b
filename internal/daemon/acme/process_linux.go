package acme

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"reflect"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/connlimit"
	"golang.org/x/sync/errgroup"
)

const (
	// startDelay is how long a balancer waits before it starts to order, since it may soon hear what the others
	// know.
	startDelay = 5 * time.Second
	// syncInterval is how often stores are exchanged if nothing has changed.
	syncInterval = 5 * time.Minute
	// storeTimeout bounds the wait for the keeper and the proxy.
	storeTimeout = 3 * time.Second
	// maxInbound bounds the connections that are answered at the same time. Strangers can open connections, but
	// get no further.
	maxInbound = 32
	// maxConcurrentOrders bounds the certificates that are ordered at the same time.
	maxConcurrentOrders = 4
)

// process is the state of the whole process.
type process struct {
	log          *slog.Logger
	level        *slog.LevelVar
	keeper       *ipc.Conn
	peers        chan struct{} // one place: stores are to be exchanged now
	reconfigured chan struct{} // one place: the keeper's settings have changed
	replanned    chan struct{} // one place: another balancer has changed the store
	delay        time.Duration
	pause        func(failures int) time.Duration

	mu        sync.Mutex // protects what follows
	cfg       *ipc.Certify
	store     CertStore
	requested uint64        // how many stores the keeper was asked to store
	stored    uint64        // how many of them it has stored
	progress  chan struct{} // closed when kept grows
}

// Run is the whole process. Messages come over f, one end of a socketpair; the keeper has the other end.
func Run(f *os.File, level *slog.LevelVar, log *slog.Logger) error {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGUSR1)
	conn, err := ipc.New(f)
	if err != nil {
		return err
	}
	return newProcess(conn, level, log).run(context.Background())
}

func (p *process) run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	inbound := connlimit.New(connlimit.Config{Name: "exchange of certificates", Conns: maxInbound, Known: p.isPeer, Log: p.log})
	g.Go(func() error {
		defer stop()
		return p.keeper.Run(ctx, func(m ipc.Message, files []*os.File) {
			switch m := m.(type) {
			case *ipc.Certify:
				p.configure(m)
			case *ipc.CertsStored:
				p.handleStored(m)
			case *ipc.CertPeer:
				for _, f := range files {
					p.accept(ctx, g, inbound, f)
				}
			case *ipc.RetryCerts:
				p.retryNow(m)
			case *ipc.Stop:
				stop()
			}
			for _, f := range files {
				f.Close()
			}
		})
	})
	g.Go(func() error { return p.work(ctx) })
	return g.Wait()
}

func newProcess(conn *ipc.Conn, level *slog.LevelVar, log *slog.Logger) *process {
	return &process{
		log: log, level: level, keeper: conn, peers: make(chan struct{}, 1), reconfigured: make(chan struct{}, 1), progress: make(chan struct{}),
		replanned: make(chan struct{}, 1), delay: startDelay, pause: pauseAfter,
	}
}

// configure takes in the keeper's settings.
func (p *process) configure(m *ipc.Certify) {
	p.level.Set(slog.Level(m.LogLevel))
	p.mu.Lock()
	defer p.mu.Unlock()
	first, was := p.cfg == nil, p.cfg
	if first {
		store, err := decodeStore(m.Store)
		if err != nil {
			p.refuse(m, err)
			return
		}
		p.store = Merge(p.store, store)
		p.keeper.Send(&ipc.Ready{})
	}
	p.cfg = m
	if first || !slices.Equal(was.Peers, m.Peers) {
		chans.Wake(p.peers)
	}
	if first || !sameConfig(*was, *m) {
		chans.Wake(p.reconfigured)
		p.persist()
	}
}

// refuse reports that the stored store cannot be read. Perhaps a later version of Tandem has written it. Without orders
// this process does nothing, so the file and the certificates in use stay as they are.
func (p *process) refuse(m *ipc.Certify, err error) {
	p.log.Error("no certificate is ordered or renewed", "err", err)
	why := fmt.Sprintf("the stored ones stay in use and are not renewed: %v; run the version that has stored them, or move the file 'certificates' out of state_dir and restart this balancer", err)
	var states []status.Certificate
	for _, name := range m.Names {
		states = append(states, status.Certificate{Names: []string{name}, Ordered: &status.Ordered{Authority: m.Authority, Error: why, Failures: 1}})
	}
	if err := p.keeper.Send(&ipc.StoreCerts{States: states}); err != nil {
		p.log.Error("this could not be reported to the keeper", "err", err)
	}
}

// sameConfig says whether a certificate order that is under way can go on with the new settings.
func sameConfig(a, b ipc.Certify) bool {
	a.Peers, a.Store, a.LogLevel = b.Peers, b.Store, b.LogLevel
	return reflect.DeepEqual(a, b)
}

func (p *process) config() *ipc.Certify {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cfg
}

// persist makes the keeper store the store and the proxies use it. The caller holds the lock.
func (p *process) persist() {
	if p.cfg == nil {
		return
	}
	p.store.forget(func(name string) bool { return slices.Contains(p.cfg.Names, name) }, time.Now())
	p.requested++
	m := &ipc.StoreCerts{ID: p.requested, Store: p.store.marshal(), Issued: settings.Issued{Certificates: map[string]settings.Certificate{}}}
	for _, name := range slices.Sorted(maps.Keys(p.store.Names)) {
		e := p.store.Names[name]
		if c := e.Certificate; c != nil {
			m.Issued.Certificates[name] = settings.Certificate{Chain: c.Chain, Key: c.Key}
		}
		for _, proof := range e.Plan.Proofs {
			m.Issued.Proofs = append(m.Issued.Proofs, settings.Proof(proof))
		}
	}
	for _, name := range p.cfg.Names {
		m.States = append(m.States, p.state(name))
	}
	if err := p.keeper.Send(m); err != nil {
		p.log.Error("a change could not be sent to the keeper", "err", err)
	}
}

// state returns what the status shows for a name.
func (p *process) state(name string) status.Certificate {
	e := p.store.Names[name]
	s := status.Certificate{Names: []string{name}, Ordered: &status.Ordered{Authority: p.cfg.Authority, Error: e.Plan.Error, Stage: e.Plan.Stage, Failures: e.Plan.Failures}}
	if c := e.Certificate; c != nil {
		s.NotBefore, s.NotAfter = c.NotBefore, c.NotAfter
	}
	if _, at := e.next(p.cfg.Authority, time.Now()); e.Plan.Failures > 0 {
		s.Ordered.Next = at
	} else {
		s.Ordered.Next = e.Plan.Renew
	}
	return s
}

func (p *process) handleStored(m *ipc.CertsStored) {
	if m.Error != "" {
		p.log.Error("certificates are used, but could not be stored", "err", m.Error)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if m.ID > p.stored {
		p.stored = m.ID
		close(p.progress)
		p.progress = make(chan struct{})
	}
}

// awaitStored waits until the keeper has done everything that it was asked until now, but not longer than
// storeTimeout.
func (p *process) awaitStored(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	p.mu.Lock()
	defer p.mu.Unlock()
	for want := p.requested; p.stored < want && ctx.Err() == nil; {
		progress := p.progress
		p.mu.Unlock()
		select {
		case <-progress:
		case <-ctx.Done():
		}
		p.mu.Lock()
	}
}

func (p *process) entry(name string) Entry {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.store.Names[name]
}

func (p *process) account(authority string) Account {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.store.Accounts[authority]
}

// change implements stores.
func (p *process) change(ctx context.Context, f func(*CertStore)) error {
	if ctx.Err() != nil {
		return ctx.Err() // another balancer may be ordering now
	}
	p.mu.Lock()
	f(&p.store)
	p.persist()
	p.mu.Unlock()
	p.awaitStored(ctx)
	p.syncPeers(ctx)
	return ctx.Err()
}

// retryNow has failed orders repeated or keys replaced at once, by whichever balancer orders.
func (p *process) retryNow(m *ipc.RetryCerts) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cfg != nil {
		if m.NewKey {
			p.store.replaceKeys(m.Names, p.cfg.Node, p.cfg.Authority, time.Now().UTC())
		} else {
			p.store.retryNow(p.cfg.Node, time.Now())
		}
		p.persist()
		chans.Wake(p.peers)
	}
}

// merge takes over what another balancer knows, and returns when that is in effect here.
func (p *process) merge(ctx context.Context, other CertStore) {
	p.mu.Lock()
	merged := Merge(p.store, other)
	changed := !reflect.DeepEqual(merged, p.store)
	if changed {
		p.store = merged
		chans.Wake(p.replanned)
		p.persist()
	}
	p.mu.Unlock()
	if changed {
		p.awaitStored(ctx)
	}
}

// work does what is due until ctx ends. It starts again when the keeper's settings change.
func (p *process) work(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.reconfigured:
		}
		turn, end := context.WithCancel(ctx)
		var g errgroup.Group
		cfg := p.config()
		g.Go(func() error { p.runConfig(turn, cfg); return nil })
		select {
		case <-ctx.Done():
		case <-p.reconfigured:
			chans.Wake(p.reconfigured)
		}
		end()
		g.Wait()
	}
}

func (p *process) runConfig(ctx context.Context, cfg *ipc.Certify) {
	p.syncPeers(ctx)
	certchain.ReloadSystemRoots(p.log)
	o, err := newOrderer(cfg, p, p.pause)
	if err != nil {
		p.log.Error("no certificate can be ordered", "err", err)
		return
	}
	if cfg.Orders {
		select {
		case <-ctx.Done():
		case <-time.After(p.delay):
		}
		p.syncPeers(ctx)
	}
	p.serve(ctx, o)
}

// serve orders the certificates that are due, if this balancer orders, and exchanges stores now and then.
func (p *process) serve(ctx context.Context, o *orderer) {
	var (
		jobs   sync.WaitGroup
		busy   = map[string]bool{}
		done   = make(chan string, len(o.cfg.Names)+1)
		shared = time.Now()
	)
	defer jobs.Wait()
	atOnce := maxConcurrentOrders
	if len(o.cfg.DNS) > 0 { // programs for lego expect one proof at a time; a name and its wildcard even share their record
		atOnce = 1
	}
	for ctx.Err() == nil {
		now := time.Now()
		next := shared.Add(syncInterval)
		for _, name := range o.cfg.Names {
			if !o.cfg.Orders || busy[name] {
				continue
			}
			e := p.entry(name)
			what, at := e.next(o.cfg.Authority, now)
			if at.After(now) {
				next = earlier(next, at)
				continue
			}
			if len(busy) == atOnce {
				break
			}
			busy[name] = true
			jobs.Go(func() {
				p.do(ctx, o, what, name)
				done <- name
			})
		}
		select {
		case <-ctx.Done():
		case name := <-done:
			delete(busy, name)
		case <-p.replanned:
		case <-p.peers:
			p.syncPeers(ctx)
			shared = time.Now()
		case <-time.After(time.Until(next)):
			if !time.Now().Before(shared.Add(syncInterval)) {
				p.syncPeers(ctx)
				shared = time.Now()
			}
		}
	}
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func (p *process) do(ctx context.Context, o *orderer, what action, name string) {
	if what == actRenewalInfo {
		if err := o.fetchRenewalInfo(ctx, name); err != nil && ctx.Err() == nil {
			p.log.Warn("the authority was not asked when to renew", "name", name, "err", err)
		}
		return
	}
	p.log.Info("ordering a certificate", "name", name, "authority", o.cfg.Authority)
	switch err := o.order(ctx, name); {
	case ctx.Err() != nil:
		p.log.Info("the order is left to another balancer", "name", name)
	case err != nil:
		e := p.entry(name)
		p.log.Error("no certificate", "name", name, "err", err, "failures", e.Plan.Failures, "again", e.Plan.Retry)
	default:
		c := p.entry(name).Certificate
		p.log.Info("certificate issued", "name", name, "until", c.NotAfter)
		if now := time.Now(); c.aged(now) {
			p.log.Warn("the new certificate looks old: set this host's clock", "clock", now, "valid from", c.NotBefore)
		}
	}
}

// accept starts to exchange stores with a balancer that has connected. The caller closes f.
func (p *process) accept(ctx context.Context, g *errgroup.Group, inbound *connlimit.Limiter, f *os.File) {
	raw, err := net.FileConn(f)
	if err != nil {
		p.log.Error("a connection from another balancer failed", "err", err)
		return
	}
	conn := inbound.Admit(raw)
	if conn == nil {
		return
	}
	g.Go(func() error {
		if err := p.serveExchange(ctx, conn); err != nil && ctx.Err() == nil {
			p.log.Debug("exchange of certificates", "from", conn.RemoteAddr(), "err", err)
		}
		return nil
	})
}

// isPeer reports whether the keeper has named a balancer at addr.
func (p *process) isPeer(addr netip.Addr) bool {
	cfg := p.config()
	return cfg != nil && slices.ContainsFunc(cfg.Peers, func(peer netip.AddrPort) bool { return peer.Addr().WithZone("") == addr })
}
