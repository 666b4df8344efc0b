package keeper

import (
	"errors"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/listen"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

// Activities of a proxy, for the status.
const (
	activityServing  = "serving"
	activityWarming  = "warming up"
	activityDraining = "draining"
)

const proxyStarting = "the proxy is starting"

// serveWithin is how long a restarted proxy may take to see the backends that were up before its death. Control sends
// it the list at once, and it checks the backends at once.
const serveWithin = 100 * time.Millisecond

// leftInterval is how often the log says how many connections are left during a drain.
const leftInterval = 10 * time.Second

// proxies starts, watches and replaces the proxies.
//
// Usually there is one proxy. During a replacement a second one warms up (next, see replace_linux.go), and after it the
// old ones drain. The election considers only now.
type proxies struct {
	*node
	control *control // is told the results of replacements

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
	drainTime      time.Duration
	newProxy       func() (*proxy, error) // creates one more proxy
	kill           func(*proxy)           // ends a process that does not answer

	drainAt      time.Time    // when to start ending connections; zero: no drain
	drainVIPs    []netip.Addr // only connections to these end; none: all
	loggedLeftAt time.Time    // when the log last said how many connections are left
	lastReason   string
	stuck        stuckProxy
	stallBackoff stallBackoff
	cpuShortage  cpuShortage
}

// proxy is one proxy process as seen by the loop. If the process dies and is restarted, the proxy stands for the new
// process.
type proxy struct {
	process
	progress *progress   // nil for an adopted proxy that had retired
	adopted  *ipc.Orphan // set for a proxy that an earlier keeper started, until it dies

	runs             bool      // its process is kept alive
	serveSent        bool      // it was told to serve
	serveBy          time.Time // when it must serve, however many backends are up; zero: no limit
	want             int       // backends that were up before its last death
	ready            bool      // it serves
	died             bool      // its previous process has died
	listed           bool      // it has the lists of backends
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
	p.process.ended()
	if p.up > 0 {
		p.want = p.up
	}
	p.up, p.total, p.livePools, p.serveBy, p.died = 0, 0, 0, time.Time{}, true
	p.serveSent, p.ready, p.listed, p.adopted, p.clients = false, false, false, nil, ipc.Clients{}
}

// of returns the proxy of a child, or nil if it was forgotten.
func (d *proxies) of(c *children.Child) *proxy {
	for _, p := range d.all() {
		if p.child == c {
			return p
		}
	}
	return nil
}

// all returns all proxies, the serving one first.
func (d *proxies) all() []*proxy {
	all := []*proxy{d.current}
	if d.next != nil {
		all = append(all, d.next)
	}
	return append(all, d.old...)
}

// begin starts the process of the serving proxy.
func (d *proxies) begin() {
	if !d.current.runs {
		d.current.runs = true
		d.keepAlive(d.current.child, proxyGrace)
	}
}

// canServe says whether clients can be served: the proxy serves, or none is needed.
func (d *proxies) canServe() bool { return d.current.ready || d.start.Empty() }

// warm says whether the serving proxy has this keeper's configuration, and has checked all backends that can be known so
// far; or none is needed.
func (d *proxies) warm() bool {
	return d.start.Empty() || d.current.listed && !d.current.warming && d.replacement.wanted == ""
}

// started sends a new process its configuration. It returns nil if the process is no longer wanted.
func (d *proxies) started(ev children.Started, now time.Time) *proxy {
	p := d.of(ev.Child)
	if p == nil || p.abandoned || slices.Contains(d.old, p) && p.adopted == nil { // the decision came while the process was starting
		ev.Conn.Close()
		return nil
	}
	p.conn = ev.Conn
	if p.adopted != nil {
		p.serveSent, p.up, p.total, p.listed = true, p.adopted.State.Up, p.adopted.State.Total, p.adopted.State.Listed
		p.clients, p.warming = p.adopted.Clients, p.adopted.State.Warming
		d.sendLog(p)
		if p != d.current { // its time to drain begins again, since it may have retired for lack of a keeper
			d.sendRetire(p, now)
			return p
		}
		switch d.becomeReady(p, now); {
		case !d.drainAt.IsZero():
			d.sendDrain(p, now)
		case p.clients.Draining:
			p.send(&ipc.Resume{})
		}
		return p
	}
	p.send(d.encodedConfig.WithIssued(d.start.Issued), append([]*os.File{p.progress.file}, d.listeners...)...)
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
	return p
}

func (d *proxies) sendDrain(p *proxy, now time.Time) {
	p.send(&ipc.Drain{After: max(0, d.drainAt.Sub(now)), VIPs: d.drainVIPs})
}

// serveAgain lets a restarted proxy serve once it sees as many backends up as before, or after serveWithin. Clients
// wait meanwhile. Without this they would get an error.
func (d *proxies) serveAgain(now time.Time) {
	p := d.current
	if p.conn != nil && !p.serveBy.IsZero() && (p.listed && p.up >= p.want || !now.Before(p.serveBy)) {
		d.sendServe(p)
	}
}

func (d *proxies) sendServe(p *proxy) {
	p.serveSent, p.serveBy = true, time.Time{}
	if d.adoptionSocket == nil {
		p.send(&ipc.Serve{})
		return
	}
	own, err := ipc.NewAdoptionSocket(ipc.OwnAdoptionSocket(d.adoptionPath, int(p.child.PID.Load())))
	if err != nil {
		d.log.Warn("if this keeper dies, no other one can adopt this proxy once it has retired", "err", err)
		p.send(&ipc.Serve{}, d.adoptionSocket)
		return
	}
	defer own.Close()
	p.send(&ipc.Serve{}, d.adoptionSocket, own)
}

func (d *proxies) becomeReady(p *proxy, now time.Time) {
	p.ready = true
	p.progress.restart(now)
	d.stallBackoff.stalled = false // a proxy that stood still has been replaced, and has not recovered
}

// busy says whether no proxy is ready, or one is being replaced.
func (d *proxies) busy() bool { return d.next != nil || d.replacement.wanted != "" || !d.canServe() }

// send sends a message to the serving proxy.
func (d *proxies) send(m ipc.Message, files ...*os.File) { d.current.send(m, files...) }

// issue sends certificates to all proxies. It returns whether the serving proxy will confirm them.
func (d *proxies) issue(id uint64, issued settings.Issued) (told bool) {
	d.start.Issued = issued
	for _, p := range d.all() {
		if p.conn == nil || p.adopted != nil && p.adopted.Build != ipc.Build() { // another build might not know the message
			continue
		}
		p.send(&ipc.Issue{ID: id, Issued: issued})
		told = told || p == d.current && p.ready
	}
	return told
}

// awaitFirst asks the serving proxy to report the next request that it serves.
func (d *proxies) awaitFirst(group string, epoch uint64) {
	if p := d.current; p.ready && (p.adopted == nil || p.adopted.Build == ipc.Build()) {
		p.send(&ipc.AwaitFirst{Group: group, Epoch: epoch})
	}
}

// drain makes all proxies end their connections after the next answer, from the given time on: those to the given VIPs,
// or all. This includes proxies that start meanwhile. left says how many connections remain.
func (d *proxies) drain(now time.Time, after time.Duration, vips ...netip.Addr) {
	d.drainAt, d.drainVIPs = now.Add(after), vips
	for _, p := range d.all() {
		d.sendDrain(p, now)
	}
}

// resume undoes drain.
func (d *proxies) resume() {
	d.drainAt = time.Time{}
	for _, p := range d.all() {
		p.send(&ipc.Resume{})
	}
}

// close closes the proxies' files and sockets.
func (d *proxies) close() error {
	listen.Close(d.listeners)
	var errs []error
	if d.current != nil {
		for _, p := range d.all() {
			errs = append(errs, p.progress.close())
		}
	}
	return errors.Join(errs...)
}

// connections returns the number of client connections of all proxies.
func (d *proxies) connections() (n ipc.Clients) {
	for _, p := range d.all() {
		n.Total += p.clients.Total
		n.InFlight += p.clients.InFlight
		n.Tunnels += p.clients.Tunnels
	}
	n.Draining = !d.drainAt.IsZero()
	return n
}

// count records how many connections a proxy has.
func (d *proxies) count(p *proxy, n ipc.Clients, now time.Time) {
	p.clients = n
	if n.Draining && (n.Total == 0 || now.Sub(d.loggedLeftAt) >= leftInterval) {
		d.loggedLeftAt = now
		d.log.Info("draining", "proxy", p.child.PID.Load(), "connections_left", n.Total, "in_flight", n.InFlight, "tunnels", n.Tunnels)
	}
}

// checkHealth returns why the proxy does not serve, or "" if it does, and whether this has changed.
func (d *proxies) checkHealth(now time.Time) (reason string, changed bool) {
	switch {
	case d.start.Empty():
	case !d.current.ready && d.current.died:
		reason = "the proxy has ended, and another one is starting"
	case !d.current.ready:
		reason = proxyStarting
	default:
		limit := d.stallBackoff.limit(now, d.timeout)
		part := d.timeout / shortageParts
		_, _, slow := d.current.progress.stuck(now, 2*part) // an idle loop moves five times a second, and its progress is noticed a little later
		short := d.cpuShortage.observe(now, int(d.current.child.PID.Load()), slow, part)
		if short {
			limit = max(limit, shortageTimeouts*d.timeout)
		}
		loop, _, stuck := d.current.progress.stuck(now, limit)
		d.stallBackoff.observe(now, stuck)
		if stuck {
			reason = "loop " + strconv.Itoa(loop) + " of the proxy stands still"
		}
		if d.stuck.shouldKill(now, stuck && !short, limit) {
			d.log.Error("the proxy does not recover; killing it", "pid", d.current.child.PID.Load(), "reason", reason)
			d.kill(d.current)
		}
	}
	changed = reason != d.lastReason
	d.lastReason = reason
	return reason, changed
}

// backends returns what the serving proxy's checks have found. A proxy of an older version does not count its pools.
func (d *proxies) backends() readiness.Backends {
	p := d.current
	b := readiness.Backends{Up: p.up, Total: p.total, PassedAt: p.passedAt, LivePools: p.livePools, Pools: p.pools}
	if p.pools == 0 {
		b.LivePools, b.Pools = min(p.up, 1), min(len(d.start.Pools), 1)
	}
	return b
}

// states returns the processes for the status.
func (d *proxies) states() (out []status.Process) {
	for _, p := range d.all() {
		if !p.runs {
			continue
		}
		s := p.child.State()
		switch {
		case p == d.current:
			s.Doing = activityServing
		case p == d.next:
			s.Doing = activityWarming
		default:
			s.Doing = activityDraining
		}
		s.Clients = p.clients.Total
		out = append(out, s)
	}
	return out
}

// sockets returns the proxy's listening sockets, by Listen.
func (d *proxies) sockets() map[string][]*os.File {
	out := make(map[string][]*os.File, len(d.start.Frontends))
	for i, f := range d.start.Frontends {
		out[f.Listen] = d.listeners[i*d.start.Loops : (i+1)*d.start.Loops]
	}
	return out
}

// configure makes start the configuration of all proxies from now on, and orders the form that is sent to them. The
// keeper closes the sockets of removed frontends first. The proxy then has the last descriptors, and serves the
// connections that still wait on them.
func (d *proxies) configure(start ipc.ProxyStart, orders *ipc.Encoded, fresh map[string][]*os.File) {
	have := d.sockets()
	var listeners []*os.File
	for _, f := range start.Frontends {
		files := have[f.Listen]
		if files == nil {
			files = fresh[f.Listen]
		}
		delete(have, f.Listen)
		listeners = append(listeners, files...)
	}
	closeSockets(have)
	d.start, d.encodedConfig, d.listeners = start, orders, listeners
}

func closeSockets(sockets map[string][]*os.File) {
	for _, files := range sockets {
		listen.Close(files)
	}
}
