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

// An operator who is told to restart by hand must get the edit with that restart.
func TestOnlyAnEditThatIsAtFaultIsSetAside(t *testing.T) {
	for bundle, loads := range map[string]bool{
		"bad-lb1": false, "bad-lb2": false, "cut": false, "empty": false, "busy-lb1": false, "manual": true, "nat": true,
	} {
		w := newWorld(t, 2)
		lb1 := w.machines[0]
		lb1.disk = bundle
		w.refused(0, bundle, "")
		lb1.cut()
		if lb1.start(); (lb1.inEffect == bundle) != loads {
			t.Errorf("after the refusal of %q, a start has %q", bundle, lb1.inEffect)
		}
	}
}

// renewal replaces the part of a bundle after "+".
type renewal struct{}

func textOf(bundle []byte) string {
	text, _, _ := strings.Cut(string(bundle), "+")
	return text
}

func (renewal) Amend(bundle []byte) ([]byte, string, error) {
	return []byte(textOf(bundle) + "+new"), textOf(bundle) + "+new", nil
}

func (renewal) SameText(a, b []byte) bool { return textOf(a) == textOf(b) }

func TestAnAmendmentSpreadsNoChangeByHand(t *testing.T) {
	w := newWorld(t, 2)
	renew := func() error {
		_, err := w.command(0, func(c *Coordinator) (Result, error) {
			return c.Amend(w.newOrder(""), renewal{})
		})
		return err
	}
	w.mustApply(0, "second+old")
	w.machines[0].edit("edited+old")
	if err := renew(); err == nil || !strings.Contains(err.Error(), "lb1 was changed by hand") {
		t.Errorf("after a reload of an edit: %v", err)
	}
	w.machines[0].edit("second+reloaded")
	if err := renew(); err != nil {
		t.Errorf("after a reload of the certificate: %v", err)
	}
	w.allHave("second+new")
}
