package keeper

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestAReloadIsRefusedIfTheProxyWouldIgnoreItsFilters(t *testing.T) {
	for _, entry := range []string{
		"[[frontend.filter]]\ndeny = [\"10.0.0.0/8\"]\n", "[[frontend.rule]]\nnot_host = [\"a\"]\n", "[[frontend.rule]]\nsplit = [\"web=1\"]\n",
	} {
		for _, knows := range []bool{false, true} {
			c, _ := newFixture(t)
			c.reloading(reloadBase, reloadBase+entry)
			c.receives(c.l.proxies.current, &ipc.Prepared{ID: 1, KnowsFilters: knows})
			if goesOn := c.l.reloads.current != nil; goesOn != knows {
				t.Errorf("%q with a proxy that knows filters (%v): the reload goes on: %v", entry, knows, goesOn)
			}
		}
	}
}
