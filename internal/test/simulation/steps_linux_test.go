package simulation

import (
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

// bootTime is the least that a real host takes to come back. The model's may be quicker.
const bootTime = 2 * time.Second

// round is what has happened since the last check, and which losses that allows.
type round struct {
	steps    int
	victim   string // the first balancer or witness that was harmed
	wild     bool   // another one was harmed, too, or a kernel has refused tables: anything may be lost
	costly   bool   // connections through the proxies may be lost, besides those of a host without power
	spared   *node  // the active, while only a backup was harmed
	split    bool
	lagSince time.Time // since when a kernel may lack copies for a while; zero: none does
	undos    []undo
}

// undo ends a step.
type undo struct {
	at time.Time // zero: at the next check
	do func()
}

// A stepKind does something to a balancer, and returns what ends that, or nil.
type stepKind struct {
	harms   bool
	mayLast bool // for hours
	do      func(w *world, n *node) (undo func())
}

var stepKinds = map[string]stepKind{
	"handover": {do: (*world).handOver},
	"reload":   {do: func(w *world, _ *node) func() { w.reload(); return nil }},
	"burst":    {do: (*world).burst},
	"apply":    {do: (*world).applyWithRestarts},
	"drain":    {do: func(w *world, _ *node) func() { w.drainBackend(); return nil }},

	"stop":   {true, true, (*world).stop},
	"power":  {true, true, (*world).cutPower},
	"kill":   {true, false, (*world).killKeeper},
	"freeze": {true, false, (*world).freezeKeeper},
	"split":  {true, false, (*world).split},
	"maintenance": {true, true, func(w *world, n *node) func() {
		if n.awake() && n.machine.State() == election.Active {
			n.entersMaintenance = true
			n.step(election.Handover{ID: 1})
			w.run(100 * time.Millisecond)
			n.entersMaintenance = false
		}
		return n.change(func(f *readiness.Facts, on bool) { f.Maintenance = on })
	}},
	"nobackends": {true, true, func(_ *world, n *node) func() {
		return n.change(func(f *readiness.Facts, on bool) {
			if f.Backends = healthy; on {
				f.Backends = readiness.Backends{Total: 2, Pools: 1}
			}
		})
	}},
	"tracks": {true, true, func(_ *world, n *node) func() {
		return n.change(func(f *readiness.Facts, on bool) {
			if f.FailingTracks = nil; on {
				f.FailingTracks = []readiness.Track{{Name: "a", Weight: 200}, {Name: "b", Weight: 200}}
			}
		})
	}},
	"backlink": {true, true, func(_ *world, n *node) func() {
		return n.change(func(f *readiness.Facts, on bool) { f.LostLink = textIf(on, "eth1") })
	}},
	"outdated": {true, true, func(_ *world, n *node) func() {
		return n.change(func(f *readiness.Facts, on bool) { f.Outdated = textIf(on, "it has missed an apply") })
	}},
	"hungproxy": {true, false, func(_ *world, n *node) func() {
		return n.change(func(f *readiness.Facts, on bool) { f.ProxyFault = textIf(on, "its proxy does not answer") })
	}},
	"killproxy":  {true, false, (*world).killProxy},
	"deadport":   {true, false, (*world).killPort},
	"flush":      {true, false, (*world).flush},
	"slowcopies": {true, false, (*world).slowCopies},
	"refusals":   {true, false, (*world).refuseTables},
	"witness": {false, false, func(w *world, _ *node) func() {
		if !w.safety || len(w.nodes) > 2 {
			return nil
		}
		w.harm("witness")
		w.witness = nil
		return func() { w.witness = quorum.NewVoter("witness", w.rng.Uint64(), w.electionTime()) }
	}},
}

// take begins a step, and lets its pause pass.
func (w *world) take(s step) {
	switch kind, known := stepKinds[s.what]; {
	case s.what == "check":
		w.check()
	case s.what == "quiet":
		w.settle()
		w.rest(s.lasts)
	case !known:
		panic("there is no step " + s.what)
	default:
		n := w.who(s.who)
		w.log("STEP %v: %s", s, n.name)
		if w.round.steps++; kind.harms {
			w.harm(n.name)
		}
		w.noteSpared(s, n)
		if do := kind.do(w, n); do != nil {
			u := undo{do: do}
			if s.lasts > 0 {
				u.at = w.now.Add(s.lasts)
			}
			w.round.undos = append(w.round.undos, u)
		}
	}
	w.run(s.pause)
}

// burst opens many connections at once.
func (w *world) burst(*node) (undo func()) {
	for range maxBusy {
		w.connect()
	}
	return nil
}

// who returns the balancer that a step names.
func (w *world) who(role string) *node {
	if i := slices.IndexFunc(w.nodes, func(n *node) bool { return n.name == w.round.victim }); role == "V" && i >= 0 {
		return w.nodes[i]
	}
	offset := map[string]int{"B": 1, "C": 2}[role]
	return w.nodes[(w.nodeAt(w.arp[0]).index+offset)%len(w.nodes)]
}

func (w *world) harm(name string) {
	if r := &w.round; r.victim == "" {
		r.victim = name
	} else if r.victim != name {
		r.wild = true
	}
}

// undoSteps ends the steps whose time is over, or all.
func (w *world) undoSteps(all bool) {
	for i := 0; i < len(w.round.undos); i++ {
		if u := w.round.undos[i]; all || w.due(u.at) {
			w.round.undos, w.changed, w.undoneAt = slices.Delete(w.round.undos, i, i+1), true, w.now
			i--
			u.do()
		}
	}
}

// change turns a fact on, and returns what turns it off.
func (n *node) change(set func(f *readiness.Facts, on bool)) (undo func()) {
	turn := func(on bool) { set(&n.facts, on); n.reconcileAt = n.w.now }
	if w := n.w; len(w.nodes) > 2 && w.now.Sub(w.movedAt) < 4*latency {
		w.round.costly = true // the former active has not said yet that it would take the VIP back, and no other one may
	}
	turn(true)
	return func() { turn(false) }
}

func textIf(on bool, text string) string {
	if on {
		return text
	}
	return ""
}

// handOver gives the command. In a cluster in which all is well it must succeed.
func (w *world) handOver(n *node) func() {
	if !n.awake() {
		return nil
	}
	w.handedOver = nil
	if n.step(election.Handover{ID: 1}); w.round.steps == 1 {
		w.run(100 * time.Millisecond)
		w.round.undos = append(w.round.undos, undo{w.now.Add(time.Second), func() {
			if h := w.handedOver; w.round.steps == 1 && !w.settling && (h == nil || h.Err != "" || h.Lossy) {
				w.fail("the handover ends with %+v", h)
			}
		}})
	}
	return nil
}

func (w *world) stop(n *node) func() {
	if !n.runs() {
		return nil
	}
	n.askedToStop, n.reconcileAt = true, w.now
	return func() {
		if n.restarts = true; n.off && !n.powerless {
			w.restart(n)
		}
	}
}

// restart starts a balancer on a host that has no connections, unless that has happened already.
func (w *world) restart(n *node) {
	if w.nodes[n.index] == n {
		w.start(n.index)
	}
}

func (w *world) cutPower(n *node) func() {
	if n.powerless {
		return nil
	}
	w.excuseUncopied(n)
	n.off, n.powerless, n.stoppedAt = true, true, w.now
	return func() {
		if w.now.Sub(n.stoppedAt) < bootTime { // it may be active again before the others have noticed
			w.round.lagSince = earlier(w.round.lagSince, n.stoppedAt)
			for _, f := range w.flows {
				f.excused = f.excused || n.hasVIP
			}
		}
		w.restart(n)
	}
}

// killKeeper leaves the proxy, the VIP and the kernel's tables. With votes the fence soon shuts, which costs connections.
func (w *world) killKeeper(n *node) func() {
	if !n.runs() {
		return nil
	}
	n.link(false)
	n.killed, n.frozenAt, n.backlog = true, time.Time{}, nil
	w.round.costly, w.round.lagSince = w.round.costly || w.safety, earlier(w.round.lagSince, w.now)
	return func() {
		if !n.off {
			n.startKeeper()
		}
	}
}

func (w *world) freezeKeeper(n *node) func() {
	if !n.awake() {
		return nil
	}
	n.frozenAt = w.now
	w.round.costly, w.round.lagSince = w.round.costly || w.safety, earlier(w.round.lagSince, w.now)
	return func() {
		if n.runs() && !n.frozenAt.IsZero() {
			n.thaw()
		}
	}
}

// killProxy ends a balancer's proxy with its connections. No other one starts until the step is over.
func (w *world) killProxy(n *node) func() {
	return n.change(func(f *readiness.Facts, on bool) {
		n.proxyDead, f.ProxyFault = on, textIf(on, "its proxy has ended")
		w.endConnections(func(c *connection) bool { return c.at == n })
	})
}

// killPort lets nothing pass a balancer's port on the VIP's segment. With one network that cuts it off from the others, too.
func (w *world) killPort(n *node) func() {
	if n.portDead || n.cut {
		return nil
	}
	heal := func() {}
	if !w.twoNets {
		if heal = w.split(n); heal == nil {
			return nil
		}
	}
	n.portDead, w.round.costly = true, true
	return func() {
		w.nodes[n.index].portDead = false
		heal()
	}
}

// applyWithRestarts is 'tandem apply' with a key that needs a restart. Like that command, it begins only in a sound
// cluster, and restarts one balancer after the other, the active one last.
func (w *world) applyWithRestarts(*node) func() {
	if w.round.victim != "" {
		return nil
	}
	w.settle()
	active := w.nodeAt(w.arp[0]).index
	for i := range w.nodes {
		w.stop(w.nodes[(active+1+i)%len(w.nodes)])()
		w.settle()
	}
	return nil
}

// split cuts a balancer off from the others, with some clients and a backend of its own. With votes it is cut off from the
// witness, too, and all clients reach it all the time.
func (w *world) split(n *node) func() {
	if slices.ContainsFunc(w.nodes, func(n *node) bool { return n.cut }) {
		return nil
	}
	n.link(false)
	n.cut, w.round.costly, w.round.split, w.round.lagSince = true, true, true, earlier(w.round.lagSince, w.now)
	return func() {
		n := w.nodes[n.index]
		if n.cut, n.troubledAt, n.reconcileAt = false, w.now, w.now; n.runs() {
			n.link(true)
		}
	}
}

// flush is conntrack -F on a balancer that is not active.
func (w *world) flush(n *node) func() {
	if !n.off && !n.hasVIP && n.awake() {
		w.round.lagSince = earlier(w.round.lagSince, w.now)
		n.kernel.tracker.flush()
		w.run(2 * copyPause)
	}
	if w.round.steps == 1 { // it is repaired within a moment, and then is no harm
		w.run(200 * time.Millisecond)
		w.round.victim = ""
	}
	return nil
}

// slowCopies reboots a backup, which must not get the VIP before it has the copies.
func (w *world) slowCopies(n *node) func() {
	active := w.nodeAt(w.arp[0])
	if n == active || !active.awake() || n.cut {
		return nil
	}
	w.cutPower(n)
	w.restart(n)
	n = w.nodes[n.index]
	n.losesCopies = true
	w.run(2500 * time.Millisecond) // it has a vote by then
	if active.awake() {
		active.step(election.Handover{ID: 1, To: n.name})
	}
	w.run(200 * time.Millisecond)
	n.losesCopies = false
	return nil
}

func (w *world) refuseTables(n *node) func() {
	n.kernel.failing, w.round.wild = true, true
	for range 40 { // more changes than any queue would hold
		w.reload()
		w.run(50 * time.Millisecond)
	}
	return func() { n.kernel.failing = false }
}
