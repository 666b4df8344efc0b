package e2e

import (
	"fmt"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/sessions"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// pgbench, an idle LISTEN, ssh and a WebSocket keep their connections while the VIP goes there and back. The balancer
// that takes it the second time has started after they began. 'bench nat' measures how long they wait.
func TestRealSessionsSurvivePowerLossesWithNAT(t *testing.T) {
	if err := sessions.Missing(); err != nil {
		testenv.Missing(t, "%v", err)
	}
	s := newSite(t)
	s.conf = "[cluster]\njoin = [\"192.168.42.11\", \"192.168.42.12\"]\n[proxy]\ntimeout = \"4s\"\n[[vip]]\naddress = \"192.168.42.42\"\n"
	for _, port := range sessions.Ports {
		s.conf += fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\nmode = \"nat\"\npool = \"p%[1]d\"\n[pool.p%[1]d]\nbackends = [\"192.168.42.21:%[1]d nocheck\"]\n", port)
	}
	s.startLB(balancers...)
	servers, err := sessions.Serve(t.Context(), s.hosts["web1"], t.TempDir())
	s.must(err)
	defer servers.Close()
	s.untilBothServe()
	clients, err := servers.Open(t.Context(), s.client, vip)
	s.must(err)
	for loss := 1; loss <= 2; loss++ {
		s.untilBothServe()
		active := s.untilOwnedBy("")
		s.untilCopiedFrom(active, other(active))
		s.power(active, false)
		s.untilOwnedBy(other(active))
		if alive, err := clients.Check(t.Context(), patience); err != nil || !alive {
			t.Errorf("not all connections have lived through power loss %d: %v", loss, err)
			break
		}
		s.power(active, true)
		s.startLB(active)
	}
	tallies, err := clients.Close(t.Context(), patience, nil)
	s.must(err)
	t.Logf("%+v", tallies)
	for _, k := range tallies {
		if k.Lost > 0 {
			t.Errorf("%s: %d of %d connections were lost", k.Kind, k.Lost, k.Opened)
		}
	}
}
