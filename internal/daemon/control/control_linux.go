package control

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/web"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/control/history"
	"github.com/tandem-lb/tandem/internal/daemon/control/labels"
	"github.com/tandem-lb/tandem/internal/daemon/control/limits"
	"github.com/tandem-lb/tandem/internal/daemon/control/overrides"
	"github.com/tandem-lb/tandem/internal/daemon/control/programs"
	"github.com/tandem-lb/tandem/internal/daemon/control/recorder"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/discovery/consul"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/subnets"
	"github.com/tandem-lb/tandem/membership"
)

// Process is the control process. It connects the parts, each of which guards its own state. A part may use the parts
// that are listed after it, so that is also the order of their locks.
type Process struct {
	log     *slog.Logger
	level   *slog.LevelVar
	keeper  *ipc.Conn
	began   time.Time
	initial *ipc.ControlStart // the first configuration; now has what a reload can change
	config  atomic.Pointer[ipc.ControlStart]
	running atomic.Bool // the cluster exists, so the keeper's messages can be handled
	damaged []string    // files of the state directory that were empty or cut at the start

	started        chan startMessage
	stopped        chan *ipc.Stop // receives the Stop message; closed when the keeper is gone
	links          chan linkEnd
	queries        chan *ipc.RelayQuery
	statsSockets   chan net.Listener // the socket for HAProxy's commands, after a reload has changed it; nil: there is none
	keeperReported chan struct{}     // signals a new report of the keeper
	listsStale     chan struct{}     // the lists must be computed again
	announceDue    chan struct{}     // signals that this balancer's own announcement has changed

	commands  keeperCommands
	remote    *commandServer
	programs  *programs.Manager
	cluster   *membership.Cluster
	views     *views
	timeline  *recorder.Recorder
	history   history.History
	down      downtime
	reloads   reloads
	pools     *poolSet
	syncer    *overrides.Syncer
	overrides *overrides.Store
	blocks    *overrides.Blocks
	observed  *observed
	catalog   *consul.Catalog
	proxyTops *proxyTops

	limits      *limits.Shared
	comparisons comparisons
	fileChecks  fileChecks
	cleanups    cleanups // belongs to the goroutine that takes the keeper's transitions

	blockEntries blockEntries
	noBlocksFile bool // although there are the other files of state_dir

	subnets       []netip.Prefix                   // of this host, if gossip has no key
	page          atomic.Pointer[web.Server]       // nil: there is no status page
	lastRehearsal atomic.Pointer[status.Rehearsal] // nil: none is known
}

// linkEnd is this process's end of a socket pair.
type linkEnd struct {
	file   *os.File
	runner string // the user of the runner at the other end; empty: the other end is a proxy
}

type startMessage struct {
	m     *ipc.ControlStart
	files []*os.File
}

// spareHeap is the percentage by which the heap may grow before garbage is collected. No client waits for this process, so
// its memory counts for more than its speed.
const spareHeap = 50

// Run runs the control process. Commands come over f, one end of a socket pair whose other end the keeper has. Run
// returns nil when it was told to stop or the keeper is gone, and an error if it could not do its work. Then the keeper
// starts another process. level follows the keeper's.
func Run(f *os.File, level *slog.LevelVar, log *slog.Logger) error {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGUSR1)
	runtime.GOMAXPROCS(1) // with more, each timer that fires wakes threads that have nothing to do
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(spareHeap)
	}
	conn, err := ipc.New(f)
	if err != nil {
		return err
	}
	p := newProcess(conn, level, log)
	defer p.pools.resolver.names.Close()
	ctx, hangUp := context.WithCancel(context.Background())
	defer hangUp()
	go func() {
		defer close(p.stopped)
		conn.Run(ctx, p.handleKeeper)
	}()
	select {
	case o := <-p.started:
		return p.run(ctx, o)
	case <-p.stopped:
		return nil
	}
}

func newProcess(keeper *ipc.Conn, level *slog.LevelVar, log *slog.Logger) *Process {
	signal := func() chan struct{} { return make(chan struct{}, 1) }
	p := &Process{
		log: log, level: level, keeper: keeper, began: time.Now(), cleanups: cleanups{},
		started: make(chan startMessage, 1), stopped: make(chan *ipc.Stop, 1), links: make(chan linkEnd, 16), queries: make(chan *ipc.RelayQuery, maxQueries),
		statsSockets: make(chan net.Listener, 1), listsStale: signal(), keeperReported: signal(), announceDue: signal(),
		commands:  keeperCommands{keeper: keeper, waiting: make(map[uint64]chan *ipc.Outcome)},
		timeline:  recorder.New(log),
		proxyTops: newProxyTops(),
		overrides: overrides.NewStore(log),
		blocks:    overrides.NewBlocks(log),
		observed:  &observed{latest: snapshot{began: time.Now()}, keeperKnown: make(chan struct{})},
	}
	p.limits = limits.New(log, func(ctx context.Context, node string, request []byte) ([]byte, error) {
		return p.cluster.Ask(ctx, node, request)
	})
	p.catalog = consul.New(func() settings.Consul { return p.config.Load().Consul })
	p.pools = &poolSet{
		began: p.began, overrides: p.overrides, observed: p.observed, labels: labels.New(log, failedGrace), config: p.config.Load,
		resolver: newResolver(sources(p.catalog), func() { chans.Wake(p.listsStale) }, log),
	}
	return p
}

// handleKeeper handles each message of the keeper, in order.
func (p *Process) handleKeeper(m ipc.Message, files []*os.File) {
	switch m := m.(type) {
	case *ipc.ControlStart:
		p.started <- startMessage{m, files}
		return
	case *ipc.Link:
		if len(files) == 1 {
			p.links <- linkEnd{files[0], m.Runner}
			return
		}
	case *ipc.Stop:
		select {
		case p.stopped <- m:
		default:
		}
	case *ipc.RelayQuery:
		select {
		case p.queries <- m:
		default: // lost, as any datagram may be
		}
	case *ipc.Outcome:
		if len(files) == 1 {
			m.Socket, files = files[0], nil
		}
		p.commands.complete(m)
	case *ipc.BlocksApplied:
		p.blocks.Applied(p.keeper, m)
	case *ipc.Prepare:
		p.prepareReload(m)
	case *ipc.Commit:
		p.commitReload(m, files)
	case *ipc.Abort:
		p.abortReload()
	case *ipc.VersionEvent:
		p.timeline.Enqueue(func() { p.recordVersion(m) })
	case *ipc.Reloaded:
		p.timeline.Enqueue(func() { p.recordReload(m) })
	case *ipc.Transition:
		p.timeline.Enqueue(func() { p.transition(m) })
	case *ipc.PeerPaused:
		p.timeline.Enqueue(func() { p.timeline.Record(peerPaused(m)) })
	case *ipc.Served:
		p.timeline.Enqueue(func() { p.timeline.Record(served(m)) })
	case *ipc.KeeperState:
		p.observed.setKeeper(m)
		chans.Wake(p.keeperReported)
		p.timeline.Enqueue(func() { p.timeline.RecordProcesses(m); p.timeline.RecordTracks(m.Tracks) })
	}
	for _, f := range files {
		f.Close()
	}
}

// run joins the cluster, serves, and leaves.
func (p *Process) run(ctx context.Context, o startMessage) error {
	p.initial = o.m
	p.config.Store(o.m)
	p.level.Set(slog.Level(o.m.LogLevel))
	opened := make(chan struct{}) // closed when other members can get answers
	has, err := inheritFiles(p.initial, o.files)
	if err != nil {
		return err
	}
	defer has.close()
	p.damaged = has.emptied()
	if err := p.pools.labels.Open(has.traefik); err != nil {
		p.damaged = append(p.damaged, err.Error())
	}
	p.pools.configure(o.m.Pools)
	cfg := clusterConfig(p.initial)
	if len(o.m.GossipKeys) == 0 {
		rules := &keyless{inOwnSubnet: subnets.Contain}
		p.pools.keyless, p.subnets = rules, subnets.List()
		cfg.Admit = func(addr netip.Addr) bool { return rules.admits(p.config.Load(), addr) }
	}
	cfg.Log, cfg.SnapshotFile, cfg.RingFile, cfg.SigningKey = p.log, has.members, has.keys, p.signingKey
	p.remote = newCommandServer(ctx, p.initial.Node, func() [][]byte { return p.config.Load().ProvenBy }, p.runRemoteCommand)
	p.newDispatcher(opened).install(&cfg)
	p.timeline.Open(p.initial.Node, has.timeline)
	p.findRehearsal()
	p.overrides.Open(p.initial.Node, has.overrides)
	p.blocks.Open(p.initial.Node, has.blocks)
	p.noBlocksFile = has.overrides != nil && has.blocks == nil
	p.blocks.Follow(p.keeper, "keeper")
	p.programs = programs.New(p.initial, p.log, p.upNow, p.templateData)
	if p.cluster, err = membership.Open(cfg); err != nil {
		return err
	}
	for _, err := range p.cluster.DamagedFiles() {
		p.damaged = append(p.damaged, err.Error())
	}
	p.views = newViews(p.otherBalancers, p.queryStatus)
	p.views.reported, p.views.watched = p.compareWith, func(ctx context.Context) { p.checkFile(ctx, fileWaitPeer) }
	p.syncer = p.newSyncer()
	close(opened)
	defer p.cluster.Close()

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.cluster.Run(ctx) })
	g.Go(func() error {
		select { // wait for the keeper's first report, so that the first answer has the VIPs
		case <-p.observed.keeperKnown:
		case <-time.After(time.Second):
		}
		return p.server().Serve(ctx, has.admin)
	})
	if has.page != nil && p.initial.StatusCert != nil {
		has.page = overTLS(has.page, func() *settings.Certificate { return p.config.Load().StatusCert })
	}
	g.Go(func() error { return p.servePage(ctx, has.page) })
	p.serveStats(ctx, g, has.stats)
	g.Go(func() error { return p.watchCluster(ctx) })
	g.Go(func() error { return p.serveLinks(ctx) })
	g.Go(func() error { return p.relay(ctx) })
	g.Go(func() error { return p.fetchLabels(ctx) })
	g.Go(func() error { return p.announceChanges(ctx) })
	g.Go(func() error { return p.joinPeers(ctx) })
	g.Go(func() error { return p.syncer.Run(ctx) })
	g.Go(func() error { return p.overrides.Run(ctx) })
	g.Go(func() error { return p.blocks.Run(ctx) })
	g.Go(func() error { return p.views.run(ctx) })
	g.Go(func() error { return p.timeline.Run(ctx) })
	g.Go(func() error { return p.programs.Run(ctx) })
	g.Go(func() error {
		defer stop()
		return p.untilStopped(ctx)
	})
	return g.Wait()
}

// trustedKeys returns the public halves of the balancer keys.
func (p *Process) trustedKeys() (keys []ed25519.PublicKey) {
	for _, key := range p.config.Load().ProvenBy {
		keys = append(keys, key)
	}
	return keys
}

func (p *Process) signingKey() ed25519.PrivateKey { return p.config.Load().ProofKey }

// serveLinks handles the connections to proxies and runners. The keeper makes a socket pair for each.
func (p *Process) serveLinks(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case l := <-p.links:
				conn, err := ipc.New(l.file)
				if err != nil {
					return fmt.Errorf("link to another process: %w", err)
				}
				g.Go(func() error {
					// The connection ends with the other process. The keeper starts a new one.
					if l.runner != "" {
						p.programs.Link(ctx, l.runner, conn)
						return nil
					}
					conn.Run(ctx, func(m ipc.Message, files []*os.File) { p.handleProxy(conn, m, files) })
					p.observed.removeProxy(conn)
					p.limits.RemoveProxy(conn)
					p.blocks.Unfollow(conn)
					return nil
				})
			}
		}
	})
	return g.Wait()
}

// handleProxy handles a proxy's message. A new proxy reports at once, and gets its lists only then, so that the lists
// can build on what it already has.
func (p *Process) handleProxy(conn *ipc.Conn, m ipc.Message, files []*os.File) {
	ipc.CloseFiles(files)
	if m, ok := m.(*ipc.RunCheck); ok {
		p.programs.RunCheck(m, conn)
		return
	}
	if m, ok := m.(*ipc.Counts); ok {
		p.limits.HandleProxy(conn, m, p.observed.isNewest(conn), p.countingPeers())
		return
	}
	if m, ok := m.(*ipc.Top); ok {
		p.proxyTops.deliver(m)
		return
	}
	if m, ok := m.(*ipc.BlocksApplied); ok {
		p.blocks.Applied(conn, m)
		return
	}
	s, ok := m.(*ipc.ProxyState)
	if !ok {
		p.observed.proxyAlive(conn)
		return
	}
	if s.SharesCounts { // before the lists, for which it waits before it serves
		p.limits.AddProxy(conn)
	}
	if s.TakesBlocks { // likewise
		p.blocks.Follow(conn, "proxy")
	}
	was, needsLists := p.observed.setProxy(conn, s)
	if was != nil {
		before, after := changedBackends(was, s)
		p.timeline.Enqueue(func() { p.recordBackends(before, after); p.raiseBackends(before, after) })
	}
	for _, name := range failingMembers(s.Pools, time.Now()) {
		p.cluster.Verify(name)
	}
	if needsLists {
		chans.Wake(p.listsStale)
	}
}

// untilStopped waits for the keeper's Stop, and then leaves the cluster. If the keeper just ends, this process ends
// at once, without leaving. The others then find out that this balancer has failed, and the next keeper's control
// process can have the gossip port.
func (p *Process) untilStopped(ctx context.Context) error {
	var s *ipc.Stop
	select {
	case <-ctx.Done():
		return nil
	case s = <-p.stopped:
	}
	if s == nil {
		p.log.Warn("the keeper is gone; ending")
		return nil
	}
	bound, cancel := context.WithTimeout(ctx, s.Grace*3/4) // after Grace the keeper kills this process
	defer cancel()
	hooksBound, cancelHooks := context.WithTimeout(ctx, s.Grace/2) // the runners wait as long
	defer cancelHooks()
	if err := p.cluster.Leave(bound); err != nil {
		p.log.Warn("leaving the cluster", "err", err)
	}
	p.awaitHooks(hooksBound)
	return nil
}
