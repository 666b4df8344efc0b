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
	Since       time.Time // when the node entered State
	Reason      Reason    // why the node entered State
	Active      string    // name of the node believed to be active, this one or a peer; "" for none
	Epoch       uint64    // the highest epoch seen
	Transitions uint64
	Priority    uint8
	Fitness     uint8 // 0 while the proxy is not serving, or the fitness is unknown
	Serving     bool
	NotServing  string // the human-readable Reason of the last Serving event
	NotLossless string // why a handover from or to this node would break connections; "" if it would not
	Foreign     string // MAC address of the last host outside the cluster that used the VIP, or ""
	Fenced      bool   // the VIP may be on this host, but ARP and NDP for it must go unanswered
	// PathDegraded is the path over which the active answers queries while its adverts are being lost. It is 0 while
	// the adverts arrive.
	PathDegraded Path
	Preempt      bool      // the current value of Config.Preempt
	PreemptAt    time.Time // when this active yields to a better peer; zero if there is none
	HeldUntil    time.Time // end of the hold-down, if this active got the VIP by a voluntary move; else zero
	OpenDrain    bool      // this node is draining without a deadline; see LimitDrain
	ForcedMove   bool      // this node is draining after a Handover with Force
	Hearing      Hearing   // the last Hearing event
	Wire         Wire      // in Backup: whether the active answers queries on the VIP's segment (rule E6)
	Peers        []Peer    // sorted by name, at most MaxPeers
}

// Peer is what is known about another node.
type Peer struct {
	Node     string
	Boot     uint64
	Addr     netip.Addr
	State    State
	Claiming bool
	Priority uint8
	Fitness  uint8
	Epoch    uint64
	Interval time.Duration
	Heard    time.Time     // when the peer's last advert or answer arrived
	Patience time.Duration // the peer's dead interval: how long it may be silent (rule E13)
	Path     Path          // the path over which the peer answers while its adverts are lost; else 0
	Silent   bool          // the peer's dead interval has expired
	Hearing  Hearing
	// Wire says whether the active answers this peer's queries on the VIP's segment. If the peer is yielding,
	// WireSilent means that the peer itself was unreachable there.
	Wire Wire
	// LastResort is true if the peer is barely fit: its fitness is from 1 to Config.LastResort (rule E15).
	LastResort bool
	// Useless is true if the peer yielded because clients could not reach it, and has not yet reported that its link to
	// the segment works again (rule E6).
	Useless bool
	// HasVIP is true if the VIP may be on the peer's host, even if it is fenced there. The peer may then have
	// connections, whose packets the active should forward to it.
	HasVIP bool
}

// Status returns a snapshot as of the last Step or Tick.
func (m *Machine) Status() Status {
	s := Status{
		Group:       m.cfg.Group,
		Node:        m.cfg.Node,
		State:       m.state,
		Since:       m.since,
		Reason:      m.reason,
		Epoch:       m.epoch,
		Transitions: m.transitions,
		Priority:    m.cfg.Priority,
		Fitness:     m.effectiveFitness(),
		Serving:     m.serving,
		NotServing:  m.notServing,
		NotLossless: m.lossyBecause(),
		Foreign:     m.foreignMAC,
		Preempt:     m.cfg.Preempt,
		PreemptAt:   m.preemptAt(),
		HeldUntil:   m.heldUntil(),
		Hearing:     m.segment.hearing,
		Fenced:      m.Fenced(),
		Active:      m.Active(),
		OpenDrain:   m.drainIsOpen(),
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
		Node:       p.Node,
		Boot:       p.Boot,
		Addr:       p.Addr,
		State:      p.Group.State,
		Claiming:   p.Group.Claiming,
		Priority:   p.Group.Priority,
		Fitness:    p.Group.Fitness,
		Epoch:      p.Group.Epoch,
		Interval:   p.Interval,
		Heard:      p.detector.heardAt,
		Patience:   p.detector.deadInterval,
		Path:       p.detector.path,
		Silent:     !p.aliveAt(m.now),
		Hearing:    p.Group.Hearing,
		Wire:       p.Group.Wire,
		Useless:    p.unreachable,
		HasVIP:     p.hasVIP,
		LastResort: m.isLastResort(p.Group.Fitness),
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

// Wire reports whether the active answers this node's queries on the VIP's segment. It returns WireUnknown unless this
// node is a backup or is draining connections.
func (m *Machine) Wire() Wire {
	if !m.standsBy() {
		return WireUnknown
	}
	return m.wire()
}

// Fenced reports whether the caller must currently suppress ARP and NDP for the VIP. It equals Status().Fenced. See
// [Fence].
func (m *Machine) Fenced() bool {
	leftOnHost := m.fault.mustRelease || m.keptFor != 0
	mayHaveVIP := m.state == Active || m.state == Draining || leftOnHost
	return m.fenced && m.pending != claiming && mayHaveVIP
}
