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
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

// node is one incarnation of a balancer. It does what the keeper's loop does.
type node struct {
	w    *world
	name string
	addr netip.Addr
	boot uint64

	off       bool // no keeper runs
	powerless bool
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

	reconcileAt, applyAt time.Time
	stoppedAt            time.Time
}

var healthy = readiness.Backends{Up: 2, Total: 2, LivePools: 1, Pools: 1}

func (w *world) start(i int) {
	n := &node{
		w: w, name: "lb" + string(rune('1'+i)), addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), boot: w.rng.Uint64() | 1,
		facts: readiness.Facts{Backends: healthy}, livePools: map[string]int{},
	}
	n.kernel.n, w.nodes[i] = n, n
	var err error
	n.machine, err = election.New(election.Config{
		Group: "vip", Node: n.name, Boot: n.boot, Addr: n.addr, LastResort: readiness.LastResort, DrainDeadline: drainTime,
	}, w.now)
	if err != nil {
		w.t.Fatal(err)
	}
	n.applier = forward.NewApplier(forward.ApplierConfig{Kernel: &n.kernel, Pins: n.pins, SendFlows: func([]dsr.Exception) {}, Log: slog.New(slog.DiscardHandler)})
	n.step(election.SeedsTried{})
	n.step(election.Lossless{OK: true})
	for _, other := range w.running() {
		if other != n {
			n.step(election.Linked{Node: other.name, Boot: other.boot, Up: true})
			other.step(election.Linked{Node: n.name, Boot: n.boot, Up: true})
		}
	}
}

func (n *node) mac() net.HardwareAddr          { return append(net.HardwareAddr{2, 0}, n.addr.AsSlice()...) }
func (n *node) hasMAC(m net.HardwareAddr) bool { return slices.Equal(m, n.mac()) }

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
	for _, other := range n.w.running() {
		if other != n {
			other.soon(func() { deliver(other) })
		}
	}
}

func (n *node) soon(f func()) {
	n.w.queue = append(n.w.queue, func() {
		if !n.off {
			f()
		}
	})
}

func (n *node) do(actions []election.Action) {
	w := n.w
	for _, a := range actions {
		switch a := a.(type) {
		case election.Send:
			heard := election.Heard{Node: n.name, Boot: n.boot, Addr: n.addr, Interval: n.machine.Interval(), Group: n.machine.Advert()}
			n.toPeers(func(other *node) { other.step(heard) })
			continue
		case election.Query:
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
			n.soon(func() { n.hasVIP = true; n.step(election.Claimed{Token: a.Token}) })
		case election.Release:
			n.soon(func() { n.hasVIP = false; n.step(election.Released{Token: a.Token}) })
		case election.Announce:
			w.arp = n.addr
		case election.HandedOver:
			w.handedOver = &a
		case election.Changed:
			w.log("%s: %v → %v: %v", n.name, a.From, a.To, a.Reason)
			n.ended = a.To == election.Init
		}
		n.actions, n.reconcileAt = append(n.actions, a), w.now
	}
}

// tick lets one step of time pass.
func (n *node) tick() {
	now := n.w.now
	if d := n.machine.Deadline(); !d.IsZero() && !d.After(now) {
		n.do(n.machine.Tick(now))
	}
	if !n.reconcileAt.After(now) {
		n.reconcileAt = now.Add(50 * time.Millisecond)
		n.reconcileReadiness()
		n.reconcileForwarding()
	}
	if !n.applyAt.IsZero() && !n.applyAt.After(now) {
		result, next := n.applier.Apply(context.Background(), now)
		if n.applyAt = (time.Time{}); next > 0 {
			n.applyAt = now.Add(next)
		}
		n.soon(func() { n.planner.Applied(result); n.reconcileAt = now })
	}
	if n.ended && (!n.out.Carries || n.connections() == 0) && (!n.out.Routes.All || n.out.Routes.State == forward.Withdrawn) {
		n.w.log("%s has ended", n.name)
		n.off, n.hasVIP, n.kernel, n.stoppedAt = true, false, kernel{}, now
	}
}

func (n *node) reconcileReadiness() {
	st, f := n.machine.Status(), n.facts
	f.Active, f.Backends.PassedAt = st.State == election.Active, n.w.now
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
	n.toPeers(func(other *node) { other.livePools[n.name] = n.verdict.LivePools })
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
			member := forward.Member{Node: other.name, Boot: other.boot, Addrs: []netip.Addr{other.addr}, MACs: []net.HardwareAddr{other.mac()}}
			in.Paths[other.name] = forward.Path{Member: member, Tested: true}
		}
	}
	n.planner.SetDirect(w.direct)
	before, out := n.out, n.planner.Plan(w.now, in)
	n.actions, n.out = nil, out
	if n.applier.Submit(out.Plan); out.Plan.Seq != before.Plan.Seq {
		w.log("%s plans %+v; %+v", n.name, out.Plan.Table, out.Routes)
		if at := w.now.Add(time.Duration(w.rng.IntN(15)) * time.Millisecond); n.applyAt.IsZero() || at.Before(n.applyAt) {
			n.applyAt = at
		}
	}
	if out.Report != nil {
		n.toPeers(func(other *node) { other.planner.Reported(w.now, n.name, *out.Report) })
	}
	if watch := out.Watch; watch.Node != "" && w.nodeAt(watch.Addr).powerless && w.now.Sub(watch.Since) > 600*time.Millisecond {
		n.planner.HostGone(watch)
	}
	for _, lost := range out.Lost {
		w.log("%s resets the clients of %s", n.name, lost.Node)
		w.endConnections(func(c *connection) bool {
			return c.at.powerless && c.at.name == lost.Node && c.at.boot != lost.ExceptBoot
		})
	}
	if out.Drain {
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
