package lbcore

import (
	"cmp"
	"slices"
	"time"
)

// The pauses within PoolConfig.RestartWait grow from the first of these to the second.
const minRestartPause, maxRestartPause = 50 * time.Millisecond, 500 * time.Millisecond

// pauseAfter returns the next pause of a request that no backend accepts, and that has paused so long in all. 0 means that it
// has waited enough.
func (c *PoolConfig) pauseAfter(paused time.Duration) time.Duration {
	if paused >= c.longestWait() {
		return 0
	}
	return cmp.Or(c.RetryDelay, min(max(paused, minRestartPause), maxRestartPause))
}

// longestWait returns after how long a request begins no further pause.
func (c *PoolConfig) longestWait() time.Duration {
	if c.RetryDelay > 0 || *c.Retries == 0 {
		return time.Duration(*c.Retries) * c.RetryDelay
	}
	return c.RestartWait
}

// awaitedUntil returns poolView.awaitedUntil for the view that follows old, which is nil for a new pool. A backend is awaited
// before the first Set, and after the last one has drained or left, as an app does that restarts with its agent. p.mu is held.
func (p *Pool) awaitedUntil(old, next *poolView) time.Duration {
	stays := func(b *Backend) bool { return !b.drain.Load() }
	switch {
	case len(next.avail) > 0, p.keepsShare.Load(), p.cfg.longestWait() == 0:
		return 0
	case old == nil:
	case old.listed != next.listed:
		return 0
	case len(old.avail) == 0:
		return old.awaitedUntil
	case slices.ContainsFunc(p.backends, stays), len(p.maintenance) > 0:
		return 0
	}
	return p.proxy.engine.now() + p.cfg.longestWait()
}

// isLastHope reports whether clients would only get errors if b went down, since all other backends are down or suspect.
// With CloseOnDown it never is, since a backend that goes down may make way for the next writer.
func (v *poolView) isLastHope(b *Backend) bool {
	return !v.cfg.CloseOnDown && len(v.spares) == 0 && !v.trustsAnotherThan(b)
}

func (v *poolView) trustsAnotherThan(b *Backend) bool {
	return slices.ContainsFunc(v.avail, func(o *Backend) bool { return o != b && !o.status.Load().suspect })
}
