package lbcore

import (
	"cmp"
	"time"
)

// health decides from the results of checks whether a backend is up. It is pure: it has no clock and no lock.
// The checker owns it.
//
//	new ──1 good──► up ──fall bad in a row──► down ──rise good in a row──► up
//	new ──1 bad───► down
//	down ──excused──► new
//
// A new backend is up after one good check, so that a new app is used at once. rise counts only after the
// backend has been up before. If the first check of a new backend fails, the app is still starting: later, too,
// one good check is enough.
type health struct {
	rise, fall int
	up         bool
	wasUp      bool // has ever been up, so rise counts from now on
	streak     int  // good checks in a row while down, bad ones while up
}

// pass records a good check, and reports whether it brought the backend up.
func (h *health) pass() bool {
	if h.up {
		h.streak = 0
		return false
	}
	h.streak++
	if h.wasUp && h.streak < h.rise {
		return false
	}
	h.up, h.wasUp, h.streak = true, true, 0
	return true
}

// fail records a bad check or a failed connection, and reports whether it took the backend down.
func (h *health) fail() bool {
	if !h.up {
		h.streak = 0
		return false
	}
	h.streak++
	if h.streak < h.fall {
		return false
	}
	h.up, h.streak = false, 0
	return true
}

// interval returns the time from this check to the next.
func (h *health) interval(c *CheckConfig) time.Duration {
	switch {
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
