package overrides

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

var overrideTime = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

func TestBalancersAgreeOnOverridesInWhateverOrderTheyArrive(t *testing.T) {
	seed := rand.Uint64()
	rnd := rand.New(rand.NewPCG(seed, 0))
	var words []Override
	for i := range 60 {
		words = append(words, Override{
			Pool: "web", Backend: "web" + strconv.Itoa(rnd.IntN(5)), State: []string{"", stateDrain, stateMaint}[rnd.IntN(3)], Weight: rnd.IntN(3),
			Node: []string{"lb1", "lb2"}[i%2], At: overrideTime.Add(time.Duration(i/2) * time.Second),
		})
	}
	var first table
	for range 20 {
		rnd.Shuffle(len(words), func(i, j int) { words[i], words[j] = words[j], words[i] })
		hs := table{}
		n := rnd.IntN(len(words))
		hs.merge(words[:n], overrideTime.Add(time.Hour))
		hs.merge(words[n:], overrideTime.Add(time.Hour))
		if hs.merge(words, overrideTime.Add(time.Hour)) {
			t.Errorf("seed %d: what was heard once is news again", seed)
		}
		if first == nil {
			first = hs
		}
		if !reflect.DeepEqual(first, hs) {
			t.Fatalf("seed %d: %v, and in another order %v", seed, first, hs)
		}
	}
}

func TestTheLatestOverrideCountsThoughTheClockOfItsBalancerIsBehind(t *testing.T) {
	hs := table{}
	hs.merge([]Override{{Pool: "web", Backend: "a", State: stateDrain, Node: "lb2", At: overrideTime.Add(time.Hour)}}, overrideTime)
	if err := hs.set(Override{Pool: "web", Backend: "a", Node: "lb1"}, overrideTime); err != nil {
		t.Fatal(err)
	}
	other := table{}
	other.merge([]Override{{Pool: "web", Backend: "a", State: stateDrain, Node: "lb2", At: overrideTime.Add(time.Hour)}}, overrideTime)
	if !other.merge(hs.list(), overrideTime) || !other[overrideKey{"web", "a"}].undone() {
		t.Errorf("lb2 still has %v", other)
	}
}

func TestABackendStaysDrainedWhereTheClockStartsIn1970(t *testing.T) {
	stored := table{}
	if err := stored.set(Override{Pool: "web", Backend: "a", State: stateDrain, Node: "lb1"}, overrideTime); err != nil {
		t.Fatal(err)
	}
	began := time.Unix(0, 0)
	hs := table{}
	if !hs.merge(stored.list(), began) {
		t.Fatal("what was stored is not believed")
	}
	if err := hs.set(Override{Pool: "web", Backend: "a", Node: "lb1"}, began); err != nil || !stored.merge(hs.list(), overrideTime) || !stored[overrideKey{"web", "a"}].undone() {
		t.Errorf("the latest word does not count: %v, %v", stored, err)
	}
}

func TestWhatWasUndoneMakesRoomAndWhatIsInForceDoesNot(t *testing.T) {
	limitOverrides(t, 128)
	hs := table{}
	for i := range maxOverrides {
		state := stateDrain
		if i == 7 {
			state = ""
		}
		if err := hs.set(Override{Pool: "web", Backend: strconv.Itoa(i), State: state, Node: "lb1"}, overrideTime.Add(time.Duration(i))); err != nil {
			t.Fatal(err)
		}
	}
	if err := hs.set(Override{Pool: "web", Backend: "one more", State: stateDrain, Node: "lb1"}, overrideTime); err != nil {
		t.Errorf("backend 7 was undone, and made no room: %v", err)
	}
	if err := hs.set(Override{Pool: "web", Backend: "another", State: stateDrain, Node: "lb1"}, overrideTime); err == nil || len(hs) != maxOverrides {
		t.Errorf("%d entries, and one more was taken", len(hs))
	}
}

// Each deployment drains hosts whose names never come again.
func TestBackendsThatNeverComeBackDoNotUseUpTheSettings(t *testing.T) {
	limitOverrides(t, 128)
	one, two := table{}, table{}
	there := &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{backend("stays", true)}}}}
	for i := range 5 * maxOverrides {
		name := strconv.Itoa(i)
		if i == 0 {
			name = "stays"
		}
		now := overrideTime.Add(time.Duration(i) * time.Minute)
		if err := one.set(Override{Pool: "web", Backend: name, State: stateDrain, Node: "lb1"}, now); err != nil {
			t.Fatalf("order %d: %v", i, err)
		}
		two.merge(one.list(), now)
		one.merge(two.list(), now)
		one.retire(there)
		two.retire(there)
		for which, hs := range []table{one, two} {
			if hs[overrideKey{"web", "stays"}].State != stateDrain || hs[overrideKey{"web", name}].State != stateDrain {
				t.Fatalf("after order %d, balancer %d has undone a backend that is there, or the last one", i, which+1)
			}
		}
	}
	if !reflect.DeepEqual(one, two) {
		t.Errorf("the balancers have different settings: %v, %v", one, two)
	}
}

func TestWhatWasUndoneLongAgoIsNoNews(t *testing.T) {
	var theirs []Override
	for _, name := range []string{"a", "b", "c"} {
		theirs = append(theirs, Override{Pool: "web", Backend: name, Node: "lb2", At: overrideTime})
	}
	now := overrideTime.Add(undoneRetention + time.Second)
	hs := table{{"web", "c"}: {Pool: "web", Backend: "c", State: stateDrain, Node: "lb1", At: overrideTime.Add(-time.Hour)}}
	if !hs.merge(theirs, now) || !hs[overrideKey{"web", "c"}].undone() {
		t.Error("c is still drained")
	}
	hs.expire(now)
	if hs.merge(theirs, now) || len(hs) > 0 {
		t.Errorf("the same list is news again: %v", hs)
	}
}

// Two balancers that were apart may each have as many settings as fit.
func TestFullListsBecomeTheSame(t *testing.T) {
	limitOverrides(t, 1000)
	one, two := table{}, table{}
	for i := range maxOverrides + 10 {
		h := Override{Pool: "web", Backend: strconv.Itoa(i), Node: "lb1", At: overrideTime.Add(time.Duration(i) * time.Second)}
		if i < maxOverrides {
			one[h.key()] = h
		}
		if i >= 10 {
			two[h.key()] = h
		}
	}
	exchange := func() bool {
		first, second := one.list(), two.list()
		a, b := one.merge(second, overrideTime), two.merge(first, overrideTime)
		return a || b
	}
	exchange()
	if exchange() || !reflect.DeepEqual(one, two) {
		t.Error("the lists still change")
	}
}

func TestOverridesDrainTakeOutAndWeighBackends(t *testing.T) {
	lists := &ipc.Pools{Reload: 3, Pools: []ipc.PoolBackends{
		{Name: "web", Backends: []ipc.Backend{backend("a", false), backend("b", false), backend("c", true)}},
		{Name: "api", Backends: []ipc.Backend{backend("a", false)}},
	}}
	hs := table{
		{"web", "a"}:     {State: stateDrain},
		{"web", "b"}:     {State: stateMaint},
		{"web", "c"}:     {Weight: 7, MaxConn: 5, Closed: 2, Addr: netip.MustParseAddrPort("10.0.0.9:81")},
		{"gone", "away"}: {State: stateDrain},
	}
	weighed := backend("c", true)
	weighed.Weight, weighed.MaxConn, weighed.Closed, weighed.Addr = 7, 5, 2, netip.MustParseAddrPort("10.0.0.9:81")
	want := &ipc.Pools{Reload: 3, Pools: []ipc.PoolBackends{
		{Name: "web", Backends: []ipc.Backend{backend("a", true), weighed}, Maint: []ipc.Backend{backend("b", false)}},
		{Name: "api", Backends: []ipc.Backend{backend("a", false)}},
	}}
	same := cmp.Comparer(func(a, b netip.AddrPort) bool { return a == b })
	if diff := cmp.Diff(want, hs.apply(lists), same); diff != "" {
		t.Errorf("- want, + got:\n%s", diff)
	}
	if lists.Pools[0].Backends[0].Drain || len(lists.Pools[0].Backends) != 3 {
		t.Error("the lists themselves were changed")
	}
}

func FuzzOverrides(f *testing.F) {
	f.Add(encodeOverrides([]Override{{Pool: "web", Backend: "a", State: stateDrain, Weight: 7, Who: "uid 0", Node: "lb1", At: overrideTime}}))
	f.Add([]byte(overridesHeader + "00000000\n[]"))
	f.Fuzz(func(t *testing.T, b []byte) {
		list, err := decodeOverrides(b)
		if err != nil {
			if !errors.Is(err, errOverrides) || list != nil {
				t.Errorf("%v, %v", list, err)
			}
			return
		}
		hs := table{}
		hs.merge(list, overrideTime)
		for _, h := range hs {
			if !h.valid() {
				t.Errorf("taken over: %+v", h)
			}
		}
		again, err := decodeOverrides(encodeOverrides(hs.list()))
		if err != nil || !bytes.Equal(encodeOverrides(again), encodeOverrides(hs.list())) {
			t.Errorf("%v, %v", again, err)
		}
	})
}

// A state that was set for a limited time ends on every balancer by itself, even after a restart.
func TestAStateSetForATimeEnds(t *testing.T) {
	now := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	hs := table{}
	if err := hs.set(Override{Pool: "web", Backend: "web1", State: stateDrain, Node: "lb1", Until: now.Add(time.Minute)}, now); err != nil {
		t.Fatal(err)
	}
	kept, err := decodeOverrides(encodeOverrides(hs.list()))
	if err != nil {
		t.Fatal(err)
	}
	later := table{}
	later.merge(kept, now)
	if later.expire(now.Add(59 * time.Second)); later[overrideKey{"web", "web1"}].State != stateDrain {
		t.Error("it ended too early")
	}
	if later.expire(now.Add(61 * time.Second)); !later[overrideKey{"web", "web1"}].undone() {
		t.Error("it goes on")
	}
}

// limitOverrides lowers maxOverrides for a test that exchanges the whole list after every command.
func limitOverrides(t *testing.T, n int) {
	was := maxOverrides
	maxOverrides = n
	t.Cleanup(func() { maxOverrides = was })
}

func backend(id string, drain bool) ipc.Backend {
	return ipc.Backend{ID: id, Addr: netip.MustParseAddrPort("10.0.0.1:80"), Weight: 100, Drain: drain}
}

func TestTheStatusHasEveryOverride(t *testing.T) {
	there := netip.MustParseAddrPort("10.0.0.9:81")
	hs := table{
		{"web", "a"}: {Pool: "web", Backend: "a", MaxConn: 5, Who: "somebody", Node: "lb1"},
		{"web", "b"}: {Pool: "web", Backend: "b", Addr: there, Who: "somebody", Node: "lb1"},
	}
	s := status.Status{Pools: []status.Pool{{Name: "web", Backends: []status.Backend{{ID: "a"}, {ID: "b"}}}}}
	addOverrides(&s, hs, &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{backend("a", false), backend("b", false)}}}})
	if a, b := s.Pools[0].Backends[0].Override, s.Pools[0].Backends[1].Override; a == nil || a.MaxConn != 5 || b == nil || b.Addr != there {
		t.Errorf("a: %+v, b: %+v", a, b)
	}
}

// The next command looks its name up in the status, perhaps before the proxy has reported it again.
func TestABackendThatLeavesMaintenanceStaysInTheStatus(t *testing.T) {
	for _, ready := range []string{"a", WholePool} {
		hs := table{{"web", ready}: {Pool: "web", Backend: ready, At: time.Now()}}
		s := status.Status{Pools: []status.Pool{{Name: "web"}}}
		addOverrides(&s, hs, &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{backend("a", false)}}}})
		if all := s.Pools[0].Backends; len(all) != 1 || all[0].State != "down" || all[0].Override != nil {
			t.Errorf("after 'ready %s': %+v", ready, all)
		}
	}
}

// drained returns overrides for n backends. The first undone ones of them are ready again, and are the newest.
func drained(t *testing.T, n, undone int) table {
	t.Helper()
	hs, now := table{}, time.Now()
	for i := range n {
		h := Override{Pool: "web", Backend: fmt.Sprintf("static 10.%d.%d.%d:8080", i>>16, i>>8&255, i&255), State: stateDrain, Who: "root", Node: "lb1"}
		if i < undone {
			h.State = ""
		}
		if err := hs.set(h, now.Add(-time.Duration(i))); err != nil {
			t.Fatalf("backend %d: %v", i+1, err)
		}
	}
	return hs
}
