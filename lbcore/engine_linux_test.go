package lbcore

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// On a busy machine, loops often stand still for less than a second. That must not be logged.
func TestALoopThatStandsStillForLongIsLoggedOnceAndSoIsItsReturn(t *testing.T) {
	var log strings.Builder
	other, err := loop.New(loop.NewClock(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Discard()
	o := &watchdog{w: &worker{log: slog.New(slog.NewTextHandler(&log, nil))}, all: new(atomic.Pointer[[]frontendListener])}
	n := &watchedLoop{w: &worker{Loop: other, slot: 1}}
	checks := func(k int) int {
		for range k {
			o.check(n)
		}
		n.rounds-- // as if the loop had made a round since the last look
		o.check(n)
		return strings.Count(log.String(), "\n")
	}
	if lines := checks(logAfterChecks - 1); lines != 0 {
		t.Errorf("a short standstill is logged:\n%s", log.String())
	}
	if lines := checks(3 * logAfterChecks); lines != 2 || !strings.Contains(log.String(), "is stuck") || !strings.Contains(log.String(), "has recovered") {
		t.Errorf("after a long standstill the log has\n%s", log.String())
	}
}
