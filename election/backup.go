package election

import (
	"slices"
	"time"
)

// coldStart is the time after the start in which silence does not count yet (E11, cold start).
type coldStart struct {
	seedsTried bool
	known      []string  // the balancers that must be heard
	endsBy     time.Time // it ends then at the latest
	over       bool
}

// vacancy says why the VIP is free, or would be if this node claimed it.
type vacancy struct {
	reason  Reason
	useless bool // the active yielded because it did not answer on the segment (E6, usefulness)
}

func (m *Machine) endColdStart() {
	if m.coldStart.over {
		return
	}
	m.coldStart.over, m.coldStart.endsBy = true, time.Time{}
	m.timer.startedListening(m.now)
}

// endColdStartOnceHeard ends the cold start if the seeds have been tried and every known balancer has been heard.
func (m *Machine) endColdStartOnceHeard() {
	if m.coldStart.seedsTried && !slices.ContainsFunc(m.coldStart.known, m.notHeard) {
		m.endColdStart()
	}
}

func (m *Machine) notHeard(node string) bool { return m.peers.find(node) == nil }

// advertInBackup handles what p says now; was is what it had said before.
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
	if keepsVIP := m.kept != 0 && m.state == Backup; keepsVIP && p.active() && !m.awaitsChannel(p) {
		m.lose(p) // another node has taken the VIP over (E11, cold start; E12, isolation)
	}
}

// heardHolder handles a peer that has the VIP, or is claiming it.
func (m *Machine) heardHolder(p *peer) {
	m.endColdStart() // a node that hears the cluster need not look for it
	m.timer.heardHolder(m.now)
	m.voluntary, m.vacancy.useless = false, false
	if !p.claiming() && !m.isPredecessor(p) {
		m.vacancy.reason = Reason{Why: WhyActiveSilent, Node: p.Node}
	}
	if p.active() {
		m.adverts.yielding = false
	}
}

// holderLetGo handles a peer that has yielded, withdrawn its claim, or come back from a restart (E7, signals).
func (m *Machine) holderLetGo(p *peer, was peer) {
	if was.claiming() && m.peers.othersHold(p) {
		m.timer.rivalWithdrew(m.now)
	} else {
		m.timer.holderYielded(m.now)
	}
	m.voluntary = p.Boot == was.Boot && p.Group.State == Backup && p.Group.Fitness > 0
	m.vacancy.useless = p.Group.Wire == WireSilent
	p.useless = m.vacancy.useless
	if !was.claiming() {
		m.vacancy.reason = Reason{Why: WhyYielded, Node: p.Node}
	}
}

// awaitsChannel reports whether a drain of adopted connections must wait for the state channel to the active. By that
// channel the active learns where to forward to, and one of an older version would otherwise end the drain at once.
func (m *Machine) awaitsChannel(active *peer) bool {
	wouldDrain := m.kept == WhyAdopted && m.forwarding.unable == ""
	return wouldDrain && !m.forwarding.links(active) && m.now.Sub(m.since) < m.cfg.AnswerTimeout
}

// adopt keeps the VIP of an earlier process as an isolated active keeps its own: in silence, until this node claims it
// or hears of another active. A claim or release that has begun deals with the VIP already.
func (m *Machine) adopt() {
	if m.state == Active || m.state == Draining || m.pending == claiming {
		return
	}
	m.fence()
	m.kept = WhyAdopted
	if m.barredBy != "" {
		m.bar(m.barredBy)
	}
}

// beginClaim tells the peers, so that they hold back, and then starts the claim.
func (m *Machine) beginClaim() {
	if m.incoming.phase == inPreparing || m.incoming.phase == inReady {
		m.refuseLate(m.cfg.Node + " claims on its own")
	}
	m.claim = min(m.epoch+1, maxEpoch) // E8, epochs
	m.epoch = m.claim
	m.adverts.yielding = false
	m.send()
	if m.mustProbe {
		m.startRequest(probing)
	} else {
		m.startRequest(claiming)
	}
}

// withdraw gives up a claim under way, because another node has the better right or this node has become unfit. The
// Claim may still succeed, so a Release follows.
func (m *Machine) withdraw(why Reason) {
	if m.incoming.phase == inClaiming {
		m.refuseLate(m.cfg.Node + " gives its claim up: " + why.String())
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
		m.notClear(Reason{Why: WhyProbeFailed, Detail: late})
		return
	}
	m.becomeFault(Reason{Why: WhyClaimFailed, Detail: late})
	m.fault.held = true // it may still succeed
	m.startRequest(releasing)
}

func (m *Machine) probed(ev Probed) {
	if !m.endRequest(probing, ev.Token) {
		return
	}
	switch {
	case ev.Err != nil:
		m.notClear(Reason{Why: WhyProbeFailed, Detail: ev.Err.Error()})
	case ev.Owner != "":
		m.foreign = ev.Owner
		m.notClear(Reason{Why: WhyForeignOwner, Detail: ev.Owner})
	default:
		m.mustProbe = false
		m.startRequest(claiming)
	}
}

// notClear handles a Probe that did not find the VIP free. A draining node still has the address, and gives it up.
func (m *Machine) notClear(why Reason) {
	drains := m.state == Draining
	m.becomeFault(why)
	if drains {
		m.fault.held = true
		m.startRequest(releasing)
	}
}

func (m *Machine) claimed(ev Claimed) {
	if !m.endRequest(claiming, ev.Token) {
		return
	}
	switch unheard := m.now.Sub(m.adverts.sentAt); {
	case ev.Err != nil:
		m.becomeFault(Reason{Why: WhyClaimFailed, Detail: ev.Err.Error()})
	case unheard >= (missedAdverts-1)*m.cfg.AdvertInterval:
		// The peers have not heard of this claim for so long that one of them may have claimed, too (E14, pauses).
		m.withdraw(Reason{Why: WhyPaused, Detail: unheard.String()})
	default:
		m.becomeActive()
	}
}

// received notes a proof that this node can hear (E5, reception). If it had to ask twice, it may have been deaf until now.
// It then listens for another interval, in which an active that lives is heard.
func (m *Machine) received(at time.Time) {
	if w, ok := m.waiting(); ok && !m.proven(w) && !m.segment.solicited.Before(w.from) && at.Sub(m.segment.solicited) >= w.interval {
		m.timer.provedLate(at, w.interval)
	}
	m.segment.proof = later(m.segment.proof, at)
	if m.state == Fault && m.reason.Why == WhyDeaf {
		m.fault.retryAt = m.now
	}
}
