package election

import (
	"fmt"
	"time"
)

// State is where one VIP group of this node stands.
//
//	         started              claimed
//	Init ──────────────► Backup ───────────► Active
//	  ▲                  ▲    │                │
//	  │        released, │    │ withdrawn      │ yields, has lost a conflict,
//	  │      tried again │    ▼                ▼ shuts down
//	  │                  ├── Draining ◄────────┘
//	  │                  │    │
//	  │ ended            │    │ release failed
//	  │ (from all        │    ▼
//	  │ but Active)      └── Fault ◄── foreign owner, probe or claim failed (from Backup)
//	  │                       │
//	  └───────────────────────┘
//
// A Fault that may still have the VIP goes through Draining to its end. Only isolation leads from Active straight to
// Fault: the address stays, fenced.
//
// Draining has two forms. Either a Release is under way. Or, after a planned handover, old connections go on here
// while another node is active. Then this node stands by like a backup, and becomes Active again if the new active is
// lost (handover.go).
//
// Only the become… methods of Machine assign it. Each returns a Changed action. An impossible transition panics: it
// would be a bug of this package, never caused by its input.
type State uint8

// The values go over the wire; they never change their meaning.
const (
	Init     State = iota // takes no part: not yet started, or ended by Shutdown
	Backup                // ready to claim
	Active                // holds the VIP
	Draining              // gives the VIP up: a Release is under way, or old connections still end here
	Fault                 // must not claim: the reason says why; tried again after Config.RetryInterval
	numStates
)

var stateNames = [numStates]string{"init", "backup", "active", "draining", "fault"}

// String returns the state's word as it stands in logs, metrics and status.
func (s State) String() string {
	if s < numStates {
		return stateNames[s]
	}
	return fmt.Sprintf("state(%d)", uint8(s))
}

// Why is the kind of a Reason. Its words are stable: metrics use them as labels.
type Why uint8

// Every transition has one of these.
const (
	_                Why = iota // a transition without a reason does not exist
	WhyStarted                  // Init → Backup: the machine was started
	WhyNoActive                 // Backup → Active: no node was active since this one became backup
	WhyActiveSilent             // Backup → Active: the active's adverts stopped for the active-down interval
	WhyYielded                  // Backup → Active: the active yielded, or came back from a restart without the VIP
	WhyConflictLost             // → Draining, Backup: another active has the higher (epoch, rank)
	WhyWithdrawn                // → Draining, Backup: a better claim, or an active, was heard while this node claimed
	WhyNotServing               // → Draining, Backup: this node cannot serve; a fit peer can, or it was only claiming
	WhyPreempted                // → Draining, Backup: Config.Preempt, and a clearly better peer was heard for Config.HoldDown
	WhyForeignOwner             // → Fault: a host that is no balancer answers for the VIP; Detail is its MAC
	WhyClaimFailed              // → Fault: Claim failed or was not answered in time; Detail says how
	WhyProbeFailed              // → Fault: Probe failed or was not answered in time; Detail says how
	WhyReleaseFailed            // → Fault: Release failed or was not answered in time; Detail says how
	WhyRetry                    // Fault → Backup: Config.RetryInterval has passed
	WhyShutdown                 // → Draining, Init: asked to end
	WhyPaused                   // → Draining, Backup: this node stood still while it claimed; Detail says for how long
	WhyDeaf                     // Backup → Fault: nothing shows that this node can hear, so silence proves nothing
	WhyIsolated                 // Backup, Active → Fault: no other host is heard on the VIP's segment any more
	WhyNotUseful                // Active → Draining: it does not answer on the VIP's segment, and a peer there hears more
	WhyHandover                 // → Draining: asked to hand over; → Active: it was handed over by Node
	WhyResumed                  // Draining → Active: Node did not take over
	WhyFitter                   // → Draining, Backup: a peer that could serve clearly better was heard for Config.HoldDown
	WhyNoMajority               // Backup, Active → Fault: its lease has ended, or it hears no majority of the voters
	WhyAdopted                  // Backup → Draining: an earlier process has left the VIP here, and Node is active
	WhyBarred                   // → Draining, Backup: another host has the VIP by right; Detail names it
	WhyUnbarred                 // Backup → Active: that host no longer has
	numWhys
)

var whyNames = [numWhys]string{
	"none", "started", "no-active", "active-silent", "yielded", "conflict-lost", "withdrawn", "not-serving",
	"preempted", "foreign-owner", "claim-failed", "probe-failed", "release-failed", "retry", "shutdown",
	"paused", "deaf", "isolated", "not-useful", "handover", "resumed", "fitter", "no-majority", "adopted",
	"barred", "unbarred",
}

// String returns the reason's word.
func (w Why) String() string {
	if w < numWhys {
		return whyNames[w]
	}
	return fmt.Sprintf("why(%d)", uint8(w))
}

// Reason says why a transition happened. The zero Reason belongs to a machine that has not been started.
type Reason struct {
	Why    Why
	Node   string // the peer concerned, if any
	Detail string // what the shell said, or a foreign owner's MAC, if any
}

// String returns the reason on one line, for logs and status: "foreign-owner (02:00:00:00:00:07)".
func (r Reason) String() string {
	s := r.Why.String()
	if r.Node != "" {
		s += " " + r.Node
	}
	if r.Detail != "" {
		s += " (" + r.Detail + ")"
	}
	return s
}

// arrows are the transitions of State's diagram. Init to Init is a Shutdown before the first Tick.
var arrows = [numStates][numStates]bool{
	Init:     {Init: true, Backup: true},
	Backup:   {Init: true, Active: true, Draining: true, Fault: true},
	Active:   {Draining: true, Fault: true},
	Draining: {Init: true, Backup: true, Active: true, Fault: true},
	Fault:    {Init: true, Backup: true, Draining: true},
}

// become does what all transitions have in common. Only the become… methods call it.
func (m *Machine) become(to State, why Reason) {
	if !arrows[m.state][to] || why.Why == 0 {
		panic(fmt.Sprintf("election: invalid transition %v → %v (%v)", m.state, to, why))
	}
	if to != Draining {
		m.endOutgoing(false)
	}
	m.cancelRetry(m.cfg.Node + " is not active any more")
	m.transitionsDue = append(m.transitionsDue, Changed{From: m.state, To: to, Reason: why, Epoch: m.epoch})
	m.state, m.since, m.reason = to, m.now, why
	m.transitions++
	m.forgetRequest()
	m.coldStart.endsBy, m.fault.retryAt, m.draining.yieldBy, m.active.betterSince = time.Time{}, time.Time{}, time.Time{}, time.Time{}
	m.active.verifyBy, m.active.endAt = time.Time{}, time.Time{}
	m.active.lastPause = 0
	m.voluntary, m.vacancy.useless = m.voluntary && to == Active, false
}

// becomeBackup waits for the loss of the active, always for a full active-down interval. After the start this
// interval begins when the seeds have been tried (E11, cold start).
func (m *Machine) becomeBackup(why Reason) {
	switch {
	case m.leaving && m.kept != 0:
		m.becomeDraining(Reason{Why: WhyShutdown}, Init)
		return
	case m.leaving: // another event has overtaken the handover that the shutdown began with
		m.becomeInit()
		return
	}
	m.send()
	m.vacancy.reason = Reason{Why: WhyNoActive}
	for _, p := range m.peers {
		// It may have fallen silent during the drain. The shell must still learn whose connections to forward.
		if m.state == Draining && p.active() && !p.detector.heardAt.Before(m.since) {
			m.vacancy.reason = Reason{Why: WhyActiveSilent, Node: p.Node}
		}
	}
	wasCutOff := m.state == Fault && (m.reason.Why == WhyIsolated || m.reason.Why == WhyDeaf)
	m.become(Backup, why)
	m.fault.held = false
	m.timer = newClaimTimer(m.now, m.cfg.AdvertInterval)
	if wasCutOff {
		m.timer.isolationEnded(m.now)
	}
	if !m.coldStart.over {
		m.coldStart.endsBy = m.now.Add(m.cfg.SettleTimeout)
	}
}

// becomeActive follows a successful Claim. Clients come first: announce, then tell the peers.
func (m *Machine) becomeActive() {
	m.kept = 0
	m.lastActive = ""
	ending, failed := m.ending(), m.outgoing
	if failed.phase == outTransferring {
		m.outgoing.asker = requester{} // answered when there are no more attempts
	}
	m.unfence()
	m.do(Announce{})
	m.send()
	m.become(Active, m.vacancy.reason)
	m.answerLate(false)
	m.tookOver()
	m.active.defended = time.Time{}
	for _, p := range m.peers {
		p.mayHaveHeld, p.contested = p.mayHold(), time.Time{}
	}
	switch {
	case failed.phase == outTransferring && m.scheduleRetry(failed.handoverPlan):
	case ending:
		m.standIn(failed)
	case failed.phase == outTransferring:
		m.answer(failed.asker, HandedOver{Err: failed.node + " did not take over"})
	}
}

// becomeDraining gives the VIP up and becomes next when it is off. This node is mute at once (E8, epochs).
func (m *Machine) becomeDraining(why Reason, next State) {
	if m.ending() {
		next = Init // the shutdown stays in force, whatever has overtaken its handover
	}
	m.endOutgoing(false)
	m.fence()
	m.become(Draining, why)
	m.draining.next, m.draining.finalYield = next, false
	m.draining.yieldBy = m.now.Add(activeDown(m.cfg.AdvertInterval))
	m.startRequest(releasing)
}

// becomeFault steps aside for Config.RetryInterval, and tells the peers at once that this node will not claim.
func (m *Machine) becomeFault(why Reason) {
	if why.Why != WhyIsolated || m.state != Active {
		m.refuseLate(m.cfg.Node + " is in fault")
	}
	m.adverts.repeats = yieldRepeats
	m.send()
	m.become(Fault, why)
	m.adverts.yielding = false
	m.fault.retryAt = m.now.Add(m.cfg.RetryInterval)
}

// becomeInit ends the machine. The last advert tells the peers not to wait for this node.
func (m *Machine) becomeInit() {
	m.refuseLate(m.cfg.Node + " ends")
	m.answerLate(true)
	m.send()
	m.become(Init, Reason{Why: WhyShutdown})
}
