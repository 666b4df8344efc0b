package election

import (
	"slices"
	"time"
)

// Rule E20 (damping) keeps the VIP in place while the network, or a host, stalls again and again.
//
// A stall is a silence that ends by itself within maxDampedWait. An unplanned claim during a stall was needless,
// whether a backup has replaced the active, or an isolated active has resumed. One needless claim changes nothing.
// After a second one within dampingMemory, the node tolerates four times the longest stall of the last dampingTime. It
// waits so long before it replaces the active (rule E4) or complains about it (rule E6), and its caller waits so long
// before it reports isolation (rule E12).
//
// If the needless claims came in one burst, damping ends after dampingTime without a stall. If they were at least
// burstGap apart, the trouble is of a kind that returns, such as a periodic job on the hypervisor. Damping then ends
// only after dampingMemory without a stall. For that longer time, a stall counts only with the length that an earlier
// burst has reached too. So a single long stall among short ones slows failover down for no more than dampingTime.
//
// The price is a slower failover if the active really dies meanwhile. Handovers, yields and a crash of only the
// process (rule E7) are not delayed. Preemption waits until there has been no needless claim for dampingTime, because
// the preferred node may be the one that stalls.
const (
	dampingTime   = time.Minute
	dampingMemory = 6 * time.Minute // covers a job that runs every five minutes, and not always on time
	burstGap      = dampingTime / 2 // stalls that are closer together belong to one burst
	dampingClaims = 2
	dampingFactor = 4 // stalls vary, and those of two cables add up
)

// maxDampedWait returns the longest silence that damping tolerates. It is a little less than VRRP's default.
func maxDampedWait(interval time.Duration) time.Duration {
	return max(3*time.Second, jitterLimit(interval))
}

// Damping says how a node slows its failover down after repeated needless claims (rule E20). The zero value means that
// it does not.
type Damping struct {
	Since   time.Time     // when the first needless claim was made
	Moves   int           // how many moves of the VIP this node has seen from then on, planned or not
	Longest time.Duration // the longest stall that still counts
	Wait    time.Duration // how long a silence is tolerated now
}

// Damping returns the damping as of the last Step or Tick. A caller that detects isolation should let a silence last
// for at least Damping.Wait before it reports [Isolated].
func (m *Machine) Damping() Damping {
	d := m.damper.damping(m.now)
	if m.hasVoters() { // the lease decides how long a silent active keeps the VIP (rule E17)
		d.Wait = min(d.Wait, m.majority.lease)
	}
	return d
}

// Rehearsal reports that an operator is about to cause a fault on some node. Claims within the given time do not count
// as needless (rule E20).
type Rehearsal struct{ For time.Duration }

func (Rehearsal) event() {}

// Stalled reports that no host was heard on the VIP's segment for the given time, and that this has ended without an
// [Isolated] event. An active whose adverts take another network has no other way to learn that stalls go on (rule E20).
type Stalled struct{ For time.Duration }

func (Stalled) event() {}

// stall is a silence that has ended.
type stall struct{ from, to time.Time }

func (s stall) length() time.Duration { return s.to.Sub(s.from) }

// stallLog holds the stalls of the last dampingMemory that no later one exceeds. They are in the order of time, and so
// each is shorter than the one before.
type stallLog []stall

// add records a stall that has just ended.
func (l *stallLog) add(now time.Time, length time.Duration) {
	*l = slices.DeleteFunc(*l, func(s stall) bool { return s.length() <= length || now.Sub(s.to) >= dampingMemory })
	*l = append(*l, stall{now.Add(-length), now})
}

// longest returns the longest stall that has ended within the given time before now, or a stall of length 0.
func (l stallLog) longest(now time.Time, within time.Duration) stall {
	for _, s := range l {
		if now.Sub(s.to) < within {
			return s
		}
	}
	return stall{}
}

// damper matches claims with stalls. It may learn of the two in either order.
type damper struct {
	interval time.Duration // this node's advert interval
	stalls   stallLog
	repeats  stallLog // the stalls that follow an earlier burst, each cut to the length of that burst's longest

	owner   string    // the node that has made the newest claim
	epoch   uint64    // the epoch of that claim
	claimAt time.Time // when the last unplanned claim was seen; zero once a stall has explained it
	moved   bool      // that claim has moved the VIP
	ousted  bool      // this node was still active when it heard of that claim

	shortSilence stall // the last silence that was too short to count by itself; see noteSilence
	rehearsalEnd time.Time

	needless   int // the number of needless claims in the current series
	moves      int
	firstAt    time.Time // when the series began
	needlessAt time.Time // when its last needless claim was recognised
	troubleAt  time.Time // when it was last prolonged, by a needless claim or by a stall during damping
	returns    bool      // its needless claims belong to more than one burst
}

// stalled records a silence that has just ended. One that damping could not have covered is an outage, and no stall.
func (d *damper) stalled(now time.Time, length time.Duration) {
	if length > maxDampedWait(d.interval) {
		return
	}
	if earlier := d.stalls.longest(now, dampingMemory); now.Sub(earlier.to) >= burstGap {
		d.repeats.add(now, min(length, earlier.length()))
	}
	d.stalls.add(now, length)
	if d.damps(now) {
		d.troubleAt = now
	}
	d.explainClaim(now)
}

// seenClaim describes how a node, which may be this one, has become active.
type seenClaim struct {
	node    string
	epoch   uint64
	planned bool // this node knows of a handover that has led to it
	ousts   bool // this node is still active itself
}

// sawActive records a claim, unless it is an old one.
func (d *damper) sawActive(now time.Time, c seenClaim) {
	if c.epoch <= d.epoch {
		return
	}
	former := d.owner
	d.owner, d.epoch = c.node, c.epoch
	moved := c.node != former
	if moved {
		d.moves++
	}
	if c.planned || former == "" || now.Before(d.rehearsalEnd) {
		return
	}
	d.claimAt, d.moved, d.ousted = now, moved, c.ousts
	if c.ousts && now.Sub(d.shortSilence.to) < baseDeadInterval(d.interval) {
		d.stalled(now, d.shortSilence.length())
	}
	d.explainClaim(now)
}

// explainClaim counts the last claim as needless if it was seen during a stall, or just after one.
//
// One fault can cause several claims, as when a switch cuts off the active and then its successor. So a stall explains
// a second claim only if that has ousted this node. The peer has then heard this node and lost it again, so what seemed
// to be one silence was two stalls.
func (d *damper) explainClaim(now time.Time) {
	explains := func(s stall) bool {
		coincides := !d.claimAt.Before(s.from) && d.claimAt.Sub(s.to) < jitterLimit(d.interval)
		return coincides && (d.ousted || !s.from.Before(d.needlessAt))
	}
	if !slices.ContainsFunc(d.stalls, explains) {
		return
	}
	switch {
	case now.Sub(d.troubleAt) >= dampingMemory: // a new series begins
		d.needless, d.moves, d.firstAt, d.returns = 0, 0, d.claimAt, false
		if d.moved {
			d.moves = 1
		}
	case now.Sub(d.needlessAt) >= burstGap:
		d.returns = true
	}
	d.needless++
	d.claimAt = time.Time{}
	d.needlessAt = now
	d.troubleAt = now
}

func (d *damper) damps(now time.Time) bool {
	lasts := dampingTime
	if d.returns {
		lasts = dampingMemory
	}
	return d.needless >= dampingClaims && now.Sub(d.troubleAt) < lasts
}

func (d *damper) damping(now time.Time) Damping {
	longest := d.stalls.longest(now, dampingTime).length()
	if d.returns {
		longest = max(longest, d.repeats.longest(now, dampingMemory).length())
	}
	if longest == 0 || !d.damps(now) {
		return Damping{}
	}
	wait := min(dampingFactor*longest, maxDampedWait(d.interval))
	return Damping{Since: d.firstAt, Moves: d.moves, Longest: longest, Wait: wait}
}

func (d *damper) delaysPreemption(now time.Time) bool {
	return d.damps(now) && now.Sub(d.needlessAt) < dampingTime
}

// noteSilence records a stall if p, which is being heard again, was silent for longer than one lost advert explains.
//
// A backup advertises less often than the active, so a stall that is long enough to replace the active may cost only
// one of the backup's adverts. Such a short silence counts as a stall if this node then learns that it was replaced.
func (m *Machine) noteSilence(p *peer) {
	switch silence, late := m.now.Sub(p.detector.heardAt), p.Interval+m.cfg.AdvertInterval; {
	case silence >= 2*late:
		m.damper.stalled(m.now, silence)
	case silence > late:
		m.damper.shortSilence = stall{p.detector.heardAt, m.now}
	}
}

// noteActive tells the damper that a node is active.
func (m *Machine) noteActive(node string, epoch uint64) {
	inHandover := m.incoming.phase == inClaiming || m.outgoing.phase == outTransferring
	planned := inHandover || slices.ContainsFunc(m.peers, (*peer).givesUp)
	m.damper.sawActive(m.now, seenClaim{node: node, epoch: epoch, planned: planned, ousts: m.state == Active})
}
