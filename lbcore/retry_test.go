package lbcore

import (
	"testing"
	"time"
)

func TestRetry(t *testing.T) {
	type attempt struct {
		failure
		retryState
	}
	get := attempt{repeatable: true, replayable: true, sent: true}
	post := attempt{replayable: true, sent: true}
	upload := attempt{sent: true} // a body was passed on and is gone
	with := func(f attempt, change func(*attempt)) attempt { change(&f); return f }
	unsent := func(f *attempt) { f.sent = false }
	reused := func(f *attempt) { f.reused = true }
	kind := func(f attempt, k failureKind) attempt { f.kind = k; return f }
	decide := func(a attempt, retries int) retryDecision {
		return decideRetry(a.failure, &a.retryState, backendFacts{}, &PoolConfig{Retries: &retries})
	}
	again, give502, give504 := retryDecision{another: true, status: 502}, retryDecision{status: 502}, retryDecision{status: 504}

	for _, tc := range []struct {
		name string
		f    attempt
		want retryDecision
	}{
		{"refused: whatever the method", with(kind(post, connectFailed), unsent), again},
		{"no connection in time: whatever the method", with(kind(post, connectTimeout), unsent), retryDecision{another: true, status: 504}},
		{"refused for the fourth time: enough", with(kind(get, connectFailed), func(f *attempt) { f.sent, f.tried = false, make([]*Backend, 3) }), give502},
		{"died with nothing sent: whatever the method", with(kind(post, connClosed), unsent), again},
		{"died silent, GET: again", kind(get, connClosed), again},
		{"died silent, POST: it may have been received", kind(post, connClosed), give502},
		{"died silent on a kept connection, GET: the same backend will do", with(kind(get, connClosed), reused), retryDecision{another: true, same: true, free: true, status: 502}},
		{"reset one stream of a kept connection, GET: within the budget", with(kind(get, connClosed), func(f *attempt) { f.reused, f.streamReset = true, true }), retryDecision{another: true, same: true, status: 502}},
		{"died silent on a kept connection, POST: it may have been received", with(kind(post, connClosed), reused), give502},
		{"died silent, upload: the body is gone", kind(upload, connClosed), give502},
		{"died silent a second time, GET: it kills backends", with(kind(get, connClosed), func(f *attempt) { f.tried, f.resent = make([]*Backend, 1), true }), give502},
		{"refused after it was repeated: still not received", with(kind(get, connectFailed), func(f *attempt) { f.sent, f.tried, f.resent = false, make([]*Backend, 1), true }), again},
		{"declared down while silent, GET: again", kind(get, declaredDown), retryDecision{another: true, wait: true, status: 502}},
		{"declared down while silent, POST: wait", kind(post, declaredDown), retryDecision{wait: true, status: 502}},
		{"declared down before anything was sent, POST: again", with(kind(post, declaredDown), unsent), retryDecision{another: true, wait: true, status: 502}},
		{"malformed: final", kind(get, malformed), give502},
		{"no answer in time: final", kind(get, serverTimeout), give504},
	} {
		if got := decide(tc.f, 3); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", tc.name, got, tc.want)
		}
	}
	if got := decide(with(kind(get, connectFailed), unsent), 0); got != give502 {
		t.Errorf("with no retries allowed: got %+v", got)
	}
}

// A request is repeated only once after a backend may have acted upon it, so such failures must be told from others.
func TestWhichBackendMayHaveActedUponARequest(t *testing.T) {
	for f, want := range map[failure]bool{
		{kind: connectFailed}:            false,
		{kind: connClosed}:               false,
		{kind: connClosed, sent: true}:   true,
		{kind: declaredDown, sent: true}: true,
		{kind: unacked, sent: true}:      false,
	} {
		if got := f.mayHaveActed(); got != want {
			t.Errorf("%s, sent: %v: %v", f.kind, f.sent, got)
		}
	}
}

func TestRetriesAreAShareOfTheTrafficAndAFloor(t *testing.T) {
	var s retryWindow
	b := &RetryBudget{Percent: 20, PerSecond: 2}
	allowed := func(now time.Duration) (n int) {
		for s.retry(now, b, 2) {
			n++
		}
		return n
	}
	if n := allowed(0); n != 10 {
		t.Errorf("%d retries without traffic, want this loop's half of 2 for 10 seconds", n)
	}
	for range 1000 {
		s.request(time.Second)
	}
	if n := allowed(time.Second); n != 200 {
		t.Errorf("%d retries more for 1000 requests, want 200", n)
	}
	if n := allowed(9 * time.Second); n != 0 {
		t.Errorf("%d retries within the ten seconds, want none", n)
	}
	if n := allowed(10 * time.Second); n != 10 {
		t.Errorf("%d retries when the first ten are forgotten, want 10", n)
	}
	if n := allowed(time.Hour); n != 10 {
		t.Errorf("%d retries after an hour, want 10", n)
	}
	b = &RetryBudget{}
	if n := allowed(2 * time.Hour); n != 0 {
		t.Errorf("%d retries of a budget of none", n)
	}
}
