package pools

import (
	"fmt"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// Clients come through a chain of two frontends. The names and addresses that lead back into it get no request.
func TestABackendThatLoopsIsLeftOutAndNamed(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.PairConf("") + `backends = ["127.0.0.1:81"]
[[frontend]]
listen = ":81"
mode = "tcp"
pool = "apps"
[pool.apps]
backends = ["192.168.42.21:3000", "localhost:80", "192.168.42.12:81"]
speak_for = ["192.168.42.42/32"]
` + rig.AllowAgents
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	s.StartLB("lb1", "lb2")
	s.UntilServedBy("web1")
	s.Start("web2", "agent", "--pool", "apps", "--addr", rig.VIP.String(), "--port", "80", "--join", "192.168.42.11,192.168.42.12")
	for _, addr := range []string{"127.0.0.1:80", "192.168.42.12:81", "192.168.42.42:80"} {
		said := fmt.Sprintf("%s is the balancers' own frontend", addr)
		for _, lb := range rig.Balancers {
			s.UntilItLogs(lb, said)
			s.UntilPrints(lb, "the backend is named", said, "backends")
		}
	}
	s.UntilStatusSays("lb1", "so requests would loop")
	s.UntilItLogs("web2", "so requests would loop")
	for range 20 {
		if app, err := s.Get(); err != nil || app != "web1" {
			t.Fatalf("%q answers, %v", app, err)
		}
	}
}
