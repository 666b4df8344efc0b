package lbcore

import (
	"time"
)

// failure is how one attempt to get a response from a backend ended, before any
// byte of the response was sent to the client.
type failure struct {
	kind failureKind
	// sent says that a byte of the request was given to the kernel: the backend
	// may have received it.
	sent bool
	// reused says that the connection had served a request before, so that the
	// backend may have closed it just then.
	reused bool
	// streamReset says that the backend has reset this request alone, and keeps the connection.
	streamReset bool
	// repeatable says that the method is idempotent (RFC 9110, 9.2.2) and that
	// no byte of a body would be missing in a second attempt.
	repeatable bool
	// replayable says that all bytes of the request sent or taken from the
	// client so far are still at hand.
	replayable bool
	// attempts made so far, this one included.
	attempts int
	// resent says that the request was already sent again once after a
	// backend may have acted upon it.
	resent bool
	// pinned says that its client would lose its session at another backend.
	pinned bool
	// silence says that no answer has come, not even a refusal.
	silence bool
	// refused says that nothing listens at the backend's address.
	refused bool
	// unread says that a new connection was reset, as are those in the listen queue of an app that stops.
	unread bool
	// backendGone says that the backend is down, or has left its pool.
	backendGone bool
}

// mayHaveActed reports whether the backend may have acted upon the request. One that acknowledged nothing has not.
func (f failure) mayHaveActed() bool { return f.sent && f.kind != unacked }

type failureKind uint8

const (
	connectFailed  failureKind = iota + 1 // refused, unreachable
	connectTimeout                        // no response to the handshake
	connClosed                            // connection ended before any byte of a response
	declaredDown                          // checks took the backend down while it was silent
	malformed                             // the response's head is malformed or was cut
	serverTimeout                         // no response in time
	unacked                               // what was sent was not acknowledged (by TCP) when it was due
)

// isSilence reports whether a failure of this kind, with this error, says only that no answer has come.
func (k failureKind) isSilence(err error) bool {
	switch k {
	case connectTimeout, declaredDown, serverTimeout, unacked:
		return true
	}
	return isSilence(err)
}

// termination returns what the access log says of a request that ended like this: which side ended it, in which phase, and
// why. started says that its response had begun.
func (k failureKind) termination(started bool) (who, phase byte, reason string) {
	switch {
	case k == serverTimeout && started:
		return byServerTimeout, inData, "timeout"
	case started:
		return byServer, inData, "cut"
	case k == connectFailed:
		return byServer, inConnect, "bad_gateway"
	case k == connectTimeout:
		return byServerTimeout, inConnect, "bad_gateway"
	case k == serverTimeout:
		return byServerTimeout, inHeaders, "timeout"
	case k == malformed:
		return byProxy, inHeaders, "bad_gateway"
	}
	return byServer, inHeaders, "bad_gateway"
}

// String says what happened, as a sentence about the backend.
func (k failureKind) String() string {
	switch k {
	case connectFailed:
		return "did not accept the connection"
	case connectTimeout:
		return "did not accept the connection in time"
	case connClosed:
		return "closed the connection before responding"
	case declaredDown:
		return "went down before responding"
	case malformed:
		return "sent a malformed or incomplete response"
	case serverTimeout:
		return "did not answer in time"
	case unacked:
		return errUnacked.Error()
	}
	return "unknown"
}

// retryDecision is what to do after a failure.
type retryDecision struct {
	// retry says to try again, on another backend if there is one.
	retry bool
	// same says that the same backend may be tried on a new connection, if there is no other one.
	same bool
	// stay says to try the same backend, on a new connection.
	stay bool
	// free says that the retry budget does not apply.
	free bool
	// wait says to go on waiting: nothing better can be done.
	wait bool
	// status is the client's response if retry is false, or if no backend is left.
	status int
}

// decideRetry returns what to do with a request after a failure. It is pure.
//
// A request that no backend can have received is sent elsewhere, whatever its method. One that a backend may
// have received is repeated only if that is harmless, and only once: a request that kills its backend must not
// kill the next ones.
//
// A backend may close a kept connection at any time, which is no sign of overload. So that retry needs no budget. A
// request has at most one such retry, since only its first attempt uses a kept connection. Nor do the requests that
// have had to wait for their backend: they all leave it at once.
//
// A pinned request stays with its backend after a failure that a healthy backend can cause, but its last retry goes
// elsewhere.
func decideRetry(f failure, retries int) retryDecision {
	v := retryDecision{status: 502}
	untouched := f.kind == connectFailed || f.kind == connectTimeout || !f.sent
	switch f.kind {
	case malformed:
		return v
	case serverTimeout:
		v.status = 504
		return v
	case connectTimeout:
		v.status = 504
	case declaredDown, unacked:
		v.wait = true
	}
	if f.attempts > retries || !f.replayable {
		return v
	}
	if untouched || f.repeatable && !f.resent {
		v.retry = true
		v.same = f.kind == connClosed && f.reused
		waited := f.silence && f.backendGone || f.pinned && (f.silence || f.refused)
		v.free = waited || (v.same && !f.streamReset)
		harmless := f.kind == connectTimeout || v.same
		v.stay = f.pinned && harmless && f.attempts < retries
	}
	return v
}

// RetryBudget bounds how many requests of a pool are sent again, so that retries do not finish off overloaded
// backends. Over the last ten seconds, these may be Percent of the requests, and PerSecond more for each
// second.
type RetryBudget struct {
	Percent   int // 0 to 100
	PerSecond int // so that a pool with little to do may retry, too; 0 to 10,000
}

func (b *RetryBudget) check(bad func(string, ...any)) {
	if b.Percent < 0 || b.Percent > 100 || b.PerSecond < 0 || b.PerSecond > 10_000 {
		bad("retry budget of %d percent and %d per second: want 0 to 100 and 0 to 10000", b.Percent, b.PerSecond)
	}
}

// budgetSeconds is how many seconds a budget looks back.
const budgetSeconds = 10

// retryWindow counts one loop's requests and retries to a pool in each of the last seconds. It is pure: now is any clock
// that does not go back.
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

// retry reports whether a request may be sent again, and counts it then. PerSecond is shared by all loops.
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
