package agent

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// An app that has not been well yet is usually just starting, and one that refuses connections has ended. Both are checked
// every eagerInterval, for eagerTime at most. If an app does not answer in time, it is checked at the normal interval,
// since the app or this host is too busy for more.
const (
	eagerInterval = 50 * time.Millisecond
	eagerTime     = 30 * time.Second
)

// checkResult is the result of one check. It counts only for the run of the app that was checked.
type checkResult struct {
	app int
	run int64
	err error // why it failed
}

// checker checks one app until its context ends.
type checker struct {
	probe probe
	every time.Duration
	app   int
	run   atomic.Int64  // number of the app's run; each start and each end begins another one
	again chan struct{} // requests a check at once; capacity 1
}

func newChecker(cfg settings.Check, addr netip.Addr, port uint16, app int) *checker {
	return &checker{probe: newProbe(cfg, addr, port), every: cfg.Interval, app: app, again: make(chan struct{}, 1)}
}

// begin says that the app has started or ended. Results of earlier checks no longer count, and the next check is due at
// once.
func (c *checker) begin() {
	c.run.Add(1)
	chans.Wake(c.again)
}

// loop checks until ctx ends.
func (c *checker) loop(ctx context.Context, out chan<- checkResult) {
	var run int64
	wellUntil := time.Now()
	starting := true
	for ctx.Err() == nil {
		res := checkResult{app: c.app, run: c.run.Load()}
		asked := time.Now()
		res.err = c.probe.run(ctx)
		took := time.Since(asked)
		select {
		case out <- res:
		case <-ctx.Done():
			return
		}
		switch {
		case res.err == nil:
			starting = false
		case res.run != run, hasEnded(res.err):
			starting = true
		}
		if res.err == nil || res.run != run {
			run, wellUntil = res.run, time.Now()
		}
		pause := c.every
		if starting {
			pause = c.next(res.err, took, time.Since(wellUntil))
		}
		c.pause(ctx, pause)
	}
}

// hasEnded reports whether a check has found that the app does not listen.
func hasEnded(err error) bool { return errors.Is(err, syscall.ECONNREFUSED) }

// next returns the pause after a check of an app that is starting. took is the duration of the check, and unwell is
// how long the app has been failing.
func (c *checker) next(err error, took, unwell time.Duration) time.Duration {
	if err == nil || errors.Is(err, check.ErrFull) || took >= c.probe.timeout || unwell >= eagerTime {
		return c.every
	}
	return min(c.every, eagerInterval)
}

// pause waits for d. It returns early if the app starts or ends, or if ctx ends.
func (c *checker) pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-c.again:
	case <-ctx.Done():
	}
}

// probe is one kind of check.
type probe struct {
	checker  *check.Asker
	tls      *tls.Config // nil: plain text
	target   netip.AddrPort
	alsoIPv6 bool // if target refuses the connection, ask ::1: the app may listen on IPv6 only
	timeout  time.Duration
}

// newProbe returns a check of the app that listens at port, on addr or else on this host. cfg must be valid.
func newProbe(cfg settings.Check, addr netip.Addr, port uint16) probe {
	if !addr.IsValid() {
		addr = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	asker, _ := check.New(cfg.Question)
	return probe{checker: asker, tls: tlsOf(cfg.TLS), target: netip.AddrPortFrom(addr, port), timeout: cfg.Timeout}
}

// CheckOnce makes the check of an app as its agent would, and returns why it failed.
func CheckOnce(ctx context.Context, app config.App) error {
	return newProbe(app.Check, app.Addr, app.Port).run(ctx)
}

// tlsOf returns a check's TLS settings; nil: no TLS. Sessions are not resumed, so that each check sees the certificate.
func tlsOf(t *settings.PoolTLS) *tls.Config {
	if t == nil {
		return nil
	}
	cfg := &tls.Config{ServerName: t.ServerName, MinVersion: t.MinVersion, InsecureSkipVerify: !t.Verify}
	if len(t.CAs) > 0 {
		cfg.RootCAs = x509.NewCertPool()
		cfg.RootCAs.AppendCertsFromPEM(t.CAs) // cannot fail: the configuration has parsed them
	}
	return cfg
}

// run does one check and returns why it failed.
func (p probe) run(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, p.timeout, fmt.Errorf("timeout of %v", p.timeout))
	defer cancel()
	err := p.checker.Ask(ctx, p.target, p.tls)
	if p.alsoIPv6 && errors.Is(err, syscall.ECONNREFUSED) {
		err = p.checker.Ask(ctx, netip.AddrPortFrom(netip.IPv6Loopback(), p.target.Port()), p.tls)
	}
	return err
}

// until checks every eagerInterval until a check succeeds. It returns false if ctx ends first.
func (p probe) until(ctx context.Context) bool {
	tick := time.NewTicker(eagerInterval)
	defer tick.Stop()
	for p.run(ctx) != nil {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return ctx.Err() == nil
}

// health decides from the results of checks whether an app is well. It is pure.
type health struct {
	rise, fall int
	healthy    bool
	fresh      bool // no check has succeeded since the app started: one is enough
	streak     int  // results in a row that contradict the present state

	refusesSince time.Time // zero: no check was refused since the last good one
}

// begin resets the state, since the app is new or gone.
func (h *health) begin() { h.healthy, h.fresh, h.streak = false, true, 0 }

// passes reports whether a result counts as a success. A database that is only full stays as it is: if it left its pool,
// its sessions might end, and another server would take its writes.
func (h *health) passes(err error) bool {
	return err == nil || h.healthy && errors.Is(err, check.ErrFull)
}

// maxRestartTime bounds how long an app that does not listen stays announced.
const maxRestartTime = 10 * time.Second

// restarts reports whether a result must not count, since the app may be restarting. An app that refuses is checked very
// often, but it has as much time as fall regular checks would take. Balancers follow the same rule.
func (h *health) restarts(now time.Time, err error, interval time.Duration) bool {
	if err == nil || !h.healthy {
		h.refusesSince = time.Time{}
		return false
	}
	if hasEnded(err) && h.refusesSince.IsZero() {
		h.refusesSince = now
	}
	return now.Before(h.refusesSince.Add(min(time.Duration(h.fall)*interval, maxRestartTime)))
}

// observe records the result of a check and reports whether the app is well.
func (h *health) observe(passed bool) bool {
	switch {
	case passed == h.healthy:
		h.streak = 0
		return h.healthy
	case passed && h.fresh:
		h.streak = h.rise
	default:
		h.streak++
	}
	if need := map[bool]int{true: h.rise, false: h.fall}[passed]; h.streak >= need {
		h.healthy, h.streak, h.fresh = passed, 0, false
	}
	return h.healthy
}
