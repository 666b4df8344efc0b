package election

import (
	"slices"
	"time"
)

// Rule E11 (cold start) keeps a node that has just started from taking a VIP that is in use. The node starts in Backup,
// and queries all peers. This cold start ends when the node has heard the holder of the VIP, or every balancer named by
// SeedsTried. It lasts at most Config.SettleTimeout. Only then does the usual wait before a claim begin (rule E4).
//
// Before its first claim, the node probes for a foreign host that uses the VIP. If one answers, the node enters Fault
// and retries later. The probe is skipped once an active peer has been heard, since the VIP then belongs to this
// cluster.

// coldStart tracks the period in which a newly started node discovers its peers. During that period, the node claims
// the VIP only in a handover.
type coldStart struct {
	seedsTried bool
	known      []string  // the balancers to hear from before the cold start ends
	endsBy     time.Time // when the cold start ends even if some of them are silent
	over       bool
}

// vacancy records why the VIP has no owner. Its reason is reported with this node's next transition to Active.
type vacancy struct {
	reason      Reason
	unreachable bool // the last active yielded because it was unreachable on the VIP's segment (rule E6)
}

func (m *Machine) endColdStart() {
	if m.coldStart.over {
		return
	}
	m.coldStart.over = true
	m.coldStart.endsBy = time.Time{}
	m.timer.startedListening(m.now)
}

// endColdStartOnceHeard ends the cold start if the caller has sent SeedsTried, and every balancer named there has been
// heard.
func (m *Machine) endColdStartOnceHeard() {
	if m.coldStart.seedsTried && !slices.ContainsFunc(m.coldStart.known, m.notHeard) {
		m.endColdStart()
	}
}

func (m *Machine) notHeard(node string) bool { return m.peers.find(node) == nil }

// advertInBackup handles an advert from p while this node is a backup or is draining connections. The second argument
// is a copy of p from before the advert.
func (m *Machine) advertInBackup(p *peer, was peer) {
	switch {
	case m.waitsFor(p):
		m.heardHolder(p)
	case !p.holds() && was.holds() && was.aliveAt(m.now):
		m.holderLetGo(p, was)
	}
	taken := p.active() && !m.isPredecessor(p)
	outbid := p.claiming() && p.claimRank().compare(m.claimRank()) > 0
	if m.pending != noRequest && (taken || outbid) {
		m.withdraw(Reason{Why: WhyWithdrawn, Node: p.Node})
	}
	switch keepsVIP := m.keptFor != 0 && m.state == Backup; {
	case !keepsVIP || !p.active():
	case m.keptFor == WhyNotUseful:
		m.drainIfReachable(p)
	case !m.awaitsChannel(p):
		m.loseTo(p) // p took over while this node was restarting or isolated (rules E11 and E12)
	}
}

// heardHolder handles a peer that has the VIP, or is claiming it.
func (m *Machine) heardHolder(p *peer) {
	m.endColdStart() // the holder of the VIP is known, so peer discovery need not finish
	m.timer.heardHolder(m.now)
	m.voluntary = false
	m.vacancy.unreachable = false
	if !p.claiming() && !m.isPredecessor(p) {
		m.vacancy.reason = Reason{Why: WhyActiveSilent, Node: p.Node}
	}
	if p.active() {
		m.adverts.yielding = false
	}
}

// Rule E7 (signals) shortens the outage when there is direct evidence that the active is gone. If the active yields, or
// restarts without the VIP, the best candidate claims immediately. The other candidates wait for their turn (see skew).
//
// If the caller reports that the active's process has exited (Gone), a backup waits for only one round of queries:
// twice the longest round-trip time measured to that process. Without a measurement, the wait is not shortened. The
// shorter wait has one risk: after a false report, a live active is replaced if its answer is unusually slow.

// holderLetGo handles a peer that no longer holds or claims the VIP, because it has yielded, withdrawn its claim, or
// restarted. The second argument is a copy of p from before that change.
func (m *Machine) holderLetGo(p *peer, was peer) {
	if was.claiming() && m.peers.othersHold(p) {
		m.timer.rivalWithdrew(m.now)
	} else {
		m.timer.holderYielded(m.now)
	}
	m.voluntary = p.Boot == was.Boot && p.Group.State == Backup && p.Group.Fitness > 0
	m.vacancy.unreachable = p.Group.Wire == WireSilent
	p.unreachable = m.vacancy.unreachable
	if !was.claiming() {
		m.vacancy.reason = Reason{Why: WhyYielded, Node: p.Node}
	}
}

// awaitsChannel reports whether this node should delay its drain until the state channel to the active is up. This
// applies only to connections inherited from an earlier process (see Adopted). The active needs the channel to learn
// where to forward packets.
func (m *Machine) awaitsChannel(active *peer) bool {
	wouldDrain := m.keptFor == WhyAdopted && m.forwarding.unable == ""
	return wouldDrain && !m.forwarding.links(active) && m.now.Sub(m.since) < m.cfg.AnswerTimeout
}

// adopt takes charge of a VIP that an earlier process has left on this host. The VIP stays configured but fenced, until
// this node claims it or hears an active peer (rule E11). There is nothing to do if this node is already claiming,
// holding or giving up the VIP.
func (m *Machine) adopt() {
	if m.state == Active || m.state == Draining || m.pending == claiming {
		return
	}
	m.fence()
	m.keptFor = WhyAdopted
	if m.barredBy != "" {
		m.bar(m.barredBy)
	}
}

// beginClaim starts a claim with a new epoch. It advertises the claim first, so that the peers do not claim too.
func (m *Machine) beginClaim() {
	if m.incoming.phase == inPreparing || m.incoming.phase == inReady {
		m.abortIncoming(m.cfg.Node + " claims on its own")
	}
	m.claimEpoch = min(m.epoch+1, maxEpoch) // a newer claim wins a split brain (rule E8)
	m.epoch = m.claimEpoch
	m.adverts.yielding = false
	m.send()
	if m.mustProbe {
		m.startRequest(probing)
	} else {
		m.startRequest(claiming)
	}
}

// withdraw abandons the claim in progress. A Claim action that has been issued may still succeed, so it is undone: by a
// Release, or by a Drain if this node was draining connections.
func (m *Machine) withdraw(why Reason) {
	if m.incoming.phase == inClaiming {
		m.abortIncoming(m.cfg.Node + " gives its claim up: " + why.String())
	}
	switch {
	case m.pending == probing:
		m.forgetRequest()
	case m.state == Draining:
		m.drainAgain()
	default:
		m.becomeDraining(why, Backup)
	}
}

// requestTimedOut handles a Probe or Claim that was not answered in time.
func (m *Machine) requestTimedOut() {
	late := "no answer within " + m.cfg.AnswerTimeout.String()
	if m.pending == probing {
		m.probeFailed(Reason{Why: WhyProbeFailed, Detail: late})
		return
	}
	m.becomeFault(Reason{Why: WhyClaimFailed, Detail: late})
	m.fault.mustRelease = true // the Claim may still succeed after its timeout
	m.startRequest(releasing)
}

func (m *Machine) probed(ev Probed) {
	if !m.endRequest(probing, ev.Token) {
		return
	}
	switch {
	case ev.Err != nil:
		m.probeFailed(Reason{Why: WhyProbeFailed, Detail: ev.Err.Error()})
	case ev.Owner != "":
		m.foreignMAC = ev.Owner
		m.probeFailed(Reason{Why: WhyForeignOwner, Detail: ev.Owner})
	default:
		m.mustProbe = false
		m.startRequest(claiming)
	}
}

// probeFailed enters Fault after a Probe that failed or found another owner. A draining node still has the VIP
// configured, and releases it.
func (m *Machine) probeFailed(why Reason) {
	drains := m.state == Draining
	m.becomeFault(why)
	if drains {
		m.fault.mustRelease = true
		m.startRequest(releasing)
	}
}

func (m *Machine) claimed(ev Claimed) {
	if !m.endRequest(claiming, ev.Token) {
		return
	}
	switch unheard := m.now.Sub(m.adverts.sentAt); {
	case ev.Interrupted && m.starved():
		m.startRequest(claiming)
	case ev.Err != nil:
		m.becomeFault(Reason{Why: WhyClaimFailed, Detail: ev.Err.Error()})
	case unheard >= (missedAdverts-1)*m.cfg.AdvertInterval && !m.starved():
		// This node has sent no advert for so long that a peer may have claimed the VIP too (rule E14).
		m.withdraw(Reason{Why: WhyPaused, Detail: unheard.String()})
	default:
		m.becomeActive()
	}
}

// received records the arrival of a frame as proof that this node can receive (rule E5). The proof is late if it comes
// an advert interval or more after the first Solicit. Reception may then have only just recovered, so the node listens
// for the active for one more interval.
func (m *Machine) received(at time.Time) {
	if w, ok := m.currentWait(); ok && !m.receptionProven(w) {
		solicited := !m.segment.firstSolicit.Before(w.queryFrom)
		repliedLate := at.Sub(m.segment.firstSolicit) >= w.interval
		if solicited && repliedLate {
			m.timer.provedLate(at, w.interval)
		}
	}
	m.segment.receivedAt = later(m.segment.receivedAt, at)
	if m.state == Fault && m.reason.Why == WhyDeaf {
		m.fault.retryAt = m.now
	}
}
