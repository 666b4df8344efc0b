package proxy

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// A balancer that reaches only such a backend must give the VIP to one that reaches the others.
func TestABackendWithTheWeightZeroDoesNotKeepItsPoolLive(t *testing.T) {
	for weight, want := range map[int]int{0: 0, 1: 1} {
		pool := status.Pool{Backends: []status.Backend{{State: status.BackendUp, Weight: weight}, {State: status.BackendDown, Weight: 100}}}
		if got := keeperState(&ipc.ProxyState{Pools: []status.Pool{pool}}).LivePools; got != want {
			t.Errorf("with the weight %d, %d pools are live, want %d", weight, got, want)
		}
	}
}
