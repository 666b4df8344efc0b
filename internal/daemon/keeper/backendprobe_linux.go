package keeper

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/vip"
)

// A health check goes to a backend's own address, so it says nothing about the path of forwarded packets. That path is
// checked in two ways. A probe finds backends that do not answer from a VIP, before any client comes. And the table's
// counters show backends with which clients cannot complete a handshake, whatever the cause.

const (
	backendProbeInterval = 15 * time.Second
	backendProbesAtOnce  = 16
	handshakeInterval    = 2 * time.Second // between two readings of the counters
	// stalledSYNs is how many SYNs must stay without a sequel before a backend is reported.
	stalledSYNs = 3
	// stalledFor is how long the report lasts after the last SYN.
	stalledFor = time.Minute
)

// backendProblem says why clients do not get through to a backend.
type backendProblem struct {
	missingVIP netip.Addr // a VIP from which it does not answer; invalid: none was found
	text       string
}

// backendProbe watches the backends of frontends with mode = "forward". Its methods may be called from any goroutine.
type backendProbe struct {
	vips    []netip.Addr
	log     *slog.Logger
	resolve func(context.Context, netip.Addr) (net.HardwareAddr, error)
	changed chan struct{} // capacity 1: the targets have changed

	mu       sync.Mutex // protects what follows
	iface    vip.Interface
	targets  map[netip.Addr][]netip.AddrPort // by backend: its VIPs, each with one of its ports; never changed in place
	table    *dsr.Table
	problems map[netip.Addr]backendProblem
}

func newBackendProbe(vips []netip.Addr, log *slog.Logger, resolve func(context.Context, netip.Addr) (net.HardwareAddr, error)) *backendProbe {
	return &backendProbe{vips: vips, log: log, resolve: resolve, changed: make(chan struct{}, 1)}
}

// setTable names the table whose counters are read.
func (p *backendProbe) setTable(table *dsr.Table) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.table = table
}

// set replaces the backends, by port.
func (p *backendProbe) set(iface vip.Interface, services []dsr.Service, backends map[uint16][]dsr.Backend) {
	targets := make(map[netip.Addr][]netip.AddrPort)
	for _, s := range services {
		for _, b := range backends[s.Port] {
			for _, v := range p.vips {
				known := slices.ContainsFunc(targets[b.Addr], func(t netip.AddrPort) bool { return t.Addr() == v })
				if !known && v.Is4() == b.Addr.Is4() && (s.VIPs == nil || slices.Contains(s.VIPs, v)) {
					targets[b.Addr] = append(targets[b.Addr], netip.AddrPortFrom(v, s.Port))
				}
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !maps.EqualFunc(p.targets, targets, slices.Equal) {
		select {
		case p.changed <- struct{}{}:
		default:
		}
	}
	p.iface, p.targets = iface, targets
}

// problem returns what is known to be wrong with a backend.
func (p *backendProbe) problem(backend netip.Addr) (backendProblem, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	problem, ok := p.problems[backend]
	return problem, ok
}

// run watches until ctx ends.
func (p *backendProbe) run(ctx context.Context) {
	var (
		next       <-chan time.Time
		probed     time.Time
		missing    map[netip.Addr]netip.Addr
		handshakes map[netip.Addr]handshakeWatch
	)
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.changed:
			probed = time.Time{}
		case <-next:
		}
		p.mu.Lock()
		iface, targets, table := p.iface, p.targets, p.table
		p.mu.Unlock()
		if time.Since(probed) >= backendProbeInterval {
			missing, probed = p.probeAll(ctx, iface, targets), time.Now()
		}
		var traffic map[netip.Addr]dsr.Traffic
		if table != nil {
			traffic, _ = table.Traffic() // a table that has just been closed shows nothing
		}
		problems, watches := make(map[netip.Addr]backendProblem), make(map[netip.Addr]handshakeWatch)
		for addr := range targets {
			watches[addr] = handshakes[addr].observe(time.Now(), traffic[addr])
			if v, ok := missing[addr]; ok {
				problems[addr] = backendProblem{v, fmt.Sprintf("it does not answer from %v: it lacks the VIP, or a filter drops its packets from that address", v)}
			} else if watches[addr].stalled {
				problems[addr] = backendProblem{text: "clients try to connect, but no handshake completes: " +
					"look for a source address filter at the balancer's or the backend's port, rp_filter, or a missing route to the clients"}
			}
		}
		handshakes, next = watches, nil
		p.publish(problems)
		if len(targets) > 0 {
			next = time.After(handshakeInterval)
		}
	}
}

// probeAll returns, by backend, a VIP from which it does not answer. It leaves out backends that it cannot probe.
func (p *backendProbe) probeAll(ctx context.Context, iface vip.Interface, targets map[netip.Addr][]netip.AddrPort) map[netip.Addr]netip.Addr {
	var mu sync.Mutex
	missing := make(map[netip.Addr]netip.Addr)
	known := vip.KnownMACs(iface) // from the health checks
	var probes errgroup.Group
	probes.SetLimit(backendProbesAtOnce)
	for addr, vips := range targets {
		own := slices.IndexFunc(iface.Own, func(own netip.Prefix) bool { return own.Contains(addr) && !slices.Contains(p.vips, own.Addr()) })
		if own < 0 {
			continue
		}
		probes.Go(func() (err error) {
			mac := known[addr]
			if mac == nil {
				mac, err = p.resolve(ctx, addr)
			}
			if mac == nil {
				return err
			}
			silent, err := dsr.Probe(ctx, iface.Name, iface.Own[own].Addr(), mac, vips)
			if err == nil && len(silent) > 0 {
				mu.Lock()
				defer mu.Unlock()
				missing[addr] = silent[0].Addr()
			}
			return err
		})
	}
	if err := probes.Wait(); err != nil && ctx.Err() == nil {
		p.log.Debug("a backend could not be probed for the VIPs", "err", err)
	}
	return missing
}

func (p *backendProbe) publish(problems map[netip.Addr]backendProblem) {
	p.mu.Lock()
	old := p.problems
	p.problems = problems
	p.mu.Unlock()
	for addr, problem := range problems {
		if old[addr] != problem {
			p.log.Warn("clients do not get through to a backend", "backend", addr, "why", problem.text)
		}
	}
}

// handshakeWatch decides from a backend's counters whether handshakes with it fail. It is pure.
type handshakeWatch struct {
	last    dsr.Traffic
	pending uint64    // SYNs since the last segment of another kind
	lastSYN time.Time // when a new SYN was last seen
	stalled bool
}

// observe takes the next reading. SYNs count only from the reading after the one that showed them, so that their
// clients have had time to go on.
func (w handshakeWatch) observe(now time.Time, t dsr.Traffic) handshakeWatch {
	if t.Others != w.last.Others || t.SYNs < w.last.SYNs { // the latter: a new table
		return handshakeWatch{last: t}
	}
	if now.Sub(w.lastSYN) > stalledFor {
		w.pending = 0
	}
	w.stalled = w.pending >= stalledSYNs
	if t.SYNs > w.last.SYNs {
		w.pending, w.lastSYN = w.pending+t.SYNs-w.last.SYNs, now
	}
	w.last = t
	return w
}
