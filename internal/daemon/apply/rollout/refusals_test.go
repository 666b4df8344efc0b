package rollout

import (
	"strings"
	"testing"
)

func TestADryRunForeseesARestartThatWouldBeRefused(t *testing.T) {
	dry := func(o *Order) { o.DryRun = true }
	w := newWorld(t, 2)
	w.everyVoteNeeded = true
	if _, err := w.apply(0, "second", dry); err != nil {
		t.Errorf("without a restart: %v", err)
	}
	if r, err := w.apply(0, "vip", dry); err == nil || !strings.Contains(err.Error(), "without its vote no balancer has a majority") {
		t.Errorf("with a restart: %q, %v", r.Message, err)
	}
	if _, err := w.apply(0, "vip"); err == nil || !strings.Contains(err.Error(), "without its vote no balancer has a majority") {
		t.Errorf("the real apply: %v", err)
	}
	if _, err := w.apply(0, "vip", dry, force); err != nil {
		t.Errorf("forced: %v", err)
	}
}

func TestARefusalThatOffersForceNamesTheMissingVote(t *testing.T) {
	w := newWorld(t, 2)
	w.everyVoteNeeded = true
	if _, err := w.apply(0, "vip nat"); err == nil || !strings.Contains(err.Error(), "--force") || !strings.Contains(err.Error(), "majority") {
		t.Error(err)
	}
}

func TestADryRunSaysThatNoBalancerCouldTakeOver(t *testing.T) {
	w := newWorld(t, 2)
	w.machines[1].state.Outdated = "it is unfit"
	if _, err := w.apply(0, "vip", func(o *Order) { o.DryRun = true }); err != nil || !strings.Contains(strings.Join(w.said, "\n"), "no other balancer can take over") {
		t.Errorf("%v, %q", err, w.said)
	}
}

func TestAVersionThatLeavesNoSpareIsUndoneWithTheReason(t *testing.T) {
	if _, err := newWorld(t, 2).apply(0, "vip unfit"); err == nil || !strings.Contains(err.Error(), "lacks the present server") {
		t.Error(err)
	}
}
