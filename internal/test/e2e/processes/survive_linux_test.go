package processes

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// A killed keeper loses the VIP, but its host and its proxy live on. No client that waits for an
// answer loses it.
func TestRequestsInFlightSurviveAKilledKeeper(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s, active := rig.NewKeyedPair(t)
	s.UntilLossless(rig.Other(active))
	w := s.Wait(20, 15*time.Second)
	s.UntilKnown(rig.Other(active), 20)
	s.Kill(s.Process(active, "keeper"))
	s.UntilOwnedBy(rig.Other(active))
	if _, err := s.KeepAlives(1)[0].Get("/"); err != nil {
		t.Errorf("a new client: %v", err)
	}
	w.Answered()
}

// A link that is down for half a second makes the peer take over, but breaks no connection.
func TestRequestsInFlightSurviveABlinkOfTheActivesLink(t *testing.T) {
	s, active := rig.NewKeyedPair(t)
	s.UntilLossless(rig.Other(active))
	w := s.Wait(20, 15*time.Second)
	s.UntilKnown(rig.Other(active), 20)
	s.Blip(active, 500*time.Millisecond)
	w.Answered()
}

// A node that stands still for some seconds loses the VIP, but not its connections.
func TestRequestsInFlightSurviveAFrozenNode(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s, active := rig.NewKeyedPair(t)
	s.UntilLossless(rig.Other(active))
	w := s.Wait(20, 15*time.Second)
	s.UntilKnown(rig.Other(active), 20)
	s.SignalAll(active, syscall.SIGSTOP)
	s.UntilOwnedBy(rig.Other(active))
	time.Sleep(2 * time.Second) // long enough for the new active to ask the former one's host several times
	s.SignalAll(active, syscall.SIGCONT)
	s.UntilBackup(active)
	w.Answered()
}

// Just after a handover, while the old active still drains, the keeper of the new one is killed. The old active takes
// over again, and no client that waits for an answer of either node loses it.
func TestRequestsInFlightSurviveAKilledKeeperDuringADrain(t *testing.T) {
	s, a := rig.NewKeyedPair(t)
	b := rig.Other(a)
	s.UntilLossless(a)
	s.UntilLossless(b)
	first := s.Wait(10, 20*time.Second)
	if out, err := s.Tandem(a, "handover"); err != nil {
		t.Fatal(out, err)
	}
	s.UntilOwnedBy(b)
	second := s.Wait(10, 15*time.Second)
	s.UntilKnown(a, 10)
	s.Until(a+" has a table that knows its connections for two drains, of 5 minutes each, and a minute", func() (bool, string) {
		rules := s.RunNft(a, "list", "ruleset")
		return strings.Contains(rules, "timeout 11m") && strings.Contains(rules, "fwd ip to"), rules
	})
	s.Kill(s.Process(b, "keeper"))
	s.UntilOwnedBy(a)
	first.Answered()
	second.Answered()
}
