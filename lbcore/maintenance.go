package lbcore

import (
	"cmp"
	"time"
)

// A backend in maintenance is one that drains and is not checked. So it keeps its connections and its counters. When the
// maintenance ends it counts as new, and gets requests after one good check.

// forMaintenance returns the configuration that a backend has during its maintenance.
func (c BackendConfig) forMaintenance() BackendConfig {
	c.Drain, c.Unchecked = true, true
	c.Unreachable, c.Failing = false, ""
	c.Weight = cmp.Or(c.Weight, DefaultWeight)
	return c
}

// setMaintenance is called with the pool's mu held, before the change is published.
func (b *Backend) setMaintenance(on bool) {
	if b.maint.Load() == on {
		return
	}
	c := b.pool.proxy.checks
	if on {
		b.maint.Store(true)
		c.post(func() {
			b.countChange(false)
			b.pool.proxy.engine.backendGone(b)
		})
		return
	}
	b.status.Store(notChecked(time.Now()))
	b.maint.Store(false)
	c.post(func() {
		b.checking.health = health{}
		b.status.Store(notChecked(time.Now())) // the checker may have replaced it meanwhile
		b.pool.refresh()
		c.recheck(b)
	})
}
