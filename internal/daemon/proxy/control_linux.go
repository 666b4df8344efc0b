package proxy

import (
	"context"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// link talks to a control process until it is gone.
func (p *Process) link(ctx context.Context, g *errgroup.Group, to *ipc.Link, files []*os.File) {
	if len(files) != 1 {
		p.log.Error("a connection to the control process came without its socket", "descriptors", len(files))
		return
	}
	conn, err := ipc.New(files[0])
	if err != nil {
		p.log.Error("the connection to the control process failed", "err", err)
		return
	}
	p.setControl(conn, to.Build != "" && to.Build == ipc.Build())
	g.Go(func() error {
		err := conn.Run(ctx, func(m ipc.Message, _ []*os.File) {
			switch m := m.(type) {
			case *ipc.Pools:
				p.awaitLabelled(ctx, m.Labelled)
				if p.setBackends(m) {
					p.sendState()
				}
			case *ipc.CheckEnded:
				p.checks.ended(m)
			case *ipc.Counts:
				p.handleCounts(conn, m)
			case *ipc.AskTop:
				p.answerTop(conn, m)
			case *ipc.Blocks:
				p.handleBlocks(conn, m)
			}
		})
		p.log.Info("the control process is gone; keeping the known backends", "err", err)
		p.requestLink(ctx, conn)
		return nil
	})
	p.sendState()
}

// linkWithin is how long the keeper has to connect this process to a new control process by itself.
const linkWithin = time.Second

// requestLink asks the keeper for a new connection to control. This is for when control still runs, and only the
// connection has ended.
func (p *Process) requestLink(ctx context.Context, ended *ipc.Conn) {
	select {
	case <-ctx.Done():
		return
	case <-time.After(linkWithin):
	}
	p.mu.Lock()
	missing := p.control == ended
	p.mu.Unlock()
	if missing {
		p.sendKeeper(&ipc.Link{})
	}
}

func (p *Process) setControl(conn *ipc.Conn, packs bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.control != nil {
		p.control.Close()
	}
	p.control, p.packs = conn, packs
}

// setBackends gives each pool its whole list of backends, and says whether a report is due at once. It does so between two
// reports: one that mixes old and new lists could call a server replaced or gone, which would end its sessions.
func (p *Process) setBackends(m *ipc.Pools) (reportNow bool) {
	p.reporting.Lock()
	defer p.reporting.Unlock()
	var unknown []string // all pools of a reload, if it was aborted just now
	for _, set := range m.Pools {
		pool := p.core.Pool(set.Name)
		if pool == nil {
			unknown = append(unknown, set.Name)
			continue
		}
		pool.KeepShare(set.InMaintenance)
		pool.SetMaintenance(backendConfigs(set.Maint))
		if err := pool.Set(backendConfigs(set.Backends)); err != nil {
			p.log.Error("backends refused; the old ones stay", "pool", set.Name, "err", err)
		}
	}
	if len(unknown) > 0 {
		p.log.Error("control named a pool that is not configured", "pool", unknown[0], "pools", len(unknown))
	}
	for name, maxConn := range m.MaxConn {
		p.core.SetMaxConn(name, maxConn)
	}
	p.maxConns.Store(new(m.MaxConn))
	wasPartial := p.partial.Swap(m.Partial)
	p.reloadPartial.Store(m.ReloadPartial)
	p.listedFor.Store(m.Reload)
	return !p.listed.Swap(true) || wasPartial != m.Partial
}

func (p *Process) sendControl(m ipc.Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.control == nil {
		return
	}
	if s, ok := m.(*ipc.PackedState); ok && !p.packs {
		m = s.Unpacked()
	}
	p.control.Send(m)
	p.logStuck(p.control.Stuck())
}

const (
	// reportInterval is how often the state is sent if no backend changes.
	reportInterval = time.Second
	// countInterval is how often the connections are counted and reported during a drain.
	countInterval = 100 * time.Millisecond
	// pauseFactor makes the pause after a report a multiple of the time that the report took. So thousands of
	// backends that come up one by one do not cause thousands of reports.
	pauseFactor = 10
	maxPause    = reportInterval / 2
	// pauseCredit is how much of a quiet time counts towards later pauses. A proxy that has just started reports several
	// times in a row, and clients wait until the keeper knows that the backends are up.
	pauseCredit = 100 * time.Millisecond
)

// pauseEnd returns when the pause after a report ends, which may be in the past. previous is its result for the report before.
func pauseEnd(previous, began, ended time.Time) time.Time {
	credit := min(began.Sub(previous), pauseCredit)
	return ended.Add(min(pauseFactor*ended.Sub(began), maxPause) - credit)
}

// report sends the state of the backends to keeper and control: every second, when a backend changes, and when
// the number of requests to draining backends changes. The keeper also gets the number of connections. Without
// clients, every other report to control is only a sign of life.
func (p *Process) report(ctx context.Context) error {
	tick := time.NewTimer(reportInterval)
	defer tick.Stop()
	var (
		lastSent         ipc.Clients
		stateAt          = time.Now()
		notBefore        time.Time // no state is sent before
		pauseOver        <-chan time.Time
		changed          bool  // since stateAt
		drainingRequests int64 // requests to draining apps, whose agents wait for them, as last counted
		served           uint64
		heartbeatOnly    bool // the last report was a sign of life
	)
	for {
		changes := p.core.Changes()
		if pauseOver != nil { // a report will follow, and each round here visits all pools
			changes = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-p.countNow:
		case <-pauseOver:
			pauseOver = nil
		case <-p.stateNow:
			changed = true
		case <-changes:
			changed = true
		}
		if n := p.core.DrainingRequests(); n != drainingRequests {
			drainingRequests, changed = n, true
		}
		if drainingRequests > 0 || p.draining.Load() {
			tick.Reset(countInterval)
		} else {
			tick.Reset(reportInterval) // so that an idle process sleeps
		}
		now := time.Now()
		due := (changed || now.Sub(stateAt) >= reportInterval) && !now.Before(notBefore)
		if changed && !due && pauseOver == nil {
			pauseOver = time.After(notBefore.Sub(now))
		}
		clients := p.clients()
		if clients != lastSent && (due || clients.Draining) {
			lastSent = clients
			p.sendKeeper(&clients) // a pointer is safe, since is does not change any more
		}
		if due {
			before := served
			served = clients.Answered
			quiet := clients == ipc.Clients{Answered: before} && !p.relays.any()
			if heartbeatOnly = quiet && !changed && !heartbeatOnly; heartbeatOnly {
				p.sendControl(&clients)
			} else {
				now = p.sendState()
			}
			changed, stateAt = false, time.Now()
			notBefore = pauseEnd(notBefore, now, stateAt)
		}
	}
}

func (p *Process) clients() ipc.Clients {
	n := p.core.Connections()
	return ipc.Clients{Total: n.Total, InFlight: n.InFlight, Tunnels: n.Tunnels, Draining: p.draining.Load(), Answered: p.core.Answered()}
}

// sendState reports to keeper and control, if they are connected. If one of them misses a report, the next one
// makes up for it. It returns when its own work began, which may be after a wait for a change of the pools.
func (p *Process) sendState() (began time.Time) {
	p.reporting.Lock()
	defer p.reporting.Unlock()
	began = time.Now()
	listed, warming := p.listed.Load(), p.warming() // before the backends are counted
	complete := listed && !p.partial.Load()
	s, brief := p.state()
	if e := p.exporter.Load(); e != nil {
		s.Spans, s.SpansLost = e.Counts()
	}
	s.Listed, s.SharesCounts, s.HasTop, s.TakesBlocks = listed, true, true, true
	s.Frontends = append(s.Frontends, p.relays.states()...)
	p.addSetup(&s.ProxyState)
	brief.Listed, brief.Warming = listed, warming
	forwarded := p.relays.forwarded()
	brief.Forwards = forwards(forwarded, p.forwardedPools(forwarded))
	for i := range brief.Forwards {
		brief.Forwards[i].Complete = complete
	}
	p.finishViews(brief.Views, complete)
	p.sendKeeper(brief)
	p.sendControl(s)
	return began
}

// reportForwards tells the keeper at once of frontends that the kernel serves: it makes their tables from the report.
func (p *Process) reportForwards() {
	if len(p.relays.forwarded()) > 0 {
		p.sendState()
	}
}

// stuckAfter is how long control may leave reports unread before the log says so.
const stuckAfter = 5 * time.Second

// logStuck logs once when control has read nothing for too long, and once when it reads again. The caller
// holds p.mu.
func (p *Process) logStuck(silent time.Duration) {
	switch {
	case silent > stuckAfter && !p.stuck:
		p.log.Warn("the control process does not read this proxy's reports; keeping the known backends", "for", silent.Round(time.Second))
	case silent < time.Second && p.stuck:
		p.log.Info("control reads again")
	default:
		return
	}
	p.stuck = !p.stuck
}
