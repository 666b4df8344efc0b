package control

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

var overrideTime = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

func TestBalancersAgreeOnOverridesInWhateverOrderTheyArrive(t *testing.T) {
	seed := rand.Uint64()
	rnd := rand.New(rand.NewPCG(seed, 0))
	var words []override
	for i := range 60 {
		words = append(words, override{
			Pool: "web", Backend: "web" + strconv.Itoa(rnd.IntN(5)), State: []string{"", stateDrain, stateMaint}[rnd.IntN(3)], Weight: rnd.IntN(3),
			Node: []string{"lb1", "lb2"}[i%2], At: overrideTime.Add(time.Duration(i/2) * time.Second),
		})
	}
	var first overrides
	for range 20 {
		rnd.Shuffle(len(words), func(i, j int) { words[i], words[j] = words[j], words[i] })
		hs := overrides{}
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
	hs := overrides{}
	hs.merge([]override{{Pool: "web", Backend: "a", State: stateDrain, Node: "lb2", At: overrideTime.Add(time.Hour)}}, overrideTime)
	if err := hs.set(override{Pool: "web", Backend: "a", Node: "lb1"}, overrideTime); err != nil {
		t.Fatal(err)
	}
	other := overrides{}
	other.merge([]override{{Pool: "web", Backend: "a", State: stateDrain, Node: "lb2", At: overrideTime.Add(time.Hour)}}, overrideTime)
	if !other.merge(hs.list(), overrideTime) || !other[overrideKey{"web", "a"}].undone() {
		t.Errorf("lb2 still has %v", other)
	}
}

func TestABackendStaysDrainedWhereTheClockStartsIn1970(t *testing.T) {
	stored := overrides{}
	if err := stored.set(override{Pool: "web", Backend: "a", State: stateDrain, Node: "lb1"}, overrideTime); err != nil {
		t.Fatal(err)
	}
	began := time.Unix(0, 0)
	hs := overrides{}
	if !hs.merge(stored.list(), began) {
		t.Fatal("what was stored is not believed")
	}
	if err := hs.set(override{Pool: "web", Backend: "a", Node: "lb1"}, began); err != nil || !stored.merge(hs.list(), overrideTime) || !stored[overrideKey{"web", "a"}].undone() {
		t.Errorf("the latest word does not count: %v, %v", stored, err)
	}
}

func TestWhatWasUndoneMakesRoomAndWhatIsInForceDoesNot(t *testing.T) {
	limitOverrides(t, legacyMaxOverrides)
	hs := overrides{}
	for i := range maxOverrides {
		state := stateDrain
		if i == 7 {
			state = ""
		}
		if err := hs.set(override{Pool: "web", Backend: strconv.Itoa(i), State: state, Node: "lb1"}, overrideTime.Add(time.Duration(i))); err != nil {
			t.Fatal(err)
		}
	}
	if err := hs.set(override{Pool: "web", Backend: "one more", State: stateDrain, Node: "lb1"}, overrideTime); err != nil {
		t.Errorf("backend 7 was undone, and made no room: %v", err)
	}
	if err := hs.set(override{Pool: "web", Backend: "another", State: stateDrain, Node: "lb1"}, overrideTime); err == nil || len(hs) != maxOverrides {
		t.Errorf("%d entries, and one more was taken", len(hs))
	}
	if b := encodeOverrides(hs.list()); len(b) > 60<<10 {
		t.Errorf("a full list has %d bytes, which is no message", len(b))
	}
}

// Each deployment drains hosts whose names never come again.
func TestBackendsThatNeverComeBackDoNotUseUpTheSettings(t *testing.T) {
	limitOverrides(t, legacyMaxOverrides)
	one, two := overrides{}, overrides{}
	there := &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{backend("stays", true)}}}}
	for i := range 5 * maxOverrides {
		name := strconv.Itoa(i)
		if i == 0 {
			name = "stays"
		}
		now := overrideTime.Add(time.Duration(i) * time.Minute)
		if err := one.set(override{Pool: "web", Backend: name, State: stateDrain, Node: "lb1"}, now); err != nil {
			t.Fatalf("order %d: %v", i, err)
		}
		two.merge(one.list(), now)
		if two.aheadOf(one.list()) {
			one.merge(two.list(), now)
		}
		one.retire(there)
		two.retire(there)
		for which, hs := range []overrides{one, two} {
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
	var theirs []override
	for _, name := range []string{"a", "b", "c"} {
		theirs = append(theirs, override{Pool: "web", Backend: name, Node: "lb2", At: overrideTime})
	}
	now := overrideTime.Add(undoneRetention + time.Second)
	hs := overrides{{"web", "c"}: {Pool: "web", Backend: "c", State: stateDrain, Node: "lb1", At: overrideTime.Add(-time.Hour)}}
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
	one, two := overrides{}, overrides{}
	for i := range maxOverrides + 10 {
		h := override{Pool: "web", Backend: strconv.Itoa(i), Node: "lb1", At: overrideTime.Add(time.Duration(i) * time.Second)}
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
	hs := overrides{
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

func TestABackendIsFoundByNameOrAddressAndNotByGuess(t *testing.T) {
	at := func(id, addr string) ipc.Backend { return ipc.Backend{ID: id, Addr: netip.MustParseAddrPort(addr)} }
	lists := &ipc.Pools{Pools: []ipc.PoolBackends{
		{Name: "web", Backends: []ipc.Backend{at("web1", "10.0.0.1:80"), at(staticPrefix+"10.0.0.9:80", "10.0.0.9:80"), at(staticPrefix+"app.example.com:80/10.0.0.8:80", "10.0.0.8:80")}},
		{Name: "api", Backends: []ipc.Backend{at("web1", "10.0.0.1:81")}},
	}}
	for name, want := range map[string]string{
		"web/web1": "web 10.0.0.1:80", "10.0.0.1:81": "api 10.0.0.1:81", "10.0.0.9:80": "web 10.0.0.9:80", "web/10.0.0.9:80": "web 10.0.0.9:80",
		"app.example.com:80/10.0.0.8:80": "web 10.0.0.8:80", "web/app.example.com:80/10.0.0.8:80": "web 10.0.0.8:80",
		"web1": "is web/web1 and api/web1", "web": "no backend", "": "no backend",
	} {
		pool, b, err := find(lists, name)
		got := pool + " " + b.Addr.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: %q, want %q", name, got, want)
		}
	}
}

func FuzzOverrides(f *testing.F) {
	f.Add(encodeOverrides([]override{{Pool: "web", Backend: "a", State: stateDrain, Weight: 7, Who: "uid 0", Node: "lb1", At: overrideTime}}))
	f.Add([]byte(overridesHeader + "00000000\n[]"))
	f.Fuzz(func(t *testing.T, b []byte) {
		list, err := decodeOverrides(b)
		if err != nil {
			if !errors.Is(err, errOverrides) || list != nil {
				t.Errorf("%v, %v", list, err)
			}
			return
		}
		hs := overrides{}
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

func backend(id string, drain bool) ipc.Backend {
	return ipc.Backend{ID: id, Addr: netip.MustParseAddrPort("10.0.0.1:80"), Weight: 100, Drain: drain}
}

// A state that was set for a limited time ends on every balancer by itself, even after a restart.
func TestAStateSetForATimeEnds(t *testing.T) {
	now := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	hs := overrides{}
	if err := hs.set(override{Pool: "web", Backend: "web1", State: stateDrain, Node: "lb1", Until: now.Add(time.Minute)}, now); err != nil {
		t.Fatal(err)
	}
	kept, err := decodeOverrides(encodeOverrides(hs.list()))
	if err != nil {
		t.Fatal(err)
	}
	later := overrides{}
	later.merge(kept, now)
	if later.expire(now.Add(59 * time.Second)); later[overrideKey{"web", "web1"}].State != stateDrain {
		t.Error("it ended too early")
	}
	if later.expire(now.Add(61 * time.Second)); !later[overrideKey{"web", "web1"}].undone() {
		t.Error("it goes on")
	}
}

// An app has the gossip key, and could send a list as if it were a balancer.
func TestOnlyBalancersCanMoveABackend(t *testing.T) {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	there := netip.MustParseAddrPort("192.0.2.66:80")
	ours := []override{{Pool: "web", Backend: "a", Addr: there, At: overrideTime}, {Pool: "web", Backend: "b", Weight: 7, At: overrideTime}}
	signAddrs(ours, key)
	got, dropped := verifyAddrs(ours, [][]byte{public})
	if dropped != 0 || got[0].Addr != there || got[0].Proof != nil || got[1].Weight != 7 {
		t.Errorf("of a balancer's list: %+v", got)
	}
	forged := slices.Clone(ours)
	forged[0].Addr = netip.MustParseAddrPort("192.0.2.67:80")
	for what, list := range map[string][]override{"a changed address": forged, "no proof": {{Pool: "web", Backend: "a", Addr: there, Weight: 7, At: overrideTime}}} {
		if got, dropped := verifyAddrs(list, [][]byte{public}); dropped != 1 || got[0].Addr.IsValid() || got[0].Weight != list[0].Weight {
			t.Errorf("%s: %+v", what, got)
		}
	}
	if got, dropped := verifyAddrs(forged, nil); dropped != 0 || !got[0].Addr.IsValid() {
		t.Errorf("without balancer keys: %+v", got)
	}
}

// limitOverrides lowers maxOverrides for a test that exchanges the whole list after every command.
func limitOverrides(t *testing.T, n int) {
	was := maxOverrides
	maxOverrides = n
	t.Cleanup(func() { maxOverrides = was })
}
