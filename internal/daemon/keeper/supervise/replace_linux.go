package supervise

import (
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/sys/limits"
)

// A proxy is replaced without losing a connection. The new one gets the same listening sockets, and so the same queues
// of connections, but accepts nothing until it sees as many backends up as the old one. Then both accept connections
// for a moment. Then the old one stops accepting, and ends with its last connection. The election always sees one
// serving proxy.
//
//	       started            as warm as now                   says Ready
//	next ───────────► warms up ─────────────► told to Serve ───────────────► is now
//	now  ──────────────────── serves ────────────────────────────────────► told to Retire
//
// If next dies meanwhile, nothing has changed. If now dies, next is told to serve as soon as it can; now is restarted
// as well, and retires unless next dies, too. If an old one dies, its remaining connections are lost. If the keeper
// dies, a proxy that never served ends, and the next keeper adopts the serving one and those that drain. (In the
// millisecond in which both serve, either may be adopted. The other one ends by itself, since no keeper adopts it.)
const (
	// WarmLimit limits the wait until a new proxy sees as many backends up as the old one. Its health checks take one
	// round trip, or at worst their timeout. After this time the replacement is given up. But if the old proxy must be
	// replaced, the new one serves anyway if it has a backend.
	WarmLimit = 15 * time.Second
	// retireExtra is how much longer than its deadline a retired proxy may take.
	retireExtra = 3 * time.Second
	// replaceRetry is the pause before the keeper tries a replacement of its own again.
	replaceRetry = 30 * time.Second
)

// replacement is one replacement.
type replacement struct {
	id    uint64 // of the order; 0: the keeper's own wish
	began time.Time
	// wanted is why the serving proxy must be replaced as soon as possible; "": it need not.
	wanted string
	tryAt  time.Time
}

// Replace starts a replacement for the order with this number. Control gets the result.
func (d *Proxies) Replace(id uint64, reloading bool, now time.Time) {
	switch {
	case d.start.Empty():
		d.outcome(id, "there is no proxy, since the configuration has neither frontends nor pools", "")
		return
	case d.next != nil:
		d.outcome(id, "a replacement of the proxy is under way already", "wait until it is done; 'tandem status --verbose' shows it")
		return
	case reloading:
		d.outcome(id, "the configuration is being reloaded", "try again when that is done")
		return
	case !d.current.ready:
		d.outcome(id, "the proxy is only starting", "try again when 'tandem status --verbose' says that it is ready")
		return
	}
	if err := limits.CheckTasks(d.start.Loops); err != nil {
		d.outcome(id, err.Error(), "wait until the old proxies have drained, or raise --pids-limit or TasksMax")
		return
	}
	next, err := d.newProxy()
	if err != nil {
		d.outcome(id, err.Error(), "")
		return
	}
	next.runs = true
	d.next, d.replacement.id, d.replacement.began = next, id, now
	d.host.Log.Info("replacing the proxy", "old", d.current.Child.PID.Load())
	d.host.KeepAlive(next.Child, ProxyGrace)
}

// Reconcile lets a new proxy serve when it is ready, and gives it up if it takes too long. It also ends old proxies
// that take too long to drain.
func (d *Proxies) Reconcile(reloading bool, now time.Time) {
	d.serveAgain(now)
	if d.start.Empty() {
		d.dismiss(reloading, now)
	} else if n := d.next; n != nil {
		waited, limit := now.Sub(d.replacement.began), WarmLimit
		if d.replacement.wanted != "" {
			limit = 2 * WarmLimit
		}
		switch {
		case n.abandoned:
		case waited > limit:
			d.giveUpNext(fmt.Sprintf("the new proxy saw %d backends up after %v, the old one sees %d", n.up, limit, d.current.up))
		case n.Conn != nil && !n.serveSent && n.listed && (d.asWarm(n) || !d.current.ready || waited > WarmLimit && (n.up > 0 || n.total == 0)):
			d.sendServe(n)
		}
	} else if d.replacement.wanted != "" && d.current.ready && d.control.Connected() && !now.Before(d.replacement.tryAt) {
		d.replacement.tryAt = now.Add(replaceRetry)
		d.host.Log.Info("the proxy must be replaced", "reason", d.replacement.wanted)
		d.Replace(0, reloading, now)
	}
	for _, p := range d.old {
		if p.Conn != nil && now.After(p.endBy) {
			d.host.Log.Warn("a retired proxy did not end in time; killing it", "pid", p.Child.PID.Load(), "connections_left", p.clients.Total)
			p.Conn.Close()
		}
	}
}

// asWarm says whether a new proxy can take the place of the serving one. One that must be replaced may count backends
// that the configuration no longer has. Then it is enough that all are checked, and that no more pools lack one.
func (d *Proxies) asWarm(n *proxy) bool {
	old := d.current
	return n.up >= old.up || d.replacement.wanted != "" && !n.warming && n.pools-n.livePools <= old.pools-old.livePools
}

// promote makes next the serving proxy.
func (d *Proxies) promote(now time.Time) {
	old, next := d.current, d.next
	d.next = nil
	d.retire(next, now)
	d.becomeReady(next, now)
	d.replacement.wanted = ""
	took, pid := now.Sub(d.replacement.began).Round(time.Millisecond), old.Child.PID.Load()
	d.host.Log.Info("the proxy was replaced", "old", pid, "new", d.current.Child.PID.Load(), "took", took)
	d.control.Send(&ipc.Outcome{ID: d.replacement.id, Message: fmt.Sprintf(
		"the proxy (process %d) was replaced by process %d in %v; it ends with the last of its connections, or in %v",
		pid, d.current.Child.PID.Load(), took, d.drainTime)})
}

// retire replaces the serving proxy by next. The old one ends after its connections.
func (d *Proxies) retire(next *proxy, now time.Time) {
	old := d.current
	d.current = next
	d.old = append(d.old, old)
	d.sendRetire(old, now)
}

func (d *Proxies) sendRetire(p *proxy, now time.Time) {
	p.endBy = now.Add(d.drainTime + retireExtra)
	p.Send(&ipc.Retire{Grace: d.drainTime})
}

// dismiss ends a proxy that has nothing to do any more, unless a reload is about to need it.
func (d *Proxies) dismiss(reloading bool, now time.Time) {
	if !d.current.ready || reloading || now.Before(d.replacement.tryAt) {
		return
	}
	later, err := d.newProxy() // it starts when a reload gives it work
	if err != nil {
		d.replacement.tryAt = now.Add(replaceRetry)
		d.host.Log.Error("the proxy, which nothing needs any more, cannot be ended yet", "err", err)
		return
	}
	d.host.Log.Info("the proxy ends: the configuration has neither frontends nor pools", "pid", d.current.Child.PID.Load())
	d.retire(later, now)
	d.replacement.wanted = ""
}

// giveUpNext ends a replacement without effect.
func (d *Proxies) giveUpNext(why string) {
	n := d.next
	n.abandoned = true
	n.Disconnect()
	d.outcome(d.replacement.id, why+"; the old one serves on", "look at the balancer's log")
}

// outcome tells control why a proxy was not replaced.
func (d *Proxies) outcome(id uint64, why, remedy string) {
	d.host.Log.Warn("the proxy was not replaced", "reason", why)
	d.control.Refuse(id, why, remedy)
}

// ended handles the end of any proxy. If it was the serving one, ended returns true, and the caller decides whether to
// restart it.
func (d *Proxies) ended(ev children.Ended) (served bool) {
	p := d.of(ev.Child)
	if p == nil {
		return false
	}
	left := p.clients
	p.ended()
	switch {
	case p == d.current:
		return true
	case p == d.next:
		d.next = nil
		if !p.abandoned {
			d.outcome(d.replacement.id, fmt.Sprintf("the new proxy ended before it served (%v); the old one serves on", ev.Err), "look at the balancer's log")
		}
	default:
		d.old = slices.DeleteFunc(d.old, func(o *proxy) bool { return o == p })
		d.host.Log.Info("the retired proxy has ended", "connections_left", left.Total)
	}
	p.Child.SetRestart(false)
	if err := p.progress.close(); err != nil {
		d.host.Log.Warn("the memory shared with the old proxy could not be closed", "err", err)
	}
	return false
}
