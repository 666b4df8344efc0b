package keeper

import (
	"net/netip"
	"reflect"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/vip"
)

func TestPacketsGoOnlyWhereTheyCanArrive(t *testing.T) {
	g := someGroup()
	g.iface.ifi.Store(&vip.Interface{Name: "eth1", Own: []netip.Prefix{netip.MustParsePrefix("192.0.2.11/24")}})
	at := func(s string) netip.AddrPort { return netip.MustParseAddrPort(s) }
	backends, state := g.backendsOf(ipc.Forward{Listen: ":443/forward", Backends: []ipc.ForwardBackend{
		{ID: "good", Addr: at("192.0.2.21:443"), Weight: 300, State: "up"},
		{ID: "light", Addr: at("192.0.2.22:443"), Weight: 100, State: "up"},
		{ID: "drains", Addr: at("192.0.2.23:443"), State: "drain"},
		{ID: "ill", Addr: at("192.0.2.24:443"), State: "down"},
		{ID: "other port", Addr: at("192.0.2.25:8443"), Weight: 100, State: "up"},
		{ID: "far", Addr: at("198.51.100.1:443"), Weight: 100, State: "up"},
		{ID: "here", Addr: at("192.0.2.11:443"), Weight: 100, State: "up"},
	}})
	if len(backends) != 3 || !reflect.DeepEqual(state.Backends, map[string]int{"good": 75, "light": 25, "drains": 0}) {
		t.Errorf("%+v, %+v", backends, state.Backends)
	}
	if len(state.LeftOut) != 4 || len(state.Problems) != 3 {
		t.Errorf("left out: %v; want a reason for each of ill, other port, far and here, and the last three among the problems %v", state.LeftOut, state.Problems)
	}
}
