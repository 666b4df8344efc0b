package proxy

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/proxy/otlp"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/lbcore"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// Process is the proxy process.
type Process struct {
	log        *slog.Logger
	level      *slog.LevelVar
	commands   chan command // from the keeper, to the goroutine of Run
	keeperGone chan error   // the keeper's socket has ended
	keeperUID  uint32       // the keeper's uid
	startedAt  time.Time

	core                   *lbcore.Proxy
	checks                 *commandChecks
	sharing                sharing
	blocks                 blocklist
	idle                   idleReports
	relays                 *udpFrontends
	start                  *ipc.ProxyStart
	files                  []*os.File       // those of start, kept for a new keeper; nil once the sockets are left to others
	serving                bool             // the keeper has sent Serve
	reload                 *pendingReload   // nil: no reload is prepared
	listeners              map[string][]int // lbcore's descriptors of the listening sockets, by Listen
	listedFor              atomic.Uint64    // the reload that control's last lists are for
	listed                 atomic.Bool
	partial, reloadPartial atomic.Bool // as in control's last lists
	draining, retired      atomic.Bool
	proofs                 lbcore.Proofs
	collectors             collectors                    // of the access log
	tracing                settings.Tracing              // the settings of exporter
	exporter               atomic.Pointer[otlp.Exporter] // nil: no request is recorded
	countNow               chan struct{}                 // makes report count the connections now; one place
	stateNow               chan struct{}                 // asks for a report of the state
	drain                  *time.Timer                   // nil: no drain is ordered
	rendezvous             *net.UnixListener             // the shared one; nil unless this proxy serves
	newKeepers             chan *net.UnixConn

	reportSize atomic.Int64                   // of the last report's pools, in bytes
	setup      atomic.Pointer[setup]          // what reports say of the configuration
	maxConns   atomic.Pointer[map[string]int] // ipc.Pools.MaxConn

	labelled     labelled
	labelUpdates chan labelUpdate

	reporting     sync.Mutex      // held from a snapshot until it is sent, so that no report overtakes a newer one or sees half of a change
	preparedPools map[string]bool // those that only a prepared reload has; the main goroutine writes it with reporting held

	mu      sync.Mutex // protects what follows
	keeper  *ipc.Conn
	control *ipc.Conn // nil while there is none
	packs   bool      // control is of this build, and reads ipc.PackedState
	stuck   bool      // the log has said that control does not read

	answeringTop atomic.Bool // see answerTop
}

// command is a message from the keeper with its descriptors.
type command struct {
	m     ipc.Message
	files []*os.File
}

// Run is the whole proxy process. Commands come over f, one end of a socketpair; the keeper has the other end.
// Run returns nil when it was told to stop, and an error when it could not do its work; the keeper then starts
// another proxy. level follows the keeper's.
func Run(f *os.File, level *slog.LevelVar, log *slog.Logger) error {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGUSR1)
	conn, err := ipc.New(f)
	if err != nil {
		return err
	}
	keeper, err := conn.Peer()
	if err != nil {
		return err
	}
	p := &Process{
		log: log, level: level, keeperUID: keeper.UID, startedAt: time.Now(), checks: newCommandChecks(), labelUpdates: make(chan labelUpdate),
		commands: make(chan command, 16), keeperGone: make(chan error, 1), newKeepers: make(chan *net.UnixConn), countNow: make(chan struct{}, 1), stateNow: make(chan struct{}, 1),
	}
	p.sharing.due = make(chan struct{}, 1)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	p.readCommands(ctx, conn)
	return p.run(ctx)
}

// readCommands reads commands from the first keeper or a new one, until it is gone.
func (p *Process) readCommands(ctx context.Context, conn *ipc.Conn) {
	p.mu.Lock()
	p.keeper = conn
	p.mu.Unlock()
	go func() {
		p.keeperGone <- conn.Run(ctx, func(m ipc.Message, files []*os.File) { p.commands <- command{m, files} })
	}()
}

// run starts the proxy, serves, and stops.
func (p *Process) run(ctx context.Context) error {
	var first command
	select {
	case first = <-p.commands:
	case err := <-p.keeperGone:
		return fmt.Errorf("the keeper exited before it sent the configuration: %w", err)
	}
	start, ok := first.m.(*ipc.ProxyStart)
	if !ok {
		return fmt.Errorf("the keeper's first message is %T, not the configuration", first.m)
	}
	p.start, p.files = start, first.files
	p.setup.Store(newSetup(start))
	if err := p.build(); err != nil {
		return err
	}
	defer p.relays.close()
	defer p.endTracing()
	p.syslogTo(p.start.Syslog)
	defer p.collectors.end()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.core.Run(ctx) })
	g.Go(func() error { return p.report(ctx) })
	g.Go(func() error { return p.shareCounts(ctx) })
	g.Go(func() error { return p.reportIdle(ctx) })
	g.Go(func() error {
		defer stop()
		return p.handleCommands(ctx, g)
	})
	return g.Wait()
}

// build makes lbcore from the first command. It does not listen yet.
func (p *Process) build() error {
	start := p.start
	p.level.Set(slog.Level(start.LogLevel))
	if want := 1 + start.Loops*len(start.Frontends); len(p.files) != want {
		return fmt.Errorf("the keeper sent %d descriptors, want %d", len(p.files), want)
	}
	// A loop that has any traffic keeps one of Go's processors, even while it waits. As many again are for everything
	// else. With only one, the TLS handshakes of all loops would have to share a single core.
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), 2*start.Loops))
	words, err := progressWords(p.files[0], start.Loops)
	if err != nil {
		return err
	}
	maxMemory := start.MaxMemory
	p.idle = newIdleReports(start.Loops)
	p.core, err = lbcore.New(lbcore.Config{
		Loops: start.Loops, MaxConns: start.MaxConn, TotalMaxConns: start.TotalConn, Progress: words, Log: p.log, IdleChanges: p.idle.changes,
		Memory: func() lbcore.MemoryLimits { return memoryLimits(os.DirFS("/"), maxMemory) },
	})
	if err != nil {
		return err
	}
	p.relays = &udpFrontends{core: p.core, log: p.log, forwards: layer4Frontends(start.Frontends)} // the kernel serves those already
	p.relays.blocked = p.blocks.contains
	return p.setPools(start.Pools)
}

// progressWords maps the memory by which the keeper watches the loops.
func progressWords(f *os.File, loops int) ([]uint64, error) {
	mem, err := unix.Mmap(int(f.Fd()), 0, 8*loops, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("progress memory: %w", err)
	}
	return unsafe.Slice((*uint64)(unsafe.Pointer(&mem[0])), loops), nil
}

// serve starts to read the listening sockets, and tells the keeper.
func (p *Process) serve(ctx context.Context, files []*os.File) error {
	listeners := make([]int, 0, len(p.files)-1)
	p.listeners = make(map[string][]int, len(p.start.Frontends))
	for i, f := range p.files[1:] {
		of := &p.start.Frontends[i/p.start.Loops]
		fd, err := copyFor(of, i%p.start.Loops, f)
		if err != nil {
			return err
		}
		listeners = append(listeners, fd)
		p.listeners[of.Listen] = append(p.listeners[of.Listen], fd)
	}
	p.traceTo(p.start.Tracing)
	frontends, err := p.frontends(p.start, listeners)
	if err != nil {
		return err
	}
	if err := p.core.SetFrontends(frontends); err != nil {
		return err
	}
	if err := p.relays.set(p.start.Frontends, p.filesOf); err != nil {
		return err
	}
	p.serving = true
	p.listenForAdoption(ctx, files)
	p.reportForwards()
	return p.sendKeeper(&ipc.Ready{})
}

// copyFor copies the descriptor of a frontend's n-th socket for lbcore, which will own the copy. The file
// itself stays for a new keeper. The only UDP socket that lbcore gets is the one for HTTP/3.
func copyFor(f *settings.Frontend, n int, file *os.File) (int, error) {
	if !f.Connects() && !(f.Datagrams() && n == 0) {
		return -1, nil
	}
	return ipc.Copy(file)
}

// releaseSockets gives up the listening sockets for good. This proxy still serves the connections that wait
// there, unless it leaves them to another process that has the sockets.
func (p *Process) releaseSockets(toAnother bool) {
	if toAnother {
		p.core.StopAccepting()
	}
	if err := p.core.SetFrontends(nil); err != nil {
		p.log.Error("listening sockets could not be closed", "err", err)
	}
	if err := p.relays.set(nil, nil); err != nil {
		p.log.Error("forwarding of datagrams could not be ended", "err", err)
	}
	for _, f := range p.files {
		f.Close()
	}
	p.files = nil
	if p.rendezvous != nil {
		p.rendezvous.Close()
		p.rendezvous = nil
	}
}

// sendKeeper queues a message for the keeper.
func (p *Process) sendKeeper(m ipc.Message) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.keeper.Send(m)
}

func (p *Process) setPools(pools []settings.Pool) error {
	pools = p.withLabelledPools(pools)
	set, err := poolConfigs(pools)
	if err != nil {
		return err
	}
	p.setCheckers(set, pools)
	return p.core.SetPools(set)
}

// awaitFirst looks every firstEvery, and later after each sixteenth of the time that has passed.
const (
	firstEvery  = 2 * time.Millisecond
	firstPart   = 16
	firstWithin = 10 * time.Second
)

// awaitFirst waits for the next answered request, and tells the keeper how long that took. It watches counters,
// so that requests need no extra work.
func (p *Process) awaitFirst(ctx context.Context, m ipc.AwaitFirst) error {
	began, before := time.Now(), p.core.Answered()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(max(firstEvery, time.Since(began)/firstPart)):
		}
		switch after := time.Since(began); {
		case p.core.Answered() > before:
			p.sendKeeper(&ipc.FirstServed{AwaitFirst: m, After: after}) // on an error, the keeper is gone and does not need it
			return nil
		case after > firstWithin:
			return nil
		}
	}
}

// pollInterval is how often an ending proxy checks whether it is done.
const pollInterval = 20 * time.Millisecond

// shutdown says when a proxy may end: when nothing is left, or at the deadline.
type shutdown struct {
	remaining func() int64 // connections or requests
	deadline  <-chan time.Time
	poll      <-chan time.Time
}

// handleCommands runs the keeper's commands until it says stop, or has been gone for the orphan time.
func (p *Process) handleCommands(ctx context.Context, g *errgroup.Group) error {
	var (
		end        shutdown
		orphaned   <-chan time.Time
		warming    <-chan time.Time
		newKeepers <-chan *net.UnixConn // nil while there is a keeper
	)
	for {
		select {
		case <-ctx.Done():
			return nil
		case o := <-p.commands:
			switch m := o.m.(type) {
			case *ipc.Link:
				p.link(ctx, g, m, o.files)
				continue
			case *ipc.AccessLog:
				p.logTo(o.files)
				continue
			case *ipc.Prepare:
				p.prepare(m, o.files)
				warming = time.Tick(pollInterval)
				continue
			case *ipc.Commit:
				if err := p.commit(m); err != nil {
					return err
				}
			case *ipc.Abort:
				p.abort()
			case *ipc.Serve:
				if err := p.serve(ctx, o.files); err != nil {
					return err
				}
			case *ipc.PeerViews:
				p.setPeerViews(m.Pools)
				continue
			case *ipc.AwaitIdle:
				chans.Wake(p.idle.asked)
				continue
			case *ipc.Recheck:
				p.recheck(m)
			case *ipc.Issue:
				p.setCertificates(m)
			case *ipc.AwaitFirst:
				g.Go(func() error { return p.awaitFirst(ctx, *m) })
			case *ipc.Drain:
				if p.files != nil { // a proxy that has left its sockets drains all connections already
					p.drainAfter(m.After, m.VIPs...)
				}
			case *ipc.Resume:
				p.resume()
			case *ipc.Release:
				p.core.CloseHTTP3(m.CloseHTTP3...)
				p.core.ProbeClients(m.Probe...)
				p.core.PingClients(m.Ping...)
			case *ipc.Retire:
				end = p.retire(m.Grace, true)
			case *ipc.Stop:
				p.releaseSockets(false)
				end = p.endAt(m.Grace, p.inFlight)
			}
			ipc.CloseFiles(o.files)
			chans.Wake(p.sharing.due) // the limits may be new, or this proxy about to end
		case u := <-p.labelUpdates:
			p.setLabelled(u)
			chans.Wake(p.sharing.due)
		case <-warming:
			if p.reportIfWarm(); p.reload == nil || p.reload.warmSent {
				warming = nil
			}
		case err := <-p.keeperGone:
			p.abort()
			if !p.serving && end.remaining == nil {
				return fmt.Errorf("the keeper exited before this proxy began to serve: %w", err)
			}
			p.log.Warn("the keeper is gone; serving on", "orphan_time", p.start.OrphanTime, "err", err)
			p.setPeerViews(nil)
			orphaned, newKeepers = time.After(p.start.OrphanTime), p.newKeepers
		case c := <-newKeepers:
			if p.adoptKeeper(ctx, c) {
				orphaned, newKeepers = nil, nil
			}
		case <-orphaned:
			orphaned = nil
			if end.remaining == nil {
				p.log.Warn("no keeper came back; ending")
				end = p.retire(p.start.OrphanTime, false)
			}
		case <-end.poll:
			if end.remaining() == 0 {
				return nil
			}
		case <-end.deadline:
			p.log.Warn("connections cut off", "left", end.remaining())
			return nil
		}
	}
}

// logTo writes the access log to the file that the keeper has sent. Without a file there is no access log.
func (p *Process) logTo(files []*os.File) {
	if len(files) == 0 {
		p.core.SetAccessLog(nil)
		return
	}
	p.core.SetAccessLog(files[0])
	ipc.CloseFiles(files[1:])
}

// drainAfter starts a drain after a time. From then on, connections end with their next responses: those to the given
// VIPs, or all.
func (p *Process) drainAfter(after time.Duration, vips ...netip.Addr) {
	if p.drain != nil {
		p.drain.Stop()
	}
	p.drain = time.AfterFunc(after, func() {
		p.core.DrainTo(vips...)
		p.draining.Store(true)
		chans.Wake(p.countNow)
	})
}

// resume undoes drainAfter. A proxy that has left its sockets drains for good.
func (p *Process) resume() {
	if p.files == nil {
		return
	}
	if p.drain != nil {
		p.drain.Stop()
		p.drain = nil
	}
	p.core.Resume()
	p.draining.Store(false)
}

// retire drains for the last time. succeeded says that another process has the sockets.
func (p *Process) retire(grace time.Duration, succeeded bool) shutdown {
	p.retired.Store(true)
	p.releaseSockets(succeeded)
	p.drainAfter(0)
	return p.endAt(grace, func() int64 { return p.core.Connections().Total })
}

func (p *Process) inFlight() int64 { return p.core.Connections().InFlight }

func (p *Process) endAt(grace time.Duration, left func() int64) shutdown {
	return shutdown{remaining: left, deadline: time.After(grace), poll: time.Tick(pollInterval)}
}
