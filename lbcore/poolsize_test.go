package lbcore

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestAPoolWithoutRequestsTakesLittleMemory(t *testing.T) {
	const n, most = 2000, 3000
	p := testProxy(t)
	before := liveHeap()
	var pools []PoolConfig
	for i := range n {
		pools = append(pools, PoolConfig{Name: fmt.Sprint("pool", i), Retries: new(2)})
	}
	if err := p.SetPools(pools); err != nil {
		t.Fatal(err)
	}
	for pool := range p.Pools() {
		set(t, pool, at("a", 1))
	}
	p.Snapshot() // reading the counters must not make them
	each := (liveHeap() - before) / n
	if t.Logf("%d bytes", each); each > most {
		t.Errorf("a pool with one backend takes %d bytes, want at most %d", each, most)
	}
	runtime.KeepAlive(p)
}

func TestOnlyPoolsThatAreAlikeShareTheirConfiguration(t *testing.T) {
	sticky := &StickyConfig{Cookie: "id", Secrets: [][]byte{make([]byte, 32)}}
	checked := func(path string) CheckConfig {
		return CheckConfig{Question: check.Question{Kind: check.HTTP, Path: path}}
	}
	for name, c := range map[string]struct {
		a, b   PoolConfig
		shared bool
	}{
		"alike":           {PoolConfig{Retries: new(1)}, PoolConfig{Retries: new(1)}, true},
		"other retries":   {PoolConfig{Retries: new(1)}, PoolConfig{Retries: new(2)}, false},
		"another check":   {PoolConfig{Check: checked("/a")}, PoolConfig{Check: checked("/b")}, false},
		"cookies by name": {PoolConfig{Sticky: sticky}, PoolConfig{Sticky: sticky}, false},
	} {
		c.a.Name, c.b.Name = "a", "b"
		got, err := completePools([]PoolConfig{c.a, c.b})
		if err != nil || (got[0] == got[1]) != c.shared {
			t.Errorf("%s: shared %v, want %v; error %v", name, got[0] == got[1], c.shared, err)
		}
	}
	if _, err := completePools([]PoolConfig{{Name: "a"}, {}}); err == nil {
		t.Error("a pool without a name was accepted")
	}
	_, err := completePools([]PoolConfig{{Name: "a", SlowStart: -time.Second}, {Name: "b", SlowStart: -time.Second}})
	if text := fmt.Sprint(err); !strings.Contains(text, `pool "a"`) || !strings.Contains(text, `pool "b"`) {
		t.Errorf("the error does not name both pools: %v", err)
	}
}
