package lbcore

import "time"

// RetryBudget bounds how many requests of a pool are sent again, so that retries do not finish off overloaded backends.
// Over the last ten seconds, the retries may amount to Percent of the requests, plus PerSecond for each second. The
// fields have no defaults, so an empty budget allows no retry.
type RetryBudget struct {
	Percent   int // 0 to 100
	PerSecond int // 0 to 10,000; lets a pool with few requests retry, too
}

func (b *RetryBudget) check(bad func(string, ...any)) {
	if b.Percent < 0 || b.Percent > 100 || b.PerSecond < 0 || b.PerSecond > 10_000 {
		bad("retry budget of %d percent and %d per second: want 0 to 100 and 0 to 10000", b.Percent, b.PerSecond)
	}
}

// budgetSeconds is how many seconds a budget looks back.
const budgetSeconds = 10

// retryWindow counts one loop's requests and retries to a pool, for each of the last budgetSeconds seconds. It reads no
// clock: the caller passes now, from any clock that does not go back.
type retryWindow struct {
	second int64 // the newest second
	counts [budgetSeconds]struct{ requests, retries int }
}

// advance forgets counts that are too old.
func (s *retryWindow) advance(now time.Duration) {
	second := int64(now / time.Second)
	for ; s.second < second; s.second++ {
		if second-s.second > budgetSeconds {
			s.second = second - budgetSeconds
		}
		s.counts[(s.second+1)%budgetSeconds] = struct{ requests, retries int }{}
	}
}

// request records that a request was given to the pool.
func (s *retryWindow) request(now time.Duration) {
	s.advance(now)
	s.counts[s.second%budgetSeconds].requests++
}

// retry reports whether the budget allows another retry, and counts the retry if so. Each loop gets an equal part of
// PerSecond.
func (s *retryWindow) retry(now time.Duration, b *RetryBudget, loops int) bool {
	s.advance(now)
	requests, retries := 0, 0
	for _, g := range s.counts {
		requests += g.requests
		retries += g.retries
	}
	maximum := requests*b.Percent/100 + (b.PerSecond*budgetSeconds+loops-1)/loops
	if retries >= maximum {
		return false
	}
	s.counts[s.second%budgetSeconds].retries++
	return true
}

// spendRetry charges one retry to the budget of a loop's slot, and reports whether the budget allowed it.
func (v *poolView) spendRetry(slot int) bool {
	n, loops := v.slots.at(slot), len(v.slots)-1
	if b := v.cfg.RetryBudget; b == nil || n.retryWindow.retry(v.pool.proxy.engine.now(), b, loops) {
		return true
	}
	n.retriesRefused.Add(1)
	return false
}
