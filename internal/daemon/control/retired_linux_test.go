package control

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// A new keeper links control with the proxies that it has adopted, and these report in any order.
func TestTheStatusIsThatOfTheServingProxyAndCountsTheRetiredOnes(t *testing.T) {
	report := func(current int64, retired bool) *ipc.ProxyState {
		return &ipc.ProxyState{Retired: retired, Pools: []status.Pool{{Name: "db", Backends: []status.Backend{{ID: "db1", Current: current}}}}}
	}
	var o observed
	serving := report(1, false)
	o.setProxy(new(ipc.Conn), report(2, true))
	o.setProxy(new(ipc.Conn), serving)
	o.setProxy(new(ipc.Conn), report(4, true))
	seen := o.snapshot()
	if seen.proxy != serving {
		t.Fatalf("the status is that of %+v", seen.proxy)
	}
	var s status.Status
	addProxy(&s, seen.proxy, seen.live)
	if countDraining(&s, seen.otherProxies); s.Pools[0].Backends[0].Current != 7 || serving.Pools[0].Backends[0].Current != 1 {
		t.Errorf("the status has %+v, and the report %+v", s.Pools, serving.Pools)
	}
}
