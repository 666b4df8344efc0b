package lbcore

import "github.com/tandem-lb/tandem/lbcore/internal/loop"

// retryPause is the wait of a request that no backend has accepted: see PoolConfig.RetryDelay. Such retries need no
// budget, since the delay bounds their rate.
type retryPause struct {
	x     *exchange
	last  *Backend // on which it failed last
	timer loop.Timer
}

// pauseForRetry reports whether the request waits, after its attempt on b has failed and no other backend is left.
func (x *exchange) pauseForRetry(b *Backend, kind failureKind) bool {
	delay := x.pool.cfg.RetryDelay
	if delay <= 0 || kind != connectFailed && kind != connectTimeout {
		return false
	}
	x.pause = &retryPause{x: x, last: b}
	x.w.Wheel.Set(&x.pause.timer, x.pause, x.w.Now()+delay)
	return true
}

// endPause is called whenever the request stops waiting, for any reason.
func (x *exchange) endPause() {
	if x.pause != nil {
		x.w.Wheel.Stop(&x.pause.timer)
		x.pause = nil
	}
}

// Expired implements loop.Expirer. An app that restarts is back before its checks say so. So if no backend is up, the
// last one is tried again, unless the pool's clients must never be with a backend that is down.
func (p *retryPause) Expired() {
	x, c := p.x, p.x.c
	x.endPause()
	x.pool = x.pool.pool.view.Load()
	got := x.pool.pick(pickRequest{slot: x.w.slot, key: x.key, preferred: x.preferred, scratch: &x.w.scratch})
	if got.b == nil && !got.full && !p.last.retired.Load() && !p.last.drain.Load() && !x.pool.cfg.CloseOnDown {
		if ok, held := p.last.reserve(); ok {
			got = pickResult{b: p.last, reserved: held}
		}
	}
	x.dispatchTo(got)
	c.run()
}
