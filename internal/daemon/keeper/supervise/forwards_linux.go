package supervise

import (
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// inheritBackends returns the layer 4 frontends of a proxy's report. One that has no backend for new connections keeps
// those of its earlier backends of which the proxy knows nothing yet. The kernel would otherwise refuse all clients
// during the first checks of a restarted proxy.
func inheritBackends(report *ipc.ProxyState, earlier []ipc.Forward) []ipc.Forward {
	serves := func(b ipc.ForwardBackend) bool { return b.Weight > 0 }
	all := slices.Clone(report.Forwards)
	for i := range all {
		f := &all[i]
		at := slices.IndexFunc(earlier, func(e ipc.Forward) bool { return e.Listen == f.Listen })
		if at < 0 || slices.ContainsFunc(f.Backends, serves) {
			continue
		}
		if !report.Listed && !slices.ContainsFunc(f.Backends, func(b ipc.ForwardBackend) bool { return b.Failed }) {
			*f = earlier[at] // the agents' backends are still to come
			continue
		}
		weights := make(map[netip.AddrPort]int)
		for _, b := range earlier[at].Backends {
			weights[b.Addr] = b.Weight
		}
		f.Backends = slices.Clone(f.Backends)
		for j := range f.Backends {
			if b := &f.Backends[j]; b.Pending && weights[b.Addr] > 0 {
				b.State, b.Weight = "up", weights[b.Addr]
			}
		}
	}
	return all
}
