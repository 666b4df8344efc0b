package backendprobe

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
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/vip"
)

const (
	probeInterval     = 15 * time.Second
	probesAtOnce      = 16
	handshakeInterval = 2 * time.Second // how often the forwarding table's packet counters are read
	// stalledSYNs is the threshold for reporting that a backend's handshakes fail. This many SYNs in a row must have
	// been forwarded to the backend, and no other TCP segment.
	stalledSYNs = 3
	// stalledFor is how long after the last SYN a backend's handshakes are still reported as failing.
	stalledFor = time.Minute
)

// Problem says why clients do not get through to a backend.
type Problem struct {
	MissingVIP netip.Addr // a VIP for which the backend does not answer probes; the zero Addr for other problems
	Text       string
}

// Probe watches the backends of frontends with mode = "forward". Its methods may be called from any goroutine.
type Probe struct {
	vips    []netip.Addr
	log     *slog.Logger
	resolve func(context.Context, netip.Addr) (net.HardwareAddr, error)
	changed chan struct{} // wakes the run method when the targets field changes; has capacity 1

	mu    sync.Mutex // protects the fields below
	iface vip.Interface
	// targets lists the VIPs to probe at each backend, with one port per VIP. The map is replaced but never modified,
	// so it may be read after mu is released.
	targets  map[netip.Addr][]netip.AddrPort
	table    *dsr.Table
	problems map[netip.Addr]Problem
}

// New returns a Probe without backends. resolve finds the MAC address of a backend.
func New(
	vips []netip.Addr, log *slog.Logger, resolve func(context.Context, netip.Addr) (net.HardwareAddr, error),
) *Probe {
	return &Probe{vips: vips, log: log, resolve: resolve, changed: make(chan struct{}, 1)}
}

// SetTable sets the forwarding table whose packet counters are used to detect failing handshakes.
func (p *Probe) SetTable(table *dsr.Table) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.table = table
}

// Set replaces the backends to be checked. The map backends is keyed by the port of each service.
func (p *Probe) Set(iface vip.Interface, services []dsr.Service, backends map[uint16][]dsr.Backend) {
	targets := make(map[netip.Addr][]netip.AddrPort)
	for _, s := range services {
		for _, b := range backends[s.Port] {
			for _, v := range p.vips {
				known := slices.ContainsFunc(targets[b.Addr], func(t netip.AddrPort) bool { return t.Addr() == v })
				servesVIP := s.VIPs == nil || slices.Contains(s.VIPs, v)
				if !known && v.Is4() == b.Addr.Is4() && servesVIP {
					targets[b.Addr] = append(targets[b.Addr], netip.AddrPortFrom(v, s.Port))
				}
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !maps.EqualFunc(p.targets, targets, slices.Equal) {
		chans.Wake(p.changed)
	}
	p.iface = iface
	p.targets = targets
}

// Problem returns what is known to be wrong with a backend.
func (p *Probe) Problem(backend netip.Addr) (Problem, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	problem, ok := p.problems[backend]
	return problem, ok
}

// Run periodically probes the backends and reads their packet counters, until ctx is cancelled.
func (p *Probe) Run(ctx context.Context) {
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
		iface := p.iface
		targets := p.targets
		table := p.table
		p.mu.Unlock()
		if time.Since(probed) >= probeInterval {
			missing = p.probeAll(ctx, iface, targets)
			probed = time.Now()
		}
		var traffic map[netip.Addr]dsr.Traffic
		if table != nil {
			traffic, _ = table.Traffic() // fails if the table has just been closed, which counts as no traffic
		}
		problems := make(map[netip.Addr]Problem)
		watches := make(map[netip.Addr]handshakeWatch)
		for addr := range targets {
			watches[addr] = handshakes[addr].observe(time.Now(), traffic[addr])
			if v, ok := missing[addr]; ok {
				problems[addr] = Problem{v, fmt.Sprintf("it does not answer from %v: "+
					"it lacks the VIP, or a filter drops its packets from that address", v)}
			} else if watches[addr].stalled {
				problems[addr] = Problem{Text: "clients try to connect, but no handshake completes: " +
					"look for a source address filter at the balancer's or the backend's port, " +
					"rp_filter, or a missing route to the clients"}
			}
		}
		handshakes = watches
		next = nil
		p.publish(problems)
		if len(targets) > 0 {
			next = time.After(handshakeInterval)
		}
	}
}

// probeAll probes all targets. The result maps each failing backend to one VIP whose probe went unanswered. Backends
// that cannot be probed, such as those outside the interface's subnets, are left out.
func (p *Probe) probeAll(
	ctx context.Context, iface vip.Interface, targets map[netip.Addr][]netip.AddrPort,
) map[netip.Addr]netip.Addr {
	var mu sync.Mutex
	missing := make(map[netip.Addr]netip.Addr)
	known := vip.KnownMACs(iface) // the health checks have usually put the backends in the kernel's neighbour table
	var probes errgroup.Group
	probes.SetLimit(probesAtOnce)
	for addr, vips := range targets {
		own := slices.IndexFunc(iface.Own, func(own netip.Prefix) bool {
			return own.Contains(addr) && !slices.Contains(p.vips, own.Addr())
		})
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

func (p *Probe) publish(problems map[netip.Addr]Problem) {
	p.mu.Lock()
	old := p.problems
	p.problems = problems
	p.mu.Unlock()
	for addr, problem := range problems {
		if old[addr] != problem {
			p.log.Warn("clients do not get through to a backend", "backend", addr, "why", problem.Text)
		}
	}
}

// handshakeWatch decides from a backend's packet counters whether TCP handshakes with it are failing. It does no I/O.
type handshakeWatch struct {
	last    dsr.Traffic
	pending uint64    // number of SYNs forwarded since the last TCP segment that was not a SYN
	lastSYN time.Time // when a new SYN was last seen
	stalled bool
}

// observe returns the state after a new reading of the counters. New SYNs do not count as stalled until the following
// reading, which gives their handshakes time to complete.
func (w handshakeWatch) observe(now time.Time, t dsr.Traffic) handshakeWatch {
	// Start afresh if a TCP segment other than a SYN was forwarded, or if a new table has reset the counters.
	if t.Others != w.last.Others || t.SYNs < w.last.SYNs {
		return handshakeWatch{last: t}
	}
	if now.Sub(w.lastSYN) > stalledFor {
		w.pending = 0
	}
	w.stalled = w.pending >= stalledSYNs
	if t.SYNs > w.last.SYNs {
		w.pending = w.pending + t.SYNs - w.last.SYNs
		w.lastSYN = now
	}
	w.last = t
	return w
}
