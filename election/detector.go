package election

import "time"

// Rule E13 (patience) keeps an active on an overloaded host from being mistaken for a dead one. A peer's dead interval
// is its advert interval plus three times its lateness, but at least four advert intervals and at most jitterLimit. The
// lateness is the largest of three delays: the one that the peer reports, the one measured on its adverts in the last 5
// to 10 s, and that of this node's own wake-ups.
//
// An active counts as new for Config.NewFor after its adverts begin to arrive, as after its start or a network failure.
// Its lateness is not known yet, so its dead interval is at least 1 to 2 s (newDeadInterval). Queries still begin at
// the usual time, and rule E7 still shortens the wait.
//
// The wait also grows after needless takeovers (rule E20), and restarts after a stall of this node
// (claimTimer.overslept).

// detector is the failure detector for one peer. It decides when to query the peer, and when to consider it dead. It
// knows nothing of VIPs, states or ranks. The fields are modified only by detector's methods.
type detector struct {
	heardAt      time.Time     // when the peer's last advert or answer arrived
	suspectAt    time.Time     // when queries begin if the peer stays silent
	deadAt       time.Time     // when the peer is considered dead if it stays silent
	deadInterval time.Duration // the tolerated silence, before reportedGone or hostAsked shortens it
	lateness     time.Duration // how late the peer's adverts may be, judging by the recent past
	path         Path          // the path over which the peer answers while its adverts are lost; else 0

	boot        uint64
	interval    time.Duration // the peer's advert interval
	advertAt    time.Time     // when the last periodic advert arrived; answers do not count
	missedAfter time.Duration // how long after advertAt the next advert counts as missed
	steadySince time.Time     // since when adverts have arrived without a gap longer than jitterLimit
	gaps        recentMax     // the longest recent delay of an advert beyond its interval
	resumedAt   time.Time     // when the peer was last heard again after a silence longer than jitterLimit
	rtt         time.Duration // the longest round-trip time of a query since the peer started; 0 if unknown
	host        hostWatch
}

// Rule E19 (host) keeps failover fast after a power loss, even if rule E13 has lengthened the dead interval. It relies
// on the active's kernel, which answers ARP and NDP on an overloaded host, but not on a host without power.
//
// After the first missed advert, a backup emits a Query with Round 1 and the active's Addr. That Query makes the caller
// also send an ARP or NDP request to Addr, and report the reply with HostAnswered. If the kernel replies, the active
// gets its whole dead interval. Otherwise the dead interval is computed from the lateness of the kernel's recent
// replies. That lateness is usually near zero, but grows on a VM that freezes briefly.
//
// The rule applies only if the kernel has answered before, and a neighbour can confirm that this node receives
// (rule E5).
//
// The silence of the active's kernel proves nothing if that kernel has recently answered late, if a fabric answers for
// it, if the backup has used up its ARP budget or has asked four times in the last second, or if the balancers have
// heard no other host on a common segment for a minute. If the backup's frames do not reach the active, the active's
// kernel seems silent, and an overloaded active may be replaced needlessly.
//
// A starved backup needs more than 5 s if it runs for only about a millisecond at a time, and either stands still for
// more than 300 ms or loses the frames that arrive meanwhile. It may never claim while it keeps standing still for a
// second and runs for less than 0.1 s in between, or while a second backup is starved.

// hostWatch tracks whether the kernel of the peer's host answers ARP or NDP requests.
type hostWatch struct {
	answers bool      // the kernel has answered at least once
	late    recentMax // the longest recent time from a request to any sign of life from the host
	askedAt time.Time // when the first unanswered request was sent; zero if none is outstanding
	deadAt  time.Time // the original detector.deadAt, which is restored if the kernel answers
}

// tolerance holds adjustments to a peer's dead interval. The zero value makes none.
type tolerance struct {
	newFor   time.Duration // how long a newly heard peer gets a longer dead interval; see Config.NewFor
	atLeast  time.Duration // lower bound of the dead interval
	atMost   time.Duration // upper bound of the dead interval; 0 for none
	asksHost bool          // shorten the wait if the peer's kernel does not answer either (rule E19)
}

// moment is the time at which a message is processed, and whether this node has just woken up late. After a late
// wake-up, the message's delay must not be blamed on its sender.
type moment struct {
	now       time.Time
	overslept bool
}

// heard records an advert or an answer, and restarts the dead interval. The path is 0 for a periodic advert.
func (d *detector) heard(at moment, h Heard, via Path, t tolerance) {
	now := at.now
	d.hostIsUp(at)
	if d.paused(now) {
		d.resumedAt = now
	}
	if h.Boot != d.boot {
		d.gaps = recentMax{}
		d.rtt = 0
		d.path = 0
		d.advertAt = time.Time{}
		d.host.late = recentMax{} // a delay caused by a reboot says nothing about the kernel's usual speed
	}
	if now.Sub(d.advertAt) > jitterLimit(max(d.interval, h.Interval)) {
		d.steadySince = now
	}
	switch {
	case via == 0:
		d.advertArrived(at, h.Interval)
	case d.missesAdvert(now) && (d.path == 0 || via < d.path):
		d.path = via
	}
	d.boot = h.Boot
	d.interval = h.Interval
	d.heardAt = now
	d.lateness = min(max(h.Late, d.gaps.longest(now)), jitterLimit(d.interval))
	d.beginWait(now, t)
}

// tolerateLess restarts the dead interval with a new tolerance, but only if that brings deadAt forward.
func (d *detector) tolerateLess(now time.Time, t tolerance) {
	if now.Add(d.tolerated(now, d.lateness, t)).Before(d.deadAt) {
		d.host.askedAt = time.Time{}
		d.beginWait(now, t)
	}
}

// beginWait starts a new dead interval. Even if t lengthens that interval, queries begin at the usual time.
func (d *detector) beginWait(now time.Time, t tolerance) {
	d.deadInterval = d.tolerated(now, d.lateness, t)
	d.missedAfter = suspectAfter(min(d.deadInterval, deadInterval(d.interval, d.lateness)))
	d.suspectAt = now.Add(d.missedAfter)
	d.deadAt = now.Add(d.deadInterval)
	if d.canAskHost(t) {
		d.suspectAt = now.Add(suspectAfter(baseDeadInterval(d.interval)))
	}
}

// tolerated computes the peer's dead interval from the given lateness, and applies the adjustments in t.
func (d *detector) tolerated(now time.Time, late time.Duration, t tolerance) time.Duration {
	wait := max(deadInterval(d.interval, late), t.atLeast)
	if now.Sub(d.steadySince) < t.newFor {
		wait = max(wait, min(jitterLimit(d.interval), newDeadInterval))
	}
	if t.atMost > 0 {
		wait = min(wait, t.atMost)
	}
	return wait
}

// advertArrived records the arrival time and delay of a periodic advert. It is also called for a reordered advert whose
// content is ignored.
func (d *detector) advertArrived(at moment, interval time.Duration) {
	gap := at.now.Sub(d.advertAt) - interval
	if !d.advertAt.IsZero() && gap < jitterLimit(interval) && !at.overslept {
		d.gaps.add(at.now, gap)
	}
	d.advertAt = at.now
	d.path = 0
}

// answered records the round-trip time of a query sent at askedAt. It skips queries that were sent while the peer was
// paused, because they would measure the pause.
func (d *detector) answered(now, askedAt time.Time) {
	if !d.paused(now) && !askedAt.Before(d.resumedAt) {
		d.rtt = max(d.rtt, now.Sub(askedAt), 1)
	}
}

// missed clears d.path when the peer is overdue, because the peer has stopped answering on that path too.
func (d *detector) missed() { d.path = 0 }

// reportedGone handles a report that the peer's process has exited. If the round-trip time is known, it shortens the
// dead interval to one round of queries (rule E7). It returns true if it has shortened the interval.
func (d *detector) reportedGone(at moment) bool {
	if d.rtt == 0 {
		return false
	}
	d.hostIsUp(at) // the peer's kernel has refused a connection, so the host is up
	by := at.now.Add(max(minRound, 2*d.rtt, d.lateness))
	if !by.Before(d.deadAt) {
		return false
	}
	d.suspectAt = at.now
	d.deadAt = by
	return true
}

// hostAsked records that the caller is sending an ARP or NDP request to the peer's kernel (rule E19). It brings deadAt
// forward to the time by which a running kernel should have answered. The wait counts from the first request, so a
// request that is sent late does not leave the kernel less time.
func (d *detector) hostAsked(now time.Time, t tolerance) {
	if !d.canAskHost(t) || !d.host.askedAt.IsZero() {
		return
	}
	t.newFor = 0 // the load of a start-up delays processes, but not the kernel's answers
	wait := d.tolerated(now, d.host.late.longest(now), t) - suspectAfter(baseDeadInterval(d.interval))
	d.host.askedAt = now
	d.host.deadAt = d.deadAt
	d.deadAt = earliest(d.deadAt, now.Add(wait))
}

func (d *detector) hostAnswered(at moment) {
	d.host.answers = true
	d.hostIsUp(at)
}

// hostIsUp handles any sign of life from the peer's host. It restores the dead interval that hostAsked has shortened.
func (d *detector) hostIsUp(at moment) {
	if d.host.askedAt.IsZero() {
		return
	}
	if took := at.now.Sub(d.host.askedAt); took < jitterLimit(d.interval) && !at.overslept {
		d.host.late.add(at.now, took)
	}
	d.deadAt = d.host.deadAt
	d.host.askedAt = time.Time{}
}

// canAskHost reports whether rule E19 applies, so that a silent kernel can be taken for a dead host. The tolerance must
// enable the rule, and the kernel must have answered before. The peer's adverts must also have been arriving: if only
// its answers get through, the network is faulty, and may lose the kernel's reply too.
func (d *detector) canAskHost(t tolerance) bool { return t.asksHost && d.host.answers && d.path == 0 }

func (d *detector) missesAdvert(now time.Time) bool { return now.Sub(d.advertAt) > d.missedAfter }

// paused reports whether the peer has been silent for longer than jitterLimit.
func (d *detector) paused(now time.Time) bool {
	return !d.heardAt.IsZero() && now.Sub(d.heardAt) > jitterLimit(d.interval)
}

// recentSpan is the time covered by one bucket of a recentMax, so a delay is remembered for about one to two spans.
// That is long enough to recognise a busy host or network, and short enough to restore fast failover soon afterwards.
const recentSpan = 5 * time.Second

// recentMax tracks the maximum of recently observed durations, in a sliding window of two buckets.
type recentMax struct {
	current, previous time.Duration
	rotatedAt         time.Time
}

func (r *recentMax) add(at time.Time, d time.Duration) {
	r.rotate(at)
	r.current = max(r.current, d)
}

func (r *recentMax) longest(at time.Time) time.Duration {
	r.rotate(at)
	return max(r.current, r.previous)
}

func (r *recentMax) rotate(at time.Time) {
	switch since := at.Sub(r.rotatedAt); {
	case since >= 2*recentSpan:
		r.current = 0
		r.previous = 0
		r.rotatedAt = at
	case since >= recentSpan:
		r.previous = r.current
		r.current = 0
		r.rotatedAt = at
	}
}
