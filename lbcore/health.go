package lbcore

import (
	"cmp"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// health decides what a pool believes about one backend. It is pure: it has no clock and no lock. The checker owns it.
//
// The rule is to suspect quickly, and to condemn slowly. A dead host is silent, but so are a lost packet, a paused
// machine and a busy app. So a short silence only makes a backend suspect, which costs nothing if it is wrong: new
// requests prefer other backends, and a repeatable request that was never acknowledged may follow them. What cannot be
// undone waits until the backend is down: moving a sticky client, ending a session, choosing another writer.
//
// Only checks count a silence towards fall. They follow one another, so it takes fall timeouts, however many requests
// have met it.
//
// A backend that refuses a request's connection is suspect too, since its app may be restarting. It is checked often, so
// that it is used as soon as it is back. It goes down only after the time that fall regular checks would take, or
// later if no other backend could have its clients: see outage and stake.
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
	suspect    bool // only while it is up
	wasUp      bool // has ever been up, so rise counts from now on
	streak     int  // passes in a row while down, failures while up

	passTook time.Duration // the duration of the last check that passed
	outage   outage
}

// evidence is what a check or a request has found out about a backend.
type evidence uint8

const (
	passed   evidence = iota // a check has got a good answer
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

// isSilence reports whether an error says only that no answer has come. A host that does not answer ARP is "unreachable".
func isSilence(err error) bool {
	return check.FailureOf(err).Cause == check.CauseTimeout || errors.Is(err, syscall.EHOSTUNREACH)
}

// isRefusal reports whether an attempt to connect has found that nothing listens. An app removes its Unix socket.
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

// advance lets time pass, before the result of a check is observed.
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

// minCheckLate outlasts one lost SYN, which TCP sends again after a second.
const minCheckLate = 1200 * time.Millisecond

// checkLateAfter returns the age at which a check is late. A backend whose checks are always slow is not suspect.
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

// resetFailures forgets failed checks that were not the backend's fault. A backend that is up then goes down only
// after fall new failures. One that is down counts as new.
func (h *health) resetFailures() {
	h.streak = 0
	if !h.up {
		h.wasUp = false
	}
}

const (
	// restartInterval is the pace of the checks of a backend that may be restarting.
	restartInterval = 100 * time.Millisecond
	// maxRestartTime bounds how long that goes on, and how long a request waits for it.
	maxRestartTime = 10 * time.Second
	// probation is how long an app must keep its port open if it has lost it twice in one outage.
	probation = time.Second
	// lastHopeTime is how long HAProxy's default checks take at most. The last hope of a pool has twice its time, up to this.
	lastHopeTime = 6 * time.Second
)

// An outage begins when a backend refuses a connection. An open port does not end it, since an app may bind its port and
// crash, again and again. It ends when the app answers, or has refused nothing for a while. Times are on the checker's clock.
type outage struct {
	begun       bool
	first, last time.Duration // refusals
	received    uint64        // Backend.received at the last one

	// A refused request gives the app time to restart: it is checked often, and no failure counts.
	restarting bool
	restartBy  time.Duration // 0: it has not had that time yet
	relapsed   bool          // it has had that time before
}

func (o outage) lasts(now time.Duration, received uint64) bool {
	return o.restarting || o.begun && received == o.received && now-o.last <= maxRestartTime
}

// onProbation reports whether a check that passes does not count yet.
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
	lastHope           // they only get errors, since all other backends are down or suspect
	newWriter          // a backup gets their sessions, or these are closed
	urgentBackup       // a backup gets their sessions, which fail until then, since they do not wait for that long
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

// timeOf returns how long so many regular checks of a failing backend take.
func (c *CheckConfig) timeOf(checks int) time.Duration {
	return time.Duration(checks) * cmp.Or(c.FastInterval, c.Interval)
}

// beginRestart gives a backend that has refused a request its time to restart, and reports whether that is news.
func (h *health) beginRestart(now, lastCheck time.Duration, c *CheckConfig, s stake) bool {
	o := &h.outage
	if !h.up || o.restarting {
		return false
	}
	nextCheck := max(now, lastCheck+h.interval(c))
	h.suspect, o.restarting = true, true
	o.relapsed = o.restartBy != 0
	knownFor := min(now-o.first, c.timeOf(h.streak)) // by regular checks
	o.restartBy = now - knownFor + c.restartTime(s)
	switch s {
	case urgentBackup:
		o.restartBy = nextCheck + c.timeOf(c.Fall-h.streak-1)
	case newWriter:
		o.restartBy = max(o.restartBy, now+c.timeOf(c.Fall-max(h.streak, 1)))
	}
	return true
}

// In a LAN a connection takes less than a millisecond, and sent bytes are acknowledged within 40 ms, the longest delay
// that Linux allows itself. A distant backend gets more time, by its round trip.
const (
	// hedgeAfter is when a connection attempt is late. A second one then begins, to another backend.
	hedgeAfter = 50 * time.Millisecond
	// maxHedgeAfter is when TCP sends the SYN again.
	maxHedgeAfter = time.Second
	// maxGuessedHedgeAfter is enough for a backend on another continent.
	maxGuessedHedgeAfter = 400 * time.Millisecond
	// unackedAfter is when the acknowledgement of a request is late.
	unackedAfter = 60 * time.Millisecond
	// repeatAfter is when such a request leaves a silent backend. TCP has sent it again by then, so one lost packet does
	// not make it run twice.
	repeatAfter = 250 * time.Millisecond
	// stuckAfter is when it leaves a backend that answers on other connections.
	stuckAfter = time.Second
)

// hedgeDelayFor returns when a connection attempt is late, if a handshake takes at most this long.
func hedgeDelayFor(handshake time.Duration) time.Duration {
	return min(max(3*handshake, hedgeAfter), maxHedgeAfter)
}

// unackedRequest is a request that its backend's host has not acknowledged.
type unackedRequest struct {
	waited, rtt time.Duration
	silent      bool // the backend is suspect, and has sent nothing on any connection since
	mustStay    bool // its client sticks to the backend, or all others are suspect too
}

func (r unackedRequest) lateAt() time.Duration { return max(unackedAfter, 2*r.rtt+unackedAfter/2) }

func (r unackedRequest) repeatAt() time.Duration { return repeatAfter + 4*r.rtt }

// leaves reports whether it should go to another backend, if it may be repeated.
func (r unackedRequest) leaves() bool {
	switch {
	case r.mustStay:
		return false
	case r.silent:
		return r.waited >= r.repeatAt()
	}
	return r.waited >= stuckAfter+8*r.rtt
}

// recheckIn returns when to judge it again.
func (r unackedRequest) recheckIn() time.Duration {
	switch {
	case r.waited < r.lateAt():
		return r.lateAt() - r.waited
	case r.waited < r.repeatAt():
		return r.repeatAt() - r.waited
	}
	return repeatAfter
}

// hostIsGone reports whether a request that was acknowledged may leave its backend. probes are the keep-alive probes of
// its connection that have gone unanswered, one a second. A backend that has left its pool without being down has no
// failed checks to show that the silence lasts, so the probes must do that.
func hostIsGone(down bool, probes int) bool {
	if down {
		return probes >= 3
	}
	return probes >= 9
}
