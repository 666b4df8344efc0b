package supervise

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

// Activities of a proxy, for the status.
const (
	activityServing  = "serving"
	activityWarming  = "warming up"
	activityDraining = "draining"
)

// ProxyStatus is a snapshot of the proxies. Unless a comment says otherwise, a field is about the serving proxy.
type ProxyStatus struct {
	Needed    bool // the configuration has frontends or pools
	Runs      bool // its process is kept alive
	Connected bool // its process exists
	Ready     bool // it serves
	Adopted   bool // an earlier keeper has started it
	Warm      bool // it has this keeper's configuration, and has checked all backends that can be known so far; or none is needed
	Busy      bool // it is being started or replaced
	PID       int

	Backends   readiness.Backends // what its checks have found
	Forwards   []ipc.Forward      // the backends of layer 4
	ShortOfCPU time.Time          // when it last lacked processor time; zero: never

	Connections int           // of clients, in all proxies
	Draining    bool          // it has reported its connections since the drain began
	ReadyAt     time.Time     // when it last began to serve
	DrainAt     time.Time     // when the drain starts to end connections; zero: there is no drain
	DrainVIPs   []netip.Addr  // only connections to these end; none: all
	DrainTime   time.Duration // as configured
}

// CanServe says whether clients can be served: the proxy serves, or none is needed.
func (s ProxyStatus) CanServe() bool { return s.Ready || !s.Needed }

const (
	// restartWait is how long a drain waits for a proxy that does not serve yet.
	restartWait = 2 * serveExtra
	// acceptTime is enough for a proxy that has begun to serve to accept and count the clients that have waited for it.
	acceptTime = time.Second
)

// Counted says whether a drain may rely on Connections. A count from before the drain is too old, and no proxy counts
// the clients that wait in the listening sockets.
func (s ProxyStatus) Counted(now time.Time) bool {
	if !s.Ready {
		return !s.Runs || now.Sub(s.DrainAt) >= restartWait
	}
	return s.Draining && now.Sub(s.ReadyAt) >= acceptTime
}

// Status returns the present state.
func (d *Proxies) Status() ProxyStatus {
	p := d.current
	s := ProxyStatus{
		Needed: !d.start.Empty(), Runs: p.runs, Connected: p.Conn != nil, Ready: p.ready, Adopted: p.adopted != nil, PID: int(p.Child.PID.Load()),
		Backends: readiness.Backends{Up: p.up, Total: p.total, PassedAt: p.passedAt}, Forwards: p.forwards, ShortOfCPU: d.cpuShortage.seen,
		Connections: int(p.clients.Total), Draining: p.clients.Draining, DrainAt: d.drainAt, DrainVIPs: d.drainVIPs, DrainTime: d.drainTime,
	}
	s.ReadyAt = p.readyAt
	s.Warm = !s.Needed || p.listed && !p.warming && d.replacement.wanted == ""
	s.Busy = d.next != nil || d.replacement.wanted != "" || !s.CanServe()
	s.Backends.LivePools, s.Backends.Pools = p.poolCounts(len(d.start.Pools))
	s.Backends.Busy, s.Backends.BusyPools = p.busy, p.busyPools
	if d.next != nil {
		s.Connections += int(d.next.clients.Total)
	}
	for _, old := range d.old {
		s.Connections += int(old.clients.Total)
	}
	return s
}

// Settings returns the part of the proxies' configuration that the keeper uses. The caller must not change what it
// refers to.
func (d *Proxies) Settings() ipc.ProxyStart { return d.start }

// states returns the processes for the status.
func (d *Proxies) states() (out []status.Process) {
	for _, p := range d.all() {
		if !p.runs {
			continue
		}
		s := p.Child.State()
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
