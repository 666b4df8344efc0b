package supervise

import (
	"errors"
	"fmt"
	"os"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/listen"
)

// Change brings another configuration to the processes. The steps are Open, PrepareProxy, PrepareOthers, Apply and
// Commit. Before Apply, Close and [Supervisor.Abort] undo them. The caller reads the responses of the proxy and of
// control, and decides when the next step is due.
type Change struct {
	s       *Supervisor
	id      uint64
	cfg     *config.Config
	proxy   ProxyConfig
	control *ipc.Encoded // an ipc.ControlStart

	// What Open must know of the present state, since it runs outside the loop.
	have     map[string][]*os.File
	newUsers map[string]ipc.RunnerStart
	otherLog bool
	oldStats statsSocket

	fresh   map[string][]*os.File // new listening sockets, by Listen
	log     *os.File              // the new access log, if it changes; nil: it is turned off
	runners []*runner             // for the new users
	stats   statsSocket
	applied bool
}

// StartProxy starts a proxy for a configuration that needs one, if none serves. A change must then wait until it is ready.
func (s *Supervisor) StartProxy(next ProxyConfig) (started bool) {
	if next.Start.Empty() || s.Proxies.current.ready {
		return false
	}
	s.Proxies.begin()
	return true
}

// NewChange returns the change for the reload with this number.
func (s *Supervisor) NewChange(id uint64, cfg *config.Config, proxy ProxyConfig, control *ipc.Encoded) *Change {
	return &Change{
		s: s, id: id, cfg: cfg, proxy: proxy, control: control,
		have: s.Proxies.sockets(), newUsers: s.runners.newUsers(cfg, id), otherLog: proxy.Start.LogFile != s.Proxies.start.LogFile,
		oldStats: s.Control.stats,
	}
}

// Open opens new sockets and a new access log, and looks up new users. It is slow, so it is called
// outside the loop, which must not use the change meanwhile.
func (c *Change) Open() error {
	var errs []error
	c.fresh = make(map[string][]*os.File)
	for _, f := range c.proxy.Start.Frontends {
		if c.have[f.Listen] != nil || c.fresh[f.Listen] != nil {
			continue
		}
		files, err := c.s.host.Listen(&f, c.proxy.Start.Loops)
		if err != nil {
			errs = append(errs, fmt.Errorf("frontend %s: %w", f.Name, err))
			continue
		}
		c.fresh[f.Listen] = files
	}
	var logErr, usersErr, statsErr error
	if c.otherLog {
		c.log, logErr = OpenAccessLog(c.proxy.Start.LogFile)
	}
	c.runners, usersErr = newRunners(c.newUsers, c.cfg, c.s.host.Log)
	c.stats, statsErr = c.oldStats.next(c.cfg, c.s.host.Log)
	return errors.Join(append(errs, logErr, usersErr, statsErr, checkTrackUsers(c.cfg))...)
}

// Close closes what Open has opened, unless it was applied. c may be nil.
func (c *Change) Close() {
	if c != nil && !c.applied {
		closeSockets(c.fresh)
		c.log.Close() // may be nil
		c.stats.CloseUnless(c.oldStats.StatsSocket)
	}
}

// PrepareProxy asks the serving proxy to prepare. It returns false if there is none, since none is needed.
func (c *Change) PrepareProxy() (asked bool) {
	p := c.s.Proxies.current
	if p.Conn == nil {
		return false
	}
	var files []*os.File
	for _, f := range c.proxy.Start.Frontends {
		files = append(files, c.fresh[f.Listen]...)
	}
	p.Send(c.proxy.Encoded.Preparing(c.id), files...)
	return true
}

// PrepareOthers asks the runners to prepare, and control once they are ready.
func (c *Change) PrepareOthers() { c.s.runners.prepare(c.cfg, c.id, c.runners, c.control) }

// Apply makes this the configuration of the runners, and of each process that starts from now on.
func (c *Change) Apply() {
	d, start := c.s.Proxies, c.proxy.Start
	start.Issued = d.start.Issued
	d.configure(start, c.proxy.Encoded, c.fresh)
	if c.otherLog {
		d.SetLog(c.log)
	}
	d.timeout, d.pauseTime, d.drainTime = c.proxy.Timeout, c.proxy.PauseTime, c.proxy.DrainTime
	c.s.Control.start = c.control
	c.s.runners.commit(c.id)
	if c.s.Control.stats = c.stats; c.stats.StatsSocket != c.oldStats.StatsSocket {
		if err := c.stats.Replace(c.oldStats.StatsSocket); err != nil {
			c.s.host.Log.Error("the statistics socket cannot be given to its group", "socket_group", c.stats.group, "err", err)
		}
	}
	c.applied = true
}

// Commit tells the serving proxy and control to use what they have prepared.
func (c *Change) Commit() {
	c.s.Proxies.current.Send(&ipc.Commit{ID: c.id})
	var files []*os.File
	if c.stats.File != c.oldStats.File {
		files = c.stats.files()
	}
	c.s.Control.Send(&ipc.Commit{ID: c.id}, files...)
}

// Abort tells all processes to keep their configuration, whether or not the reload with this number has reached them.
func (s *Supervisor) Abort(id uint64) {
	s.runners.abort(id)
	s.Proxies.current.Send(&ipc.Abort{ID: id})
	s.Control.Send(&ipc.Abort{ID: id})
}

// sockets returns the proxy's listening sockets, by Listen.
func (d *Proxies) sockets() map[string][]*os.File {
	out := make(map[string][]*os.File, len(d.start.Frontends))
	for i, f := range d.start.Frontends {
		out[f.Listen] = d.listeners[i*d.start.Loops : (i+1)*d.start.Loops]
	}
	return out
}

// configure makes start the configuration of all proxies from now on, and orders the form that is sent to them. The
// keeper closes the sockets of removed frontends first. The proxy then has the last descriptors, and serves the
// connections that still wait on them.
func (d *Proxies) configure(start ipc.ProxyStart, orders *ipc.Encoded, fresh map[string][]*os.File) {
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
