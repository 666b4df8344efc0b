package election

import (
	"cmp"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election/quorum"
)

// E17, majority. The other rules decide which node should have the VIP. With Config.Majority that node must also have the
// lease of package quorum. It asks for the lease when it would otherwise claim, and claims when it has it. A node that
// loses the lease, or hears no majority, is treated like an isolated one (E12, isolation).

// DefaultLease is the lease time with the default advert interval, and with shorter ones.
const DefaultLease = 350 * time.Millisecond

// Majority says whose votes a node needs. It must not be changed after New.
type Majority struct {
	// Voters are the names of the balancers and witnesses that vote: 1 to quorum.MaxVoters, the same on all nodes.
	Voters []string

	// Lease is how long a vote lasts, quorum.MinLease to quorum.MaxLease. A lost active is replaced after this time, and
	// one that stands still for three quarters of it may lose the VIP. Default DefaultLease, and more in proportion to
	// an advert interval above the default.
	Lease time.Duration
}

// Canvass sends a request to the voter that it names, which may be this node's own quorum.Voter. It is quick; a request
// that cannot be sent is lost. Voted brings the answer, in a later Step.
type Canvass struct{ quorum.Request }

// Voted is a vote that passed quorum.OpenVote, or came from this node's own voter. It is for the machine of its Group.
type Voted struct{ quorum.Vote }

// Hold says until when this node may take packets for the VIP, by the clock of Step. The shell enforces that in a way
// that works while this process is frozen or dead. Before the first Hold the node may take none. Each Hold replaces the
// last one, and comes before the other actions of its Step or Tick. Only a machine with Config.Majority returns it, about
// eight times in a lease time.
type Hold struct {
	Until time.Time
	// Drain means that the lease has been handed over, and the time is for the connections that still end here.
	Drain bool
}

func (Voted) event()    {}
func (Canvass) action() {}
func (Hold) action()    {}

// majorityState is what a node needs if there are voters.
type majorityState struct {
	candidate *quorum.Candidate // nil without voters
	lease     time.Duration     // the lease time; 0 without voters
	hold      Hold              // the last one
	exposed   bool              // the VIP may be on this node under its lease, so the votes must not be given back
	campaigns bool              // its turn had come at the last Tick, and only the lease was missing
	lacking   bool              // it has lost the lease that it needs, or hears no majority
	unreadyAt time.Time         // when it last saw too few voters that were ready to vote
	graceEnds time.Time         // until then the voters have had no time to answer
}

// quorum returns the configuration of the candidate.
func (c Config) quorum() quorum.Config {
	scaled := DefaultLease * time.Duration(c.AdvertInterval.Milliseconds()) / time.Duration(DefaultAdvertInterval.Milliseconds())
	lease := cmp.Or(c.Majority.Lease, min(max(scaled, DefaultLease), quorum.MaxLease))
	return quorum.Config{Group: c.Group, Node: c.Node, Boot: c.Boot, Voters: c.Majority.Voters, Lease: lease}
}

func newMajority(cfg Config, now time.Time) majorityState {
	if cfg.Majority == nil {
		return majorityState{}
	}
	q := cfg.quorum()
	return majorityState{candidate: quorum.NewCandidate(q, now), lease: q.Lease, graceEnds: now.Add(quorum.MaxLease)}
}

func (m *Machine) hasVoters() bool { return m.majority.candidate != nil }

// backed reports whether this node has the lease, or needs none.
func (m *Machine) backed() bool { return !m.hasVoters() || m.now.Before(m.majority.candidate.Until()) }

// needsLease reports whether this node has the VIP, or is claiming it.
func (m *Machine) needsLease() bool {
	return m.state == Active || m.pending == probing || m.pending == claiming
}

// voted counts a vote, and lets the claim begin that waited for it.
func (m *Machine) voted(ev Voted) {
	if !m.hasVoters() {
		return
	}
	m.majority.candidate.Count(ev.Vote)
	if m.incoming.phase == inReady && m.incoming.told && m.backed() {
		m.handleTake(Said{Node: m.incoming.node, Boot: m.incoming.boot, Message: Message{Kind: MsgTake, Nonce: m.incoming.nonce}})
	}
}

// awaitsLease reports whether only the lease keeps this node from claiming.
func (m *Machine) awaitsLease() bool {
	if !m.majority.campaigns || !m.standsBy() {
		return false
	}
	w, ok := m.waiting()
	return ok && m.due(m.turn(w))
}

// majorityEnds returns when this node lacks a majority unless more votes come.
func (m *Machine) majorityEnds() time.Time {
	if m.needsLease() {
		return m.majority.candidate.Until()
	}
	return later(m.majority.candidate.HeardUntil(), m.majority.graceEnds)
}

// excuseVoters gives the voters time to answer after a pause, in which they were not asked. It prolongs no lease.
func (m *Machine) excuseVoters() {
	if s := &m.majority; !s.lacking {
		s.graceEnds = later(s.graceEnds, m.now.Add(s.lease))
	}
}

// checkMajority takes a node without a majority out of the election, and brings it back. It runs before each event, so
// that a node that wakes up late does nothing in the name of a lease that has ended.
func (m *Machine) checkMajority() {
	if m.hasVoters() && m.state != Init {
		m.majority.lacking = !m.now.Before(m.majorityEnds())
		m.isolate()
		if m.majority.candidate.Spare(m.now) < 0 {
			m.majority.unreadyAt = m.now
		}
	}
}

// afterBetterNodes delays the turn of a node until each better one has had a lease time to get the votes. That time
// begins when there are votes to be had.
func (m *Machine) afterBetterNodes(turn time.Time, better int) time.Time {
	if better == 0 {
		return turn
	}
	return later(turn, m.majority.unreadyAt).Add(time.Duration(better) * m.majority.lease)
}

// drainsInTouch reports whether this node has handed over, and waits for its successor or hears it.
func (m *Machine) drainsInTouch() bool {
	return m.outgoing.phase == outTransferring || m.outgoing.phase == outDraining && m.peers.active(m.now) != nil
}

// drainLapses returns when a draining node gives its connections up because its Hold has long ended, or zero.
func (m *Machine) drainLapses() time.Time {
	if m.state != Draining || !m.standsBy() || m.pending != noRequest {
		return time.Time{}
	}
	return m.majority.hold.Until.Add(m.majority.lease + m.cfg.AnswerTimeout)
}

// canvass closes a Step or Tick: it tells the shell how long the VIP may stay, and the voters what this node wants.
func (m *Machine) canvass() {
	if !m.hasVoters() {
		return
	}
	m.checkMajority()
	if m.due(m.drainLapses()) {
		m.endDrain()
	}
	s := &m.majority
	s.campaigns = m.awaitsLease()
	wish, hold := quorum.Return, s.hold
	switch {
	case m.needsLease():
		wish, hold, s.exposed = quorum.Ask, Hold{Until: s.candidate.Until()}, true
	case s.campaigns, m.incoming.phase == inReady && m.incoming.told:
		wish = quorum.Ask
	case m.drainsInTouch():
		hold, s.exposed = Hold{Until: s.candidate.HeardUntil(), Drain: true}, false
	case s.exposed && m.backed():
		wish = quorum.Lapse
	}
	if hold != s.hold {
		s.hold = hold
		m.actions = slices.Insert(m.actions, 0, Action(hold))
	}
	for _, r := range s.candidate.Requests(m.now, wish) {
		m.do(Canvass{r})
	}
}

// majorityDeadline returns when this part wants a Tick, or zero for never.
func (m *Machine) majorityDeadline() time.Time {
	if !m.hasVoters() {
		return time.Time{}
	}
	by := earliest(m.majority.candidate.Deadline(), m.drainLapses())
	if ends := m.majorityEnds(); ends.After(m.now) {
		by = earliest(by, ends)
	}
	return by
}

// Quorum returns what this node knows of the voters as of the last Step or Tick; false if there are none.
func (m *Machine) Quorum() (quorum.Status, bool) {
	if !m.hasVoters() {
		return quorum.Status{}, false
	}
	return m.majority.candidate.Status(m.now), true
}
