// Package backoff computes the growing pauses between attempts that keep failing. It has no clock: the caller waits.
package backoff

import "time"

// Backoff gives pauses that begin at Min and double up to Max.
type Backoff struct {
	Min, Max time.Duration
	failures int
}

// Next records a failure, and returns the pause before the next attempt.
func (b *Backoff) Next() time.Duration {
	b.failures++
	return Delay(b.Min, b.Max, b.failures-1)
}

// Reset records a success, so that the next pause is Min.
func (b *Backoff) Reset() { b.failures = 0 }

// Failures returns the number of failures since the last success.
func (b *Backoff) Failures() int { return b.failures }

// Delay returns first doubled n times, but no more than limit.
func Delay(first, limit time.Duration, n int) time.Duration {
	if n = max(n, 0); first > limit>>n {
		return limit
	}
	return first << n
}
