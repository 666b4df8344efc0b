package election

import (
	"fmt"
	"time"
)

// State is the role of this node in the election of one group. The package comment has a diagram of the main
// transitions. The remaining ones are:
//
//   - Backup → Draining: the node withdraws a claim, or gives up a VIP that it had kept fenced.
//   - Active → Fault: the node is isolated or has lost its majority. It keeps the VIP, fenced.
//   - Fault → Draining: the node may still have the VIP, and must release it for a [Shutdown] or because it is
//     [Barred].
//   - Backup or Fault → Init: the node shuts down, and has no VIP to release.
//
// Draining covers two situations. In the first, a Release is in progress. In the second, after a handover or a split
// brain, this node finishes its connections while another node is active. It then monitors that node as a backup would,
// and takes the VIP back if that node fails.
type State uint8

// The states. Their numbers are sent in adverts, and must never change.
const (
	Init     State = iota // not yet started, or stopped by Shutdown
	Backup                // monitors the active, and is ready to claim the VIP
	Active                // holds the VIP
	Draining              // is releasing the VIP, or finishing its connections after the VIP has moved
	Fault                 // must not claim the VIP; retries after Config.RetryInterval, or when isolation ends
	numStates
)

var stateNames = [numStates]string{"init", "backup", "active", "draining", "fault"}

// String returns the name of the state, as used in logs, metrics and status.
func (s State) String() string {
	if s < numStates {
		return stateNames[s]
	}
	return fmt.Sprintf("state(%d)", uint8(s))
}

// Why is the cause of a state transition. Its String values are stable, because metrics use them as labels.
type Why uint8

// The causes, each with the transitions that it explains. Node and Detail refer to the fields of [Reason].
const (
	_                Why = iota // the zero value is not a valid cause
	WhyStarted                  // Init → Backup: the machine was started
	WhyNoActive                 // Backup → Active: no node was active since this one became backup
	WhyActiveSilent             // Backup → Active: the active was silent for its dead interval
	WhyYielded                  // Backup → Active: the active yielded, or restarted without the VIP
	WhyConflictLost             // → Draining, Backup: another active won a split brain by epoch or rank
	WhyWithdrawn                // → Draining, Backup: this node heard an active or a better claim while claiming
	WhyNotServing               // → Draining, Backup: this node cannot serve, so it yields or stops claiming
	WhyPreempted                // → Draining, Backup: Config.Preempt is set, and a peer was better for HoldDown
	WhyForeignOwner             // → Fault: a host outside the cluster uses the VIP; Detail is its MAC address
	WhyClaimFailed              // → Fault: Claim failed or was not answered in time; Detail says how
	WhyProbeFailed              // → Fault: Probe failed or was not answered in time; Detail says how
	WhyReleaseFailed            // → Fault: Release failed or was not answered in time; Detail says how
	WhyRetry                    // Fault → Backup: Config.RetryInterval has passed
	WhyShutdown                 // → Draining, Init: the caller sent Shutdown
	WhyPaused                   // → Draining, Backup: the process froze during a claim; Detail says how long
	WhyDeaf                     // Backup → Fault: no neighbour answered, so this node may be unable to receive
	WhyIsolated                 // Backup, Active → Fault: no other host is heard on the VIP's segment any more
	WhyNotUseful                // Active → Draining: this node is unreachable on the segment (rule E6)
	WhyHandover                 // → Draining: a handover was requested; → Active: Node handed the VIP over
	WhyResumed                  // Draining → Active: the successor, Node, did not complete the handover
	WhyFitter                   // → Draining, Backup: a peer was clearly fitter for Config.HoldDown
	WhyNoMajority               // Backup, Active → Fault: the lease expired, or no majority of voters answers
	WhyAdopted                  // Backup → Draining: an earlier process has left the VIP here, and Node is active
	WhyBarred                   // → Draining, Backup: a host outside the cluster, Detail, rightly owns the VIP
	WhyUnbarred                 // Backup → Active: the outside owner, Detail, has given up the VIP
	numWhys
)

var whyNames = [numWhys]string{
	"none", "started", "no-active", "active-silent", "yielded", "conflict-lost", "withdrawn", "not-serving",
	"preempted", "foreign-owner", "claim-failed", "probe-failed", "release-failed", "retry", "shutdown",
	"paused", "deaf", "isolated", "not-useful", "handover", "resumed", "fitter", "no-majority", "adopted",
	"barred", "unbarred",
}

// String returns the name of the cause, such as "active-silent".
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
	Detail string // optional text, such as the caller's error or a foreign host's MAC address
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

// validTransitions[from][to] is true for each permitted transition. Init to Init is a Shutdown before the first Tick.
var validTransitions = [numStates][numStates]bool{
	Init:     {Init: true, Backup: true},
	Backup:   {Init: true, Active: true, Draining: true, Fault: true},
	Active:   {Draining: true, Fault: true},
	Draining: {Init: true, Backup: true, Active: true, Fault: true},
	Fault:    {Init: true, Backup: true, Draining: true},
}

// become changes the state, queues the Changed action, and clears the timers and the pending request of the old state.
// All transitions go through it. It panics on an invalid transition, which only a bug in this package can cause.
func (m *Machine) become(to State, why Reason) {
	if !validTransitions[m.state][to] || why.Why == 0 {
		panic(fmt.Sprintf("election: invalid transition %v → %v (%v)", m.state, to, why))
	}
	if to != Draining {
		m.endOutgoing(false)
	}
	m.cancelRetry(m.cfg.Node + " is not active any more")
	m.transitionsDue = append(m.transitionsDue, Changed{From: m.state, To: to, Reason: why, Epoch: m.epoch})
	m.state = to
	m.since = m.now
	m.reason = why
	m.transitions++
	m.forgetRequest()
	m.coldStart.endsBy = time.Time{}
	m.fault.retryAt = time.Time{}
	m.draining.yieldBy = time.Time{}
	m.active.betterSince = time.Time{}
	m.active.pauseCheckBy = time.Time{}
	m.active.standInUntil = time.Time{}
	m.active.grace = graceTimer{}
	m.voluntary = m.voluntary && to == Active
	m.vacancy.unreachable = false
}

// becomeBackup enters Backup, where the node listens for a base dead interval before it may claim. On a starting node,
// that interval begins when the cold start ends (rule E11). A node that is shutting down continues its shutdown
// instead.
func (m *Machine) becomeBackup(why Reason) {
	switch {
	case m.shuttingDown && m.keptFor != 0:
		m.becomeDraining(Reason{Why: WhyShutdown}, Init)
		return
	case m.shuttingDown: // some other event has interrupted the shutdown's handover
		m.becomeInit()
		return
	}
	m.send()
	m.vacancy.reason = Reason{Why: WhyNoActive}
	for _, p := range m.peers {
		// If a peer was active during the drain, record its silence as the reason for this node's next claim. Should
		// that peer fail, the reason tells the caller whose connections to forward.
		if m.state == Draining && p.active() && !p.detector.heardAt.Before(m.since) {
			m.vacancy.reason = Reason{Why: WhyActiveSilent, Node: p.Node}
		}
	}
	wasCutOff := m.state == Fault && (m.reason.Why == WhyIsolated || m.reason.Why == WhyDeaf)
	m.become(Backup, why)
	m.fault.mustRelease = false
	m.timer = newClaimTimer(m.now, m.cfg.AdvertInterval)
	if wasCutOff {
		m.timer.isolationEnded(m.now)
	}
	if !m.coldStart.over {
		m.coldStart.endsBy = m.now.Add(m.cfg.SettleTimeout)
	}
}

// becomeActive enters Active after a successful Claim. It announces the VIP before it sends an advert, because clients
// are waiting. If the claim took the VIP back after a failed handover, it retries the handover, continues the shutdown,
// or reports the failure.
func (m *Machine) becomeActive() {
	m.keptFor = 0
	m.lastActive = ""
	m.noteActive(m.cfg.Node, m.claimEpoch)
	ending := m.handsOverForShutdown()
	failed := m.outgoing
	if failed.phase == outTransferring {
		m.outgoing.asker = requester{} // a retry may follow, so m.become must not report a failure yet
	}
	m.unfence()
	m.do(Announce{})
	m.send()
	m.become(Active, m.vacancy.reason)
	m.expireRequests(false)
	m.tookOver()
	m.active.defended = time.Time{}
	for _, p := range m.peers {
		p.mayHaveHeld = p.mayHold()
		p.contested = time.Time{}
	}
	switch {
	case failed.phase == outTransferring && m.scheduleRetry(failed.handoverPlan):
	case ending:
		m.standIn(failed)
	case failed.phase == outTransferring:
		m.answer(failed.asker, HandedOver{Err: failed.node + " did not take over"})
	}
}

// becomeDraining fences this node immediately, and starts to release the VIP. The second argument is the state to enter
// once the Release has completed.
func (m *Machine) becomeDraining(why Reason, next State) {
	if m.handsOverForShutdown() {
		next = Init // the shutdown continues even though its handover was interrupted
	}
	m.endOutgoing(false)
	m.fence()
	m.become(Draining, why)
	m.draining.next = next
	m.draining.finalYield = false
	m.draining.yieldBy = m.now.Add(baseDeadInterval(m.cfg.AdvertInterval))
	m.startRequest(releasing)
}

// becomeFault enters Fault, schedules a retry after Config.RetryInterval, and immediately tells the peers that this
// node will not claim.
func (m *Machine) becomeFault(why Reason) {
	if why.Why != WhyIsolated || m.state != Active {
		m.abortIncoming(m.cfg.Node + " is in fault")
	}
	m.adverts.repeats = yieldRepeats
	m.send()
	m.become(Fault, why)
	m.adverts.yielding = false
	m.fault.retryAt = m.now.Add(m.cfg.RetryInterval)
}

// becomeInit ends the machine. The last advert tells the peers not to wait for this node.
func (m *Machine) becomeInit() {
	m.abortIncoming(m.cfg.Node + " ends")
	m.expireRequests(true)
	m.send()
	m.become(Init, Reason{Why: WhyShutdown})
}
