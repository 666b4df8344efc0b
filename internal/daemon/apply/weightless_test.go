package apply

import (
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestAPoolIsWeightlessIfAllBackendsThatAreUpHaveTheWeight0(t *testing.T) {
	up, zero := status.Backend{State: status.BackendUp, Weight: 100}, status.Backend{State: status.BackendUp, ZeroWeight: true}
	down := status.Backend{State: status.BackendDown, Weight: 100}
	st := status.Status{Pools: []status.Pool{
		{Name: "some", Backends: []status.Backend{zero, up}},
		{Name: "all", Backends: []status.Backend{zero, down}},
		{Name: "down", Backends: []status.Backend{down}},
	}}
	if got := healthOf(&st, new(outline), new(outline), time.Minute).Weightless; !slices.Equal(got, []string{"all"}) {
		t.Errorf("got %q", got)
	}
}
