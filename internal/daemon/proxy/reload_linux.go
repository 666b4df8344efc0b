package proxy

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
	"github.com/tandem-lb/tandem/lbcore"
)

// warmTime bounds the wait for the lookup and the first check of each backend that a reload brings. A backend that
// does not answer in time is found down later, like any other.
const warmTime = 3 * time.Second

// pendingReload is a new configuration that this proxy is prepared for.
type pendingReload struct {
	id         uint64
	start      *ipc.ProxyStart
	newSockets map[string][]*os.File // listening sockets by Listen
	began      time.Time
	warmSent   bool // the keeper knows that the new backends have been checked

	parsed []*lbcore.TLSConfig // keeps new certificates in their parseCache until the commit
}

// prepare checks a new configuration. The new pools exist from now on, so that their backends can be checked.
// Nothing else changes.
func (p *Process) prepare(m *ipc.Prepare, files []*os.File) {
	err := p.tryPrepare(m, files)
	reply := &ipc.Prepared{ID: m.ID}
	if err != nil {
		ipc.CloseFiles(files)
		reply.Error = err.Error()
	}
	p.sendKeeper(reply)
}

func (p *Process) tryPrepare(m *ipc.Prepare, files []*os.File) error {
	if p.reload != nil {
		p.abort()
	}
	switch {
	case m.Proxy == nil:
		return errors.New("the keeper sent a reload without a proxy configuration")
	case !p.serving || p.files == nil:
		return errors.New("this proxy does not serve")
	}
	if key := p.start.Fixed(m.Proxy); key != "" {
		return fmt.Errorf("the proxy cannot change its %s while it runs", key)
	}
	m.Proxy.Issued = p.start.Issued // a reload comes without them
	r := &pendingReload{id: m.ID, start: m.Proxy, newSockets: map[string][]*os.File{}, began: time.Now()}
	loops := p.start.Loops
	for _, f := range r.start.Frontends {
		if p.listeners[f.Listen] != nil || r.newSockets[f.Listen] != nil {
			continue
		}
		if len(files) < loops {
			return fmt.Errorf("the keeper sent no sockets for frontend %s", f.Name)
		}
		r.newSockets[f.Listen], files = files[:loops], files[loops:]
	}
	if len(files) > 0 {
		return fmt.Errorf("the keeper sent too many sockets (%d extra)", len(files))
	}
	fds := make([]int, loops*len(r.start.Frontends)) // only the number of descriptors counts
	frontends, err := p.frontends(r.start, fds)
	if err != nil {
		return err
	}
	for i := range frontends {
		r.parsed = append(r.parsed, frontends[i].TLS)
	}
	// The first checks of a new pool may need a new root.
	certchain.ReloadSystemRoots(p.log)
	pools, err := poolConfigs(r.start.Pools)
	if err != nil {
		return err
	}
	if err := p.core.Validate(pools, frontends); err != nil {
		return err
	}
	both := slices.Clip(p.start.Pools)
	current := make(map[string]bool, len(both))
	for _, pool := range both {
		current[pool.Name] = true
	}
	for _, pool := range r.start.Pools {
		if !current[pool.Name] {
			both = append(both, pool)
		}
	}
	if len(both) > len(p.start.Pools) {
		p.setPreparedPools(both[len(p.start.Pools):])
		if err := p.setPools(both); err != nil {
			return err
		}
	}
	p.reload = r
	return nil
}

// reportIfWarm tells the keeper, once, when control has named all backends for the reload, and each has been
// checked.
func (p *Process) reportIfWarm() {
	r := p.reload
	if r == nil || r.warmSent || p.listedFor.Load() != r.id {
		return
	}
	partial, cold := p.reloadPartial.Load(), p.core.UncheckedBackend()
	if (partial || cold != "") && time.Since(r.began) < warmTime {
		return
	}
	if cold != "" {
		p.log.Warn("a backend has not been checked in time; the reload goes on", "backend", cold)
	}
	r.warmSent = true
	p.sendKeeper(&ipc.Warm{ID: r.id})
}

// commit puts the prepared configuration into effect. Frontends change BEFORE the pools that they no longer use
// are closed. The sockets of removed frontends are closed here BEFORE lbcore serves the connections that still
// wait on them.
func (p *Process) commit(m *ipc.Commit) error {
	r := p.reload
	if r == nil || r.id != m.ID {
		return p.sendKeeper(&ipc.Committed{ID: m.ID, Error: "this proxy has not prepared that reload"})
	}
	p.endReload()
	r.start.Issued = p.start.Issued // they may have changed meanwhile
	files, listeners := p.files[:1:1], map[string][]int{}
	var all []int
	for _, f := range r.start.Frontends {
		sockets := r.newSockets[f.Listen]
		fds := p.listeners[f.Listen]
		if fds == nil {
			for n, file := range sockets {
				fd, err := copyFor(&f, n, file)
				if err != nil {
					return err
				}
				fds = append(fds, fd)
			}
		} else {
			sockets = p.filesOf(f.Listen)
		}
		files, all = append(files, sockets...), append(all, fds...)
		listeners[f.Listen] = fds
	}
	for _, file := range p.files {
		if !slices.Contains(files, file) {
			file.Close()
		}
	}
	p.files = files
	p.traceTo(r.start.Tracing)
	p.syslogTo(r.start.Syslog)
	frontends, err := p.frontends(r.start, all)
	if err != nil {
		return err
	}
	p.passOnPools(r.start)
	if err := p.core.SetFrontends(frontends); err != nil {
		return err
	}
	p.start, p.listeners = r.start, listeners
	p.setup.Store(newSetup(r.start))
	if err := p.commitPools(); err != nil {
		return err
	}
	p.level.Set(slog.Level(p.start.LogLevel))
	p.reportForwards()
	return p.sendKeeper(&ipc.Committed{ID: m.ID})
}

// commitPools changes pools and forwarded frontends between two reports. A report in which such a frontend lacks its pool would
// end its sessions.
func (p *Process) commitPools() error {
	p.reporting.Lock()
	defer p.reporting.Unlock()
	p.preparedPools = nil
	if err := p.setPools(p.start.Pools); err != nil {
		return err
	}
	return p.relays.set(p.start.Frontends, p.filesOf)
}

// filesOf returns the sockets of a current frontend.
func (p *Process) filesOf(listen string) []*os.File {
	for i, f := range p.start.Frontends {
		if n := p.start.Loops; f.Listen == listen {
			return p.files[1+i*n : 1+(i+1)*n]
		}
	}
	return nil
}

// abort forgets the prepared configuration.
func (p *Process) abort() {
	r := p.reload
	if r == nil {
		return
	}
	p.endReload()
	for _, files := range r.newSockets {
		ipc.CloseFiles(files)
	}
	if err := p.setPools(p.start.Pools); err != nil {
		p.log.Error("the pools of a cancelled reload could not be removed", "err", err)
	}
	p.setPreparedPools(nil)
}

func (p *Process) endReload() {
	p.reload = nil
	p.listedFor.Store(0)
}
