package election

import "time"

// This file says when a backup claims the VIP. It does so as soon as all of this holds:
//
//  1. It is eligible: its cold start is over, it can serve, and it is not isolated (eligible).
//  2. It has listened for long enough itself (claimTimer).
//  3. Every peer that had the VIP has yielded, or its detector has given it up (waiting). That takes four advert
//     intervals of silence, and longer for a peer that is new or has been late.
//  4. Each better candidate has had its time to claim first (turn): half an interval, or a lease time with voters. One that
//     drains comes first, and then fitness, priority and address decide.
//  5. It was awake, and has a proof that it hears the segment (proven). After a late proof it has listened again (received).
//  6. If there are voters, it has their lease (backed).
//
// A node has slept if it finds that its Tick is late, and was paused if the shell says so. The longest jitter is a second,
// or ten intervals if that is more.
//
// The only other way to a claim is a planned handover, in which the active says when (handleTake).

// tickBackup asks for the active while it is missed, and claims when this node's turn has come.
func (m *Machine) tickBackup() {
	switch {
	case m.pending != noRequest:
		if m.due(m.answerBy) {
			m.requestTimedOut()
		}
		return
	case m.due(m.coldStart.endsBy):
		m.endColdStart()
	}
	w, ok := m.waiting()
	if !ok {
		return
	}
	m.watchWire()
	isTurn := m.due(m.turn(w))
	if claims := isTurn && m.proven(w) && m.backed(); !claims && m.due(m.askAt(w)) {
		m.askRound(w)
	}
	switch {
	case !isTurn:
	case m.slept && m.timer.excusesSleep(m.now):
		m.timer.overslept(m.now, m.late.longest(m.now))
	case m.proven(w) && !m.backed():
		m.majority.campaigns = true
	case m.proven(w):
		m.beginClaim()
	case !m.due(m.deafAt(w)):
	case m.state == Draining: // it has connections to keep, so it tries again, like a node that was cut off
		m.timer.isolationEnded(m.now)
	default:
		m.becomeFault(Reason{Why: WhyDeaf})
	}
}

// nextInBackup returns when tickBackup next has something to do.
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

// available reports whether this node could begin a claim, of its own or in a handover.
func (m *Machine) available() bool {
	return m.fit() && !m.segment.isolated && m.pending == noRequest
}

// eligible reports whether this node may claim without being told to.
func (m *Machine) eligible() bool { return m.available() && m.coldStart.over && !m.mustGo() }

// wait is what a backup waits for before it claims: a silence that has to last.
type wait struct {
	holder   *peer     // the peer that has the VIP, if one is known
	from     time.Time // questions start then; zero: there is nothing to ask
	until    time.Time // the best candidate claims then
	interval time.Duration
	ordinary time.Time // when the best candidate would claim if no signal had shortened the wait
}

// waiting returns what ends last: this node's own timer, or the silence of a peer that has the VIP (E4, silence). It
// returns false if this node is not eligible.
func (m *Machine) waiting() (wait, bool) {
	if !m.eligible() {
		return wait{}, false
	}
	until := later(m.timer.notBefore, later(m.fitterUntil(), m.lastActiveUntil()))
	w := wait{until: until, interval: m.cfg.AdvertInterval, ordinary: until}
	if !m.timer.yieldedWithin(m.now, activeDown(w.interval)+skew(MaxPeers, w.interval)) {
		w.from = until.Add(-askingTime(w.interval))
	}
	for _, p := range m.peers {
		switch {
		case !m.waitsFor(p):
		case p.aliveAt(w.until):
			d := &p.detector
			w = wait{holder: p, from: d.suspectAt, until: d.deadAt, interval: p.Interval, ordinary: d.heardAt.Add(d.deadInterval)}
		case w.holder == nil || p.aliveAt(w.holder.detector.deadAt):
			w.holder = p
		}
	}
	return w, true
}

// waitsFor reports whether this node must not claim while it hears p. If two nodes both wait for a successor, the one
// with the better claim takes its VIP back; otherwise they would wait for each other.
func (m *Machine) waitsFor(p *peer) bool {
	bothGive := m.state == Draining && p.Group.State == Draining
	return p.holds() && !(bothGive && m.claimRank().compare(p.claimRank()) > 0)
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
			until = later(until, p.detector.deadAt)
		}
	}
	return until
}

// lastActiveUntil returns until when a node that was cut off leaves the VIP to the last active, or zero. That one may have been
// cut off too, and still have the VIP and its connections. It gets the longest jitter, as long as it is heard (E12, isolation).
func (m *Machine) lastActiveUntil() time.Time {
	p := m.peers.find(m.lastActive)
	if p == nil || m.kept != 0 || m.timer.rejoinedAt.IsZero() {
		return time.Time{}
	}
	if mayResume := p.Group.State == Fault || p.willing(); !mayResume {
		return time.Time{}
	}
	return earliest(p.detector.deadAt, m.timer.rejoinedAt.Add(longestJitter(m.cfg.AdvertInterval)))
}

// turn returns when this backup claims unless it hears something before. Its rank among the nodes that are still
// alive when the wait ends decides (E9, rank).
func (m *Machine) turn(w wait) time.Time {
	rank := m.rankAt(w.until)
	return m.afterBetterNodes(later(m.afterDrainer(w), m.timer.relistenEnd).Add(skew(rank, w.interval)), rank)
}

// afterDrainer returns the end of the wait, or a later time while a better candidate is alive that drains. A node can
// forward to only one other, so only that one keeps both its own connections and those that the active's host may still
// have. Its detector may take longer than this node's, but not by more than the longest jitter.
func (m *Machine) afterDrainer(w wait) time.Time {
	until := w.until
	if m.kept == WhyIsolated { // this node was the active, and the drainer waits for it
		return until
	}
	for _, p := range m.peers {
		if drains := p.Group.Standby; drains && p.candidate() && p.rank().compare(m.rank()) > 0 {
			until = later(until, earliest(p.detector.deadAt, w.until.Add(longestJitter(w.interval))))
		}
	}
	return until
}

// proven reports whether this node's own receive path works, so that the silence is the others' (E5, reception). No
// proof is possible if no third station is known, and none is needed after a request to take over, which was heard.
// If no active is known, any frame counts that came while an active would have been heard: a client may ask for the
// VIP once a second and answer no question.
func (m *Machine) proven(w wait) bool {
	switch {
	case !m.segment.thirdStation || w.from.IsZero():
		return true
	case w.holder == nil && !m.segment.proof.Before(w.until.Add(-activeDown(w.interval)-w.interval)):
		return true
	}
	return !m.segment.solicited.Before(w.from) && !m.segment.proof.Before(m.segment.solicited)
}

// countStations notes whether there is a station to ask for a proof. If the first one appears during a silence, it has not been asked yet.
func (m *Machine) countStations(ev Stations) {
	first := ev.Third && !m.segment.thirdStation
	m.segment.thirdStation = ev.Third
	if w, ok := m.waiting(); first && ok && m.due(w.from) && !m.proven(w) {
		m.timer.stationAppeared(m.now)
	}
}

// deafAt returns when a backup whose turn has come must assume that it is deaf, since it has no proof that it hears
// (E5, reception).
func (m *Machine) deafAt(w wait) time.Time {
	return later(m.turn(w), w.ordinary.Add(skew(m.rankAt(w.until), w.interval))).Add(w.interval)
}

// claimTimer says when this node has listened for long enough to conclude that no other one is active. It knows only what
// has happened to this node; how long a peer may be silent is up to that peer's detector. Only its methods write it.
type claimTimer struct {
	interval    time.Duration // between this node's adverts
	notBefore   time.Time
	yieldedAt   time.Time // when the VIP was left to the backups, so that there is no active to ask for; zero: it was not
	rejoinedAt  time.Time // when it heard the segment again; zero: it has not been cut off
	relistenEnd time.Time // after a proof that came late, when the active has had its time to be heard
	sleptAt     time.Time // when this node first slept since it last heard an active; zero: it has not
}

// newClaimTimer returns the timer of a node that has just become a backup.
func newClaimTimer(now time.Time, interval time.Duration) claimTimer {
	return claimTimer{interval: interval, notBefore: now.Add(activeDown(interval))}
}

// listenUntil sets the timer. The node asks for an active before it runs out.
func (t *claimTimer) listenUntil(end time.Time) { t.notBefore, t.yieldedAt = end, time.Time{} }

// startedListening begins a whole active-down interval.
func (t *claimTimer) startedListening(now time.Time) { t.listenUntil(now.Add(activeDown(t.interval))) }

// heardHolder leaves the wait to the detector of the peer that has the VIP.
func (t *claimTimer) heardHolder(now time.Time) {
	t.listenUntil(now)
	t.sleptAt = time.Time{}
}

// holderYielded ends the wait (E7, signals).
func (t *claimTimer) holderYielded(now time.Time) { t.notBefore, t.yieldedAt = now, now }

// rivalWithdrew leaves the time to ask the active. The peer that gave its claim up may have been wrong to think that
// the active is gone, and during that claim this node did not ask (E4, silence).
func (t *claimTimer) rivalWithdrew(now time.Time) { t.listenUntil(now.Add(askingTime(t.interval))) }

// stationAppeared leaves the time to ask it for a proof (E5, reception).
func (t *claimTimer) stationAppeared(now time.Time) {
	t.listenUntil(later(t.notBefore, now.Add(askingTime(t.interval))))
}

// handedOver waits until the successor's promise has ended, and a claim begun at its end would have been heard.
func (t *claimTimer) handedOver(now time.Time, promised time.Duration) {
	shortest := promise(t.interval)
	t.listenUntil(now.Add(min(max(shortest, promised), longestJitter(t.interval)) + 2*shortest))
}

// becameFit resumes the wait of a node that has asked for no active while it could not serve. vacant says why the VIP
// seems free. After a silence, or a yield so old that another node may have taken over unheard, it must ask now.
func (t *claimTimer) becameFit(now time.Time, vacant Why) {
	oldYield := vacant == WhyYielded && !t.yieldedWithin(now, activeDown(t.interval))
	if vacant == WhyActiveSilent || oldYield {
		t.startedListening(now)
		return
	}
	t.notBefore = later(t.notBefore, now) // its turn may be long past, so the skew counts from now
}

// isolationEnded waits for an active that this node could not hear until now (E12, isolation).
func (t *claimTimer) isolationEnded(now time.Time) {
	t.rejoinedAt = now
	t.notBefore = later(t.notBefore, now.Add(activeDown(t.interval)))
}

// provedLate notes that this node may have been deaf until now (E5, reception). It listens for one more of the active's intervals.
func (t *claimTimer) provedLate(now time.Time, interval time.Duration) {
	t.rejoinedAt = now
	t.relistenEnd = now.Add(interval)
}

// overslept begins the wait again, since what a node did not hear while it slept proves nothing (E13, patience).
func (t *claimTimer) overslept(now time.Time, late time.Duration) {
	t.sleptAt = earliest(t.sleptAt, now)
	t.listenUntil(now.Add(deadInterval(t.interval, late)))
}

// paused begins the wait again after this process stood still for d (E14, pauses). A node that short pauses have kept
// waiting for long may never be awake for an active-down interval, so it waits only for the next advert.
func (t *claimTimer) paused(now time.Time, d time.Duration) {
	if t.sleptAt.IsZero() || d >= longestJitter(t.interval) {
		t.sleptAt = now
	}
	listen := activeDown(t.interval)
	if !t.excusesSleep(now) {
		listen = t.interval
	}
	t.listenUntil(later(t.notBefore, now.Add(listen)))
}

// excusesSleep reports whether sleep may still delay a claim. A node that always sleeps must claim in the end.
func (t *claimTimer) excusesSleep(now time.Time) bool {
	return t.sleptAt.IsZero() || now.Sub(t.sleptAt) < longestJitter(t.interval)
}

func (t *claimTimer) yieldedWithin(now time.Time, d time.Duration) bool {
	return !t.yieldedAt.IsZero() && now.Sub(t.yieldedAt) <= d
}
