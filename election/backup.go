package election

import (
	"slices"
	"time"
)

// backupState is what a node needs while it stands by.
type backupState struct {
	tried       bool      // all seeds have been tried
	known       []string  // balancers to be heard before silence counts
	settled     bool      // the cold start is over, and the active-down interval has begun
	settleBy    time.Time // it begins then at the latest
	floor       time.Time // no claim before this time
	lost        Reason    // why a claim would be made
	discardedAt time.Time // when it first discarded a silence because it had slept itself (E13, patience; E14, pauses)
	yieldedAt   time.Time // when an active that works asked to be relieved; zero: none did
	useless     bool      // that active yielded because it did not answer on the segment (E6, usefulness)
}

// endColdStart ends the wait of a cold start: from now on silence counts (E11, cold start).
func (m *Machine) endColdStart() {
	if m.backup.settled {
		return
	}
	m.backup.settled, m.backup.settleBy = true, time.Time{}
	m.backup.floor = m.now.Add(activeDown(m.cfg.AdvertInterval))
}

// endColdStartOnceHeard calls settle when the seeds have been tried and every known balancer has been heard.
func (m *Machine) endColdStartOnceHeard() {
	if m.backup.tried && !m.backup.settled && !slices.ContainsFunc(m.backup.known, m.notHeard) {
		m.endColdStart()
	}
}

func (m *Machine) notHeard(node string) bool { return m.peers.find(node) == nil }

func (m *Machine) advertInBackup(p *peer, was peer) {
	switch {
	case m.waitsFor(p):
		m.backup.yieldedAt, m.voluntary, m.backup.useless = time.Time{}, false, false
		if !m.backup.settled { // a node that hears the cluster need not look for it
			m.endColdStart()
		}
		m.backup.floor, m.backup.discardedAt = m.now, time.Time{}
		if !p.claiming() && !m.isPredecessor(p) {
			m.backup.lost = Reason{Why: WhyActiveSilent, Node: p.Node}
		}
		if p.active() {
			m.adverts.yielding = false
		}
	case !p.holds() && was.holds() && was.until.After(m.now):
		// It yielded, or came back from a restart: only better candidates are worth a wait (E7, signals).
		m.backup.floor, m.backup.yieldedAt = m.now, m.now
		if was.claiming() && m.peers.othersHold(p) {
			m.askFirst()
		}
		m.voluntary = p.Boot == was.Boot && p.Group.State == Backup && p.Group.Fitness > 0
		m.backup.useless = p.Group.Wire == WireSilent
		p.useless = m.backup.useless
		if !was.claiming() {
			m.backup.lost = Reason{Why: WhyYielded, Node: p.Node}
		}
	}
	if m.pending != noRequest && (p.active() && !m.isPredecessor(p) || p.claiming() && p.claimRank().compare(m.claimRank()) > 0) {
		m.withdraw(Reason{Why: WhyWithdrawn, Node: p.Node})
	}
	if m.kept != 0 && m.state == Backup && p.active() && !m.awaitsChannel(p) {
		m.lose(p) // another node has taken the VIP over (E11, cold start; E12, isolation)
	}
}

// awaitsChannel reports whether a drain of adopted connections must wait for the state channel to the active. By that
// channel the active learns where to forward to, and one of an older version would otherwise end the drain at once.
func (m *Machine) awaitsChannel(active *peer) bool {
	return m.kept == WhyAdopted && m.forwarding.unable == "" && !m.forwarding.links(active) && m.now.Sub(m.since) < m.cfg.AnswerTimeout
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

// askFirst waits for the rest of an active-down interval and asks meanwhile. The node that gave its claim up may have
// been wrong to think that the active is gone, and during that claim this node did not ask the active (E4, silence).
func (m *Machine) askFirst() {
	down := activeDown(m.cfg.AdvertInterval)
	m.backup.floor, m.backup.yieldedAt = m.now.Add(down-questionsAfter(down)), time.Time{}
}

// yieldIsOld reports whether the last active yielded so long ago that another node may have taken over unheard.
func (m *Machine) yieldIsOld() bool {
	return m.backup.lost.Why == WhyYielded && m.now.Sub(m.backup.yieldedAt) > activeDown(m.cfg.AdvertInterval)
}

// tickBackup claims when the active-down interval has passed.
func (m *Machine) tickBackup() {
	switch {
	case m.pending != noRequest:
		if m.due(m.answerBy) {
			m.requestTimedOut()
		}
		return
	case m.due(m.backup.settleBy):
		m.endColdStart()
	}
	w, ok := m.waiting()
	if !ok {
		return
	}
	m.watchWire()
	turn := m.turn(w)
	if m.due(m.askAt(w)) && (!m.due(turn) || !m.proven(w) || !m.backed()) {
		m.askRound(w)
	}
	switch {
	case !m.due(turn):
	case m.slept && (m.backup.discardedAt.IsZero() || m.now.Sub(m.backup.discardedAt) < longestJitter(m.cfg.AdvertInterval)):
		if m.backup.discardedAt.IsZero() {
			m.backup.discardedAt = m.now
		}
		m.backup.floor = m.now.Add(patience(m.cfg.AdvertInterval, m.late.longest(m.now)))
		m.backup.yieldedAt = time.Time{}
	case m.proven(w) && !m.backed():
		m.majority.campaigns = true
	case m.proven(w):
		m.beginClaim()
	case !m.due(m.deafAt(w)):
	case m.state == Draining: // it has connections to keep, so it tries again
		m.backup.floor = m.now.Add(activeDown(m.cfg.AdvertInterval))
	default:
		m.becomeFault(Reason{Why: WhyDeaf})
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

// received notes a proof that this node can hear (E5, reception).
func (m *Machine) received(at time.Time) {
	m.segment.proof = later(m.segment.proof, at)
	if m.state == Fault && m.reason.Why == WhyDeaf {
		m.fault.retryAt = m.now
	}
}

// wait is what a backup waits for before it claims: a silence that has to last.
type wait struct {
	p        *peer     // the peer that has the VIP, if one is known
	from     time.Time // questions start then; zero: there is nothing to ask
	until    time.Time // the best candidate claims then
	interval time.Duration
	ordinary time.Time // when the best candidate would claim if no signal had shortened the wait
}

// waiting returns what this backup waits for, or false if it may not claim or is claiming. It depends only on what
// was heard last from a node that has the VIP, not on the present time (E4, silence).
func (m *Machine) waiting() (wait, bool) {
	if !m.backup.settled || !m.fit() || m.pending != noRequest || m.segment.isolated || m.mustGo() {
		return wait{}, false
	}
	down, floor := activeDown(m.cfg.AdvertInterval), later(m.backup.floor, m.fitterUntil())
	w := wait{until: floor, interval: m.cfg.AdvertInterval, ordinary: floor}
	if m.backup.yieldedAt.IsZero() || m.now.Sub(m.backup.yieldedAt) > down+skew(MaxPeers, w.interval) {
		w.from = floor.Add(-down + questionsAfter(down))
	}
	for _, p := range m.peers {
		switch {
		case !m.waitsFor(p):
		case p.until.After(w.until):
			w = wait{p: p, from: p.from, until: p.until, interval: p.Interval, ordinary: p.at.Add(p.patience)}
		case w.p == nil || p.until.After(w.p.until):
			w.p = p
		}
	}
	return w, true
}

// fitterUntil returns until when a node of unknown fitness leaves the VIP to others: as long as it hears a fit one,
// and UnknownFor if there is none (E10, fitness). It is zero once the fitness is known.
func (m *Machine) fitterUntil() time.Time {
	if !m.unknown {
		return time.Time{}
	}
	until := m.unknownBy
	for _, p := range m.peers {
		if p.candidate() {
			until = later(until, p.until)
		}
	}
	return until
}

// turn returns when this backup claims unless it hears something before. Its rank among the nodes that are still
// alive when the wait ends decides (E9, rank).
func (m *Machine) turn(w wait) time.Time {
	rank := m.rankAt(w.until)
	return m.afterBetterNodes(w.until.Add(skew(rank, w.interval)), rank)
}

// deafAt returns when a backup whose turn has come must assume that it is deaf, since it has no proof that it hears
// (E5, reception).
func (m *Machine) deafAt(w wait) time.Time {
	return later(m.turn(w), w.ordinary.Add(skew(m.rankAt(w.until), w.interval))).Add(w.interval)
}

// proven reports whether this node's own receive path works, so that the silence is the others' (E5, reception). No
// proof is possible if no third station is known, and none is needed after a request to take over, which was heard.
// If no active is known, any frame counts that came while an active would have been heard: a client may ask for the
// VIP once a second and answer no question.
func (m *Machine) proven(w wait) bool {
	switch {
	case !m.segment.thirdStation || w.from.IsZero():
		return true
	case w.p == nil && !m.segment.proof.Before(w.until.Add(-activeDown(w.interval)-w.interval)):
		return true
	}
	return !m.segment.solicited.Before(w.from) && !m.segment.proof.Before(m.segment.solicited)
}

// askAt returns when the next query round is due, or zero for none.
func (m *Machine) askAt(w wait) time.Time {
	if w.from.IsZero() {
		return time.Time{}
	}
	var first, next time.Time
	if m.segment.solicited.Before(w.from) {
		first = w.from
	}
	next = later(w.from, m.queries.askedAt.Add(w.interval/2))
	if w.p != nil {
		beat := max(pingInterval, w.p.Interval)
		if w.p.path != 0 {
			beat = w.p.Interval
		}
		next = earliest(later(w.from, m.queries.askedAt.Add(w.p.Interval/2)), m.queries.askedAt.Add(beat))
	}
	if m.majority.campaigns { // this may last as long as a split does (E17, majority)
		next = later(next, m.queries.askedAt.Add(pollInterval(w.interval)))
	}
	return earliest(first, next)
}

// askRound asks. After a missed advert it asks by every path (E4, silence), and asks a station for a proof that this
// node hears (E5, reception). While another path replaces the adverts, it uses that path each interval and all paths
// once a second. While all is well, one question a second measures how long an answer takes (E7, signals).
func (m *Machine) askRound(w wait) {
	missed := m.due(w.from)
	if missed && m.segment.solicited.Before(w.from) {
		m.segment.solicited, m.queries.round, m.segment.solicitAt = m.now, 0, m.now
	}
	if missed && m.segment.thirdStation && !m.proven(w) && m.due(m.segment.solicitAt) { // repeated, since a frame may be lost
		m.segment.solicitAt = m.now.Add(w.interval)
		m.do(Solicit{})
	}
	if w.p == nil {
		m.query(nil, AllPaths)
		return
	}
	to, via := w.p, PathDirect
	switch {
	case missed:
		via = AllPaths
		if !w.p.active() || m.peers.othersHold(w.p) {
			to = nil // another node may have it, and its adverts may not arrive
		} else if m.queries.round == 0 {
			m.askHost(w.p)
		}
		w.p.path = 0 // if one replaced the adverts, it no longer does: the first answer decides
	case w.p.path == 0:
		m.queries.round = -1
	case m.now.Sub(m.queries.askedAll) >= pingInterval:
		via = AllPaths
	default:
		via = w.p.path
	}
	if via == AllPaths {
		m.queries.askedAll = m.now
	}
	m.query(to, via)
}

// nextInBackup returns when a backup wants its next Tick, apart from adverts.
func (m *Machine) nextInBackup() time.Time {
	w, ok := m.waiting()
	if !ok {
		return time.Time{}
	}
	turn := m.turn(w)
	if m.due(turn) && !m.proven(w) && !m.segment.solicited.Before(w.from) {
		turn = m.deafAt(w)
	}
	if m.majority.campaigns && m.proven(w) && !m.backed() {
		turn = time.Time{} // the next vote decides
	}
	return earliest(m.askAt(w), m.watchAt(), turn)
}
