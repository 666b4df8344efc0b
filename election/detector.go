package election

import "time"

// detector is the failure detector for one peer. It says whether that peer is alive, and when to ask it (E4, silence;
// E13, patience). It knows nothing of VIPs, states or ranks. Only its methods write it.
type detector struct {
	heardAt      time.Time     // its last advert or answer
	suspectAt    time.Time     // questions begin then if it stays silent
	deadAt       time.Time     // it is given up then
	deadInterval time.Duration // the length of the wait, unless a signal or its kernel's silence shortens that
	lateness     time.Duration // how late it may be, judging by the recent past
	path         Path          // by which it answers while its adverts do not arrive; 0 if they do

	boot        uint64
	interval    time.Duration // between its adverts
	advertAt    time.Time     // when the last one came
	missedAfter time.Duration // the next one counts as missed after that long
	steadySince time.Time     // since when they come without a long gap
	gaps        recent        // how late they came
	resumedAt   time.Time     // when it was first heard after its last pause
	rtt         time.Duration // the longest time that an answer of this boot took; 0: unknown
	host        hostWatch
}

// hostWatch is what is known of the kernel of the peer's host (E19, host).
type hostWatch struct {
	answers bool      // it has answered once
	late    recent    // how long it took from a question to any sign of life
	askedAt time.Time // the first question of this silence; zero: no answer is awaited
	deadAt  time.Time // the detector's deadAt, which holds again when the kernel answers
}

// tolerance adapts a dead interval to what a mistake would cost. The zero value changes nothing.
type tolerance struct {
	newFor    time.Duration // a peer whose adverts have come for less than that has no history, and gets the longest time
	atLeast   time.Duration
	doublings int
	atMost    time.Duration // 0: no limit
	asksHost  bool          // the silence of its kernel may shorten the wait
}

// moment is when something arrived. If this node has just slept, the delay says nothing about the sender.
type moment struct {
	now   time.Time
	slept bool
}

// heard takes in an advert (via 0) or an answer, and begins a new dead interval. However long the tolerance makes that,
// the peer is asked as soon as any other.
func (d *detector) heard(at moment, h Heard, via Path, t tolerance) {
	now := at.now
	d.hostIsUp(at)
	if d.paused(now) {
		d.resumedAt = now
	}
	if h.Boot != d.boot {
		d.gaps, d.rtt, d.path, d.advertAt = recent{}, 0, 0, time.Time{}
		d.host.late = recent{} // a kernel that was booting was not late
	}
	if now.Sub(d.advertAt) > longestJitter(max(d.interval, h.Interval)) {
		d.steadySince = now
	}
	switch {
	case via == 0:
		d.advertArrived(at, h.Interval)
	case d.missesAdvert(now) && (d.path == 0 || via < d.path):
		d.path = via
	}
	d.boot, d.interval, d.heardAt = h.Boot, h.Interval, now
	d.lateness = min(max(h.Late, d.gaps.longest(now)), longestJitter(d.interval))
	d.beginWait(now, t)
}

// tolerateLess begins the wait again with another tolerance, if it then ends sooner.
func (d *detector) tolerateLess(now time.Time, t tolerance) {
	if now.Add(d.tolerated(now, d.lateness, t)).Before(d.deadAt) {
		d.host.askedAt = time.Time{}
		d.beginWait(now, t)
	}
}

func (d *detector) beginWait(now time.Time, t tolerance) {
	d.deadInterval = d.tolerated(now, d.lateness, t)
	d.missedAfter = questionsAfter(min(d.deadInterval, deadInterval(d.interval, d.lateness)))
	d.suspectAt, d.deadAt = now.Add(d.missedAfter), now.Add(d.deadInterval)
	if d.canAskHost(t) {
		d.suspectAt = now.Add(questionsAfter(activeDown(d.interval)))
	}
}

// tolerated returns the dead interval of a peer that may be that late.
func (d *detector) tolerated(now time.Time, late time.Duration, t tolerance) time.Duration {
	wait, longest := max(deadInterval(d.interval, late), t.atLeast), longestJitter(d.interval)
	if now.Sub(d.steadySince) < t.newFor {
		wait = max(wait, min(longest, newDeadInterval))
	}
	wait = max(wait, min(wait<<t.doublings, longest))
	if t.atMost > 0 {
		wait = min(wait, t.atMost)
	}
	return wait
}

// advertArrived notes how late an advert was, also one whose news an answer has overtaken.
func (d *detector) advertArrived(at moment, interval time.Duration) {
	gap := at.now.Sub(d.advertAt) - interval
	if !d.advertAt.IsZero() && gap < longestJitter(interval) && !at.slept {
		d.gaps.add(at.now, gap)
	}
	d.advertAt, d.path = at.now, 0
}

// answered notes how long an answer took, unless the question has waited for the end of a pause.
func (d *detector) answered(now, askedAt time.Time) {
	if !d.paused(now) && !askedAt.Before(d.resumedAt) {
		d.rtt = max(d.rtt, now.Sub(askedAt), 1)
	}
}

// missed notes that the peer is overdue. If a path has replaced its adverts, it no longer does.
func (d *detector) missed() { d.path = 0 }

// reportedGone shortens the wait to one round of questions, if an earlier answer has shown how long that takes (E7,
// signals). It reports whether it did.
func (d *detector) reportedGone(at moment) bool {
	if d.rtt == 0 {
		return false
	}
	d.hostIsUp(at) // it has refused the connection
	by := at.now.Add(max(minRound, 2*d.rtt, d.lateness))
	if !by.Before(d.deadAt) {
		return false
	}
	d.suspectAt, d.deadAt = at.now, by
	return true
}

// hostAsked shortens the wait to what the peer's kernel needs for an answer. The time counts from the first question, so
// a backup that is late still asks for as long as any other.
func (d *detector) hostAsked(now time.Time, t tolerance) {
	if !d.canAskHost(t) || !d.host.askedAt.IsZero() {
		return
	}
	t.newFor = 0 // a start keeps programs waiting, but not the kernel
	wait := d.tolerated(now, d.host.late.longest(now), t) - questionsAfter(activeDown(d.interval))
	d.host.askedAt, d.host.deadAt = now, d.deadAt
	d.deadAt = earliest(d.deadAt, now.Add(wait))
}

func (d *detector) hostAnswered(at moment) {
	d.host.answers = true
	d.hostIsUp(at)
}

// hostIsUp handles any sign of life from the peer's host: the peer has its whole dead interval again.
func (d *detector) hostIsUp(at moment) {
	if d.host.askedAt.IsZero() {
		return
	}
	if took := at.now.Sub(d.host.askedAt); took < longestJitter(d.interval) && !at.slept {
		d.host.late.add(at.now, took)
	}
	d.deadAt, d.host.askedAt = d.host.deadAt, time.Time{}
}

// canAskHost reports whether the silence of the peer's kernel would mean anything. If another path replaces the adverts,
// the direct one is known to be broken.
func (d *detector) canAskHost(t tolerance) bool { return t.asksHost && d.host.answers && d.path == 0 }

func (d *detector) missesAdvert(now time.Time) bool { return now.Sub(d.advertAt) > d.missedAfter }

// paused reports whether the peer has been silent for longer than jitter explains.
func (d *detector) paused(now time.Time) bool {
	return !d.heardAt.IsZero() && now.Sub(d.heardAt) > longestJitter(d.interval)
}

// recentSpan is how long a lateness is remembered at least; the most is twice that. It is long enough to recognise a
// busy machine or network, and short enough to be quick again soon after it calms down.
const recentSpan = 5 * time.Second

// recent keeps the longest of the recent durations, in two buckets (E13, patience).
type recent struct {
	now, old time.Duration
	turned   time.Time
}

func (r *recent) add(at time.Time, d time.Duration) {
	r.turn(at)
	r.now = max(r.now, d)
}

func (r *recent) longest(at time.Time) time.Duration {
	r.turn(at)
	return max(r.now, r.old)
}

func (r *recent) turn(at time.Time) {
	switch since := at.Sub(r.turned); {
	case since >= 2*recentSpan:
		r.now, r.old, r.turned = 0, 0, at
	case since >= recentSpan:
		r.now, r.old, r.turned = 0, r.now, at
	}
}
