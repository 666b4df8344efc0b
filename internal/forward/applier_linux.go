package forward

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/internal/forward/slots"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

const (
	// applyTimeout limits one pass over a plan.
	applyTimeout = 2 * time.Second
	// refreshInterval is how often pins are renewed, the peers are told of layer 4 flows, and address translation is checked.
	refreshInterval = time.Second
	// vipLease is how long the VIPs stay on the loopback interface if this process dies while its proxy serves on.
	vipLease = time.Minute
	// maxPendingFlows bounds the flows of peers that wait for the kernel. The active sends them again.
	maxPendingFlows = 16 * dsr.MaxExceptions
	// The pauses after a failure.
	minRetry, maxRetry = 100 * time.Millisecond, 30 * time.Second
)

// Kernel is what an [Applier] changes.
type Kernel interface {
	OpenTable(context.Context, handover.Config) (PeerTable, error)
	OpenDirect(dsr.Config) (DirectTable, error)
	// HoldVIPs puts the VIPs on the loopback interface for the time of a lease.
	HoldVIPs(ctx context.Context, lease time.Duration) error
}

// PeerTable is a [handover.Table].
type PeerTable interface {
	AssignSlots(slots []uint32) error
	Share([]handover.SpreadPeer, []handover.Pin) error
	Intact() bool
	Close() error
}

// DirectTable is a [dsr.Table].
type DirectTable interface {
	Set(port uint16, backends []dsr.Backend) error
	SnapshotBackends() error
	Connections() ([]dsr.Flow, error)
	Exceptions() ([]dsr.Flow, error)
	Import([]dsr.Flow) (carried []dsr.Flow, err error)
	Merge([]dsr.Flow) error
	Forget([]dsr.Flow) error
	Intact() bool
	Close() error
}

// Translator is a [nat.Translator]. Its table stays when Run ends, since it must go after the VIPs.
type Translator interface {
	Apply(p *nat.Plan, active bool) error
}

// ApplierConfig connects an [Applier] with its group. The functions are called on the goroutine of Run.
type ApplierConfig struct {
	Group     string
	VIPs      []netip.Addr
	Kernel    Kernel
	NAT       Translator                                               // needed only if a plan translates
	Pins      func(members []string, table slots.Table) []handover.Pin // the peers' connections that are not where their slot is
	SendFlows func([]dsr.Flow)                                         // to all peers
	Log       *slog.Logger
}

// Applier makes the kernel follow the newest plan. Any goroutine may call Submit, KeepFlows and CheckTables.
type Applier struct {
	cfg  ApplierConfig
	wake chan struct{}

	mu     sync.Mutex // protects what follows
	newest Plan
	flows  []dsr.Flow
	check  bool // a table may have been removed

	result      Result
	refreshedAt time.Time

	table      PeerTable // nil: there is none
	tableIs    *Table
	slots      slots.Table
	pins       []handover.Pin
	tableLost  bool // another program has removed it
	tableRetry retrier

	leasedAt time.Time // of the VIPs on the loopback interface
	vipRetry retrier

	direct      DirectTable // nil: there is none
	directIs    Direct
	copies      flowCopies
	copiesFail  bool // the log has said so
	directLost  bool
	directRetry retrier

	translates bool // the Translator may have a table
	natRetry   retrier
}

// NewApplier returns an applier for a kernel that forwards nothing.
func NewApplier(cfg ApplierConfig) *Applier {
	return &Applier{cfg: cfg, wake: make(chan struct{}, 1), copies: flowCopies{send: cfg.SendFlows}}
}

// Submit replaces the plan. It never blocks.
func (a *Applier) Submit(p Plan) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if p.Seq != a.newest.Seq {
		a.newest = p
		a.signal()
	}
}

// KeepFlows stores layer 4 flows that a peer has sent. It never blocks.
func (a *Applier) KeepFlows(flows []dsr.Flow) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.flows)+len(flows) <= maxPendingFlows {
		a.flows = append(a.flows, flows...)
		a.signal()
	}
}

// CheckTables makes the next pass replace the tables that another program has removed. It never blocks.
func (a *Applier) CheckTables() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.check = true
	a.signal()
}

func (a *Applier) signal() {
	chans.Wake(a.wake)
}

// Run applies plans until ctx ends, and reports each result that differs from the last. Then it removes the tables.
func (a *Applier) Run(ctx context.Context, report func(Result)) error {
	for {
		before := a.result
		pass, cancel := context.WithTimeout(ctx, applyTimeout)
		result, next := a.Apply(pass, time.Now())
		cancel()
		if result != before {
			report(result)
		}
		var due <-chan time.Time
		if next > 0 {
			due = time.After(next)
		}
		select {
		case <-ctx.Done():
			return errors.Join(a.closeTable(), a.closeDirect())
		case <-a.wake:
		case <-due:
		}
	}
}

// Apply is one pass of Run. next is when the next one is due if nothing changes; 0: never.
func (a *Applier) Apply(ctx context.Context, now time.Time) (_ Result, next time.Duration) {
	a.mu.Lock()
	p, check := a.newest, a.check
	a.check = false
	changed, refresh := p.Seq != a.result.Seq, now.Sub(a.refreshedAt) >= refreshInterval
	var flows []dsr.Flow
	if changed || refresh || p.Active || p.ECMP { // storing them reads the table, so a backup that gets no packets puts that off
		flows, a.flows = a.flows, nil
	}
	a.mu.Unlock()
	if check {
		a.tableLost, a.directLost = a.table != nil && !a.table.Intact(), a.direct != nil && !a.direct.Intact()
		if a.tableLost || a.directLost {
			a.cfg.Log.Warn("another program has removed a forward table; it is installed again")
		}
	}
	if refresh {
		a.refreshedAt = now
	}
	a.tableRetry.try(now, changed, a.cfg.Log, "packets cannot be forwarded to other balancers", func() error { return a.applyTable(ctx, p, refresh) })
	a.vipRetry.try(now, changed, a.cfg.Log, "this balancer cannot carry connections while another one is active", func() error { return a.holdVIPs(ctx, now, p) })
	a.directRetry.try(now, changed, a.cfg.Log, "packets cannot be forwarded to backends", func() error { return a.applyDirect(p.Direct) })
	a.natRetry.try(now, changed, a.cfg.Log, "addresses cannot be translated", func() error { return a.applyNAT(p) })
	a.copyFlows(p, flows, refresh)
	a.result = Result{
		Seq: p.Seq, Target: a.tableIs.target(), TableErr: a.tableRetry.err,
		HasVIPs: p.Table.shared() && now.Sub(a.leasedAt) < vipLease, VIPErr: a.vipRetry.err, DirectErr: a.directRetry.err, NATErr: a.natRetry.err,
	}
	if p.Table.shared() || p.NAT != nil || a.direct != nil {
		next = a.refreshedAt.Add(refreshInterval).Sub(now)
	}
	for _, r := range []*retrier{&a.tableRetry, &a.vipRetry, &a.directRetry, &a.natRetry} {
		if wait := r.at.Sub(now); r.err != nil && (next == 0 || wait < next) {
			next = wait
		}
	}
	return a.result, next
}

// retrier paces the attempts at one part of the plan.
type retrier struct {
	err      error // of the last attempt
	failures int
	at       time.Time // of the next attempt, after a failure
}

// try calls apply, unless that has just failed for the same plan.
func (r *retrier) try(now time.Time, changed bool, log *slog.Logger, what string, apply func() error) {
	if r.err != nil && !changed && now.Before(r.at) {
		return
	}
	err := apply()
	if err == nil {
		*r = retrier{}
		return
	}
	if stopping := errors.Is(err, context.Canceled); r.err == nil && !stopping {
		log.Error(what+"; trying again", "err", err)
	}
	r.err, r.at = err, now.Add(backoff.Delay(minRetry, maxRetry, r.failures))
	r.failures++
}

// applyTable opens the planned peer table before it closes the old one, so that no packet meets none.
func (a *Applier) applyTable(ctx context.Context, p Plan, refresh bool) error {
	t := p.Table
	switch {
	case t == nil:
		return a.closeTable()
	case a.tableIs != nil && a.tableIs.Serial == t.Serial && !a.tableLost:
		return a.applySlots(p, refresh)
	}
	first := t.Members[0]
	cfg := handover.Config{Group: a.cfg.Group, Device: t.Device.Name, VIPs: a.cfg.VIPs, Peers: first.Addrs, Drain: t.Lifetime, HTTP3: t.HTTP3}
	cfg.ListTracked, cfg.NATPorts = p.InUse, tcpPorts(p.NAT)
	for _, m := range t.Members {
		cfg.PeerMACs = append(cfg.PeerMACs, m.MACs...)
	}
	var pins []handover.Pin
	switch {
	case t.several():
		pins = a.cfg.Pins(t.names(), p.Slots)
		cfg.Spread = &handover.Spread{Ports: t.Ports, Peers: owners(t, p.Slots), Pins: pins}
	case t.Shared:
		cfg.Spread = &handover.Spread{Ports: t.Ports, Slots: p.Slots.Of(first.Node)}
	}
	table, err := a.cfg.Kernel.OpenTable(ctx, cfg)
	if err != nil {
		if slices.Equal(a.tableIs.names(), t.names()) && a.tableIs.Device == t.Device { // the old one is better than none
			return errors.Join(err, a.applySlots(p, refresh))
		}
		return errors.Join(err, a.closeTable())
	}
	err = a.closeTable()
	a.table, a.tableIs, a.slots, a.pins, a.tableLost = table, t, p.Slots, pins, false
	return err
}

// tcpPorts returns the ports at which a plan translates TCP. p may be nil.
func tcpPorts(p *nat.Plan) (ports []uint16) {
	if p != nil {
		for _, s := range p.Services {
			if !s.NoTCP {
				ports = append(ports, s.Port)
			}
		}
	}
	return ports
}

// applySlots gives the table the owners of the slots, and the connections whose slots have moved.
func (a *Applier) applySlots(p Plan, refresh bool) (err error) {
	t, pins := a.tableIs, a.pins
	moved := !slices.Equal(a.slots, p.Slots)
	if t.several() && (moved || refresh) {
		pins = a.cfg.Pins(t.names(), p.Slots)
	}
	switch {
	case !t.Shared || !moved && slices.Equal(pins, a.pins):
	case t.several():
		err = a.table.Share(owners(t, p.Slots), pins)
	default:
		err = a.table.AssignSlots(p.Slots.Of(t.target()))
	}
	if err == nil {
		a.slots, a.pins = p.Slots, pins
	}
	return err
}

// owners returns the members with their slots.
func owners(t *Table, table slots.Table) (all []handover.SpreadPeer) {
	for _, m := range t.Members {
		all = append(all, handover.SpreadPeer{Addrs: m.Addrs, Slots: table.Of(m.Node)})
	}
	return all
}

func (a *Applier) closeTable() error {
	table := a.table
	if table == nil {
		return nil
	}
	a.table, a.tableIs = nil, nil
	return table.Close()
}

// holdVIPs renews the lease while the table is shared. Afterwards the lease runs out by itself.
func (a *Applier) holdVIPs(ctx context.Context, now time.Time, p Plan) error {
	if !p.Table.shared() || now.Sub(a.leasedAt) < vipLease/4 {
		return nil
	}
	err := a.cfg.Kernel.HoldVIPs(ctx, vipLease)
	if err == nil {
		a.leasedAt = now
	}
	return err
}

// applyDirect makes the table for backends as planned. An old table stays in force until the new one knows its
// backends, and passes its flows on.
func (a *Applier) applyDirect(d *Direct) error {
	if d == nil {
		return a.closeDirect()
	}
	if a.direct != nil && !a.directLost && a.directIs.Device == d.Device && reflect.DeepEqual(a.directIs.Services, d.Services) {
		return a.setBackends(d)
	}
	table, err := a.cfg.Kernel.OpenDirect(dsr.Config{Group: a.cfg.Group, Device: d.Device.Name, VIPs: a.cfg.VIPs, Services: d.Services})
	if err != nil {
		return err
	}
	old := a.direct
	a.direct, a.directIs, a.directLost = table, Direct{d.Device, d.Services, make(map[uint16][]dsr.Backend)}, false
	a.copies.use(table)
	a.copies.hasExceptions = true // it may have inherited some
	if old != nil {
		open, openErr := old.Connections()
		exceptions, lost := old.Exceptions()
		if lost = errors.Join(openErr, lost, table.Merge(append(open, exceptions...))); lost != nil {
			a.cfg.Log.Error("live connections could not be kept when the table for backends was replaced", "err", lost)
		}
		return errors.Join(a.setBackends(d), old.Close())
	}
	return a.setBackends(d)
}

func (a *Applier) setBackends(d *Direct) error {
	var errs []error
	for _, port := range slices.Sorted(maps.Keys(d.Backends)) {
		old, known := a.directIs.Backends[port]
		if known && slices.Equal(old, d.Backends[port]) {
			continue
		}
		if len(old) > 0 {
			a.copies.backendsChanged()
		}
		if err := a.direct.Set(port, d.Backends[port]); err != nil {
			delete(a.directIs.Backends, port) // a part may be in force
			errs = append(errs, fmt.Errorf("port %d: %w", port, err))
			continue
		}
		a.directIs.Backends[port] = d.Backends[port]
	}
	return errors.Join(errs...)
}

// applyNAT passes the plan on, which also repairs what other programs have changed.
func (a *Applier) applyNAT(p Plan) error {
	if p.NAT == nil && !a.translates {
		return nil
	}
	err := a.cfg.NAT.Apply(p.NAT, p.Active)
	a.translates = p.NAT != nil || err != nil
	return err
}

// copyFlows stores the flows that peers have sent, and sends this node's own when that is due.
func (a *Applier) copyFlows(p Plan, received []dsr.Flow, due bool) {
	err := a.copies.receive(received, a.directIs.Backends)
	roleChanged := a.copies.setActive(p.Active)
	err = errors.Join(err, a.copies.snapshotBackends(roleChanged && p.TookOver, p.ECMP))
	if due || roleChanged || a.copies.roundDue {
		err = errors.Join(err, a.copies.round())
	}
	if err != nil && !a.copiesFail {
		a.cfg.Log.Warn("a takeover may break forwarded connections: they could not be copied between the balancers", "err", err)
	}
	a.copiesFail = err != nil || a.copiesFail && !due
}

func (a *Applier) closeDirect() error {
	table := a.direct
	if table == nil {
		return nil
	}
	a.direct = nil
	a.copies.use(nil)
	return table.Close()
}
