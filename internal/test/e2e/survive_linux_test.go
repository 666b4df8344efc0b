package e2e

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A killed keeper loses the VIP, but its host and its proxy live on. No client that waits for an
// answer loses it.
func TestRequestsInFlightSurviveAKilledKeeper(t *testing.T) {
	s, active := newKeyedPair(t)
	s.untilLossless(other(active))
	w := s.wait(20, 15*time.Second)
	s.untilKnown(other(active), 20)
	s.kill(s.process(active, "keeper"))
	s.untilOwnedBy(other(active))
	if _, err := s.keepAlives(1)[0].get("/"); err != nil {
		t.Errorf("a new client: %v", err)
	}
	w.answered()
}

// A link that is down for half a second makes the peer take over, but breaks no connection.
func TestRequestsInFlightSurviveABlinkOfTheActivesLink(t *testing.T) {
	s, active := newKeyedPair(t)
	s.untilLossless(other(active))
	w := s.wait(20, 15*time.Second)
	s.untilKnown(other(active), 20)
	s.blip(active, 500*time.Millisecond)
	w.answered()
}

// A node that stands still for some seconds loses the VIP, but not its connections.
func TestRequestsInFlightSurviveAFrozenNode(t *testing.T) {
	tagged(t, rights)
	s, active := newKeyedPair(t)
	s.untilLossless(other(active))
	w := s.wait(20, 15*time.Second)
	s.untilKnown(other(active), 20)
	s.signalAll(active, syscall.SIGSTOP)
	s.untilOwnedBy(other(active))
	time.Sleep(2 * time.Second) // long enough for the new active to ask the former one's host several times
	s.signalAll(active, syscall.SIGCONT)
	s.untilBackup(active)
	w.answered()
}

// Just after a handover, while the old active still drains, the keeper of the new one is killed. The old active takes
// over again, and no client that waits for an answer of either node loses it.
func TestRequestsInFlightSurviveAKilledKeeperDuringADrain(t *testing.T) {
	testenv.ForFullCI(t)
	s, a := newKeyedPair(t)
	b := other(a)
	s.untilLossless(a)
	s.untilLossless(b)
	first := s.wait(10, 20*time.Second)
	if out, err := s.tandem(a, "handover"); err != nil {
		t.Fatal(out, err)
	}
	s.untilOwnedBy(b)
	second := s.wait(10, 15*time.Second)
	s.untilKnown(a, 10)
	s.until(a+" has a table that knows its connections for two drains, of 5 minutes each, and a minute", func() (bool, string) {
		rules := s.runNft(a, "list", "ruleset")
		return strings.Contains(rules, "timeout 11m") && strings.Contains(rules, "fwd ip to"), rules
	})
	s.kill(s.process(b, "keeper"))
	s.untilOwnedBy(a)
	first.answered()
	second.answered()
}
