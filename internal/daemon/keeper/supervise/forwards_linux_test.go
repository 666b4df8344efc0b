package supervise

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestAFrontendKeepsItsBackendsUntilTheyAreChecked(t *testing.T) {
	var (
		up      = ipc.ForwardBackend{State: "up", Weight: 7}
		pending = ipc.ForwardBackend{State: "down", Pending: true}
		failed  = ipc.ForwardBackend{State: "down", Failed: true}
		drained = ipc.ForwardBackend{State: "down"}
	)
	frontend := func(backends ...ipc.ForwardBackend) []ipc.Forward {
		for i := range backends {
			backends[i].Addr = netip.AddrPortFrom(netip.IPv6Loopback(), uint16(i+1))
		}
		return []ipc.Forward{{Listen: ":7", Backends: backends}}
	}
	for name, c := range map[string]struct {
		earlier, now []ipc.Forward
		listed       bool
		weights      []int
	}{
		"a first start":            {nil, frontend(pending), true, []int{0}},
		"no lists yet":             {frontend(up, up), frontend(), false, []int{7, 7}},
		"no lists, but a failure":  {frontend(up), frontend(failed), false, []int{0}},
		"all have left":            {frontend(up, up), frontend(), true, nil},
		"one was down before":      {frontend(up, failed), frontend(pending, pending), true, []int{7, 0}},
		"one fails":                {frontend(up, up), frontend(failed, pending), true, []int{0, 7}},
		"one is drained":           {frontend(up, up), frontend(pending, drained), true, []int{7, 0}},
		"another server is chosen": {frontend(up, failed), frontend(pending, up), true, []int{0, 7}},
	} {
		var weights []int
		for _, b := range inheritBackends(&ipc.ProxyState{Listed: c.listed, Forwards: c.now}, c.earlier)[0].Backends {
			weights = append(weights, b.Weight)
		}
		if !slices.Equal(weights, c.weights) {
			t.Errorf("%s: weights %v, want %v", name, weights, c.weights)
		}
	}
}
