package election

import (
	"fmt"
	"time"
)

// Machine is the election state machine of one VIP group on one node. It is not safe for concurrent use. Its methods
// never block.
type Machine struct {
	cfg            Config
	now            time.Time // the latest time passed to Step or Tick
	actions        []Action  // the actions that the current Step or Tick will return
	transitionsDue []Action  // the Changed actions, which are returned after all others

	state       State
	since       time.Time
	reason      Reason
	transitions uint64

	peers      peers
	epoch      uint64 // the highest epoch seen, including this node's own claims
	claimEpoch uint64 // the epoch of this node's latest claim
	ability
	unknownBy  time.Time // when this node stops waiting for its first fitness measurement
	lastActive string    // the peer last heard as active; "" if none, or if this node has been active since
	foreignMAC string    // MAC address of the last host outside the cluster that used the VIP

	deadline  time.Time // when the next Tick is due; see Deadline
	expected  time.Time // when the caller should wake up: deadline, but not before the last Step or Tick
	overslept bool      // the caller woke up so late that adverts may have been missed; Tick clears it
	late      recentMax // the longest recent delay of the caller's wake-ups
	damper    damper

	starvation starvation

	token     uint64    // the Token of the latest Probe, Claim, Release or Prepare; never reused
	pending   request   // the Probe, Claim or Release whose result is awaited
	answerBy  time.Time // when the pending request times out
	mustProbe bool      // a foreign host may own the VIP, so the next claim starts with a Probe (rule E11)

	// fenced is true between a Fence action and the next Unfence.
	fenced bool
	// keptFor says why the VIP is still on this host, fenced, although the node is not active: WhyIsolated,
	// WhyNotUseful or WhyAdopted. It is 0 if no VIP is kept in this way.
	keptFor Why
	// voluntary is true if the previous active handed the VIP over, or yielded while it was still fit. A node that
	// becomes active in this way observes a hold-down; see heldUntil.
	voluntary bool
	// shuttingDown is true once the caller has sent Shutdown.
	shuttingDown bool

	shutdownBy time.Time // when a shutdown stops waiting for connections; zero until standIn or hurry sets it

	adverts advertState
	queries queryState
	segment segmentState

	majority majorityState

	coldStart coldStart
	timer     claimTimer
	vacancy   vacancy

	active   activeState
	draining drainingState
	fault    faultState

	outgoing         outgoingHandover
	incoming         incomingHandover
	forwardedRequest requester // an operator's handover request that this node has passed on to the active
	lossyRequest     requester // who awaits the result of a move without a drain; see releaseFirst
	forwarding       forwarding
	unsuited         map[string]string // the peers that would not serve all clients, with reasons; see Unsuited
	failedSuccessor  string            // the peer that served no clients after a handover; see HandoverFailed
}

// New returns a machine in state Init. Its Deadline is now, and the first Tick starts it. If cfg is invalid, the error
// lists every invalid field.
func New(cfg Config, now time.Time) (*Machine, error) {
	cfg = cfg.withDefaults()
	if err := cfg.check(); err != nil {
		return nil, fmt.Errorf("election of group %q: %w", cfg.Group, err)
	}
	return &Machine{
		cfg: cfg, now: now, since: now, deadline: now,
		ability: ability{fitness: 255, serving: true}, mustProbe: true,
		timer: newClaimTimer(now, cfg.AdvertInterval), vacancy: vacancy{reason: Reason{Why: WhyNoActive}},
		forwarding: newForwarding(), majority: newMajority(cfg, now), damper: damper{interval: cfg.AdvertInterval},
	}, nil
}

// Step processes an event that happened at the given time, and returns the actions to carry out. Timers are left to
// Tick, so the caller calls Tick next if Deadline has passed.
func (m *Machine) Step(now time.Time, ev Event) []Action {
	m.begin(now)
	if m.ended() {
		return nil
	}
	if _, ok := ev.(Paused); ok {
		m.extendVoterGrace()
	}
	m.checkMajority()
	switch ev := ev.(type) {
	case Heard:
		m.handleAdvert(ev, 0)
	case SeedsTried:
		m.coldStart.known = ev.Known
		m.coldStart.seedsTried = true
		m.endColdStartOnceHeard()
	case Probed:
		m.probed(ev)
	case Claimed:
		m.claimed(ev)
	case Released:
		m.released(ev)
	case Adopted:
		m.adopt()
	case Conflict:
		m.conflict(ev.MAC)
	case Barred:
		m.bar(ev.By)
	case PeerGone:
		m.peers.forget(ev.Node, m.now)
	case Fitness:
		m.setFitness(ev.Value, 0)
	case ProvisionalFitness:
		m.setFitness(ev.Value, ev.Grace)
	case FitnessUnknown:
		a := m.ability
		a.unknown = true
		m.unknownBy = m.now.Add(UnknownFor)
		m.setAbility(a)
	case Serving:
		a := m.ability
		a.serving = ev.OK
		a.connectionsAlive = ev.Alive
		a.notServing = ev.Reason
		m.setAbility(a)
	case Shutdown:
		m.shutdown()
	case Answered:
		m.handleQueryAnswer(ev)
	case Received:
		m.received(ev.At)
	case Stations:
		m.handleStations(ev)
	case Isolated:
		m.handleIsolated(ev)
	case Address:
		m.segment.noAddress = !ev.Addr.IsValid()
		if !m.segment.noAddress {
			m.cfg.Addr = ev.Addr
		}
		m.updateIsolation()
	case Hearing:
		m.segment.hearingKnown = true
		m.segment.hearing = ev
	case Complained:
		m.handleComplaint(ev)
	case HostAnswered:
		if p := m.peers.find(ev.Node); p != nil {
			p.detector.hostAnswered(m.moment())
		}
	case Gone:
		m.handleGone(ev)
	case Paused:
		m.paused(ev.For)
	case Stalled:
		m.damper.stalled(m.now, ev.For)
	case Rehearsal:
		m.damper.rehearsalEnd = m.now.Add(ev.For)
	case Handover:
		m.handleHandover(ev)
	case LimitDrain:
		m.limitDrain()
	case Hurry:
		m.hurry()
	case HoldDrain:
		m.outgoing.held = ev.Yes && m.outgoing.phase == outDraining
	case HandoverFailed:
		m.failedSuccessor = ev.To
	case Said:
		m.handleMessage(ev)
	case Linked:
		m.forwarding.linked(ev)
	case Prepared:
		m.handlePrepared(ev)
	case Connections:
		m.connections(ev.Left)
	case Unsuited:
		m.unsuited = ev.Why
	case Lossless:
		m.forwarding.setLossless(ev)
	case Configured:
		m.configure(ev)
	case Voted:
		m.voted(ev)
	default:
		panic(fmt.Sprintf("election: unknown event %T", ev))
	}
	return m.end()
}

// Tick handles the timers that have expired, and returns the actions to carry out. The caller calls it at Deadline,
// after passing in all events received so far. An early call is harmless. A very late call makes a backup postpone its
// claim, because it may have missed adverts (rule E13).
func (m *Machine) Tick(now time.Time) []Action {
	m.begin(now)
	if m.ended() {
		return nil
	}
	m.checkMajority()
	m.tickIncoming()
	m.tickOutgoing()
	m.expireRequests(false)
	switch {
	case m.state == Init:
		m.becomeBackup(Reason{Why: WhyStarted})
	case m.standsBy():
		m.tickBackup()
	case m.state == Active:
		m.tickActive()
	case m.state == Draining:
		m.tickDraining()
	case m.state == Fault:
		m.tickFault()
	}
	m.pollPeers()
	if m.state != Init && m.due(m.adverts.due) {
		m.sendOnTime()
	}
	m.overslept = false
	return m.end()
}

// Deadline returns when the caller must next call Tick. It returns the zero time once the machine has stopped.
func (m *Machine) Deadline() time.Time { return m.deadline }

// begin runs at the start of each Step and Tick. It advances m.now, which never goes backwards, and records how late
// the caller has woken up.
func (m *Machine) begin(now time.Time) {
	m.now = later(now, m.now)
	m.actions = nil
	m.transitionsDue = nil
	if m.expected.IsZero() {
		return
	}
	late := m.now.Sub(m.expected)
	m.overslept = m.overslept || late > oversleepThreshold(m.cfg.AdvertInterval)
	if late <= max(maxOwnLateness, m.cfg.AdvertInterval) {
		m.late.add(m.now, late)
	}
	// A pause that begins while the caller is at work, and not waiting, may never be reported with Paused.
	if late > PauseAfter(m.cfg.AdvertInterval) {
		m.starvation.add(m.now, late, jitterLimit(m.cfg.AdvertInterval))
	}
}

// end runs at the end of each Step and Tick. It updates the lease and the next deadline, and returns the collected
// actions.
func (m *Machine) end() []Action {
	m.updateLease()
	m.endRest()
	m.deadline = m.nextDeadline()
	m.expected = time.Time{}
	if !m.deadline.IsZero() {
		m.expected = later(m.deadline, m.now)
	}
	return append(m.actions, m.transitionsDue...)
}

func (m *Machine) nextDeadline() time.Time {
	if m.ended() {
		return time.Time{}
	}
	return earliest(m.stateDeadline(), m.outgoingDeadline(), m.incomingDeadline(), m.majorityDeadline(),
		m.forwardedRequest.deadline, m.lossyRequest.deadline)
}

func (m *Machine) stateDeadline() time.Time {
	if m.standsBy() {
		return earliest(m.adverts.due, m.coldStart.endsBy, m.answerBy, m.nextInBackup(), m.pollAt())
	}
	switch m.state {
	case Active:
		return earliest(m.adverts.due, m.preemptAt(), m.graceEnd(), m.active.pauseCheckBy, m.pauseQueryAt(),
			m.active.standInUntil, m.active.retryDue, m.pollAt())
	case Draining:
		return earliest(m.adverts.due, m.answerBy, m.draining.yieldBy)
	case Fault:
		switch {
		case m.pending != noRequest:
			return earliest(m.adverts.due, m.answerBy)
		case m.awaitsSegment():
			return m.adverts.due
		}
		return earliest(m.adverts.due, m.fault.retryAt)
	}
	return m.since
}

// due reports whether the timer t is set and has expired.
func (m *Machine) due(t time.Time) bool { return !t.IsZero() && !t.After(m.now) }

func (m *Machine) moment() moment { return moment{m.now, m.overslept} }

func (m *Machine) ended() bool { return m.state == Init && m.reason.Why == WhyShutdown }

// ability holds what the caller has reported about this node's ability to serve clients.
type ability struct {
	fitness          uint8
	grace            time.Duration // ProvisionalFitness.Grace; 0 after a plain Fitness event
	unknown          bool          // the fitness has not been measured yet (rule E10)
	serving          bool
	connectionsAlive bool // existing connections may survive although the proxy is not serving
	notServing       string
	barredBy         string // the host outside the cluster that rightly owns the VIP, or "" (rule E18)
}

// fit reports whether this node may take the VIP: its proxy serves, no outside owner bars it, and its fitness is
// positive or not yet measured.
func (a *ability) fit() bool {
	mayBeFit := a.fitness > 0 || a.unknown
	return a.serving && a.barredBy == "" && mayBeFit
}

// effectiveFitness returns the fitness to advertise. It is 0 while the proxy is not serving or the fitness is unknown,
// so that peers do not rely on this node.
func (a *ability) effectiveFitness() uint8 {
	if !a.serving || a.unknown {
		return 0
	}
	return a.fitness
}

// handleAdvert records a peer's advert, and reacts according to the current state. The path says how an answer to a
// query arrived, and is 0 for a periodic advert. handleAdvert returns the peer, or nil if the advert's content was
// ignored.
func (m *Machine) handleAdvert(h Heard, via Path) *peer {
	ownAdvert := h.Node == m.cfg.Node && h.Boot == m.cfg.Boot
	if h.Group.Name != m.cfg.Group || ownAdvert {
		return nil
	}
	p := m.peers.findOrAdd(h.Node, m.now)
	if p == nil {
		return nil
	}
	if h.Boot == p.Boot && h.Seq < p.Seq { // reordered: a newer advert or answer has already arrived
		if via == 0 {
			p.detector.advertArrived(m.moment(), h.Interval)
		}
		return nil
	}
	was := *p
	m.record(p, h, via)
	switch {
	case p.holds():
		m.starvation.heardHolder(m.now, h.Seq-was.Seq)
	case p.candidate():
		m.starvation.total = 0
	}
	m.epoch = max(m.epoch, min(h.Group.Epoch, maxEpoch))
	if p.active() {
		m.lastActive = p.Node
		m.mustProbe = false // a peer holds the VIP, so it belongs to this cluster
	}
	m.reportMove(p)
	switch {
	case m.standsBy():
		m.endColdStartOnceHeard()
		m.advertInBackup(p, was)
		m.advertInHandover(p)
	case m.state == Active:
		m.advertInActive(p, was)
		m.watchDrain()
	case m.state == Draining:
		m.advertInDraining(p)
	}
	return p
}

// conflict handles a host outside the cluster that uses the VIP. An active defends the VIP, a probing node enters
// Fault, and any other node will probe before its next claim.
func (m *Machine) conflict(mac string) {
	m.foreignMAC = mac
	switch {
	case m.state == Active:
		m.defend()
	case m.standsBy() && m.pending == probing:
		m.becomeFault(Reason{Why: WhyForeignOwner, Detail: mac})
	default:
		m.mustProbe = true
	}
}

func (m *Machine) setFitness(value uint8, grace time.Duration) {
	a := m.ability
	a.fitness = value
	a.grace = grace
	a.unknown = false
	m.setAbility(a)
}

// setAbility stores a change in this node's ability to serve. An active may then yield, a backup that has become fit
// resumes its wait, and one that has become unfit withdraws its claim (rule E3).
func (m *Machine) setAbility(a ability) {
	wasFit := m.fit()
	wasLastResort := m.isLastResort(m.effectiveFitness())
	m.ability = a
	for _, p := range m.peers {
		// As a last resort, this node gave the holder a longer dead interval (rule E15). Shorten that interval if the
		// new fitness no longer calls for it.
		if wasLastResort && p.holds() {
			p.detector.tolerateLess(m.now, m.toleranceOf(p))
		}
	}
	switch {
	case m.state == Active:
		m.considerYield()
	case !m.standsBy() || m.fit() == wasFit:
	case m.fit():
		m.timer.becameFit(m.now, m.vacancy.reason.Why)
	case m.pending != noRequest:
		m.withdraw(Reason{Why: WhyNotServing, Detail: m.notServing})
	}
}

// request is a kind of action that the caller runs in the background, and whose result the machine waits for.
type request uint8

const (
	noRequest request = iota
	probing
	claiming
	releasing
)

func (m *Machine) do(a Action) { m.actions = append(m.actions, a) }

// startRequest emits a Probe, Claim or Release with a new token, and starts its timeout. It replaces any pending
// request.
func (m *Machine) startRequest(r request) {
	m.token++
	m.pending = r
	m.answerBy = m.now.Add(m.cfg.AnswerTimeout)
	if r == releasing {
		m.abortIncoming(m.cfg.Node + " releases the VIP")
	}
	switch r {
	case probing:
		m.do(Probe{Token: m.token})
	case claiming:
		m.do(Claim{Token: m.token, Epoch: m.claimEpoch})
	case releasing:
		m.do(Release{Token: m.token})
	}
}

// endRequest reports whether the pending request has kind r and this token. If so, it clears the request.
func (m *Machine) endRequest(r request, token uint64) bool {
	if m.pending != r || m.token != token {
		return false
	}
	m.forgetRequest()
	return true
}

func (m *Machine) forgetRequest() { m.pending, m.answerBy = noRequest, time.Time{} }
