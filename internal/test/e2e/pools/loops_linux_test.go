package pools

import (
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// Port 80 leads through a chain of two frontends. Each further port has a loop, or a second pass that is meant.
const loopsConf = `backends = ["127.0.0.1:81"]
[[frontend]]
listen = ":81"
mode = "tcp"
pool = "relayed"
[pool.relayed]
backends = ["192.168.42.21:3000", "192.168.42.12:81"]

[[frontend]]
listen = ":82"
pool = "guarded"
rule = [{ not_host = ["www.example.com"], status = 404 }]
[pool.guarded]
backends = ["localhost:82 nocheck"]

[[frontend]]
listen = ":83"
pool = "apps"
client_address_header = "X-Real-IP"
rule = [{ not_header = ["X-Real-IP"], pool = "again" }]
[pool.again]
backends = ["127.0.0.1:83 nocheck"]
[pool.apps]
backends = ["192.168.42.21:3000"]

[[frontend]]
listen = ":84"
pool = "apps"
filter = [{ forward_auth = "signin", forward_auth_path = "/auth" }]
[pool.signin]
backends = ["localhost:84 nocheck"]

[[frontend]]
listen = ":85"
pool = "around"
[pool.around]
backends = ["192.168.42.11:86 nocheck", "192.168.42.12:86 nocheck"]
[[frontend]]
listen = ":86"
mode = "tcp"
pool = "back"
[pool.back]
backends = ["192.168.42.11:85 nocheck"]
`

func TestLoopsAreEndedAndNamed(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.PairConf("") + loopsConf
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	s.StartLB("lb1", "lb2")
	s.UntilServedBy("web1")
	active := s.ActiveOf("lb1", "lb2")
	for port, want := range map[uint16]int{82: 508, 83: 200, 84: 503, 85: 508} {
		reply, err := s.FetchOnce(netip.AddrPortFrom(rig.VIP, port), "www.example.com")
		s.Must(err)
		if reply.StatusCode != want {
			t.Errorf("port %d answers %s, want %d", port, reply.Status, want)
		}
	}
	s.UntilItLogs(active, "a request went in a loop")
	for _, pool := range []string{"guarded", "signin", "around"} {
		s.UntilStatusSays(active, "Requests of pool "+pool+" went in a loop")
	}
	const relayLoop = "192.168.42.12:81 is the balancers' own frontend"
	for _, lb := range rig.Balancers {
		s.UntilItLogs(lb, relayLoop)
		s.UntilPrints(lb, "the backend is named", relayLoop, "backends")
	}
}
