package lbcore_test

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

func TestARuleCostsLittleAtAStartAndAReload(t *testing.T) {
	const rules = 2000
	l := newTestbed(t, nil, func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { c.Loops = 16 })
	for i := range rules {
		l.fe.Rules = append(l.fe.Rules, route.Rule{Name: fmt.Sprint(i), Hosts: []string{fmt.Sprint(i, ".example")}})
	}
	frontends, pools := []lbcore.FrontendConfig{l.fe}, []lbcore.PoolConfig{l.pool}
	for _, step := range []struct {
		name string
		most uint64 // bytes allocated for each rule
		run  func() error
	}{
		{"a check", 200, func() error { return l.Validate(pools, frontends) }},
		{"new rules", 2700, func() error { return l.SetFrontends(frontends) }},
		{"the same pools", 100, func() error { return l.SetPools(pools) }},
		{"another pool", 700, func() error { return l.SetPools(append(pools, lbcore.PoolConfig{Name: "other"})) }},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		must(t, step.run())
		runtime.ReadMemStats(&after)
		if each := (after.TotalAlloc - before.TotalAlloc) / rules; each > step.most {
			t.Errorf("%s: %d bytes for each rule, want at most %d", step.name, each, step.most)
		}
	}
}
