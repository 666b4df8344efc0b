package limit

import (
	"maps"
	"testing"
	"time"
	"unsafe"
)

func TestAnEntryHasTheDocumentedSize(t *testing.T) {
	if size := unsafe.Sizeof(entry{}); size != 32 {
		t.Errorf("%d bytes", size)
	}
}

func TestEachTokenIsCollectedOnce(t *testing.T) {
	table, r := NewBuckets(DefaultSources), rate(1, time.Minute, 3)
	want := map[Key]int{}
	for i := range 1000 {
		for range i%5 + 1 {
			if k := (Key{lo: uint64(i), Of: 7}); table.Take(k, r, time.Second) == 0 {
				want[k]++
			}
		}
	}
	got := map[Key]int{}
	for range 2 {
		table.Collect(func(k Key, tokens int) { got[k] += tokens })
	}
	if !maps.Equal(got, want) {
		t.Errorf("collected %d sources, want %d, or other numbers", len(got), len(want))
	}
}

func TestALoweredBucketPaysItsDebtAndKeepsWhatWasNotCollected(t *testing.T) {
	table, k, r := NewBuckets(MinSources), four(1), rate(1, time.Minute, 3)
	table.Take(k, r, 0)
	table.Lower(k, r, 5*time.Minute, 0)
	table.Lower(k, r, time.Minute, 0) // an old report
	if wait := table.Take(k, r, 0); wait != 4*time.Minute {
		t.Errorf("wait %v, want 4m: six tokens were taken of three", wait)
	}
	if wait := table.Take(k, rate(1, time.Second, 3), 0); wait != 4*time.Second {
		t.Errorf("wait %v, want 4s: at another rate the debt is as many tokens", wait)
	}
}

func TestConnectionsElsewhereCount(t *testing.T) {
	c, k := NewConns(), four(1)
	c.SetOthers(map[Key]int32{k: 2})
	if !c.Enter(k, 3) || c.Enter(k, 3) || !c.Enter(four(2), 1) {
		t.Error("want room for one more of this source, and for another source")
	}
	if c.SetOthers(nil); !c.Enter(k, 3) {
		t.Error("connections that have ended still count")
	}
}
