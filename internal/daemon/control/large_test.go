package control

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"runtime"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/control/loops"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// largeSite returns pools with this many backends each, and a proxy's report in which all are up.
func largeSite(pools, each int) (all []settings.Members, report *ipc.ProxyState) {
	report = new(ipc.ProxyState)
	for i := range pools {
		m, p := settings.Members{Name: fmt.Sprintf("p%05d", i)}, status.Pool{Name: fmt.Sprintf("p%05d", i)}
		for j := range each {
			addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(j >> 8), byte(j)}), 80)
			m.Backends = append(m.Backends, settings.StaticBackend{Addr: addr, Weight: 100})
			p.Backends = append(p.Backends, status.Backend{ID: staticPrefix + addr.String(), Addr: addr, State: "up"})
		}
		all, report.Pools = append(all, m), append(report.Pools, p)
	}
	return all, report
}

func allBackends(s *ipc.ProxyState) (all []poolBackends) {
	for _, p := range s.Pools {
		all = append(all, poolBackends{p.Name, p.Backends})
	}
	return all
}

func TestASecondAtRestAllocatesNothingForEachBackend(t *testing.T) {
	for _, size := range [][2]int{{1, 10_000}, {10_000, 1}} {
		pools, report := largeSite(size[0], size[1])
		kept := newStaticLists(pools)
		sent, _ := poolLists(pools, nil, nil, nil, time.Now())
		var window reportWindow
		allocs := testing.AllocsPerRun(3, func() {
			resolved, _ := new(resolver).resolve(pools)
			lists, _ := poolLists(resolved, kept, nil, nil, time.Now())
			inherit(lists, report.Pools, nil)
			window.add(report, time.Now())
			if before, after := changedBackends(report, report); !sameLists(sent, lists) || len(before)+len(after)+len(outside(nil, nil, lists)) > 0 {
				t.Fatal("something has changed")
			}
		})
		if allocs > 1000 { // far fewer than backends, with room for other goroutines
			t.Errorf("%d pools of %d backends: %.0f allocations", size[0], size[1], allocs)
		}
	}
}

func TestASecondAtRestIndexesOnlyThePoolsThatNeedIt(t *testing.T) {
	pools, _ := largeSite(10_000, 1)
	lists, _ := poolLists(pools, nil, nil, nil, time.Now())
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	siftApps(pools, nil, nil)
	dropFailed(nil, pools, nil, time.Now())
	loops.Guard(lists, loops.Site{Pools: pools})
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > 100_000 { // with room for other goroutines
		t.Errorf("%d bytes for %d pools", got, len(pools))
	}
}

func TestAKeptListStaysAsItWasWhenAnAppJoins(t *testing.T) {
	pools, _ := largeSite(1, 3)
	kept := newStaticLists(pools)
	if list := kept.of(pools[0].Backends); len(list) != 3 || cap(list) != 3 {
		t.Errorf("a list of %d has room for %d, which two computations would share", len(list), cap(list))
	}
}

func TestOneBackendThatGoesIsTheOnlyChange(t *testing.T) {
	_, was := largeSite(3, 1000)
	_, is := largeSite(3, 1000)
	is.Pools[1].Backends = append(is.Pools[1].Backends[:500], is.Pools[1].Backends[501:]...)
	before, after := changedBackends(was, is)
	if len(before) != 1 || !reflect.DeepEqual(before[0].Backends, was.Pools[1].Backends[500:501]) || len(after) > 0 {
		t.Errorf("%d pools before, %d after", len(before), len(after))
	}
}

func TestChangedBackendsCauseTheEventsOfWholeReports(t *testing.T) {
	now := time.Now()
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		report := func() *ipc.ProxyState {
			s := new(ipc.ProxyState)
			for _, name := range []string{"a", "b", "c"} {
				p := status.Pool{Name: name}
				for id := range 6 {
					if random.IntN(6) > 0 {
						p.Backends = append(p.Backends, status.Backend{ID: fmt.Sprint(id), State: []status.BackendState{"up", "up", "up", "down", "drain"}[random.IntN(5)]})
					}
				}
				if random.IntN(6) > 0 {
					s.Pools = append(s.Pools, p)
				}
			}
			return s
		}
		was, is := report(), report()
		want := backendEvents(allBackends(was), allBackends(is), now)
		before, after := changedBackends(was, is)
		got, again := backendEvents(before, after, now), backendEvents(allBackends(was), allBackends(is), now)
		if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(again, want) {
			t.Fatalf("seed %d: events %v, want %v, and the reports unchanged", seed, got, want)
		}
	}
}
