package forwarding

import (
	"fmt"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/sessions"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// pgbench, an idle LISTEN, ssh and a WebSocket keep their connections while the VIP goes there and back. The balancer
// that takes it the second time has started after they began. 'bench nat' measures how long they wait.
func TestRealSessionsSurvivePowerLossesWithNAT(t *testing.T) {
	rig.Tagged(t, rig.Short)
	if err := sessions.Missing(); err != nil {
		testenv.Missing(t, "%v", err)
	}
	s := rig.NewSite(t)
	s.Conf = "[cluster]\njoin = [\"192.168.42.11\", \"192.168.42.12\"]\n[proxy]\ntimeout = \"4s\"\n[[vip]]\naddress = \"192.168.42.42\"\n"
	for _, port := range sessions.Ports {
		s.Conf += fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\n"+rig.Mode("nat")+
			"pool = \"p%[1]d\"\n[pool.p%[1]d]\nbackends = [\"192.168.42.21:%[1]d nocheck\"]\n", port)
	}
	s.StartLB(rig.Balancers...)
	servers, err := sessions.Serve(t.Context(), s.Hosts["web1"], t.TempDir())
	s.Must(err)
	defer servers.Close()
	s.UntilBothServe()
	clients, err := servers.Open(t.Context(), s.Client, rig.VIP)
	s.Must(err)
	for loss := 1; loss <= 2; loss++ {
		s.UntilBothServe()
		active := s.UntilOwnedBy("")
		s.UntilCopiedFrom(active, rig.Other(active))
		s.Power(active, false)
		s.UntilOwnedBy(rig.Other(active))
		if alive, err := clients.Check(t.Context(), testenv.Patience); err != nil || !alive {
			t.Errorf("not all connections have lived through power loss %d: %v", loss, err)
			break
		}
		s.Power(active, true)
		s.StartLB(active)
	}
	tallies, err := clients.Close(t.Context(), testenv.Patience, nil)
	s.Must(err)
	t.Logf("%+v", tallies)
	for _, k := range tallies {
		if k.Lost > 0 {
			t.Errorf("%s: %d of %d connections were lost", k.Kind, k.Lost, k.Opened)
		}
	}
}
