package lbcore

import (
	"fmt"
	"time"
)

// OutlierConfig ejects backends that fail requests, whatever their checks say (passive health, like Envoy's outlier
// detection). The zero value ejects none.
type OutlierConfig struct {
	// Consecutive5xx is how many responses in a row with a status of 500 or more eject a backend; 0 turns this off.
	Consecutive5xx int
	// ConsecutiveErrors is how many errors in a row eject a backend; 0 turns this off. An error is a failed connection,
	// an invalid response, or a timeout. Concurrent requests that time out count as one error.
	ConsecutiveErrors int
	// EjectionTime is how long the first ejection lasts (default 30 s). The nth ejection in a row lasts n times as
	// long, up to MaxEjectionTime (default 5 min). Both must be between 100 ms and 24 h.
	EjectionTime, MaxEjectionTime time.Duration
	// MaxEjected is the percentage of a pool's backends that may be ejected at one time, 1 to 100 (default 10). The
	// resulting number is raised to 1 if it is lower. The last backend that can serve is ejected only if MaxEjected is
	// 100.
	MaxEjected int
}

func (c *OutlierConfig) on() bool { return c.Consecutive5xx > 0 || c.ConsecutiveErrors > 0 }

func (c *OutlierConfig) check(bad func(string, ...any)) {
	orDefault(&c.EjectionTime, 30*time.Second)
	orDefault(&c.MaxEjectionTime, max(5*time.Minute, c.EjectionTime))
	if c.MaxEjected == 0 {
		c.MaxEjected = 10
	}
	if min(c.Consecutive5xx, c.ConsecutiveErrors) < 0 || max(c.Consecutive5xx, c.ConsecutiveErrors) > 10_000 {
		bad("ejection after %d responses and %d errors: want 1 to 10000, or 0 for never", c.Consecutive5xx, c.ConsecutiveErrors)
	}
	if c.EjectionTime < 100*time.Millisecond || c.MaxEjectionTime < c.EjectionTime || c.MaxEjectionTime > 24*time.Hour {
		bad("ejection for %v to %v: want 100ms to 24h, and a maximum no shorter than the first", c.EjectionTime, c.MaxEjectionTime)
	}
	if c.MaxEjected < 1 || c.MaxEjected > 100 {
		bad("%d percent ejected at most: want 1 to 100", c.MaxEjected)
	}
}

// ejectionHistory remembers the ejections of one backend, so that repeated ones last longer. Only the checker uses it.
type ejectionHistory struct {
	times int       // ejections in a row; it falls by one for each EjectionTime without an ejection
	until time.Time // the end of the last ejection
}

// eject records an ejection that begins now, and returns its end.
func (e *ejectionHistory) eject(now time.Time, c *OutlierConfig) time.Time {
	if quietFor := now.Sub(e.until); e.times > 0 && quietFor > 0 {
		e.times = max(0, e.times-int(min(quietFor/c.EjectionTime, 1<<20)))
	}
	e.times = min(e.times+1, 1<<20)
	e.until = now.Add(min(c.EjectionTime*time.Duration(min(e.times, int(c.MaxEjectionTime/c.EjectionTime)+1)), c.MaxEjectionTime))
	return e.until
}

// mayEject reports whether a pool of n backends may eject another one. ejected is how many are ejected already, and
// percent is OutlierConfig.MaxEjected.
func mayEject(ejected, n, percent int) bool {
	return n > 1 && ejected < max(1, n*percent/100)
}

// ejection says why a backend gets no requests, even if it passes its checks.
type ejection struct {
	since, until time.Time
	reason       string
}

func (e *ejection) String() string {
	return fmt.Sprintf("ejected for %v: %s", e.until.Sub(e.since).Round(time.Millisecond), e.reason)
}

// healthy reports whether the backend is up and not ejected.
func (b *Backend) healthy() bool { return b.status.Load().up && b.ejection.Load() == nil }

// observeResponse counts a response towards the ejection of b. class is the first digit of its status. Loops call it.
func (b *Backend) observeResponse(class int, c *OutlierConfig) {
	if !c.on() {
		return
	}
	if b.consecutiveErrors.Load() != 0 {
		b.consecutiveErrors.Store(0)
	}
	switch {
	case class < 5:
		if b.consecutive5xx.Load() != 0 {
			b.consecutive5xx.Store(0)
		}
	case c.Consecutive5xx > 0:
		if n := b.consecutive5xx.Add(1); int(n) >= c.Consecutive5xx {
			b.suspectOutlier(fmt.Sprintf("%d responses of 5xx in a row", n))
		}
	}
}

// observeSilence counts a request that has timed out as an error of b. It waited from began until now, on the loops'
// clock. Requests whose waits overlap count as one error, since a single stall of the backend has delayed them all.
func (b *Backend) observeSilence(c *OutlierConfig, began, now time.Duration) {
	counted := b.silenceCountedAt.Load()
	if int64(began) >= counted && b.silenceCountedAt.CompareAndSwap(counted, int64(now)) {
		b.observeError(c)
	}
}

// observeError is called by loops for each error of the backend.
func (b *Backend) observeError(c *OutlierConfig) {
	if c.ConsecutiveErrors == 0 {
		return
	}
	if n := b.consecutiveErrors.Add(1); int(n) >= c.ConsecutiveErrors {
		b.suspectOutlier(fmt.Sprintf("%d errors in a row", n))
	}
}

// suspectOutlier asks the checker to eject the backend. It never blocks.
func (b *Backend) suspectOutlier(reason string) {
	if c := b.pool.proxy.checks; b.ejection.Load() == nil && !b.ejectDue.Swap(true) {
		c.post(func() {
			c.eject(b, reason)
			b.ejectDue.Store(false)
		})
	}
}

// eject ejects the backend if its pool allows that, and records the ejection in e. It returns nil if it has not ejected
// the backend. Only the checker calls it.
func (b *Backend) eject(e *ejectionHistory, reason string, now time.Time) *ejection {
	p := b.pool
	b.consecutive5xx.Store(0)
	b.consecutiveErrors.Store(0)
	c := &p.view.Load().cfg.Outlier
	if !c.on() || b.ejection.Load() != nil {
		return nil
	}
	next := *e
	out := &ejection{since: now, until: next.eject(now, c), reason: reason}
	if !p.tryEject(b, out, c.MaxEjected) {
		return nil
	}
	*e = next
	b.ejections.Add(1)
	p.refresh()
	p.proxy.log.Warn("backend ejected", b.logAttrs("for", out.until.Sub(now), "reason", reason)...)
	return out
}

// uneject ends the ejection, if there is one.
func (b *Backend) uneject() {
	if b.endEjection() {
		b.pool.refresh()
	}
}

// endEjection ends the backend's ejection, and reports whether it was ejected. The caller must publish the change.
func (b *Backend) endEjection() bool {
	if b.ejection.Swap(nil) == nil {
		return false
	}
	b.pool.proxy.log.Info("an ejected backend is back", b.logAttrs()...)
	return true
}

// tryEject ejects b, if the pool allows one more ejected backend.
func (p *Pool) tryEject(b *Backend, out *ejection, percent int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for _, o := range p.backends {
		if o.ejection.Load() != nil {
			n++
		}
	}
	if !mayEject(n, len(p.backends), percent) || !p.canDoWithout(b) {
		p.ejectRefused.Add(1)
		return false
	}
	b.ejection.Store(out)
	return true
}

// canDoWithout reports whether the pool can spare b: either another backend is healthy and takes new clients, or
// MaxEjected is 100 and more than one backend is in service. p.mu is held.
func (p *Pool) canDoWithout(b *Backend) bool {
	inService := 0
	for _, o := range p.backends {
		if o.drain.Load() || o.stickOnly.Load() {
			continue
		}
		if inService++; o != b && o.healthy() {
			return true
		}
	}
	return inService > 1 && p.cfg.Outlier.MaxEjected == 100
}

// endEjectionsIfEmpty ends all ejections if no other backend can take new clients. p.mu is held.
func (p *Pool) endEjectionsIfEmpty() {
	if p.canDoWithout(nil) {
		return
	}
	for _, b := range p.backends {
		b.endEjection()
	}
}
