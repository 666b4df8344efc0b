package control

import (
	"fmt"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

func TestOnlyHashesOfOneVersionAreCompared(t *testing.T) {
	for _, c := range []struct{ version, hash, want string }{
		{"1.1", "2:aa", "[] [] 2:aa"},
		{"1.1", "2:bb", "[lb2] [] 2:aa"},
		{"1.2", "2:bb", "[] [lb2] 2:aa"},
		{"1.1", "", "[] [] 2:aa"},
		{"1.0", "aa", "[] [] "},
		{"1.0", "bb", "[] [lb2] "},
		{"1.1", "bb", "[] [lb2] "}, // both were built without the repository, and have the same name for their version
	} {
		members := []membership.Member{{Name: "lb2", State: membership.StateAlive, Meta: membership.Meta{Role: membership.RoleBalancer, Version: c.version, Config: c.hash}}}
		got := compareConfigs(&ipc.ControlStart{Version: "1.1", ConfigHash: "aa"}, members)
		if got := fmt.Sprint(got.Others, got.NotCompared, " ", announcedHash("aa", members)); got != c.want {
			t.Errorf("%+v: others, not compared, announced: %q", c, got)
		}
	}
}
