package e2e

import (
	"strings"
	"syscall"
	"testing"
	"time"
)

// pausedPair lets the active's machine stand still for two seconds after the takeover. A client sends a request on its idle
// connection meanwhile, and must get the response.
func pausedPair(s *site, before func()) (woken string) {
	s.conf = strings.Replace(briefly(pairConf("")), "[proxy]\n", "[proxy]\npause_time = '30s'\n", 1)
	woken = s.pair()
	s.untilLossless(other(woken))
	kept := s.keepAlives(1)[0]
	s.untilKnown(other(woken), 1)
	before()

	s.signalAll(woken, syscall.SIGSTOP)
	s.must(s.hosts[woken].Isolate())
	s.must(kept.request("/"))
	s.untilState(other(woken), "active")
	time.Sleep(2 * time.Second) // the pause
	s.must(s.hosts[woken].Unisolate())
	s.signalAll(woken, syscall.SIGCONT)
	if _, err := kept.response(); err != nil {
		s.t.Errorf("a request on a kept connection to a paused balancer: got %v, want its response", err)
	}
	return woken
}

// Requests outlast the pause, and drain_time, too.
func TestAPauseEndsNoConnection(t *testing.T) {
	s := newSite(t)
	var busy *waiters
	woken := pausedPair(s, func() { busy = s.wait(5, 15*time.Second) })
	busy.answered()
	s.untilSays(other(woken), "why", "The machine of "+woken+", or its keeper, stood still for")
}

func TestEitherBalancerCanBeRebootedAfterAPause(t *testing.T) {
	t.Parallel()
	t.Run("the one that woke", func(t *testing.T) {
		s := newSite(t)
		woken := pausedPair(s, func() { s.keepAlives(1) })
		followRebootAdvice(s, woken, "after a drain")
	})
	t.Run("the active one", func(t *testing.T) {
		s := newSite(t)
		var idle *conn
		woken := pausedPair(s, func() { idle = s.keepAlives(1)[0] })
		followRebootAdvice(s, other(woken), "after a handover")
		if _, err := idle.get("/"); err != nil {
			t.Errorf("a connection from before the pause: got %v, want it kept", err)
		}
	})
}
