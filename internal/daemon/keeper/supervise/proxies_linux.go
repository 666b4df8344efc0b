package supervise

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/listen"
)

// ProxyStarting is why a balancer does not serve until its first proxy does.
const ProxyStarting = "the proxy is starting"

const (
	// serveWithin is how long a restarted proxy may take to see the backends that were up before its death. Control sends
	// it the list at once, and it checks the backends at once.
	serveWithin = 100 * time.Millisecond
	// serveExtra is how much longer it may take while a pool has no backend that is up, and first checks are still to come.
	serveExtra = 5 * time.Second
)

// Proxies starts, watches and replaces the proxies.
//
// Usually there is one proxy. During a replacement a second one warms up (next, see replace_linux.go), and after it the
// old ones drain. The election considers only the serving one.
type Proxies struct {
	host    Host
	control *Control // is told the results of replacements

	current     *proxy
	next        *proxy // nil: there is no replacement
	old         []*proxy
	replacement replacement // the replacement by next

	start          ipc.ProxyStart // the part of the present configuration that the keeper uses
	encodedConfig  *ipc.Encoded   // the whole configuration, as sent to a proxy
	listeners      []*os.File
	accessLog      *os.File      // nil: none
	adoptionSocket *os.File      // where a later keeper finds the serving proxy; nil: there is no such socket
	adoptionPath   string        // of that socket
	timeout        time.Duration // for a loop's progress
	pauseTime      time.Duration
	drainTime      time.Duration
	identity       children.Identity // of all proxies
	kill           func(*proxy)      // ends a process that does not answer

	drainAt      time.Time    // when to start ending connections; zero: no drain
	drainVIPs    []netip.Addr // only connections to these end; none: all
	loggedLeftAt time.Time    // when the log last said how many connections are left
	answeredAt   [3]time.Time // see ServedAt
	stuck        stuckProxy
	stallBackoff stallBackoff
	cpuShortage  cpuShortage
}

// proxy is one proxy process as seen by the loop. If the process dies and is restarted, the proxy stands for the new
// process.
type proxy struct {
	children.Process
	progress *progress   // nil for an adopted proxy that had retired
	adopted  *ipc.Orphan // set for a proxy that an earlier keeper started, until it dies

	runs             bool      // its process is kept alive
	serveSent        bool      // it was told to serve
	serveBy          time.Time // from when it may serve with fewer backends than want; zero: it does not wait for them
	want             int       // backends that were up before its last death
	ready            bool      // it serves
	readyAt          time.Time // since when
	died             bool      // its previous process has died
	inherits         bool      // and the first checks since then have not ended: see inheritBackends
	listed           bool      // it has the lists of backends
	busy, busyPools  int       // see ipc.ProxyState
	warming          bool      // see ipc.ProxyState
	up, total        int       // backends
	livePools, pools int
	forwards         []ipc.Forward
	peerViews        map[string]ipc.PoolView // as it was last told
	passedAt         time.Time               // when a check last succeeded
	clients          ipc.Clients
	endBy            time.Time // for a retired proxy: it is killed if it lives longer
	abandoned        bool      // it was started as a replacement, which failed
}

func (p *proxy) ended() {
	p.Conn, p.inherits = nil, true
	if p.up > 0 && p.serveSent { // otherwise it has not checked them all
		p.want = p.up
	}
	p.up, p.total, p.livePools, p.serveBy, p.died = 0, 0, 0, time.Time{}, true
	p.busy, p.busyPools = 0, 0
	p.serveSent, p.ready, p.listed, p.adopted, p.clients = false, false, false, nil, ipc.Clients{}
}

// ProxyConfig is the configuration of the proxies.
type ProxyConfig struct {
	Start     ipc.ProxyStart // the part that the keeper uses
	Encoded   *ipc.Encoded   // the whole ipc.ProxyStart, without issued certificates
	Timeout   time.Duration  // for a loop's progress
	PauseTime time.Duration  // a proxy that stands still for no longer is not killed
	DrainTime time.Duration
}

// NewProxies opens the files and sockets of the proxies, or takes them from the orphans. It starts nothing. [New] must
// follow before any other method than Close is used.
func NewProxies(cfg ProxyConfig, orphans *Orphans, host Host) (*Proxies, error) {
	d := &Proxies{
		host: host, identity: Identity(ProxyName), adoptionPath: orphans.path,
		start: cfg.Start, encodedConfig: cfg.Encoded, timeout: cfg.Timeout, pauseTime: cfg.PauseTime, drainTime: cfg.DrainTime,
		kill: func(p *proxy) { p.Disconnect() }, cpuShortage: cpuShortage{threads: threadSchedStats, log: host.Log},
	}
	var err error
	if d.accessLog, err = OpenAccessLog(d.start.LogFile); err != nil {
		return nil, err
	}
	if orphans.serving == nil {
		if d.current, err = d.newProxy(); err != nil {
			return nil, err
		}
	}
	d.adopt(orphans)
	if err := d.listen(orphans.serving); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// listen opens the listening sockets, except those that an adopted proxy already has.
func (d *Proxies) listen(adopted *orphanProxy) error {
	for _, f := range d.start.Frontends {
		var files []*os.File
		if adopted != nil {
			files = adopted.take(f.Listen)
		}
		if files == nil {
			var err error
			if files, err = d.host.Listen(&f, d.start.Loops); err != nil {
				return fmt.Errorf("frontend %s: %w", f.Name, err)
			}
		}
		d.listeners = append(d.listeners, files...)
	}
	if adopted != nil {
		adopted.closeUntaken()
	}
	return nil
}

// Close closes the proxies' files and sockets.
func (d *Proxies) Close() error {
	d.adoptionSocket.Close() // may be nil
	listen.Close(d.listeners)
	var errs []error
	for _, p := range d.all() {
		errs = append(errs, p.progress.close())
	}
	return errors.Join(errs...)
}

// newProxy creates one more proxy, and does not start it.
func (d *Proxies) newProxy() (*proxy, error) {
	prog, err := newProgress(d.start.Loops)
	if err != nil {
		return nil, err
	}
	return &proxy{Process: d.newProcess(), progress: prog}, nil
}

func (d *Proxies) newProcess() children.Process {
	return children.Process{Child: children.New(ProxyName, d.identity, d.host.Log)}
}

// of returns the proxy of a child, or nil if it was forgotten.
func (d *Proxies) of(c *children.Child) *proxy {
	for _, p := range d.all() {
		if p.Child == c {
			return p
		}
	}
	return nil
}

// all returns all proxies, the serving one first.
func (d *Proxies) all() []*proxy {
	all := []*proxy{d.current}
	if d.next != nil {
		all = append(all, d.next)
	}
	return append(all, d.old...)
}

// begin starts the process of the serving proxy.
func (d *Proxies) begin() {
	if !d.current.runs {
		d.current.runs = true
		d.host.KeepAlive(d.current.Child, ProxyGrace)
	}
}

// started sends a new process its configuration. It returns false if the process is no longer wanted.
func (d *Proxies) started(ev children.Started, now time.Time) bool {
	p := d.of(ev.Child)
	if p == nil || p.abandoned || slices.Contains(d.old, p) && p.adopted == nil { // the decision came while the process was starting
		ev.Conn.Close()
		return false
	}
	p.Conn, p.peerViews = ev.Conn, nil
	if p.adopted != nil {
		p.serveSent, p.up, p.total, p.listed = true, p.adopted.State.Up, p.adopted.State.Total, p.adopted.State.Listed
		p.clients, p.warming = p.adopted.Clients, p.adopted.State.Warming
		d.sendLog(p)
		if p != d.current { // its time to drain begins again, since it may have retired for lack of a keeper
			d.sendRetire(p, now)
			return true
		}
		switch d.becomeReady(p, now); {
		case !d.drainAt.IsZero():
			d.sendDrain(p, now)
		case p.clients.Draining:
			p.Send(&ipc.Resume{})
		}
		return true
	}
	p.Send(d.encodedConfig.WithIssued(d.start.Issued), append([]*os.File{p.progress.file}, d.listeners...)...)
	if d.accessLog != nil {
		d.sendLog(p)
	}
	switch {
	case p != d.current:
	case p.want > 0:
		p.serveBy = now.Add(serveWithin)
	default:
		d.sendServe(p)
	}
	if !d.drainAt.IsZero() {
		d.sendDrain(p, now)
	}
	return true
}

// Sender says which proxy a message came from.
type Sender int

// The senders of a message.
const (
	Forgotten Sender = iota // one that is no longer wanted; the message means nothing
	Other                   // one that warms up or drains
	Serving
	Promoted // one that has become the serving proxy by this message
)

// Message records what a proxy reports, and returns which one it is.
func (d *Proxies) Message(ev children.Message, now time.Time) Sender {
	p := d.of(ev.Child)
	if p == nil {
		return Forgotten
	}
	switch m := ev.Message.(type) {
	case *ipc.Ready:
		if p == d.next {
			d.promote(now)
			return Promoted
		}
		d.becomeReady(p, now)
	case *ipc.ProxyState:
		p.up, p.total, p.livePools, p.pools, p.listed = m.Up, m.Total, m.LivePools, m.PoolCount, m.Listed
		p.busy, p.busyPools = m.Busy, m.BusyPools
		if p == d.current {
			d.cpuShortage.memoryLow = m.Memory != nil && m.Memory.Low
		}
		p.passedAt, p.warming = now.Add(-m.PassedAgo), m.Warming
		if p.inherits = p.inherits && (!m.Listed || m.Warming); p.inherits {
			p.forwards = inheritBackends(m, p.forwards)
		} else {
			p.forwards = m.Forwards
		}
	case *ipc.Clients:
		d.count(p, *m, now)
	case *ipc.IdleChanges:
		p.Send(&ipc.AwaitIdle{})
	case *ipc.Link:
		d.control.link(&p.Process, "")
	case *ipc.FirstServed:
		d.control.Send(&ipc.Served{At: now, Group: m.Group, Epoch: m.Epoch, After: m.After})
	}
	if p == d.current {
		return Serving
	}
	return Other
}

// serveAgain lets a restarted proxy serve once it sees as many backends up as before, or has had its time for that. Clients
// wait meanwhile. Without this they would get an error.
func (d *Proxies) serveAgain(now time.Time) {
	p := d.current
	if p.Conn == nil || p.serveBy.IsZero() {
		return
	}
	deadline := p.serveBy
	if !p.listed || p.warming && p.livePools < p.pools {
		deadline = deadline.Add(serveExtra)
	}
	if p.listed && p.up >= p.want || !now.Before(deadline) {
		d.sendServe(p)
	}
}

func (d *Proxies) sendServe(p *proxy) {
	p.serveSent, p.serveBy = true, time.Time{}
	if d.adoptionSocket == nil {
		p.Send(&ipc.Serve{})
		return
	}
	own, err := ipc.NewAdoptionSocket(ipc.OwnAdoptionSocket(d.adoptionPath, int(p.Child.PID.Load())))
	if err != nil {
		d.host.Log.Warn("if this keeper dies, no other one can adopt this proxy once it has retired", "err", err)
		p.Send(&ipc.Serve{}, d.adoptionSocket)
		return
	}
	defer own.Close()
	p.Send(&ipc.Serve{}, d.adoptionSocket, own)
}

func (d *Proxies) becomeReady(p *proxy, now time.Time) {
	p.ready, p.readyAt = true, now
	p.progress.restart(now)
	if !p.otherBuild() {
		p.Send(&ipc.AwaitIdle{})
	}
	d.stallBackoff.stalled = false // a proxy that stood still has been replaced, and has not recovered
}

// Issue sends certificates to all proxies. It returns whether the serving proxy will confirm them.
func (d *Proxies) Issue(id uint64, issued settings.Issued) (told bool) {
	d.start.Issued = issued
	for _, p := range d.all() {
		if p.Conn == nil || p.otherBuild() {
			continue
		}
		p.Send(&ipc.Issue{ID: id, Issued: issued})
		told = told || p == d.current && p.ready
	}
	return told
}

// ForgetIssued keeps the ordered certificates from proxies that start later.
func (d *Proxies) ForgetIssued() { d.start.Issued = settings.Issued{} }

// Recheck makes the serving proxy forget its failed checks, and check its backends at once.
func (d *Proxies) Recheck() { d.current.Send(&ipc.Recheck{}) }

// CheckNow is Recheck without forgetting.
func (d *Proxies) CheckNow() { d.current.Send(&ipc.Recheck{KeepFailures: true}) }

// SetPeerViews sends each proxy what the peers see of the pools, if that has changed. viewsFor returns that for the
// serving proxy, or for another one.
func (d *Proxies) SetPeerViews(viewsFor func(serving bool) map[string]ipc.PoolView) {
	for _, p := range d.all() {
		if p.Conn == nil || p.otherBuild() {
			continue
		}
		if views := viewsFor(p == d.current); !reflect.DeepEqual(views, p.peerViews) {
			p.peerViews = views
			p.Send(&ipc.PeerViews{Pools: views})
		}
	}
}

// AwaitFirst asks the serving proxy to report the next request that it serves.
func (d *Proxies) AwaitFirst(group string, epoch uint64) {
	if p := d.current; p.ready && !p.otherBuild() {
		p.Send(&ipc.AwaitFirst{Group: group, Epoch: epoch})
	}
}

// poolCounts returns how many pools have a backend that is up, and how many there are. Before the proxy's first report,
// all configured pools count as one.
func (p *proxy) poolCounts(configured int) (live, all int) {
	if p.pools == 0 {
		return min(p.up, 1), min(configured, 1)
	}
	return p.livePools, p.pools
}
