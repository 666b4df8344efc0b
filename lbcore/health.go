package lbcore

import (
	"cmp"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// health is the state machine that decides whether one backend is up, suspect or down. It has no clock and no lock. The
// checker owns it.
//
// The rule is to suspect a backend quickly, and to declare it down slowly. A dead host is silent, but a lost packet, a
// paused machine or a busy app also cause silence. So a short silence only makes a backend suspect, which costs nothing
// if it is wrong: new requests prefer other backends, and a repeatable request that was never acknowledged may move to
// another backend. Steps that cannot be undone wait until the backend is down: moving a sticky client, ending a
// session, or choosing another writer (the one backend, such as a primary database, that takes the writes).
//
// Timeouts of checks count towards fall, the number of failures that take a backend down. Timeouts of requests do not.
// So a silent backend goes down after the same time, however many requests are waiting for it.
//
// A backend that refuses a request's connection is suspect too, since its app may be restarting. It is checked often,
// so that it is used as soon as it is back. It goes down only after the time that regular checks would need to take it
// down. It gets longer if no other backend could serve its clients: see outage and stake.
//
//	new ──1 pass──► up ◄──1 pass─── suspect
//	                │ ───silence──►   │
//	                └─fall failures in a row─► down ──rise passes in a row──► up
//
// A new backend needs one pass, so that a new app is used at once. That holds even if its first checks fail, since it
// is still starting then.
type health struct {
	rise, fall int
	up         bool
	suspect    bool // can be true only while up is true
	wasUp      bool // the backend has been up before, so it needs rise passes to come back, not just one
	streak     int  // consecutive passed checks while down, or consecutive failed checks while up

	passTook time.Duration // the duration of the last check that passed
	outage   outage
}

// evidence is what a check or a request has found out about a backend.
type evidence uint8

const (
	passed   evidence = iota // a check has succeeded
	refused                  // a check has got a refusal, or a bad answer
	timedOut                 // a check has got no answer in its time
	late                     // an answer is overdue, and may still come
)

// evidenceOf classifies the result of a check.
func evidenceOf(err error) evidence {
	switch {
	case err == nil:
		return passed
	case isSilence(err):
		return timedOut
	}
	return refused
}

// isSilence reports whether an error says only that no answer has come. That includes EHOSTUNREACH, which the kernel
// reports when a host does not answer ARP.
func isSilence(err error) bool {
	return check.FailureOf(err).Cause == check.CauseTimeout || errors.Is(err, syscall.EHOSTUNREACH)
}

// isRefusal reports whether an attempt to connect has found that nothing listens. That includes ENOENT, since an app
// removes its Unix socket when it stops.
func isRefusal(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ENOENT)
}

// observe records evidence, and reports whether the backend has gone up or down.
func (h *health) observe(e evidence) (changed bool) {
	if e == passed {
		h.outage.restarting = false
	}
	if h.outage.restarting {
		return false
	}
	if e != refused {
		h.suspect = h.up && e != passed
	}
	if e == late {
		return false
	}
	if (e == passed) == h.up {
		h.streak = 0
		return false
	}
	h.streak++
	if h.streak < h.needed() {
		return false
	}
	h.up = !h.up
	h.wasUp = true
	h.suspect = false
	h.streak = 0
	return true
}

// advance ends the grace period of a restarting backend once outage.restartBy has passed, so that the next failure
// takes the backend down. Call it before observing the result of a check.
func (h *health) advance(now time.Duration) {
	if h.outage.restarting && now >= h.outage.restartBy {
		h.condemn()
	}
}

// condemn makes the next failure take the backend down.
func (h *health) condemn() { h.outage.restarting, h.streak = false, h.fall }

// needed returns how many results in a row change the state.
func (h *health) needed() int {
	switch {
	case h.up:
		return h.fall
	case h.wasUp:
		return h.rise
	}
	return 1
}

// minCheckLate is the lowest age at which a check is late. It allows for one lost SYN, which TCP resends after 1 s.
const minCheckLate = 1200 * time.Millisecond

// checkLateAfter returns the age at which a check is late. That age grows with the duration of the last passed check,
// so that a backend whose checks are always slow does not become suspect.
func (h *health) checkLateAfter() time.Duration { return max(minCheckLate, 3*h.passTook) }

// interval returns the time from this check to the next.
func (h *health) interval(c *CheckConfig) time.Duration {
	switch {
	case h.outage.restarting:
		return min(restartInterval, c.Interval)
	case h.streak > 0:
		return cmp.Or(c.FastInterval, c.Interval)
	case !h.up:
		return cmp.Or(c.DownInterval, c.Interval)
	}
	return c.Interval
}

// resetFailures forgets failed checks that were not the backend's fault. For a backend that is up, the count of
// failures starts again at 0. A backend that is down counts as new, so one pass brings it up.
func (h *health) resetFailures() {
	h.streak = 0
	if !h.up {
		h.wasUp = false
	}
}

const (
	// restartInterval is the time between the checks of a backend that may be restarting.
	restartInterval = 100 * time.Millisecond
	// maxRestartTime bounds how long these frequent checks go on, and how long a request waits for a restart.
	maxRestartTime = 10 * time.Second
	// probation applies to an app that has closed its port twice in one outage. A passed check counts only once the
	// port has stayed open for this long.
	probation = time.Second
	// The last usable backend of a pool (see lastHope) gets twice the usual time to restart, but the doubling stops at
	// lastHopeTime. That is the longest that HAProxy's default checks need to take a backend down.
	lastHopeTime = 6 * time.Second
)

// An outage is a period in which a backend refuses connections. An open port does not end it, since an app may bind its
// port and crash, again and again. It ends when the app answers, or has refused no connection for maxRestartTime. Times
// are on the checker's clock.
type outage struct {
	begun       bool
	first, last time.Duration // the times of the first and the last refusal
	received    uint64        // Backend.received at the last refusal; if that has grown, the app has answered since

	// When an app refuses a request, it gets time to restart. During that time restarting is true: the backend is
	// checked often, and failed checks do not count.
	restarting bool
	restartBy  time.Duration // when the time to restart ends; 0 if the app has had none in this outage
	relapsed   bool          // the app has been given time to restart more than once in this outage
}

// lasts reports whether the outage is still going on. received is the current value of Backend.received.
func (o outage) lasts(now time.Duration, received uint64) bool {
	return o.restarting || o.begun && received == o.received && now-o.last <= maxRestartTime
}

// onProbation reports whether a passed check must be ignored because the app may crash again. It applies when the app
// restarts more than once in one outage. It ends when the app answers a request, or when the time probation has passed
// since its last refusal.
func (o outage) onProbation(now time.Duration, received uint64) bool {
	return o.restarting && o.relapsed && received == o.received && now-o.last < probation
}

// observeRefusal records that a check or a request has got no connection.
func (o *outage) observeRefusal(now time.Duration, received uint64) {
	if !o.lasts(now, received) {
		*o = outage{begun: true, first: now}
	}
	o.last, o.received = now, received
}

// stake says what happens to the clients of a backend if it goes down.
type stake uint8

const (
	othersServe  stake = iota
	lastHope           // its clients get only errors, since all other backends are down or suspect
	newWriter          // its clients' sessions move to a backup, or are closed
	urgentBackup       // like newWriter, and new sessions run out of retries before a backup takes over
)

func (v *poolView) stakeIn(b *Backend) stake {
	switch takesSessions := len(v.spares) > 0 && v.pool.carriesTCP.Load(); {
	case takesSessions && !v.cfg.timesOutages() && v.cfg.restartWait() <= v.cfg.Check.restartTime(newWriter):
		return urgentBackup
	case takesSessions || v.cfg.CloseOnDown:
		return newWriter
	case len(v.spares) > 0 || v.trustsAnotherThan(b):
		return othersServe
	}
	return lastHope
}

func (v *poolView) trustsAnotherThan(b *Backend) bool {
	return slices.ContainsFunc(v.avail, func(o *Backend) bool { return o != b && !o.status.Load().suspect })
}

// restartTime returns how long an app may take to restart: about as long as its regular checks need to take it down.
func (c *CheckConfig) restartTime(s stake) time.Duration {
	d := c.Interval + c.timeOf(c.Fall-1)
	if s == lastHope && d < lastHopeTime {
		d = min(2*d, lastHopeTime)
	}
	return min(d, maxRestartTime)
}

// timeOf returns how long the given number of regular checks take while a backend is failing.
func (c *CheckConfig) timeOf(checks int) time.Duration {
	return time.Duration(checks) * cmp.Or(c.FastInterval, c.Interval)
}

// beginRestart gives a backend that has refused a request its time to restart. It does nothing and returns false if the
// backend is down or already restarting.
func (h *health) beginRestart(now, lastCheck time.Duration, c *CheckConfig, s stake) bool {
	o := &h.outage
	if !h.up || o.restarting {
		return false
	}
	nextCheck := max(now, lastCheck+h.interval(c))
	h.suspect, o.restarting = true, true
	o.relapsed = o.restartBy != 0
	knownFor := min(now-o.first, c.timeOf(h.streak)) // how long regular checks have already seen the outage
	o.restartBy = now - knownFor + c.restartTime(s)
	switch s {
	case urgentBackup:
		o.restartBy = nextCheck + c.timeOf(c.Fall-h.streak-1)
	case newWriter:
		o.restartBy = max(o.restartBy, now+c.timeOf(c.Fall-max(h.streak, 1)))
	}
	return true
}

// These delays suit a LAN. There, connecting takes less than a millisecond, and sent bytes are acknowledged within
// 40 ms (Linux's delayed ACK). A distant backend gets more time, depending on its round-trip time.
const (
	// hedgeAfter is how long a connection attempt may take before a second one begins, to another backend.
	hedgeAfter = 50 * time.Millisecond
	// maxHedgeAfter bounds the delay of that second attempt. After a second, TCP itself sends the SYN again.
	maxHedgeAfter = time.Second
	// maxGuessedHedgeAfter bounds the delay while the backend's round trip is only a guess. It is enough for a backend
	// on another continent.
	maxGuessedHedgeAfter = 400 * time.Millisecond
	// unackedAfter is how long a request may stay unacknowledged by TCP before that counts as late.
	unackedAfter = 60 * time.Millisecond
	// repeatAfter is how long an unacknowledged request waits for a silent backend before it moves to another one. TCP
	// has retransmitted the request by then, so one lost packet does not make it run twice.
	repeatAfter = 250 * time.Millisecond
	// stuckAfter replaces repeatAfter if the backend still answers on other connections.
	stuckAfter = time.Second
)

// hedgeDelayFor returns how long to wait for a connection to a backend before also trying another backend. handshake is
// an upper bound of the time that a TCP handshake with the first backend takes.
func hedgeDelayFor(handshake time.Duration) time.Duration {
	return min(max(3*handshake, hedgeAfter), maxHedgeAfter)
}

// unackedRequest is a request that its backend's host has not acknowledged.
type unackedRequest struct {
	waited, rtt time.Duration
	silent      bool // the backend is suspect or gone, and has sent nothing on any connection since the request
	mustStay    bool // the client sticks to this backend, or all other backends are suspect too
}

func (r unackedRequest) lateAt() time.Duration { return max(unackedAfter, 2*r.rtt+unackedAfter/2) }

func (r unackedRequest) repeatAt() time.Duration { return repeatAfter + 4*r.rtt }

// leaves reports whether the request should move to another backend, provided that it may be repeated.
func (r unackedRequest) leaves() bool {
	switch {
	case r.mustStay:
		return false
	case r.silent:
		return r.waited >= r.repeatAt()
	}
	return r.waited >= stuckAfter+8*r.rtt
}

// recheckIn returns how long to wait before looking at the request again.
func (r unackedRequest) recheckIn() time.Duration {
	switch {
	case r.waited < r.lateAt():
		return r.lateAt() - r.waited
	case r.waited < r.repeatAt():
		return r.repeatAt() - r.waited
	}
	return repeatAfter
}

// hostIsGone reports whether a backend's host counts as dead, so that even a request that it has acknowledged may move
// to another backend. probes is the number of unanswered keep-alive probes on the request's connection, which are sent
// once a second. A backend that was removed from its pool without being down needs more probes, since no failed checks
// confirm its silence.
func hostIsGone(down bool, probes int) bool {
	if down {
		return probes >= 3
	}
	return probes >= 9
}
