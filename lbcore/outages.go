package lbcore

import "time"

// Outages count the times in which a pool had no backend for new requests.
type Outages struct {
	Count   uint64
	Ended   time.Duration // the duration of those that are over
	Ongoing bool
	Since   time.Time // when the last one began or ended, or else when the pool was made
}

// observe records whether the pool is down now. The wait for its first backend is not in Count.
func (o *Outages) observe(down bool, now time.Time) {
	switch {
	case o.Since.IsZero():
	case down == o.Ongoing:
		return
	case down:
		o.Count++
	default:
		o.Ended += now.Sub(o.Since)
	}
	o.Ongoing, o.Since = down, now
}

// falls is what a backend's changes of health add up to. It is immutable.
type falls struct {
	up           bool
	count        uint64 // how often it has ceased to be up
	failedWhenUp uint64 // failed checks while it was up, until the last change
	failed       uint64 // all failed checks until then
}

// fallsNow returns the falls of b, with the checks that have failed since its last change.
func (b *Backend) fallsNow() (f falls) {
	if last := b.falls.Load(); last != nil {
		f = *last
	}
	failed := b.failedChecks.Load()
	if f.up {
		f.failedWhenUp += failed - f.failed
	}
	f.failed = failed
	return f
}

// countChange is called by the checker when b has gone up, down or into maintenance.
func (b *Backend) countChange(up bool) {
	f := b.fallsNow()
	if f.up && !up {
		f.count++
	}
	f.up = up
	b.falls.Store(&f)
}
