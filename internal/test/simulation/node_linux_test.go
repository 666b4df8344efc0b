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
	"github.com/tandem-lb/tandem/internal/forward/ctsync"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

// node is a balancer from one start of its host, or of all its processes, to the next. It does what the keeper's loop does.
type node struct {
	w     *world
	index int
	name  string
	addr  netip.Addr
	mac   net.HardwareAddr

	off       bool // no process runs
	powerless bool
	cut       bool // from the other balancers
	portDead  bool // the one on the VIP's segment
	proxyDead bool
	restarts  bool // as soon as it has ended
	hasVIP    bool
	facts     readiness.Facts
	kernel    kernel
	drainedAt time.Time // when its proxy began to drain; zero: it does not

	losesCopies bool
	stoppedAt   time.Time
	troubledAt  time.Time // when its keeper last came back, or reached the others again

	keeper
}

// keeper is what a killed keeper takes with it.
type keeper struct {
	boot      uint64
	startedAt time.Time
	killed    bool
	frozenAt  time.Time // zero: it is not frozen
	backlog   []func()  // what has arrived meanwhile

	askedToStop, stopping bool
	ended                 bool // the machine has
	entersMaintenance     bool
	adopted               bool            // its proxy had connections when it started
	portDeadAt            time.Time       // since when it hears no host; zero: it hears some
	isolated              bool            // it has concluded that from the silence
	livePools             map[string]int  // of the peers
	emptyPeers            map[uint64]bool // by boot: the peer has last said that it has no connections
	guessedAt             time.Time       // when it last did not forward in vain

	machine   *election.Machine
	evaluator readiness.Evaluator
	verdict   readiness.Verdict
	planner   forward.Planner
	applier   *forward.Applier
	actions   []election.Action
	out       forward.Output

	voter *quorum.Voter
	hold  election.Hold

	replica *ctsync.Replica // nil: nothing is translated
	copying bool            // it waits for the active's entries
	timers  nat.Timers

	tickAt, reconcileAt, applyAt, copyAt, surveyAt time.Time
	decidedAt                                      time.Time // when it first knew of an active
}

// A balancer plans after each event, and without one after these times.
const drainRound, idleRound = 50 * time.Millisecond, 250 * time.Millisecond

// A new keeper removes the old tables leftoverTime after it knows the active. It puts off a stop for up to adoptionTime.
const leftoverTime, adoptionTime = 2 * time.Second, 5 * time.Second

// watchTime is how long a silent balancer's host must not answer until it counts as gone.
const watchTime = 4200 * time.Millisecond

// isolationTime is how long no host must answer until a keeper takes itself for cut off.
const isolationTime = 1200 * time.Millisecond

var healthy = readiness.Backends{Up: 2, Total: 2, LivePools: 1, Pools: 1}

func (w *world) start(i int) {
	n := &node{w: w, index: i, name: "lb" + string(rune('1'+i)), addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), facts: readiness.Facts{Backends: healthy}}
	n.mac = append(net.HardwareAddr{2, 0}, n.addr.AsSlice()...)
	n.kernel = kernel{n: n, tracker: tracker{k: &n.kernel, entries: map[netip.AddrPort]*tracked{}}}
	if old := w.nodes[i]; old != nil {
		if n.cut, n.portDead = old.cut, old.portDead; !old.powerless {
			n.kernel.tracker.entries = old.kernel.tracker.entries
		}
	}
	w.nodes[i] = n
	n.startKeeper()
}

// startKeeper starts a keeper, which adopts what a killed one has left.
func (n *node) startKeeper() {
	w := n.w
	n.keeper = keeper{boot: w.rng.Uint64() | 1, startedAt: w.now, reconcileAt: w.now, livePools: map[string]int{}, emptyPeers: map[uint64]bool{}, adopted: n.connections() > 0}
	n.troubledAt, w.movedAt = w.now, w.now
	if k := &n.kernel; k.table != nil {
		k.leftovers, k.table = append(k.leftovers, k.table), nil
	}
	n.voter = quorum.NewVoter(n.name, n.boot, w.electionTime())
	cfg := election.Config{
		Group: "vip", Node: n.name, Boot: n.boot, Addr: n.addr, LastResort: readiness.LastResort, DrainDeadline: drainTime, Majority: w.majority(),
		PauseTime: pauseTime,
	}
	if w.preempt {
		cfg.Preempt, cfg.Priority = true, uint8(200-n.index)
	}
	if !w.shares() {
		cfg.RestInterval = 4 * election.DefaultAdvertInterval
	}
	var err error
	if n.machine, err = election.New(cfg, w.electionTime()); err != nil {
		panic(err)
	}
	n.applier = forward.NewApplier(forward.ApplierConfig{
		Kernel: &n.kernel, NAT: &n.kernel.tracker, Pins: n.pins, Log: slog.New(slog.DiscardHandler),
		SendFlows: func(flows []dsr.Flow) {
			n.toPeers(func(other *node) { other.applier.KeepFlows(flows); other.applyAt = w.now })
		},
	})
	if w.nat != nil {
		n.startCopying()
	}
	n.step(election.SeedsTried{})
	n.step(election.Lossless{OK: true})
	if n.hasVIP {
		n.step(election.Adopted{})
	}
	n.link(true)
}

// runs reports whether there is a keeper, and awake whether it works.
func (n *node) runs() bool  { return !n.off && !n.killed }
func (n *node) awake() bool { return n.runs() && n.frozenAt.IsZero() }

// handle does something in the keeper, as soon as that is awake.
func (n *node) handle(f func()) {
	if n.frozenAt.IsZero() {
		f()
	} else {
		n.backlog = append(n.backlog, f)
	}
}

func (n *node) thaw() {
	pause, backlog := n.w.now.Sub(n.frozenAt), n.backlog
	n.frozenAt, n.backlog, n.troubledAt = time.Time{}, nil, n.w.now
	if pause > election.PauseAfter(election.DefaultAdvertInterval) {
		n.step(election.Paused{For: pause})
	}
	for _, f := range backlog {
		f()
	}
}

// status returns the machine's status, with the world's times.
func (n *node) status() election.Status {
	st := n.machine.Status()
	for i := range st.Peers {
		st.Peers[i].Heard = st.Peers[i].Heard.Add(n.w.skipped)
	}
	return st
}

// link opens or breaks the state channels to the peers.
func (n *node) link(up bool) {
	for _, other := range n.w.running() {
		if own, theirs := n.boot, other.boot; other != n && !n.cut && !other.cut && n.runs() {
			n.handle(func() { n.step(election.Linked{Node: other.name, Boot: theirs, Up: up}) })
			deliver := other.handle
			if n.ended { // its last advert goes first
				deliver = other.soon
			}
			deliver(func() { other.step(election.Linked{Node: n.name, Boot: own, Up: up}) })
		}
	}
}

func (n *node) hasMAC(m net.HardwareAddr) bool { return slices.Equal(m, n.mac) }

// pins is handover.FlowTable.Pins. Peers report their connections a little late.
func (n *node) pins(members []string, table slots.Table) (pins []handover.Pin) {
	for _, c := range n.w.connections {
		if i := slices.Index(members, c.at.name); i >= 0 && n.w.now.Sub(c.since) > 250*time.Millisecond && (table == nil || table[c.slot] != c.at.name) {
			pins = append(pins, handover.Pin{Flow: c.flow(), Peer: i})
		}
	}
	return pins
}

func (n *node) step(ev election.Event) { n.do(n.machine.Step(n.w.electionTime(), ev)) }

// toPeers delivers a message to each running peer.
func (n *node) toPeers(deliver func(*node)) {
	for _, other := range n.w.nodes {
		if other != nil && other != n && other.runs() && !other.cut && !n.cut {
			other.soon(func() { deliver(other) })
		}
	}
}

func (n *node) do(actions []election.Action) {
	w := n.w
	if n.tickAt = n.machine.Deadline(); !n.tickAt.IsZero() {
		n.tickAt = n.tickAt.Add(w.skipped)
	}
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
			said := election.Said{Node: n.name, Boot: n.boot, Message: a.Message}
			n.toPeers(func(other *node) {
				if other.boot == a.Boot {
					other.step(said)
				}
			})
		case election.Probe:
			n.soon(func() { n.step(election.Probed{Token: a.Token}) })
		case election.Claim:
			n.soon(func() { n.hasVIP, w.changed = true, true; n.step(election.Claimed{Token: a.Token}) })
		case election.Release:
			n.soon(func() { n.hasVIP, w.changed = false, true; n.step(election.Released{Token: a.Token}) })
		case election.Announce:
			for side := range w.arp {
				if w.reaches(side, n) {
					w.arp[side], w.changed = n.addr, true
				}
			}
		case election.HandedOver:
			w.handedOver = &a
		case election.Changed:
			w.log("%s: %v → %v: %v", n.name, a.From, a.To, a.Reason)
			n.ended, w.movedAt = a.To == election.Init, w.now
			// A keeper that has just been killed still counts as heard, and a handover to it says that it is not lossless.
			killed := func(other *node) bool { return other.name == a.Reason.Node && other.killed }
			w.round.costly = w.round.costly || a.To == election.Draining && slices.ContainsFunc(w.nodes, killed)
			if a.From == election.Active && a.To == election.Fault && n.cut {
				w.excuseUncopied(n)
			}
			if a.To == election.Active {
				w.excuseOvertaken()
			}
		}
		n.actions, n.reconcileAt = append(n.actions, a), w.now
	}
}

// deadline returns when tick has something to do.
func (n *node) deadline() time.Time {
	return earlier(earlier(n.tickAt, n.reconcileAt), earlier(earlier(n.applyAt, n.copyAt), n.surveyAt))
}

// tick does what is due.
func (n *node) tick() {
	w, now := n.w, n.w.now
	if w.due(n.tickAt) {
		n.do(n.machine.Tick(w.electionTime()))
	}
	if w.due(n.copyAt) {
		n.copy()
	}
	if w.due(n.surveyAt) {
		n.survey()
	}
	if w.due(n.reconcileAt) {
		n.reconcileAt = now.Add(idleRound)
		n.reconcileAdoption()
		n.reconcileSegment()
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
		n.link(false)
		w.excuseUncopied(n)
		n.off, n.hasVIP, n.stoppedAt, w.changed = true, false, now, true
		if n.restarts {
			w.restart(n)
		}
	}
}

// reconcileAdoption removes the tables of a killed keeper, and begins a stop, when the election has decided.
func (n *node) reconcileAdoption() {
	now, st := n.w.now, n.machine.Status()
	if n.decidedAt.IsZero() && st.Active != "" {
		n.decidedAt = now
	}
	if len(n.kernel.leftovers) > 0 && !n.decidedAt.IsZero() && now.Sub(n.decidedAt) > leftoverTime {
		n.kernel.leftovers, n.w.changed = nil, true
	}
	carried := n.adopted && n.w.shares() && !n.out.Carries
	if adopts := now.Sub(n.startedAt) < adoptionTime && st.State == election.Backup && (n.hasVIP || carried); n.askedToStop && !n.stopping && !adopts {
		n.stopping = true
		n.step(election.Shutdown{})
	}
}

// reconcileSegment notices that no host answers on the VIP's segment, and that one does again.
func (n *node) reconcileSegment() {
	if !n.portDead {
		n.portDeadAt = time.Time{}
	} else if n.portDeadAt.IsZero() {
		n.portDeadAt = n.w.now
	}
	if isolated := n.portDead && n.w.now.Sub(n.portDeadAt) > isolationTime; isolated != n.isolated {
		n.isolated = isolated
		n.step(election.Isolated{Yes: isolated})
	}
}

func (n *node) reconcileReadiness() {
	st, f := n.machine.Status(), n.facts
	if n.isolated {
		f.SilentInterface = "eth0"
	}
	f.Active, f.Copying, f.Backends.PassedAt = st.State == election.Active, n.copying, n.w.now
	for _, p := range st.Peers {
		if !p.Silent {
			f.Peers = append(f.Peers, readiness.Peer{Name: p.Node, Fitness: p.Fitness, LivePools: n.livePools[p.Node]})
		}
	}
	if v := n.evaluator.Evaluate(n.w.now, f); !reflect.DeepEqual(v, n.verdict) {
		n.verdict = v
		n.step(election.Serving{OK: !v.Down, Reason: v.Reason, Alive: true})
		n.step(election.ProvisionalFitness{Value: v.Fitness, Grace: v.Grace})
	}
	boot, empty := n.boot, !n.hasVIP && !n.w.shares()
	n.toPeers(func(other *node) {
		other.emptyPeers[boot] = empty
		if pools := n.verdict.LivePools; other.livePools[n.name] != pools {
			other.livePools[n.name], other.reconcileAt = pools, n.w.now
		}
	})
}

func (n *node) reconcileForwarding() {
	w := n.w
	in := forward.Input{
		Config: w.config, Election: n.status(), Actions: n.actions, Paths: map[string]forward.Path{}, Excluded: n.verdict.Excluded,
		Stopping: n.stopping, Maintenance: n.facts.Maintenance || n.entersMaintenance, HasVIPs: n.hasVIP, BackendsUp: n.facts.Backends.Up, Connections: n.connections(),
	}
	in.Node, in.CutOff = n.name, n.isolated
	if !w.safety {
		in.DampedWait = n.machine.Damping().Wait
	}
	for _, other := range w.nodes {
		if other != n {
			member := forward.Member{Node: other.name, Boot: other.boot, Addrs: []netip.Addr{other.addr}, MACs: []net.HardwareAddr{other.mac}}
			in.Paths[other.name] = forward.Path{Member: member, Tested: !n.portDead && !other.portDead, Empty: n.emptyPeers[other.boot]}
		}
	}
	n.planner.SetDirect(w.direct)
	n.planner.SetNAT(n.natPlan())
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
	if out.Watch != before.Watch {
		n.reportUnsuited()
	}
	if watch := out.Watch; watch.Node != "" {
		host := w.nodeAt(watch.Addr)
		if silent := host.powerless && w.now.Sub(host.stoppedAt) > watchTime || host.cut || n.cut || host.portDead || n.portDead; w.safety || silent && w.now.Sub(watch.Since) > watchTime {
			n.planner.HostGone(watch)
		}
	}
	for _, lost := range out.Lost {
		w.log("%s resets the clients of %s", n.name, lost.Node)
		w.endConnections(func(c *connection) bool {
			return c.at.powerless && c.at.name == lost.Node && c.at.boot != lost.ExceptBoot
		})
	}
	n.drain()
	for _, ev := range out.Events {
		n.step(ev)
	}
}

// reportUnsuited keeps the VIP from a third balancer while this one forwards to a silent host.
func (n *node) reportUnsuited() {
	why := map[string]string{}
	for _, other := range n.w.nodes {
		if watched := n.out.Watch.Node; watched != "" && !n.out.Carries && other != n && other.name != watched {
			why[other.name] = other.name + " would not forward to " + watched
		}
	}
	n.step(election.Unsuited{Why: why})
}

// drain ends the connections of a proxy that drains: the busy ones soon, the silent ones late, and streams only when the
// time is nearly over.
func (n *node) drain() {
	w := n.w
	if !n.out.Drain {
		n.drainedAt = time.Time{}
		return
	}
	if n.drainedAt.IsZero() {
		n.drainedAt = w.now
	}
	last := drainTime / 3
	if w.streams {
		last = drainTime - 2*adoptionTime
	}
	w.endConnections(func(c *connection) bool {
		return c.at == n && (w.now.Sub(n.drainedAt) > last || !c.silent && w.now.Sub(n.drainedAt) > time.Second && w.rng.IntN(8) == 0)
	})
	n.reconcileAt = earlier(n.reconcileAt, w.now.Add(drainRound))
	n.step(election.Connections{Left: n.connections()})
}

func (n *node) connections() (count int) {
	for _, c := range n.w.connections {
		if c.at == n {
			count++
		}
	}
	return count
}
