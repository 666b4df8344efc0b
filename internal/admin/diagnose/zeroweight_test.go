package diagnose

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// withWeightZero returns a pair whose pool has the backend kept, with the weight 0, and one other in the given state.
func withWeightZero(byHand bool, other status.BackendState, refused uint64) status.Cluster {
	c := pair()
	for _, v := range c.Nodes {
		p := &v.Status.Pools[0]
		kept := status.Backend{ID: "kept", State: status.BackendUp, ZeroWeight: !byHand}
		if byHand {
			kept.Override = &status.Override{OwnWeight: 100}
		}
		p.Backends = []status.Backend{kept, {ID: "other", State: other, Weight: 100, CheckedAt: time.Unix(1, 0)}}
		p.NoBackend = refused
	}
	return c
}

func TestAPoolWhoseLastBackendHasTheWeightZeroIsATrouble(t *testing.T) {
	for _, byHand := range []bool{false, true} {
		if found := Of(withWeightZero(byHand, status.BackendUp, 0)); len(found) > 0 {
			t.Errorf("with another backend up, the troubles are %+v", found)
		}
		for other, outage := range map[status.BackendState]bool{status.BackendDown: true, status.BackendDrain: false} {
			c := withWeightZero(byHand, other, 1)
			found := Of(c)
			if len(found) != 1 || !found[0].Bad || found[0].Outage != outage {
				t.Fatalf("with the other backend in the state %s, the troubles are %+v", other, found)
			}
			says(t, found[0].What, "weight 0")
			says(t, found[0].Do, map[bool]string{true: "tandem weight web/kept own", false: "tandem weight web/kept 100"}[byHand])
			conditions, _ := Conditions(c)
			if got := slices.ContainsFunc(conditions, func(c Condition) bool { return c.Urgency == Urgent }); got != outage {
				t.Errorf("with the other backend in the state %s, the conditions are %+v", other, conditions)
			}
		}
	}
}

func TestABackendWithTheWeightZeroDoesNotMakeARebootSafe(t *testing.T) {
	c := withWeightZero(true, status.BackendUp, 0)
	c.Nodes[1].Addr = netip.MustParseAddrPort("192.0.2.12:7946")
	for _, v := range c.Nodes {
		v.Status.Pools[0].Backends[1].Addr = netip.MustParseAddrPort("192.0.2.12:80")
	}
	if r := Reboot(c, c.Nodes[1]); r.Safe != status.RebootNo || !r.AppsOnly {
		t.Errorf("the host of the only backend that takes new clients: %+v", r)
	}
}
