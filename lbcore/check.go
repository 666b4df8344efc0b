package lbcore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"
	"unique"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// CheckConfig is the active check of a pool. The zero value only opens a TCP connection, with the defaults.
type CheckConfig struct {
	// Question says what the check sends to a backend, and which response passes.
	check.Question
	// TLS configures TLS for the check; nil means that the check uses the pool's setting. Plain turns TLS off for the
	// check, even if the pool uses TLS.
	TLS   *BackendTLS
	Plain bool
	// Interval from the start of one check to the start of the next (default 1 s,
	// 10 ms to 1 h).
	Interval time.Duration
	// FastInterval replaces Interval while results are being counted towards Rise or Fall. Otherwise DownInterval
	// replaces it while the backend is down. For both, 0 means that Interval applies.
	FastInterval, DownInterval time.Duration
	// Jitter lengthens or shortens each pause at random, by up to this percentage of Interval (0 to 100). With jitter,
	// a backend's second check comes at a random time within Interval.
	Jitter int
	// Timeout of one check (default 3.5 s, at most 1 min).
	Timeout time.Duration
	// Rise is how many checks in a row a backend that is down must pass to be up again (default 2). A new backend needs
	// to pass only one.
	Rise int
	// Fall is how many failed checks in a row take a backend down (default 3).
	//
	// A backend that has refused a request's connection may be restarting. It is then checked more often, and gets a
	// time to restart instead: it goes down if it passes no check in that time. The time is Fall intervals, but at most
	// 10 s. If it is below 6 s, the last working backend of a pool gets twice the time, up to 6 s in total.
	//
	// With CloseOnDown, or if a backup would take over TCP sessions, the backend goes down no sooner than regular
	// checks would take it down.
	Fall int
	// Checker, if not nil, is a check of the caller's own that replaces Question.
	Checker Checker

	prober     *check.Asker
	errTimeout error                  // the error of a check that takes longer than Timeout
	identity   *unique.Handle[string] // the result of key; only the checker uses it
}

func (c CheckConfig) withDefaults(bad func(string, ...any)) CheckConfig {
	asker, err := check.New(c.Question)
	if err != nil {
		bad("%w", err)
	}
	c.prober, c.Question = asker, asker.Question()
	if c.TLS != nil {
		c.TLS.check(bad)
		if c.Plain {
			bad("a check cannot have both TLS and Plain")
		}
	}
	orDefault(&c.Interval, time.Second)
	orDefault(&c.Timeout, defaultCheckTimeout)
	c.errTimeout, c.identity = checkTimeout(c.Timeout), new(unique.Handle[string])
	if c.Interval < 10*time.Millisecond || c.Interval > time.Hour {
		bad("check interval %v: want 10ms to 1h", c.Interval)
	}
	if min(c.FastInterval, c.DownInterval) < 0 || max(c.FastInterval, c.DownInterval) > time.Hour {
		bad("fast check interval %v, down interval %v: want at most 1h", c.FastInterval, c.DownInterval)
	}
	if c.Jitter < 0 || c.Jitter > 100 {
		bad("check jitter %d percent: want 0 to 100", c.Jitter)
	}
	if c.Timeout < time.Millisecond || c.Timeout > time.Minute {
		bad("check timeout %v: want 1ms to 1m", c.Timeout)
	}
	if c.Rise == 0 {
		c.Rise = 2
	}
	if c.Fall == 0 {
		c.Fall = 3
	}
	if min(c.Rise, c.Fall) < 1 || max(c.Rise, c.Fall) > 100 {
		bad("check rise %d, fall %d: want 1 to 100", c.Rise, c.Fall)
	}
	return c
}

// Checker asks a backend whether it is healthy. Check returns nil if it is, and must end when ctx does. Calls for one
// backend do not overlap. addr is not valid for a backend at a Unix socket.
type Checker interface {
	Check(ctx context.Context, addr netip.AddrPort) error
}

// ErrNotChecked is the error that a [Checker] returns if it could not make its check. The backend then keeps its state.
// The error counts as a failure only if the backend has no result yet. The same holds for any check that fails because
// of a [Shortage].
var ErrNotChecked = errors.New("not checked")

// defaultCheckTimeout lets a check survive two lost SYNs, since TCP has resent the SYN twice after at most 3 s. Also,
// three such timeouts take as long as HAProxy needs to mark a silent server down.
const defaultCheckTimeout = 3500 * time.Millisecond

// recheckGap is the shortest pause between checks, so that many failed connections do not cause a storm of them.
const recheckGap = 10 * time.Millisecond

// Recheck aborts the checks that are under way, forgets the counted failures, and checks all backends now. Call it
// after this host was cut off from the network, since failures from that time say nothing about the backends. A backend
// that had gone down is up again as soon as it passes one check.
func (p *Proxy) Recheck() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, pool := range p.pools {
		pool.recheck()
	}
}

// CheckNow checks each backend now, unless a check of it is under way. Unlike Recheck, it keeps the counted failures.
func (p *Proxy) CheckNow() {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []*Backend
	for _, pool := range p.pools {
		pool.mu.Lock()
		all = append(all, pool.backends...)
		pool.mu.Unlock()
	}
	p.checks.post(func() {
		for _, b := range all {
			p.checks.checkNow(b)
		}
	})
}

func (p *Pool) recheck() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.backends {
		b.recheck()
	}
}

func (b *Backend) recheck() {
	if c := b.pool.proxy.checks; !b.recheckDue.Swap(true) {
		c.post(func() {
			b.recheckDue.Store(false)
			c.recheck(b)
		})
	}
}

// checkKind returns the name of the pool's kind of check, as PoolSnapshot.Check shows it.
func (v *poolView) checkKind() string {
	switch c := &v.cfg.Check; {
	case c.Checker != nil:
		return "command"
	case c.Kind != check.TCP:
		return string(c.Kind)
	case c.Expect != "" || c.Pattern != "" || len(c.Steps) > 0:
		return "expect"
	case v.checkTLS != nil:
		return "tls"
	}
	return string(check.TCP)
}

// isAskedByCheck reports whether a passed check proves that the app itself responds. That requires a check that does
// more than connect, and that uses the same port as requests do.
func (b *Backend) isAskedByCheck() bool {
	v := b.pool.view.Load()
	return v.checksServingPort(b) && v.checkKind() != string(check.TCP) && !b.unchecked.Load()
}

// checksServingPort reports whether the check is known to connect to the same port as requests do.
func (v *poolView) checksServingPort(b *Backend) bool {
	port := cmp.Or(uint16(b.checkPort.Load()), v.cfg.Check.Port, b.addr.Port())
	return v.cfg.Check.Checker == nil && port == b.addr.Port()
}

func (v *poolView) checkOnce(ctx context.Context, b *Backend) error {
	cfg := &v.cfg.Check
	if cfg.Checker != nil {
		return cfg.Checker.Check(ctx, b.addr)
	}
	asker, secure := cfg.prober, v.checkTLS.forCheck(b, cfg.Host)
	if b.socket != "" {
		return explainCheck(asker.AskSocket(ctx, b.socket, secure.base()))
	}
	if port := uint16(b.checkPort.Load()); port != 0 {
		asker = asker.At(port)
	}
	return explainCheck(secure.check(ctx, asker, b))
}

// recordResult handles the result of a check, or of a request's connection attempt. For the latter, took is 0.
func (b *Backend) recordResult(h *health, err error, took time.Duration) {
	// A server may refuse the check because it has too many connections. With CloseOnDown that counts as a pass, since
	// marking the server down would close its connections and take away its role, such as a database's leader. But such
	// a refusal must not bring back a server that is down because of a bad answer.
	full := errors.Is(err, check.ErrFull)
	if full && b.pool.view.Load().cfg.CloseOnDown && (h.up || !b.status.Load().refused) {
		err = nil
	}
	found := evidenceOf(err)
	if found == passed {
		b.learnDistance(h, took)
	}
	changed := h.observe(found)
	old := b.status.Load()
	st := *old
	st.up, st.full, st.reason, st.checked = h.up, full, "", time.Now()
	_, unwell := errors.AsType[*check.Unwell](err)
	st.refused = unwell && !errors.Is(err, check.ErrDenied) || err == nil && !h.up && old.refused
	if err != nil {
		st.reason = check.Reason(err)
	}
	if st.failure = check.FailureOf(err); errors.Is(err, errRequestFailed) {
		st.failure.Stage = check.StageConnect
	}
	if took > 0 {
		st.took = took
	}
	if changed {
		st.since = st.checked
	}
	// Only a built-in check tells whether it could connect; a Checker does not.
	connected := st.failure.Stage != check.StageConnect && b.pool.view.Load().cfg.Check.Checker == nil
	st.suspect, st.outage = h.suspect, h.outage
	st.wasUp = h.wasUp
	st.silence = found == timedOut
	st.answers = b.answers()
	st.alive = connected || st.answers != old.answers
	st.portClosed = b.hasClosedPort(old, err)
	recovered := st.passes() && !old.passes()
	if recovered {
		st.lastFault.end = st.checked
	} else if old.passes() && !st.passes() {
		st.lastFault = fault{begin: st.checked}
	}
	b.publishStatus(&st, changed)
	if recovered && b.pool.view.Load().cfg.KeepPresent { // the backend may take over now, or later: see holdsBack
		b.pool.refresh()
		time.AfterFunc(st.lastFault.holdDown(), b.pool.refresh)
	}
}

// publishStatus replaces the backend's status. Depending on what differs, it notifies the pool, the loops or the
// readers of Proxy.Changes. changed says that the backend has gone up or down.
func (b *Backend) publishStatus(st *healthStatus, changed bool) {
	old := b.status.Swap(st)
	switch {
	case changed:
		b.updateWeight(st.since)
		b.pool.healthChanged(b, st, old.since)
	case st.suspect && !old.suspect:
		b.pool.refresh()
		b.pool.proxy.engine.backendSuspect(b)
	case st.suspect != old.suspect, old.checked.IsZero(), !st.up && st.refused != old.refused, st.portClosed != old.portClosed:
		b.pool.refresh()
	case (st.reason == "") != (old.reason == ""):
		b.pool.proxy.notifyChange()
	}
}

// recordSuspicion makes a backend suspect, without counting a failure.
func (b *Backend) recordSuspicion(h *health) {
	h.observe(late)
	if st := *b.status.Load(); st.suspect != h.suspect || st.outage != h.outage {
		st.suspect, st.outage = h.suspect, h.outage
		b.publishStatus(&st, false)
	}
}

// learnDistance sets the backend's hedge delay from the duration of a passed check. Call it before recording the check.
// The hedge delay is how long a connection attempt may take before a second one, to another backend, races it.
//
// Requests alone cannot measure a distant backend: the second attempt would always win, so no handshake with this
// backend would complete. A check includes a handshake, so its duration is an upper bound until a request connects.
func (b *Backend) learnDistance(h *health, took time.Duration) {
	h.passTook = took
	switch {
	case h.suspect && b.unchecked.Load():
		b.setHedgeDelay(min(2*b.hedgeDelay(), maxGuessedHedgeAfter))
	case h.suspect || !h.up:
		b.setHedgeDelay(hedgeDelayFor(took))
	}
}

func isDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// checkSchedule computes the pauses between the checks of one backend. It spreads the checks, so that backends that
// were added together, or two balancers, do not stay in step. With jitter or with many backends, the second check comes
// at a random time within the interval. With jitter, each later pause varies too.
type checkSchedule struct{ started bool }

// next returns the pause before the next check. took is the duration of the check that has just ended.
func (p *checkSchedule) next(random *rand.Rand, interval time.Duration, jitter int, many bool, took time.Duration) time.Duration {
	pause, off := interval, interval*time.Duration(jitter)/100
	switch {
	case !p.started && (many || off > 0):
		pause = time.Duration(random.Int64N(int64(interval)))
	case off > 0:
		pause += time.Duration(random.Int64N(int64(2*off)+1)) - off
	}
	p.started = true
	return max(pause-took, recheckGap)
}

// errRequestFailed wraps the error if a backend has refused the connection of a request, rather than that of a check.
var errRequestFailed = errors.New("a request's connection failed")

// checkTimeout is the error of a check that has timed out. Its value is the timeout.
type checkTimeout time.Duration

func (t checkTimeout) Error() string { return fmt.Sprintf("timeout of %v", time.Duration(t)) }

func (checkTimeout) Timeout() bool { return true }
