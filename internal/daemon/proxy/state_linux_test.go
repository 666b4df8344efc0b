package proxy

import (
	"fmt"
	"net/netip"
	"reflect"
	"runtime"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
)

// The status finds troubles by these flags, such as a server that is up but full.
func TestEachFlagOfABackendReachesTheStatus(t *testing.T) {
	for flag := range reflect.TypeFor[status.Backend]().Fields() {
		var snapshot lbcore.BackendSnapshot
		source := reflect.ValueOf(&snapshot).Elem().FieldByName(flag.Name)
		if source.Kind() != reflect.Bool {
			continue
		}
		source.SetBool(true)
		if !reflect.ValueOf(backendState(&snapshot)).FieldByName(flag.Name).Bool() {
			t.Errorf("the status lacks the flag %s", flag.Name)
		}
	}
}

func TestAReportTakesLittleMoreMemoryThanItsPackedForm(t *testing.T) {
	const n, most = 2000, 500
	core, err := lbcore.New(lbcore.Config{Loops: 1})
	if err != nil {
		t.Fatal(err)
	}
	var pools []lbcore.PoolConfig
	for i := range n {
		pools = append(pools, lbcore.PoolConfig{Name: fmt.Sprint("pool", i)})
	}
	if err := core.SetPools(pools); err != nil {
		t.Fatal(err)
	}
	for pool := range core.Pools() {
		if err := pool.Set([]lbcore.BackendConfig{{ID: "a", Addr: netip.MustParseAddrPort("127.0.0.1:1")}}); err != nil {
			t.Fatal(err)
		}
	}
	p := &Process{core: core}
	p.setup.Store(newSetup(new(ipc.ProxyStart)))
	p.state()

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, brief := p.state()
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / n; each > most || brief.PoolCount != n || brief.Total != n {
		t.Errorf("%d bytes each for %d pools, %d backends; want at most %d", each, brief.PoolCount, brief.Total, most)
	}
}
