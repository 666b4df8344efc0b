package lbcore

import (
	"maps"
	"runtime"
	"slices"
	"weak"
)

// WatchConfiguration returns a function that collects garbage, and names the large parts of the present configuration
// that are still in memory.
func WatchConfiguration(p *Proxy, frontend, pool string) (held func() []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	v, backends := p.frontends[frontend].view.Load(), p.pools[pool].view.Load()
	parts := map[string]func() bool{"frontend": watch(v), "pool": watch(backends)}
	if v.rules != nil {
		parts["rules"], parts["routes"] = watch(&v.cfg.Rules[0]), watch(v.rules.table)
		parts["actions"], parts["compiled rules"] = watch(&v.rules.actions[0]), watch(v.rules.table.Rule(0))
	}
	if v.table != nil {
		parts["filters"], parts["last filter"] = watch(v.table), watch(v.table.entries[len(v.table.entries)-1])
		parts["networks"] = watch(&v.cfg.Filters[0].Deny[0])
	}
	if v.tls != nil {
		parts["TLS"], parts["certificates"] = watch(v.tls), watch(&v.cfg.TLS.Certificates[0])
	}
	return func() []string {
		runtime.GC()
		maps.DeleteFunc(parts, func(_ string, held func() bool) bool { return !held() })
		return slices.Sorted(maps.Keys(parts))
	}
}

func watch[T any](p *T) (held func() bool) {
	w := weak.Make(p)
	return func() bool { return w.Value() != nil }
}
