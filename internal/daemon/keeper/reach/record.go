package reach

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// This file says when a port counts as blocked at a balancer. It does as soon as all of this holds:
//
//  1. That balancer drops a probe which the other one lets pass (result.differs).
//  2. Four trials in a row have shown that, over ten seconds or more (lastsLongEnough). Each recent flap asks for two more.
//     With the address of a real client, two trials suffice.
//  3. If it is a spare, it does not let a real client of the same origin pass (dropping).
//
// A trial without a comparison changes nothing, unless three come in a row.

const (
	// confirmTime is how long a difference must last. A firewall may drop everything for some seconds of its reload.
	confirmTime = 10 * time.Second
	// confirmTrials is how many trials in a row must show it. A client's address is used seldom, so it needs fewer.
	confirmTrials, confirmTrialsOfClient = 4, 2
	// maxFlaps bounds how much longer that takes after differences that did not last.
	maxFlaps = 12
	// maxMisses is how many rounds in a row must end without a comparison until the last result is given up.
	maxMisses = 3
	// probeBackoff is the pause between probes that a healthy firewall is known to drop, and perhaps logs.
	probeBackoff = 10 * time.Minute
)

var origins = []status.Origin{status.FromOutside, status.FromSubnet, status.FromClient}

// check is what the trials of one origin have shown.
type check struct {
	origin     status.Origin
	result     result
	source     netip.Addr
	since      time.Time // of the first trial with this result
	trials     int       // how many have had it
	confirmed  bool
	misses     int
	flaps      int // differences that have ended unconfirmed, as under a rule that fits only some sources
	flappedAt  time.Time
	withoutVIP withoutVIP
	activeAt   time.Time // of the last probe at the active
	fullAt     time.Time // of the last trial that took no shortcut
}

func (c *check) add(now time.Time, t *trial) {
	if missed := t.result == lost || t.result == failed || t.result == notServed; missed {
		c.misses++
	} else {
		c.misses = 0
	}
	if c.isRetrying() {
		return
	}
	if now.Sub(c.flappedAt) > probeBackoff {
		c.flaps = 0
	}
	c.source = t.source
	c.withoutVIP = c.withoutVIP.after(t, c.result)
	if t.result != c.result {
		c.changeTo(now, t.result)
	}
	if _, probed := t.outcomes[activeVIP]; probed {
		c.activeAt = now
	}
	if !t.hints.ownFirst {
		c.fullAt = now
	}
	c.trials++
	c.confirmed = c.confirmed || c.lastsLongEnough(now)
}

// isRetrying reports whether the last trial gave no comparison, and the result before it still counts.
func (c *check) isRetrying() bool { return c.misses > 0 && c.misses < maxMisses }

func (c *check) changeTo(now time.Time, r result) {
	if c.result.differs() && !c.confirmed {
		c.flaps = min(c.flaps+1, maxFlaps)
		c.flappedAt = now
	}
	c.result = r
	c.since = now
	c.trials = 0
	c.confirmed = false
}

func (c *check) lastsLongEnough(now time.Time) bool {
	needed := confirmTrials + 2*c.flaps
	if c.origin == status.FromClient {
		needed = confirmTrialsOfClient
	}
	return c.trials >= needed && now.Sub(c.since) >= confirmTime
}

// surerThan reports whether c is better evidence than another check, which may be nil.
func (c *check) surerThan(other *check) bool {
	return other == nil || (c.confirmed && !other.confirmed)
}

// protectClient limits how often a trial uses a real client's address at the active, and reports whether it can run at all. A
// firewall that limits each source counts dropped packets, too, so probes could keep that client locked out.
func (c *check) protectClient(now time.Time, t *trial, traffic portLog) bool {
	age := now.Sub(c.activeAt)
	droppedAtActive := c.result == activeDrops || c.result == closed
	servedSince := traffic.passedAt.After(c.activeAt)
	if droppedAtActive && !servedSince {
		return !c.confirmed || age >= probeBackoff
	}
	t.spareOnly = !traffic.turnsAway || age < time.Minute
	spareBlocked := c.result == spareDrops && c.confirmed
	t.trustActive = t.spareOnly && spareBlocked && age < probeBackoff
	return true
}

// record is what is known of one port, at the active balancer and one spare. Only if it is not open from outside are the
// other origins tried, whose addresses real machines may have.
type record struct {
	outside, subnet, client check

	network netip.Prefix // the VIP's subnet
	mode    Mode
	triedAt time.Time
}

func newRecord() *record {
	return &record{outside: check{origin: status.FromOutside}, subnet: check{origin: status.FromSubnet}, client: check{origin: status.FromClient}}
}

func (r *record) checks() [3]*check { return [...]*check{&r.outside, &r.subnet, &r.client} }

func (r *record) check(o status.Origin) *check {
	switch o {
	case status.FromOutside:
		return &r.outside
	case status.FromSubnet:
		return &r.subnet
	}
	return &r.client
}

// standIn returns the check whose made-up source stands for a client.
func (r *record) standIn(client netip.Addr) *check {
	if r.network.Contains(client) {
		return &r.subnet
	}
	return &r.outside
}

// usefulClient returns the first of some clients whose probe would tell more than a made-up source; invalid if there is
// none. Where the port is open to all of its kind, it would only show that this one client is banned.
func (r *record) usefulClient(clients ...netip.Addr) netip.Addr {
	for _, a := range clients {
		if a.IsValid() && !r.standIn(a).result.isOpen() {
			return a
		}
	}
	return netip.Addr{}
}

// needsMore reports whether the probes from outside leave open what real clients get.
func (r *record) needsMore() bool {
	outside := r.outside.result
	return outside == closed || outside.differs() || outside.inconclusive()
}

// dropping returns the check by which one of the two balancers fails, or nil. A made-up source does not count against a
// spare that lets a real client of its kind pass: its firewall may drop just the reserved networks.
func (r *record) dropping(who result) (found *check) {
	for _, c := range r.checks() {
		excused := who == spareDrops && r.client.result.isOpen() && c == r.standIn(r.client.source)
		if c.result == who && !excused && c.surerThan(found) {
			found = c
		}
	}
	return found
}

// admitsSome reports whether a balancer that drops one kind of probe lets another kind pass. That is a policy.
func (r *record) admitsSome(who result) bool {
	for _, c := range r.checks() {
		if c == &r.client && who == activeDrops {
			continue // its address is seldom tried there: see protectClient
		}
		if c.result.isOpen() || (c.result.differs() && c.result != who) {
			return true
		}
	}
	return false
}

// summary returns the result that describes the port if neither balancer fails.
func (r *record) summary() result {
	all := r.outside.result
	for _, c := range r.checks() {
		switch {
		case c.result.isOpen():
			return c.result
		case c.result != untried && !c.result.compared():
			all = c.result
		}
	}
	return all
}

// interval returns how soon the port should be tried again.
func (r *record) interval() time.Duration {
	interval := Interval
	for _, c := range r.checks() {
		switch fails := c == r.dropping(spareDrops) || c == r.dropping(activeDrops); {
		case fails && !c.confirmed, c.isRetrying():
			return retryInterval
		case fails:
			interval = blockedInterval
		}
	}
	return interval
}

// backsOff reports whether a check can be left out for now, since its probes would only fill a firewall's log.
func (r *record) backsOff(now time.Time, c *check) bool {
	openToOthers := r.summary().isOpen() && r.interval() == Interval
	dropIsExpected := c.result == needsVIP || (c.result == closed && openToOthers)
	return dropIsExpected && c.confirmed && now.Sub(c.fullAt) < probeBackoff
}
