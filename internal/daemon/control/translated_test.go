package control

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestTranslatedConnectionsAreCountedOnceAndHoldADrain(t *testing.T) {
	const app = "s1:3000"
	for state, want := range map[string]int64{"active": 13, "backup": 1} {
		n := &status.NAT{Pool: "db", TCPByBackend: map[string]int{app: 12, "s2:3000": 5}, Accepting: []string{"s2:3000"}}
		s := status.Status{Groups: []status.Group{{State: status.GroupState(state), Forwards: []status.Forward{{}, {NAT: n}}}}}
		for _, name := range []string{"web", "db"} {
			s.Pools = append(s.Pools, status.Pool{Name: name, Backends: []status.Backend{{ID: app, Current: 1}}})
		}
		if countTranslated(&s); s.Pools[0].Backends[0].Current != 1 || s.Pools[1].Backends[0].Current != want {
			t.Errorf("%s: %+v", state, s.Pools)
		}
		for member, want := range map[string]protocol.InFlight{"s1": {Requests: 13}, "s2": {Requests: 6, Accepting: true}, "s3": {Requests: 1}} {
			if got := withTranslated(protocol.InFlight{Requests: 1}, member, &ipc.KeeperState{Groups: s.Groups}); got != want {
				t.Errorf("%s, for %s: %+v, want %+v", state, member, got, want)
			}
		}
	}
}
