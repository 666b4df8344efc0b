package control

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/membership"
)

// No proxy sees the connections of frontends with mode = "nat". The keeper counts them, and this file adds them to the
// proxy's counts. Flows of datagrams are left out, since they have no end to wait for.

// countTranslated adds them to the backends of a status. A standby has only copies, so that a sum over all balancers
// has each connection once.
func countTranslated(s *status.Status) {
	for _, g := range s.Groups {
		for _, f := range g.Forwards {
			if f.NAT == nil || g.State != hook.Active {
				continue
			}
			if i := slices.IndexFunc(s.Pools, func(p status.Pool) bool { return p.Name == f.NAT.Pool }); i >= 0 {
				for j := range s.Pools[i].Backends {
					b := &s.Pools[i].Backends[j]
					b.Current += int64(f.NAT.TCPByBackend[b.ID])
				}
			}
		}
	}
}

// withTranslated adds those to the apps of a member to an answer. Here copies count, too: during a takeover no balancer
// is active.
func withTranslated(answer protocol.InFlight, member string, k *ipc.KeeperState) protocol.InFlight {
	if k == nil {
		return answer
	}
	ofMember := func(id string) bool { return membership.AppMember(id) == member }
	for _, g := range k.Groups {
		for _, f := range g.Forwards {
			if f.NAT == nil {
				continue
			}
			answer.Accepting = answer.Accepting || slices.ContainsFunc(f.NAT.Accepting, ofMember)
			for id, n := range f.NAT.TCPByBackend {
				if ofMember(id) {
					answer.Requests += n
				}
			}
		}
	}
	return answer
}
