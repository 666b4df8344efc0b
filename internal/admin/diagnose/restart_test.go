package diagnose

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestABalancerThatLeftDuringAChangeIsNotSimplyToBeStarted(t *testing.T) {
	for _, busy := range []bool{false, true} {
		c := pair()
		c.Nodes[0].Status.Config.Applied = &status.Applied{Busy: busy}
		c.Nodes[1].Member = "left"
		if o := absence(c, "default", "lb2"); strings.HasPrefix(o.do, "wait") != busy || !strings.Contains(o.do, "start Tandem on lb2") {
			t.Errorf("busy %v: %+v", busy, o)
		}
	}
}
