package reload

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

func TestAReloadIsRefusedIfTheProxyWouldIgnoreItsFilters(t *testing.T) {
	for _, entry := range []string{
		"[[frontend.filter]]\ndeny = [\"10.0.0.0/8\"]\n", "[[frontend.rule]]\nnot_host = [\"a\"]\n", "[[frontend.rule]]\nsplit = [\"web=1\"]\n",
	} {
		for _, knows := range []bool{false, true} {
			c, _ := reloading(t, reloadBase, reloadBase+entry)
			c.r.Message(supervise.ProxyName, &ipc.Prepared{ID: 1, KnowsFilters: knows})
			if goesOn := c.r.current != nil; goesOn != knows {
				t.Errorf("%q with a proxy that knows filters (%v): the reload goes on: %v", entry, knows, goesOn)
			}
		}
	}
}
