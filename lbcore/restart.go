package lbcore

import (
	"slices"
	"time"
)

// The pauses within PoolConfig.RestartWait grow from the first of these to the second.
const minRestartPause, maxRestartPause = 50 * time.Millisecond, 500 * time.Millisecond

// pauseAfter returns the next pause of a request that no backend accepts, and that has paused so long in all. 0 means that it
// has waited enough.
func (c *PoolConfig) pauseAfter(paused time.Duration) time.Duration {
	switch {
	case c.RetryDelay > 0 && paused < time.Duration(*c.Retries)*c.RetryDelay:
		return c.RetryDelay
	case c.RetryDelay > 0, *c.Retries == 0, paused >= c.RestartWait:
		return 0
	}
	return min(max(paused, minRestartPause), maxRestartPause)
}

// returnBy returns poolView.returnBy for the view that follows old. An app that restarts together with its agent refuses
// nothing, since it drains and leaves the pool first. p.mu is held.
func (p *Pool) returnBy(old, next *poolView) time.Duration {
	stays := func(b *Backend) bool { return !b.drain.Load() }
	switch {
	case len(next.avail) > 0, p.keepsShare.Load(), p.cfg.RestartWait == 0:
		return 0
	case len(old.avail) == 0:
		return old.returnBy
	case slices.ContainsFunc(p.backends, stays), len(p.maintenance) > 0:
		return 0
	}
	return p.proxy.engine.now() + p.cfg.RestartWait
}
