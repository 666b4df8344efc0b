package keeper

import (
	"net"
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/forward/handover"
)

func TestResetsThatNeedARPWaitForTheBudget(t *testing.T) {
	var flows []handover.Flow
	for _, client := range append(addrs("203.0.113.1"), fiveHosts...) {
		for port := range uint16(3) {
			flows = append(flows, handover.Flow{Client: netip.AddrPortFrom(client, port)})
		}
	}
	known := map[netip.Addr]net.HardwareAddr{fiveHosts[0]: {2, 0, 0, 0, 0, 1}}
	ready, unknown := splitByNeighbour(flows, []netip.Prefix{netip.MustParsePrefix("10.0.0.11/24")}, known)
	if len(ready) != 12 || len(unknown) != 2 {
		t.Errorf("a distant, a known and four unknown clients: got %d flows at once and %d clients later, want 12 and 2", len(ready), len(unknown))
	}
}
