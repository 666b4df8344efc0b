package election

import (
	"iter"
	"net/netip"
	"time"
)

// Status is a snapshot of a Machine.
type Status struct {
	Group, Node string
	State       State
	Since       time.Time // of State
	Reason      Reason    // of the last transition
	Active      string    // name of the node believed to be active, this one or a peer; "" for none
	Epoch       uint64    // highest seen
	Transitions uint64
	Priority    uint8
	Fitness     uint8 // 0 while not serving
	Serving     bool
	NotServing  string // why not, for people
	NotLossless string // why a handover from or to this node would break connections; "" if it would not
	Foreign     string // MAC of the last stranger that claimed the VIP; "" for none
	Fenced      bool   // this node does not answer for the VIP: a pause is being checked, or the node is isolated
	// PathDegraded is the path by which the active answers while its adverts do not arrive; 0 if they do.
	PathDegraded Path
	Preempt      bool      // as it is configured now
	PreemptAt    time.Time // when this active yields to a better peer; zero if there is none
	HeldUntil    time.Time // this active got the VIP by a voluntary move and makes no other one before (E9, rank); zero for none
	OpenDrain    bool      // it drains without a deadline: see LimitDrain
	ForcedMove   bool      // it drains after a Handover with Force
	Hearing      Hearing   // as last told
	Wire         Wire      // Backup: how the active answers on the VIP's segment (E6, usefulness)
	Peers        []Peer    // sorted by name, at most MaxPeers
}

// Peer is what is known about another node.
type Peer struct {
	Node       string
	Boot       uint64
	Addr       netip.Addr
	State      State
	Claiming   bool
	Priority   uint8
	Fitness    uint8
	Epoch      uint64
	Interval   time.Duration
	Heard      time.Time     // its last advert, or answer
	Patience   time.Duration // how long its silence is tolerated (E13, patience)
	Path       Path          // by which it answers while its adverts do not arrive; 0 if they do
	Silent     bool          // not heard for its active-down interval
	Hearing    Hearing
	Wire       Wire // how the active answers it on the VIP's segment; WireSilent of a node that yielded is its reason
	LastResort bool // its fitness is that of a last resort (E15, last resort)
	Useless    bool // it yielded because its clients could not reach it, and has not said that this is over (E6, usefulness)
}

// Status returns a snapshot as of the last Step or Tick.
func (m *Machine) Status() Status {
	s := Status{
		Group: m.cfg.Group, Node: m.cfg.Node,
		State: m.state, Since: m.since, Reason: m.reason,
		Epoch: m.epoch, Transitions: m.transitions,
		Priority: m.cfg.Priority, Fitness: m.effectiveFitness(), Serving: m.serving, NotServing: m.notServing,
		NotLossless: m.lossyBecause(), Foreign: m.foreign, Preempt: m.cfg.Preempt, PreemptAt: m.preemptAt(), HeldUntil: m.heldUntil(), Hearing: m.segment.hearing,
		Fenced: m.Fenced(), Active: m.Active(), OpenDrain: m.drainIsOpen(),
	}
	s.ForcedMove = m.outgoing.force && m.outgoing.phase == outDraining
	if p := m.peers.active(m.now); p != nil && m.state != Active {
		s.PathDegraded = p.detector.path
	}
	if m.state == Backup {
		s.Wire = m.wire()
	}
	for p := range m.Peers() {
		s.Peers = append(s.Peers, p)
	}
	return s
}

// Peers returns Status().Peers without allocating. Step and Tick must not be called during the iteration.
func (m *Machine) Peers() iter.Seq[Peer] {
	return func(yield func(Peer) bool) {
		for _, p := range m.peers {
			if !yield(m.describe(p)) {
				return
			}
		}
	}
}

func (m *Machine) describe(p *peer) Peer {
	return Peer{
		Node: p.Node, Boot: p.Boot, Addr: p.Addr, State: p.Group.State, Claiming: p.Group.Claiming,
		Priority: p.Group.Priority, Fitness: p.Group.Fitness, Epoch: p.Group.Epoch,
		Interval: p.Interval, Heard: p.detector.heardAt, Patience: p.detector.deadInterval, Path: p.detector.path, Silent: !p.aliveAt(m.now),
		Hearing: p.Group.Hearing, Wire: p.Group.Wire, Useless: p.useless, LastResort: m.isLastResort(p.Group.Fitness),
	}
}

// Active returns Status().Active without allocating.
func (m *Machine) Active() string {
	if m.state == Active {
		return m.cfg.Node
	}
	if p := m.peers.active(m.now); p != nil {
		return p.Node
	}
	return ""
}

// State returns Status().State without allocating.
func (m *Machine) State() State { return m.state }

// Wire says how the active answers on the VIP's segment, if this node is a backup or drains.
func (m *Machine) Wire() Wire {
	if !m.standsBy() {
		return WireUnknown
	}
	return m.wire()
}

// Fenced reports whether this node must be silent about the VIP now, as Status().Fenced does. See [Fence].
func (m *Machine) Fenced() bool {
	mayHaveVIP := m.state == Active || m.state == Draining || m.fault.held || m.kept != 0
	return m.fenced && m.pending != claiming && mayHaveVIP
}
