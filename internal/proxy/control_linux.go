package proxy

import (
	"context"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/ipc"
)

// link talks to a control process until it is gone.
func (p *Process) link(ctx context.Context, g *errgroup.Group, files []*os.File) {
	if len(files) != 1 {
		p.log.Error("a connection to the control process came without its socket", "descriptors", len(files))
		return
	}
	conn, err := ipc.New(files[0])
	if err != nil {
		p.log.Error("the connection to the control process failed", "err", err)
		return
	}
	p.setControl(conn)
	g.Go(func() error {
		err := conn.Run(ctx, func(m ipc.Message, _ []*os.File) {
			if pools, ok := m.(*ipc.Pools); ok {
				p.setBackends(pools)
			}
		})
		p.log.Info("control is gone; keeping the backends known", "err", err)
		p.askForLink(ctx, conn)
		return nil
	})
	p.sendState()
}

// linkWithin is how long the keeper has to connect this process to a new control process by itself.
const linkWithin = time.Second

// askForLink asks the keeper for a new connection to control. This is for when control still runs, and only the
// connection has ended.
func (p *Process) askForLink(ctx context.Context, ended *ipc.Conn) {
	select {
	case <-ctx.Done():
		return
	case <-time.After(linkWithin):
	}
	p.mu.Lock()
	missing := p.control == ended
	p.mu.Unlock()
	if missing {
		p.tell(&ipc.Link{})
	}
}

func (p *Process) setControl(conn *ipc.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.control != nil {
		p.control.Close()
	}
	p.control = conn
}

// setBackends gives each pool its whole list of backends.
func (p *Process) setBackends(m *ipc.Pools) {
	for _, set := range m.Pools {
		pool := p.core.Pool(set.Name)
		if pool == nil {
			p.log.Error("control named a pool that is not configured", "pool", set.Name)
			continue
		}
		if err := pool.Set(backendConfigs(set.Backends)); err != nil {
			p.log.Error("backends refused; the old ones stay", "pool", set.Name, "err", err)
		}
	}
	for name, most := range m.MaxConn {
		p.core.SetMaxConn(name, most)
	}
	p.listedFor.Store(m.Reload)
	if !p.listed.Swap(true) {
		p.sendState()
	}
}

func (p *Process) tellControl(m ipc.Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.control != nil {
		p.control.Send(m)
		p.noteStuck(p.control.Stuck())
	}
}

const (
	// reportInterval is how often the state is sent if no backend changes.
	reportInterval = time.Second
	// countInterval is how often the connections are counted and reported during a drain.
	countInterval = 100 * time.Millisecond
	// restFactor makes the pause after a report a multiple of the time that the report took. So thousands of
	// backends that come up one by one do not cause thousands of reports.
	restFactor = 10
	maxRest    = reportInterval / 2
)

// report sends the state of the backends to keeper and control: every second, when a backend changes, and when
// the number of requests to draining backends changes. The keeper also gets the number of connections. Without
// clients, every other report to control is only a sign of life.
func (p *Process) report(ctx context.Context) error {
	tick := time.NewTimer(reportInterval)
	defer tick.Stop()
	var (
		told    ipc.Clients
		stateAt = time.Now()
		rest    time.Time // no state is sent before
		rested  <-chan time.Time
		changed bool  // since stateAt
		waited  int64 // requests to draining apps, whose agents wait for them, as last counted
		served  uint64
		spared  bool // the last report was a sign of life
	)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-p.count:
		case <-rested:
			rested = nil
		case <-p.core.Changes():
			changed = true
		}
		if n := p.core.DrainingRequests(); n != waited {
			waited, changed = n, true
		}
		if waited > 0 || p.draining.Load() {
			tick.Reset(countInterval)
		} else {
			tick.Reset(reportInterval) // so that an idle process sleeps
		}
		now := time.Now()
		due := (changed || now.Sub(stateAt) >= reportInterval) && !now.Before(rest)
		if changed && !due && rested == nil {
			rested = time.After(rest.Sub(now))
		}
		is := p.clients()
		if is != told && (due || is.Draining) {
			told = is
			p.tell(&is) // a pointer is safe, since is does not change any more
		}
		if due {
			before := served
			served = p.core.Answered()
			quiet := is == ipc.Clients{} && served == before && !p.relays.any()
			if spared = quiet && !changed && !spared; spared {
				p.tellControl(&is)
			} else {
				p.sendState()
			}
			changed, stateAt = false, time.Now()
			rest = stateAt.Add(min(restFactor*stateAt.Sub(now), maxRest))
		}
	}
}

func (p *Process) clients() ipc.Clients {
	n := p.core.Connections()
	return ipc.Clients{Total: n.Total, InFlight: n.InFlight, Draining: p.draining.Load()}
}

// sendState reports to keeper and control, if they are connected. If one of them misses a report, the next one
// makes up for it.
func (p *Process) sendState() {
	seen := p.core.Snapshot()
	s := state(seen)
	if e := p.exporter.Load(); e != nil {
		s.Spans, s.SpansLost = e.Counts()
	}
	s.Listed = p.listed.Load()
	s.Frontends = append(s.Frontends, p.relays.states()...)
	p.tell(&ipc.ProxyState{Up: s.Up, Total: s.Total, Listed: s.Listed, Forwards: forwards(p.relays.forwarded(), seen)})
	p.tellControl(s)
}

// stuckAfter is how long control may leave reports unread before the log says so.
const stuckAfter = 5 * time.Second

// noteStuck logs once when control has read nothing for too long, and once when it reads again. The caller
// holds p.mu.
func (p *Process) noteStuck(silent time.Duration) {
	switch {
	case silent > stuckAfter && !p.stuck:
		p.log.Warn("control does not read what this proxy reports; serving on with the backends known", "for", silent.Round(time.Second))
	case silent < time.Second && p.stuck:
		p.log.Info("control reads again")
	default:
		return
	}
	p.stuck = !p.stuck
}
