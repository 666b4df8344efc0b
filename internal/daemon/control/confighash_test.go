package control

import (
	"fmt"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

func TestOnlyHashesOfOneVersionAreCompared(t *testing.T) {
	for _, c := range []struct{ version, hash, want string }{
		{"1.7", "2:aa", "[] []"},
		{"1.7", "2:bb", "[lb2] []"},
		{"1.6", "2:bb", "[] [lb2]"},
		{"1.7", "", "[] []"},
	} {
		members := []membership.Member{{Name: "lb2", State: membership.StateAlive, Meta: membership.Meta{Role: membership.RoleBalancer, Version: c.version, Config: c.hash}}}
		got := compareConfigs(&ipc.ControlStart{Version: "1.7", ConfigHash: "aa"}, members)
		if got := fmt.Sprint(got.Others, got.NotCompared); got != c.want {
			t.Errorf("%+v: others, not compared: %q", c, got)
		}
	}
}
