package election

import (
	"slices"
	"time"
)

// Rule E20 (damping) keeps the VIP in place while the network, or a host, stalls again and again.
//
// A stall is a silence that ends by itself within maxDampedWait. An unplanned claim during a stall was needless,
// whether a backup has replaced the active, or an isolated active has resumed. One needless claim changes nothing.
// After a second one within dampingTime, the node tolerates four times the longest stall of that period. It waits so
// long before it replaces the active (rule E4) or complains about it (rule E6), and its caller waits so long before it
// reports isolation (rule E12). Damping ends after dampingTime without a stall.
//
// The price is a slower failover if the active really dies meanwhile. Handovers, yields and a crash of only the
// process (rule E7) are not delayed. Preemption waits until there has been no needless claim for dampingTime, because
// the preferred node may be the one that stalls.
const (
	dampingTime   = time.Minute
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
	Moves   int           // how many unplanned moves of the VIP this node has seen from then on
	Longest time.Duration // the longest stall in the last minute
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

// stall is a silence that has ended.
type stall struct{ from, to time.Time }

func (s stall) length() time.Duration { return s.to.Sub(s.from) }

// damper matches claims with stalls. It may learn of the two in either order.
type damper struct {
	interval time.Duration // this node's advert interval
	stalls   []stall       // the recent stalls that no later one exceeds; the first is thus the longest

	owner   string    // the node that has made the newest claim
	epoch   uint64    // the epoch of that claim
	claimAt time.Time // when the last unplanned claim was seen; zero once a stall has explained it
	moved   bool      // that claim has moved the VIP
	ousted  bool      // this node was still active when it heard of that claim

	rehearsalEnd time.Time

	needless   int // the number of needless claims in the current series
	moves      int
	firstAt    time.Time // when the series began
	needlessAt time.Time // when its last needless claim was recognised
	endsAt     time.Time // when it ends, unless the trouble continues
}

// stalled records a silence that has just ended. One that damping could not have covered is an outage, and no stall.
func (d *damper) stalled(now time.Time, length time.Duration) {
	if length > maxDampedWait(d.interval) {
		return
	}
	d.stalls = slices.DeleteFunc(d.stalls, func(s stall) bool {
		return s.length() <= length || now.Sub(s.to) >= dampingTime
	})
	d.stalls = append(d.stalls, stall{now.Add(-length), now})
	if d.damps(now) {
		d.endsAt = now.Add(dampingTime)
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
	if c.planned || former == "" || now.Before(d.rehearsalEnd) {
		return
	}
	d.claimAt, d.moved, d.ousted = now, c.node != former, c.ousts
	if d.moved {
		d.moves++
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
	if !now.Before(d.endsAt) {
		d.needless, d.moves, d.firstAt = 0, 0, d.claimAt
		if d.moved {
			d.moves = 1
		}
	}
	d.needless++
	d.claimAt = time.Time{}
	d.needlessAt = now
	d.endsAt = now.Add(dampingTime)
}

func (d *damper) damps(now time.Time) bool {
	return d.needless >= dampingClaims && now.Before(d.endsAt)
}

func (d *damper) damping(now time.Time) Damping {
	i := slices.IndexFunc(d.stalls, func(s stall) bool { return now.Sub(s.to) < dampingTime })
	if i < 0 || !d.damps(now) {
		return Damping{}
	}
	longest := d.stalls[i].length()
	wait := min(dampingFactor*longest, maxDampedWait(d.interval))
	return Damping{Since: d.firstAt, Moves: d.moves, Longest: longest, Wait: wait}
}

func (d *damper) delaysPreemption(now time.Time) bool {
	return d.damps(now) && now.Sub(d.needlessAt) < dampingTime
}

// noteSilence records a stall if p, which is being heard again, was silent for longer than one lost advert explains.
func (m *Machine) noteSilence(p *peer) {
	if silence := m.now.Sub(p.detector.heardAt); silence >= 2*(p.Interval+m.cfg.AdvertInterval) {
		m.damper.stalled(m.now, silence)
	}
}

// noteActive tells the damper that a node is active.
func (m *Machine) noteActive(node string, epoch uint64) {
	inHandover := m.incoming.phase == inClaiming || m.outgoing.phase == outTransferring
	planned := inHandover || slices.ContainsFunc(m.peers, (*peer).givesUp)
	m.damper.sawActive(m.now, seenClaim{node: node, epoch: epoch, planned: planned, ousts: m.state == Active})
}
