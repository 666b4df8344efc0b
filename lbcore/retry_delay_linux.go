package lbcore

import "github.com/tandem-lb/tandem/lbcore/internal/loop"

// A request that a backend has not accepted may wait and try again, since the app may be restarting. It does so if no
// other backend is left, or if its client sticks to that one. Such retries need no budget, since the pauses bound their
// rate. See PoolConfig.RestartWait and PoolConfig.RetryDelay.

// maxPaused is how many requests of one loop may wait like this.
const maxPaused = 4096

// retryPause is one pause of a request.
type retryPause struct {
	x     *exchange
	last  *Backend // on which it failed last
	timer loop.Timer
}

// mayPause reports whether the request may wait after this failure.
func (x *exchange) mayPause(f failure, v retryDecision) bool {
	switch {
	case !x.canPause():
		return false
	case f.refused:
		return f.replayable
	case f.unread:
		return v.retry
	}
	unaccepted := f.kind == connectFailed || f.kind == connectTimeout
	return unaccepted && v.retry && x.pool.cfg.RetryDelay > 0
}

// canPause reports whether the request has time left to wait, and its loop has room for it.
func (x *exchange) canPause() bool {
	return x.w.paused < maxPaused && x.pool.cfg.pauseAfter(x.pausedFor) > 0
}

// pauseForRetry lets the request wait after its attempt on b, which is nil if there was no backend to try.
func (x *exchange) pauseForRetry(b *Backend, f failure) {
	delay := x.pool.cfg.pauseAfter(x.pausedFor)
	if f.unread { // it is repeated only once, so the app must have closed its port by then
		delay = max(delay, maxRestartPause)
	}
	if f.refused { // that took no time, so all backends may be tried again
		clear(x.tried)
		x.tried = x.tried[:0]
	}
	x.pause = &retryPause{x: x, last: b}
	x.pausedFor += delay
	x.w.paused++
	x.w.Wheel.Set(&x.pause.timer, x.pause, x.w.Now()+delay)
}

// endPause is called whenever the request stops waiting, for any reason.
func (x *exchange) endPause() {
	if x.pause != nil {
		x.w.Wheel.Stop(&x.pause.timer)
		x.w.paused--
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
	stillThere := p.last != nil && !p.last.retired.Load() && !p.last.drain.Load()
	if got == (pickResult{}) && stillThere && !x.pool.cfg.CloseOnDown {
		if ok, held := p.last.reserve(); ok {
			got = pickResult{b: p.last, reserved: held}
		}
	}
	x.dispatchTo(got)
	c.run()
}
