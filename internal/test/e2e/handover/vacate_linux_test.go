package handover

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestTheAdviceEmptiesAHostWithOneOfTwoGroups(t *testing.T) {
	s := rig.NewTwoGroupSite(t)
	s.Run("lb1", "handover", "--group", "b")
	s.UntilStates("active backup", "backup active")
	rig.NoFailures(t, s, func() {
		if out := s.FollowRebootAdvice("lb1", "after a handover"); !strings.Contains(out, "b: lb2 is active already; a: lb2 is active") || strings.Contains(out, "not tested") {
			t.Errorf("the handover says %q", out)
		}
	})
	for _, lb := range rig.Balancers {
		s.Run(lb, "handover", "--to", "lb2")
	}
	s.WantRefusal("lb1", "lb9 is not heard", "handover", "--to", "lb9")
	s.WantRefusal("lb1", "there is no VIP group c", "handover", "--to", "lb2", "--group", "c")
	s.UntilStates("backup backup", "active active")
}
