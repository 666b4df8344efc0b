package simulation

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/conntrack"
	"github.com/tandem-lb/tandem/internal/forward/ctsync"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

// node is one incarnation of a balancer. It does what the keeper's loop does.
type node struct {
	w    *world
	name string
	addr netip.Addr
	mac  net.HardwareAddr
	boot uint64

	off       bool // no keeper runs
	powerless bool
	cut       bool // from the other voters
	stopping  bool
	ended     bool // the machine has
	hasVIP    bool
	facts     readiness.Facts
	livePools map[string]int // of the peers

	machine   *election.Machine
	evaluator readiness.Evaluator
	verdict   readiness.Verdict
	planner   forward.Planner
	applier   *forward.Applier
	kernel    kernel
	actions   []election.Action
	out       forward.Output

	voter *quorum.Voter
	hold  election.Hold

	replica     *ctsync.Replica // nil: nothing is translated
	copying     bool            // it waits for the active's entries
	losesCopies bool

	tickAt, reconcileAt, applyAt, copyAt time.Time
	stoppedAt, lostAt                    time.Time
}

// A balancer plans after each event, and without one after these times.
const drainRound, idleRound = 50 * time.Millisecond, 250 * time.Millisecond

var healthy = readiness.Backends{Up: 2, Total: 2, LivePools: 1, Pools: 1}

func (w *world) start(i int) {
	n := &node{
		w: w, name: "lb" + string(rune('1'+i)), addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), boot: w.rng.Uint64() | 1,
		facts: readiness.Facts{Backends: healthy}, livePools: map[string]int{},
	}
	n.mac, n.reconcileAt = append(net.HardwareAddr{2, 0}, n.addr.AsSlice()...), w.now
	n.kernel, w.nodes[i] = kernel{n: n, tracker: tracker{k: &n.kernel, entries: map[uint16]conntrack.Entry{}}}, n
	n.voter = quorum.NewVoter(n.name, n.boot, w.now)
	cfg := election.Config{
		Group: "vip", Node: n.name, Boot: n.boot, Addr: n.addr, LastResort: readiness.LastResort, DrainDeadline: drainTime, Majority: w.majority(),
	}
	if !w.shares() {
		cfg.RestInterval = 4 * election.DefaultAdvertInterval
	}
	var err error
	if n.machine, err = election.New(cfg, w.now); err != nil {
		w.t.Fatal(err)
	}
	n.applier = forward.NewApplier(forward.ApplierConfig{
		Kernel: &n.kernel, NAT: &n.kernel.tracker, Pins: n.pins, SendFlows: func([]dsr.Flow) {}, Log: slog.New(slog.DiscardHandler),
	})
	if w.translates {
		n.startCopying()
	}
	n.step(election.SeedsTried{})
	n.step(election.Lossless{OK: true})
	n.link(true)
}

// link opens or breaks the state channels to the peers.
func (n *node) link(up bool) {
	for _, other := range n.w.running() {
		if other != n {
			n.step(election.Linked{Node: other.name, Boot: other.boot, Up: up})
			other.step(election.Linked{Node: n.name, Boot: n.boot, Up: up})
		}
	}
}

func (n *node) hasMAC(m net.HardwareAddr) bool { return slices.Equal(m, n.mac) }

// lost reports whether the connections of this balancer's proxy cannot be saved.
func (n *node) lost() bool { return n.powerless || n.cut }

// pins is handover.FlowTable.Pins. Peers report their connections a little late.
func (n *node) pins(members []string, table slots.Table) (pins []handover.Pin) {
	for _, c := range n.w.connections {
		if i := slices.Index(members, c.at.name); i >= 0 && n.w.now.Sub(c.since) > 250*time.Millisecond && (table == nil || table[c.slot] != c.at.name) {
			pins = append(pins, handover.Pin{Flow: c.flow, Peer: i})
		}
	}
	return pins
}

func (n *node) step(ev election.Event) { n.do(n.machine.Step(n.w.now, ev)) }

// toPeers delivers a message to each running peer.
func (n *node) toPeers(deliver func(*node)) {
	for _, other := range n.w.nodes {
		if other != nil && other != n && !other.off && !other.cut && !n.cut {
			other.soon(func() { deliver(other) })
		}
	}
}

func (n *node) do(actions []election.Action) {
	w := n.w
	n.tickAt = n.machine.Deadline()
	for _, a := range actions {
		switch a := a.(type) {
		case election.Send:
			heard := election.Heard{Node: n.name, Boot: n.boot, Addr: n.addr, Interval: n.machine.Interval(), Group: n.machine.Advert()}
			n.toPeers(func(other *node) { other.step(heard) })
			continue
		case election.Query:
			continue
		case election.Canvass:
			n.canvass(a.Request)
			continue
		case election.Hold:
			w.changed = w.changed || n.fenced() || a.Until.Before(n.hold.Until)
			n.hold = a
			continue
		case election.Tell:
			n.toPeers(func(other *node) {
				if other.boot == a.Boot {
					other.step(election.Said{Node: n.name, Boot: n.boot, Message: a.Message})
				}
			})
		case election.Probe:
			n.soon(func() { n.step(election.Probed{Token: a.Token}) })
		case election.Claim:
			n.soon(func() { n.hasVIP, w.changed = true, true; n.step(election.Claimed{Token: a.Token}) })
		case election.Release:
			n.soon(func() { n.hasVIP, w.changed = false, true; n.step(election.Released{Token: a.Token}) })
		case election.Announce:
			w.arp, w.changed = n.addr, true
		case election.HandedOver:
			w.handedOver = &a
		case election.Changed:
			w.log("%s: %v → %v: %v", n.name, a.From, a.To, a.Reason)
			n.ended = a.To == election.Init
		}
		n.actions, n.reconcileAt = append(n.actions, a), w.now
	}
}

// deadline returns when tick has something to do.
func (n *node) deadline() time.Time {
	return earlier(earlier(n.tickAt, n.reconcileAt), earlier(n.applyAt, n.copyAt))
}

// tick does what is due.
func (n *node) tick() {
	w, now := n.w, n.w.now
	if w.due(n.tickAt) {
		n.do(n.machine.Tick(now))
	}
	if w.due(n.copyAt) {
		n.copy()
	}
	if w.due(n.reconcileAt) {
		n.reconcileAt = now.Add(idleRound)
		if n.replica != nil {
			n.reconcileCopies(n.machine.Status())
		}
		n.reconcileReadiness()
		n.reconcileForwarding()
	}
	if w.due(n.applyAt) {
		w.changed = true
		result, next := n.applier.Apply(context.Background(), now)
		if n.applyAt = (time.Time{}); next > 0 {
			n.applyAt = now.Add(next)
		}
		if result != n.planner.Result() {
			n.soon(func() { n.planner.Applied(result); n.reconcileAt = now })
		}
	}
	if n.ended && (!n.out.Carries || n.connections() == 0) && (!n.out.Routes.All || n.out.Routes.State == forward.Withdrawn) {
		n.w.log("%s has ended", n.name)
		n.off, n.hasVIP, n.kernel, n.stoppedAt = true, false, kernel{}, now
		w.changed = true
	}
}

func (n *node) reconcileReadiness() {
	st, f := n.machine.Status(), n.facts
	f.Active, f.Copying, f.Backends.PassedAt = st.State == election.Active, n.copying, n.w.now
	for _, p := range st.Peers {
		if !p.Silent {
			f.Peers = append(f.Peers, readiness.Peer{Name: p.Node, Fitness: p.Fitness, LivePools: n.livePools[p.Node]})
		}
	}
	if v := n.evaluator.Evaluate(n.w.now, f); !reflect.DeepEqual(v, n.verdict) {
		n.verdict = v
		n.step(election.Serving{OK: !v.Down, Reason: v.Reason, Alive: true})
		n.step(election.Fitness{Value: v.Fitness})
	}
	n.toPeers(func(other *node) {
		if pools := n.verdict.LivePools; other.livePools[n.name] != pools {
			other.livePools[n.name], other.reconcileAt = pools, n.w.now
		}
	})
}

func (n *node) reconcileForwarding() {
	w := n.w
	in := forward.Input{
		Config: w.config, Election: n.machine.Status(), Actions: n.actions, Paths: map[string]forward.Path{}, Excluded: n.verdict.Excluded,
		Stopping: n.stopping, Maintenance: n.facts.Maintenance, HasVIPs: n.hasVIP, BackendsUp: n.facts.Backends.Up, Connections: n.connections(),
	}
	in.Node = n.name
	for _, other := range w.nodes {
		if other != n {
			member := forward.Member{Node: other.name, Boot: other.boot, Addrs: []netip.Addr{other.addr}, MACs: []net.HardwareAddr{other.mac}}
			in.Paths[other.name] = forward.Path{Member: member, Tested: true}
		}
	}
	n.planner.SetDirect(w.direct)
	n.planner.SetNAT(w.nat)
	before, out := n.out, n.planner.Plan(w.now, in)
	n.actions, n.out, w.changed = nil, out, w.changed || out.Routes != before.Routes
	if n.applier.Submit(out.Plan); out.Plan.Seq != before.Plan.Seq {
		w.log("%s plans %+v; %+v", n.name, out.Plan.Table, out.Routes)
		if at := w.now.Add(time.Duration(w.rng.IntN(15)) * time.Millisecond); n.applyAt.IsZero() || at.Before(n.applyAt) {
			n.applyAt = at
		}
	}
	if out.Report != nil {
		n.toPeers(func(other *node) {
			if other.planner.Reported(w.now, n.name, *out.Report) {
				other.reconcileAt = w.now
			}
		})
	}
	if watch := out.Watch; watch.Node != "" && (w.safety || w.nodeAt(watch.Addr).powerless && w.now.Sub(watch.Since) > 600*time.Millisecond) {
		n.planner.HostGone(watch)
	}
	for _, lost := range out.Lost {
		w.log("%s resets the clients of %s", n.name, lost.Node)
		w.endConnections(func(c *connection) bool {
			return c.at.lost() && c.at.name == lost.Node && c.at.boot != lost.ExceptBoot
		})
	}
	if out.Drain {
		n.reconcileAt = earlier(n.reconcileAt, w.now.Add(drainRound))
		w.endConnections(func(c *connection) bool { return c.at == n && w.rng.IntN(8) == 0 })
		n.step(election.Connections{Left: n.connections()})
	}
	for _, ev := range out.Events {
		n.step(ev)
	}
}

func (n *node) connections() (count int) {
	for _, c := range n.w.connections {
		if c.at == n {
			count++
		}
	}
	return count
}
