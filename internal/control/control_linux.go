package control

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/consul"
	"github.com/tandem-lb/tandem/internal/ipc"
	"github.com/tandem-lb/tandem/internal/settings"
	"github.com/tandem-lb/tandem/internal/status"
	"github.com/tandem-lb/tandem/membership"
)

// refreshInterval is how often the members are looked at without an event. A member that becomes suspected causes no
// event, but the page should show it.
const refreshInterval = time.Second

// inheritTime is how long a new control process keeps the apps that the proxy knows but gossip has not mentioned.
// Every running agent rejoins within seconds.
const inheritTime = 30 * time.Second

// Process is the control process.
type Process struct {
	log     *slog.Logger
	level   *slog.LevelVar
	keeper  *ipc.Conn
	started chan startOrder
	stopped chan *ipc.Stop // receives the Stop message; closed when the keeper is gone
	links   chan linkEnd
	queries chan *ipc.RelayQuery

	orders   orders // orders that the keeper carries out
	timeline diary
	programs *programs

	start   *ipc.ControlStart // the first configuration; now has what a reload can change
	now     atomic.Pointer[ipc.ControlStart]
	joining atomic.Bool // the cluster exists, so the keeper's messages can be handled
	cluster *membership.Cluster
	views   *views
	errands *errands
	history history
	news    chan struct{} // signals a new report of the keeper
	refused complaints    // only follow uses this and the next one
	differs difference
	toldOf  *ipc.Cluster // what follow last sent to the keeper
	toldAt  time.Time
	silence silence // only follow uses it
	reloads reloads // timeline.run counts them, under mu
	began   time.Time
	nudge   chan struct{} // the lists must be computed again: a new proxy waits for them, or orders have changed
	joined  chan struct{} // another balancer has joined and needs the manual settings of backends
	changed chan struct{} // signals that this balancer's own announcement has changed

	handsChanged chan struct{} // signals that the manual settings must be stored

	resolving *resolving // backends given by name

	mu      sync.Mutex // protects what follows
	pic     picture
	listed  *ipc.Pools   // the backends of the pools, without the changes of the present reload
	settled bool         // every seed has been tried
	proxies []*proxyLink // the proxies, in the order in which they first reported
	prepare *ipc.Prepare // the present reload; nil: there is none
	known   *ipc.Pools   // every pool's whole list, before the manual settings in hands; nil: not computed yet
	hands   hands        // settings made by operators
	// maxConns are limits for this balancer's frontends that an operator has set since the last reload. The map is
	// replaced, never changed.
	maxConns map[string]int
	outside  []status.Outside // apps that are in no pool
	told     chan struct{}    // closed after the keeper's first report
	down     downtime         // of backends; has its own lock

	lastRehearsal atomic.Pointer[status.Rehearsal] // nil: none is known

	handsFile *os.File // file with the manual settings; nil: they are not stored
	unkept    string   // why the file lacks the latest settings; "" if it has them
}

// proxyLink is one proxy process. There is more than one while the keeper replaces it.
type proxyLink struct {
	conn  *ipc.Conn
	state *ipc.ProxyState // its last report
	pools *ipc.Pools      // the last lists that were sent to it; nil: none yet
	noted *ipc.ProxyState // the last report that went into the timeline
	late  reports
}

// linkEnd is this process's end of a socket pair.
type linkEnd struct {
	file   *os.File
	runner string // the user of the runner at the other end; empty: the other end is a proxy
}

type startOrder struct {
	m     *ipc.ControlStart
	files []*os.File
}

// Run runs the control process. Orders come over f, one end of a socket pair whose other end the keeper has. Run
// returns nil when it was told to stop or the keeper is gone, and an error if it could not do its work. Then the keeper
// starts another process. level follows the keeper's.
func Run(f *os.File, level *slog.LevelVar, log *slog.Logger) error {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGUSR1)
	runtime.GOMAXPROCS(1) // with more, each timer that fires wakes threads that have nothing to do
	conn, err := ipc.New(f)
	if err != nil {
		return err
	}
	p := &Process{
		log: log, level: level, keeper: conn,
		started: make(chan startOrder, 1), stopped: make(chan *ipc.Stop, 1), links: make(chan linkEnd, 16),
		queries: make(chan *ipc.RelayQuery, maxQueries),
		began:   time.Now(), pic: picture{began: time.Now()}, nudge: make(chan struct{}, 1), news: make(chan struct{}, 1), changed: make(chan struct{}, 1), joined: make(chan struct{}, 1), handsChanged: make(chan struct{}, 1), told: make(chan struct{}),
		orders:   orders{keeper: conn, waiting: make(map[uint64]chan *ipc.Outcome)},
		timeline: diary{log: log, happened: make(chan func(), maxHappened), fresh: make(chan struct{}, 1)},
	}
	p.resolving = newResolving(log, func() { wake(p.nudge) })
	ctx, hangUp := context.WithCancel(context.Background())
	defer hangUp()
	go func() {
		defer close(p.stopped)
		conn.Run(ctx, p.fromKeeper)
	}()
	select {
	case o := <-p.started:
		return p.life(ctx, o)
	case <-p.stopped:
		return nil
	}
}

// fromKeeper handles each message of the keeper, in order.
func (p *Process) fromKeeper(m ipc.Message, files []*os.File) {
	switch m := m.(type) {
	case *ipc.ControlStart:
		p.started <- startOrder{m, files}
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
		p.orders.answered(m)
	case *ipc.Prepare:
		p.prepareReload(m)
	case *ipc.Commit:
		p.commitReload(m)
	case *ipc.Abort:
		p.abortReload()
	case *ipc.Reloaded:
		p.timeline.happens(func() { p.noteReload(m) })
	case *ipc.Transition:
		p.timeline.happens(func() { p.transition(m) })
	case *ipc.Served:
		p.timeline.happens(func() { p.timeline.note(served(m)) })
	case *ipc.KeeperState:
		p.mu.Lock()
		if p.pic.keeper == nil {
			close(p.told)
		}
		p.pic.keeper, p.pic.keeperAt = m, time.Now()
		p.mu.Unlock()
		p.isNews()
		p.timeline.happens(func() { p.timeline.noteProcesses(m) })
	}
	for _, f := range files {
		f.Close()
	}
}

// life joins the cluster, serves, and leaves.
func (p *Process) life(ctx context.Context, o startOrder) error {
	p.start = o.m
	p.now.Store(o.m)
	p.level.Set(slog.Level(o.m.LogLevel))
	opened := make(chan struct{}) // closed when other members can get answers
	has, err := take(p.start, o.files)
	if err != nil {
		return err
	}
	defer has.close()
	cfg := clusterConfig(p.start)
	cfg.Log, cfg.SnapshotFile, cfg.RingFile, cfg.Answer = p.log, has.members, has.keys, p.answering(opened)
	p.timeline.open(p.start.Node, has.timeline)
	p.findRehearsal()
	p.openHands(has.hands)
	p.programs = newPrograms(p.start, p.log, p.upNow, p.templateData)
	if p.cluster, err = membership.Open(cfg); err != nil {
		return err
	}
	p.views = newViews(p.otherBalancers, p.askStatus)
	p.errands = newErrands(ctx, p.start.Node, func() [][]byte { return p.now.Load().ProvenBy }, p.runErrand)
	close(opened)
	defer p.cluster.Close()

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.cluster.Run(ctx) })
	g.Go(func() error {
		select { // wait for the keeper's first report, so that the first answer has the VIPs
		case <-p.told:
		case <-time.After(time.Second):
		}
		return p.server().Serve(ctx, has.admin)
	})
	if has.page != nil && p.start.StatusCert != nil {
		has.page = overTLS(has.page, func() *settings.Certificate { return p.now.Load().StatusCert })
	}
	g.Go(func() error { return p.servePage(ctx, has.page) })
	p.serveStats(ctx, g, has.stats)
	g.Go(func() error { return p.follow(ctx) })
	g.Go(func() error { return p.speak(ctx) })
	g.Go(func() error { return p.relay(ctx) })
	g.Go(func() error { return p.keepAnnounced(ctx) })
	g.Go(func() error { return p.meetPeers(ctx) })
	p.resolving.catalog = consul.New(func() settings.Consul { return p.now.Load().Consul })
	g.Go(func() error { return p.resolving.run(ctx) })
	g.Go(func() error { return p.keepSpreading(ctx) })
	g.Go(func() error { return p.keepHands(ctx) })
	g.Go(func() error { return p.views.run(ctx) })
	g.Go(func() error { return p.timeline.run(ctx) })
	g.Go(func() error { return p.timeline.save(ctx) })
	g.Go(func() error { return p.programs.run(ctx) })
	g.Go(func() error {
		defer stop()
		return p.untilStopped(ctx)
	})
	return g.Wait()
}

// follow turns events of the cluster into whole lists, until ctx ends.
func (p *Process) follow(ctx context.Context) error {
	wake(p.changed) // on another goroutine, since an unreachable balancer costs seconds
	p.joining.Store(true)
	if err := p.keeper.Send(&ipc.Ready{}); err != nil {
		return err
	}
	tick := time.NewTicker(refreshInterval)
	defer tick.Stop()
	tried := p.cluster.SeedsTried()
	seedsTried := false
	var pace pace
	for {
		if began := time.Now(); pace.due(began) {
			p.refresh(seedsTried)
			p.noteDifference(began)
			pace.done(began, time.Now())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-pace.rested():
			continue
		case now := <-tick.C: // apart from messages, only this wakes an idle control process
			p.views.tick(now)
			p.noteHistory(now)
		case <-p.nudge:
		case <-tried:
			seedsTried, tried = true, nil
		case ev, ok := <-p.cluster.Events(): // membership has logged it
			if !ok {
				return nil
			}
			p.timeline.noteMember(ev)
			p.raiseMember(ev)
			if ev.Kind == membership.EventJoin && ev.Member.Meta.Role == membership.RoleBalancer {
				wake(p.joined)
			}
		case m, ok := <-p.cluster.Messages():
			if ok {
				p.heardHands(m)
			}
		case ev, ok := <-p.cluster.UserEvents():
			if ok {
				p.log.Info("user event", "name", ev.Name, "from", ev.From, "bytes", len(ev.Payload))
				p.raise(userEvent(ev))
			}
		}
	}
}

// announceSelf announces the address of this balancer's adverts to the cluster, once it is known.
func (p *Process) announceSelf(ctx context.Context) error {
	meta := p.cluster.Self().Meta
	meta.AdvertAddr = netip.AddrPortFrom(p.cluster.Self().Addr, p.start.AdvertPort)
	meta.Config = p.now.Load().ConfigHash
	if err := p.cluster.SetMeta(ctx, meta); err != nil {
		return fmt.Errorf("announce this balancer: %w", err)
	}
	return nil
}

// refresh computes all lists from the members and sends them to the proxy.
func (p *Process) refresh(seedsTried bool) {
	members := p.cluster.Members()
	now := time.Now()
	p.tellCluster(&ipc.Cluster{SeedsTried: seedsTried, Balancers: balancers(members)}, now)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pic.members, p.settled = members, seedsTried
	heard := p.pic.proxyAt
	if p.pic.needsNoProxy() {
		heard = time.Time{}
	}
	p.silence.look(p.log, now, heard)
	lists, refused := p.lists(members, now)
	for _, r := range p.refused.news(refused, now) {
		p.log.Warn("app not taken into a pool", "app", r.App, "pool", r.Pool, "reason", r.Reason)
	}
	if left := p.refused.leftOut; left > 0 {
		p.log.Warn("more apps were not taken into pools; 'tandem members' shows who announces what", "apps", left)
	}
	p.inherit(lists)
	p.known = lists
	p.outside = outside(members, refused, lists)
	p.hands.expire(now)
	if seedsTried && now.Sub(p.began) > inheritTime { // every backend that is there has announced itself
		p.hands.retire(lists)
	}
	if lists = p.hands.apply(lists); len(p.maxConns) > 0 {
		bounded := *lists
		bounded.MaxConn, lists = p.maxConns, &bounded
	}
	if p.prepare == nil {
		p.listed = lists
	}
	for _, l := range p.proxies {
		if !reflect.DeepEqual(l.pools, lists) && l.conn.Send(lists) == nil {
			l.pools = lists // otherwise the lists are sent again at the next look
		}
	}
}

// sameInterval is how often the same list of balancers is sent to the keeper, so that it forgets balancers that are
// gone.
const sameInterval = 5 * time.Second

// tellCluster sends the keeper the balancers that gossip knows. Only follow calls it.
func (p *Process) tellCluster(m *ipc.Cluster, now time.Time) {
	if reflect.DeepEqual(m, p.toldOf) && now.Sub(p.toldAt) < sameInterval {
		return
	}
	if p.keeper.Send(m) == nil {
		p.toldOf, p.toldAt = m, now
	}
}

// wellSaid returns a function that says whether a backend is healthy according to the newest proxy. The caller must
// hold p.mu, also while it uses the function.
func (p *Process) wellSaid() func(id string) bool {
	var up map[string]bool
	return func(id string) bool {
		if up == nil && p.pic.proxy != nil {
			up = make(map[string]bool)
			for _, pool := range p.pic.proxy.Pools {
				for _, b := range pool.Backends {
					if b.State != "down" {
						up[b.ID] = true
					}
				}
			}
		}
		return up[id]
	}
}

// speak handles the connections to proxies and runners. The keeper makes a socket pair for each.
func (p *Process) speak(ctx context.Context) error {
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
						p.programs.link(ctx, l.runner, conn)
						return nil
					}
					conn.Run(ctx, func(m ipc.Message, files []*os.File) { p.fromProxy(conn, m, files) })
					p.unlink(conn)
					return nil
				})
			}
		}
	})
	return g.Wait()
}

// fromProxy handles a proxy's report. A new proxy reports at once, and gets its lists only then, so that the lists
// can build on what it already has.
func (p *Process) fromProxy(conn *ipc.Conn, m ipc.Message, files []*os.File) {
	for _, f := range files {
		f.Close()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.proxies, func(l *proxyLink) bool { return l.conn == conn })
	s, ok := m.(*ipc.ProxyState)
	if !ok {
		if i >= 0 && i == len(p.proxies)-1 {
			p.pic.proxyAt = time.Now()
		}
		return
	}
	if i < 0 {
		i = len(p.proxies)
		p.proxies = append(p.proxies, &proxyLink{conn: conn})
	}
	p.proxies[i].state = s
	live := p.proxies[i].late.add(s, time.Now())
	if i == len(p.proxies)-1 { // the newest proxy is the serving one, or will be soon
		if was := p.proxies[i].noted; was != nil {
			p.timeline.happens(func() { p.noteBackends(was, s); p.raiseBackends(was, s) })
		}
		p.proxies[i].noted = s
		p.pic.proxy, p.pic.proxyAt, p.pic.live = s, time.Now(), live
	}
	if p.proxies[i].pools != nil {
		return
	}
	wake(p.nudge)
}

// unlink forgets a proxy that has ended.
func (p *Process) unlink(conn *ipc.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.proxies = slices.DeleteFunc(p.proxies, func(l *proxyLink) bool { return l.conn == conn })
}

// stateFiles is the number of files of a node that keeps a state: the members, the gossip keys, two for the timeline,
// and the manual settings of backends.
const stateFiles = 5

// given has the files and sockets that the keeper opened for this process, which has no right to do so.
type given struct {
	admin    net.Listener
	page     net.Listener // of the status page; nil: there is none
	members  *os.File     // nil without a state directory, like the following files
	keys     *os.File
	timeline []*os.File
	hands    *os.File
	stats    net.Listener // for HAProxy's commands; nil: there is none
}

// take sorts the descriptors of a start order. close closes them.
func take(m *ipc.ControlStart, files []*os.File) (*given, error) {
	g, err := new(given), error(nil)
	if m.StatsSocket && len(files) > 1 {
		last := len(files) - 1
		if g.stats, err = listener(files[last], "[stats] socket"); err != nil {
			closeAll(files[:last])
			return nil, err
		}
		files = files[:last]
	}
	want := 1
	if m.StatusPage {
		want = 2
	}
	if n := len(files) - want; n != 0 && n != stateFiles {
		closeAll(files)
		return nil, fmt.Errorf("the keeper sent %d descriptors, want the sockets, and perhaps the files of members, gossip keys, timeline and backends", len(files))
	}
	if state := files[1 : len(files)-want+1]; len(state) > 0 {
		g.members, g.keys, g.timeline, g.hands = state[0], state[1], state[2:4], state[4]
	}
	if g.admin, err = listener(files[0], "admin socket"); err == nil && m.StatusPage {
		g.page, err = listener(files[len(files)-1], "status page")
	}
	if err != nil {
		g.close()
		closeAll(files) // the descriptors that were not used
		return nil, err
	}
	return g, nil
}

// overTLS makes the connections of l speak TLS, each with the newest certificate.
func overTLS(l net.Listener, certificate func() *settings.Certificate) net.Listener {
	return tls.NewListener(l, &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			c := certificate()
			pair, err := tls.X509KeyPair(c.Chain, c.Key)
			return &pair, err
		},
	})
}

// listener returns a listener for a socket that the keeper created. The file of a unix socket stays when this process
// ends, since it belongs to the keeper.
func listener(f *os.File, what string) (net.Listener, error) {
	defer f.Close()
	l, err := net.FileListener(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	if u, ok := l.(*net.UnixListener); ok {
		u.SetUnlinkOnClose(false)
	}
	return l, nil
}

func (g *given) close() {
	for _, l := range []net.Listener{g.admin, g.page, g.stats} {
		if l != nil {
			l.Close()
		}
	}
	closeAll(append([]*os.File{g.members, g.keys, g.hands}, g.timeline...))
}

func closeAll(files []*os.File) {
	for _, f := range files {
		if f != nil {
			f.Close()
		}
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
	if err := p.cluster.Leave(bound); err != nil {
		p.log.Warn("leaving the cluster", "err", err)
	}
	return nil
}

const (
	relayFanout = 3  // members that forward each query of the keeper
	maxQueries  = 64 // queries that may wait; more are dropped
)

// relay passes the keeper's queries on to members of the cluster, and their answers back to the keeper, until ctx ends.
// Losses do not matter: the keeper asks again.
func (p *Process) relay(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case q := <-p.queries:
			back := func(a membership.RelayAnswer) { p.keeper.Send(relayAnswer(q, a)) }
			if err := p.cluster.Relay(q.To, q.Datagram, relayFanout, back); err != nil {
				p.log.Debug("query not relayed", "to", q.To, "err", err)
			}
		}
	}
}

// Balancers find each other on the VIP's segment, but gossip finds only those named in cluster.join. If a DHCP server
// has given them other addresses, each would know only its own apps. So gossip also tries the source addresses of
// adverts.

// meetEvery is the pause between attempts to meet a peer that gossip does not know.
const meetEvery = 5 * time.Second

// meetPeers joins balancers whose adverts arrive but that gossip does not know. It does so until ctx ends.
func (p *Process) meetPeers(ctx context.Context) error {
	again := time.NewTicker(meetEvery)
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-again.C:
		}
		p.mu.Lock()
		keeper := p.pic.keeper
		p.mu.Unlock()
		if keeper == nil {
			continue
		}
		for _, peer := range unmet(keeper.Groups, p.cluster.Members()) {
			at := netip.AddrPortFrom(peer, p.cluster.Self().Port) // the port is the same on all balancers, as in their common file
			if err := p.cluster.Join(ctx, at.String()); err != nil {
				p.log.Debug("a balancer whose adverts are heard is not met by gossip", "addr", at, "err", err)
			}
		}
	}
}

// unmet returns the addresses of peers that are not alive according to gossip.
func unmet(groups []status.Group, members []membership.Member) (all []netip.Addr) {
	known := map[string]bool{}
	for _, m := range members {
		known[m.Name] = known[m.Name] || m.State.Present()
	}
	for _, g := range groups {
		for _, peer := range g.Peers {
			if !known[peer.Node] && peer.HeardAgo < status.StaleAfter && peer.Priority > 0 { // priority 0 means that the peer is about to end
				known[peer.Node] = true
				all = append(all, peer.Addr)
			}
		}
	}
	return all
}
