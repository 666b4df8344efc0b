package control

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// poolBackends are backends of the pool with that name.
type poolBackends struct {
	Name     string
	Backends []status.Backend
}

// changedBackends returns the pools of two reports without most of the backends whose state is the same in both. So
// timeline and hooks have work for what has changed, and not for the whole site.
func changedBackends(was, is *ipc.ProxyState) (before, after []poolBackends) {
	keep := func(to *[]poolBackends, pool string, backends []status.Backend) {
		if len(backends) > 0 {
			*to = append(*to, poolBackends{pool, backends})
		}
	}
	for a, b := was.Pools, is.Pools; len(a)+len(b) > 0; { // both are sorted by name
		switch {
		case len(b) == 0 || len(a) > 0 && a[0].Name < b[0].Name:
			keep(&before, a[0].Name, a[0].Backends)
			a = a[1:]
		case len(a) == 0 || a[0].Name > b[0].Name:
			keep(&after, b[0].Name, b[0].Backends)
			b = b[1:]
		default:
			from, to := withoutUnchanged(a[0].Backends, b[0].Backends)
			keep(&before, a[0].Name, from)
			keep(&after, b[0].Name, to)
			a, b = a[1:], b[1:]
		}
	}
	return before, after
}

// withoutUnchanged leaves out the backends that have the same state in both lists, at the same distance from the start
// or from the end.
func withoutUnchanged(was, is []status.Backend) (before, after []status.Backend) {
	same := func(i, j int) bool { return was[i].ID == is[j].ID && was[i].State == is[j].State }
	for len(was) > 0 && len(is) > 0 && same(len(was)-1, len(is)-1) {
		was, is = was[:len(was)-1], is[:len(is)-1]
	}
	both := min(len(was), len(is))
	// Runs of changed backends are taken at once. The first is not copied, so neither are lists that are all new.
	take := func(to *[]status.Backend, run []status.Backend) {
		if len(*to) == 0 {
			*to = slices.Clip(run)
		} else {
			*to = append(*to, run...)
		}
	}
	from := 0
	for i := range both {
		if same(i, i) {
			take(&before, was[from:i])
			take(&after, is[from:i])
			from = i + 1
		}
	}
	take(&before, was[from:])
	take(&after, is[from:])
	return before, after
}
