package lbcore

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"
)

func backends(weights ...int) (list []*Backend) {
	for i, w := range weights {
		c := BackendConfig{ID: string(rune('a' + i)), Addr: netip.MustParseAddrPort(fmt.Sprintf("127.0.0.1:%d", i+1)), Weight: w}
		b := newBackend(nil, c, 2, time.Time{})
		b.status.Store(&healthStatus{up: true})
		list = append(list, b)
	}
	return list
}

func picks(p policy, avail []*Backend, n int) string {
	var s strings.Builder
	for range n {
		s.WriteString(p.Pick(avail, 0).ID())
	}
	return s.String()
}

func TestRoundRobinIsSmooth(t *testing.T) {
	for _, tc := range []struct {
		weights []int
		want    string
	}{
		{[]int{1}, "aaa"},
		{[]int{100, 100, 100}, "abcabc"},
		{[]int{5, 1, 1}, "aabacaaaabacaa"}, // the example in nginx's source
		{[]int{2, 1}, "abaaba"},
	} {
		if got := picks(roundRobin{}, backends(tc.weights...), len(tc.want)); got != tc.want {
			t.Errorf("weights %v: %s, want %s", tc.weights, got, tc.want)
		}
	}
}

func TestRoundRobinGivesEveryBackendExactlyItsWeightInEachCycle(t *testing.T) {
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 0))
	for range 50 {
		weights := make([]int, 1+rng.IntN(12))
		total := 0
		for i := range weights {
			weights[i] = 1 + rng.IntN(MaxWeight)
			total += weights[i]
		}
		list := backends(weights...)
		for cycle := range 3 {
			got := map[string]int{}
			for range total {
				got[roundRobin{}.Pick(list, 0).ID()]++
			}
			for i, b := range list {
				if got[b.ID()] != weights[i] {
					t.Fatalf("seed %d: weights %v, cycle %d: %s was picked %d times", seed, weights, cycle, b.ID(), got[b.ID()])
				}
			}
		}
	}
}

func TestRoundRobinStaysFairWhenTheSetChanges(t *testing.T) {
	list := backends(100, 100, 100)
	picks(roundRobin{}, list, 7)
	picks(roundRobin{}, list[1:], 9) // a is away for a while
	got := picks(roundRobin{}, list, 30)
	for _, id := range []string{"a", "b", "c"} {
		if n := strings.Count(got, id); n < 9 || n > 11 {
			t.Errorf("%s was picked %d times of 30 after it returned: %s", id, n, got)
		}
	}
}

func TestLoopsPickIndependently(t *testing.T) {
	list := backends(1, 1)
	if got := picks(roundRobin{slot: 0}, list, 2) + picks(roundRobin{slot: 1}, list, 2); got != "abab" {
		t.Errorf("got %s", got)
	}
}

func TestLeastConnPicksTheLeastBusyOfItsWeight(t *testing.T) {
	for _, tc := range []struct {
		weights []int
		busy    []int64 // on another loop
		want    string
	}{
		{[]int{1, 1, 1}, []int64{0, 0, 0}, "abcabc"},
		{[]int{1, 1, 1}, []int64{2, 0, 1}, "bbb"},
		{[]int{1, 1, 1}, []int64{1, 0, 0}, "bcbc"},
		{[]int{2, 1}, []int64{2, 1}, "abaaba"}, // equal: in turns of their weights
		{[]int{2, 1}, []int64{3, 1}, "bb"},
		{[]int{3, 1}, []int64{2, 1}, "aa"},
		{[]int{1}, []int64{9}, "aa"},
	} {
		list := backends(tc.weights...)
		for i, n := range tc.busy {
			list[i].slots.at(1).count.current.Store(n)
		}
		if got := picks(leastConn{}, list, len(tc.want)); got != tc.want {
			t.Errorf("weights %v, busy %v: %s, want %s", tc.weights, tc.busy, got, tc.want)
		}
	}
}

func TestLeastConnSpreadsWhatStays(t *testing.T) {
	list := backends(4, 2, 1)
	for range 70 {
		leastConn{}.Pick(list, 0).slots.at(0).count.current.Add(1)
	}
	for i, want := range []int64{40, 20, 10} {
		if got := list[i].inFlight(); got != want {
			t.Errorf("%s has %d, want %d", list[i].ID(), got, want)
		}
	}
}

// many makes n backends of random weights.
func many(rng *rand.Rand, n int) []*Backend {
	weights := make([]int, n)
	for i := range weights {
		weights[i] = 1 + rng.IntN(MaxWeight)
	}
	return backends(weights...)
}

func TestManyBackendsArePickedInProportionToTheirWeights(t *testing.T) {
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 0))
	for _, n := range []int{maxScanned + 1, 500} {
		list := many(rng, n)
		total := 0
		for _, b := range list {
			total += b.Weight()
		}
		p := newPolicy(&PoolConfig{Policy: "roundrobin"}, 0)
		got := map[*Backend]int{}
		for cycle := 1; cycle <= 3; cycle++ {
			for range total {
				got[p.Pick(list, 0)]++
			}
			for _, b := range list {
				if off := got[b] - cycle*b.Weight(); off < -2 || off > 2 {
					t.Fatalf("seed %d: after %d cycles of %d backends one of weight %d was picked %d times", seed, cycle, n, b.Weight(), got[b])
				}
			}
		}
	}
}

func TestManyEqualBackendsTakeTurns(t *testing.T) {
	list := backends(make([]int, 40)...)
	for _, b := range list {
		b.weight.Store(100)
	}
	p := newPolicy(&PoolConfig{Policy: "roundrobin"}, 0)
	for i := range 3 * len(list) {
		if got := p.Pick(list, 0); got != list[i%len(list)] {
			t.Fatalf("pick %d is another one", i)
		}
	}
}

// A backend that joins, or comes back, gets its share from then on, and no more.
func TestManyBackendsStayFairWhenTheSetChanges(t *testing.T) {
	list := backends(make([]int, 100)...)
	for _, b := range list {
		b.weight.Store(100)
	}
	p := newPolicy(&PoolConfig{Policy: "roundrobin"}, 0)
	for range 70 {
		p.Pick(list, 0)
	}
	fewer := append([]*Backend(nil), list[10:]...)
	for range 9000 {
		p.Pick(fewer, 0)
	}
	for range 50 {
		p.Pick(list[:20], 0) // few enough to be scanned
	}
	again := append([]*Backend(nil), list...)
	got := map[*Backend]int{}
	for range 10 * len(again) {
		got[p.Pick(again, 0)]++
	}
	for i, b := range again {
		if got[b] < 9 || got[b] > 11 {
			t.Errorf("backend %d was picked %d times of 1000", i, got[b])
		}
	}
}

// A pool that gets another policy starts afresh: the places of its backends in an earlier order do not count.
func TestANewOrderForgetsTheEarlierOne(t *testing.T) {
	list := backends(make([]int, 50)...)
	for _, b := range list {
		b.weight.Store(1)
	}
	old := newPolicy(&PoolConfig{Policy: "roundrobin"}, 0)
	for range 1025 {
		old.Pick(list, 0)
	}
	p := newPolicy(&PoolConfig{Policy: "roundrobin"}, 0)
	p.Pick(list, 0)
	other := append([]*Backend(nil), list...)
	got := map[*Backend]int{}
	for range 100 {
		got[p.Pick(other, 0)]++
	}
	for i, b := range other {
		if got[b] < 1 || got[b] > 3 {
			t.Errorf("backend %d was picked %d times of 100", i, got[b])
		}
	}
}

func TestLeastConnOfManyAvoidsTheBusy(t *testing.T) {
	list := backends(make([]int, 200)...)
	for i, b := range list {
		b.weight.Store(100)
		if i%2 == 0 {
			b.slots.at(1).count.current.Store(50)
		}
	}
	p := newPolicy(&PoolConfig{Policy: "leastconn"}, 0)
	for range 1000 {
		b := p.Pick(list, 0)
		if b.slots.at(1).count.current.Load() == 50 {
			t.Fatal("a busy one was picked")
		}
		b.slots.at(0).count.current.Add(1)
	}
	for i := 1; i < len(list); i += 2 {
		if n := list[i].inFlight(); n < 5 || n > 15 {
			t.Errorf("backend %d has %d of 1000 in flight, want about 10", i, n)
		}
	}
}

func TestOfManyAnotherOneThanThoseTriedIsPicked(t *testing.T) {
	list := backends(make([]int, 40)...)
	for i, b := range list {
		b.weight.Store(1)
		if i == 7 {
			b.weight.Store(MaxWeight)
		}
	}
	v := &poolView{avail: list, policies: []policy{newPolicy(&PoolConfig{Policy: "roundrobin"}, 0)}}
	tried := []*Backend{list[7]}
	for range 1000 {
		if b := v.pick(pickRequest{tried: tried}).b; b == nil || b == list[7] {
			t.Fatalf("picked %v", b)
		}
	}
}

// The cost of a pick with 5,000 backends against 3, as a ratio of ns/op.
func BenchmarkPick(b *testing.B) {
	for _, policy := range []string{"roundrobin", "leastconn"} {
		for _, n := range []int{3, 32, 5000} {
			list := many(rand.New(rand.NewPCG(1, 1)), n)
			p := newPolicy(&PoolConfig{Policy: policy}, 0)
			b.Run(policy+"/"+strconv.Itoa(n), func(b *testing.B) {
				for b.Loop() {
					p.Pick(list, 0)
				}
			})
		}
	}
}

// named makes n backends s0, s1 …, each on a host of its own, of those weights, or of weight 100.
func named(n int, weight func(i int) int) []*Backend {
	list := make([]*Backend, n)
	for i := range list {
		w := DefaultWeight
		if weight != nil {
			w = weight(i)
		}
		list[i] = newBackend(nil, BackendConfig{ID: fmt.Sprintf("s%d", i), Addr: hostAt(i, 1), Weight: w}, 3, time.Time{})
		list[i].status.Store(&healthStatus{up: true})
	}
	return list
}

func hashOf(list []*Backend, factor int) hashPolicy {
	return hashPolicy{table: newMaglev(list, nil), factor: factor, load: new(loadCount)}
}

func randomSeed(t *testing.T) *rand.Rand {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// chiSquare is Pearson's statistic. It compares counts with what the weights let expect.
func chiSquare(got map[*Backend]int, list []*Backend) (x float64) {
	total, weights := 0, 0
	for _, b := range list {
		total += got[b]
		weights += b.Weight()
	}
	for _, b := range list {
		want := float64(total) * float64(b.Weight()) / float64(weights)
		d := float64(got[b]) - want
		x += d * d / want
	}
	return x
}

// The random tests below allow a χ² that a fair policy exceeds once in a billion runs. The limit is Laurent and
// Massart's bound for k degrees of freedom.
func tooUneven(x float64, n int) bool {
	k := float64(n - 1)
	const logP = 20.7 // -ln(1e-9)
	return x > k+2*math.Sqrt(k*logP)+2*logP
}

func TestHashSpreadsKeysInProportionToTheWeights(t *testing.T) {
	rng := randomSeed(t)
	for _, n := range []int{2, 3, 10, 100} {
		list := named(n, func(int) int { return 20 + rng.IntN(MaxWeight-20) })
		got := map[*Backend]int{}
		// The number of places is exact to one for each backend. The keys, 20 for each place, would not show
		// that.
		h := hashOf(list, 0)
		for range 50 * n * 10 {
			got[h.Pick(list, rng.Uint64())]++
		}
		if x := chiSquare(got, list); tooUneven(x, n) {
			t.Errorf("%d backends: χ² %.0f", n, x)
		}
		clear(got)
		for range 50 * n {
			got[rendezvous(list, rng.Uint64())]++
		}
		if x := chiSquare(got, list); tooUneven(x, n) {
			t.Errorf("%d backends, without a table: χ² %.0f", n, x)
		}
	}
}

func TestKeysOfRealKindsAreSpreadAsChanceWould(t *testing.T) {
	list := named(7, nil)
	h := hashOf(list, 0)
	for kind, key := range map[string]func(i int) uint64{
		"addresses of one network": func(i int) uint64 {
			a := netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}).As16()
			return hashBytes(a[:])
		},
		"numbered paths": func(i int) uint64 { return hashBytes(fmt.Sprintf("/item/%d", i)) },
	} {
		got := map[*Backend]int{}
		for i := range 20000 {
			got[h.Pick(list, key(i))]++
		}
		if x := chiSquare(got, list); tooUneven(x, len(list)) {
			t.Errorf("%s: χ² %.0f", kind, x)
		}
	}
}

func TestHashMovesLittleMoreThanTheKeysOfWhoLeaves(t *testing.T) {
	rng := randomSeed(t)
	for _, n := range []int{3, 10, 100} {
		list := named(n, nil)
		gone := rng.IntN(n)
		rest := append(append([]*Backend{}, list[:gone]...), list[gone+1:]...)
		before, after := hashOf(list, 0), hashOf(rest, 0)
		const keys = 20000
		moved, needless := 0, 0
		for range keys {
			key := rng.Uint64()
			a, b := before.Pick(list, key), after.Pick(rest, key)
			if a != b {
				moved++
				if a != list[gone] {
					needless++
				}
			}
		}
		// This is the price of Maglev: some keys of the remaining backends move, too.
		if needless > keys*3/100 || moved < keys/n/2 {
			t.Errorf("of %d keys on %d backends %d moved, %d of them needlessly", keys, n, moved, needless)
		}
	}
}

func TestBalancersWithTheSameBackendsHashAlike(t *testing.T) {
	rng := randomSeed(t)
	here, there := named(9, nil), named(9, nil)
	rng.Shuffle(len(there), func(i, j int) { there[i], there[j] = there[j], there[i] })
	a, b := hashOf(here, 0), hashOf(there, 0)
	for range 1000 {
		key := rng.Uint64()
		if x, y := a.Pick(here, key), b.Pick(there, key); x.ID() != y.ID() {
			t.Fatalf("key %d goes to %s and to %s", key, x.ID(), y.ID())
		}
	}
}

func TestABoundedHashGivesNoBackendMoreThanItsFactor(t *testing.T) {
	rng := randomSeed(t)
	for _, n := range []int{3, 10, maxScanned + 8} {
		list := named(n, func(int) int { return 50 + rng.IntN(100) })
		weights := 0
		for _, b := range list {
			weights += b.Weight()
		}
		h := hashOf(list, 125)
		total := int64(0)
		for range 40 * n {
			key := rng.Uint64()
			if rng.IntN(2) == 0 {
				key = 42 // half of all requests have this key
			}
			h.Pick(list, key).slots.at(rng.IntN(2)).count.current.Add(1)
			total++
		}
		slack := int64(0)
		if n > maxScanned {
			slack = countEvery // a count may be this many picks old
		}
		for _, b := range list {
			maximum := 125*(total+slack)*int64(b.Weight())/int64(100*weights) + 1
			if b.inFlight() > maximum {
				t.Errorf("%d backends: %s has %d of %d requests, want at most %d", n, b.ID(), b.inFlight(), total, maximum)
			}
		}
	}
}

func TestAnUnboundedHashIsFaithful(t *testing.T) {
	list := named(5, nil)
	h := hashOf(list, 0)
	first := h.Pick(list, 7)
	for range 100 {
		b := h.Pick(list, 7)
		b.slots.at(0).count.current.Add(1)
		if b != first {
			t.Fatalf("the key went to %s and to %s", first.ID(), b.ID())
		}
	}
}

func TestRandomDrawsInProportionToTheWeights(t *testing.T) {
	rng := randomSeed(t)
	for _, n := range []int{2, 3, 10, 1000} {
		list := named(n, func(int) int { return 1 + rng.IntN(MaxWeight) })
		l := newRandom(rng).table
		l.reset(list)
		got := map[*Backend]int{}
		for range 200 * n {
			got[list[l.draw()]]++
		}
		if x := chiSquare(got, list); tooUneven(x, n) {
			t.Errorf("%d backends: χ² %.0f", n, x)
		}
	}
}

func TestTheBetterOfTwoKeepsTheGreatestLoadNearTheMean(t *testing.T) {
	rng := randomSeed(t)
	list := named(100, nil)
	p := newRandom(rng)
	for range 10_000 { // 100 each are expected; with a single choice, some would get 130 and more
		p.Pick(list, 0).slots.at(rng.IntN(2)).count.current.Add(1)
	}
	for _, b := range list {
		if n := b.inFlight(); n < 90 || n > 106 {
			t.Errorf("%s has %d, want about 100", b.ID(), n)
		}
	}
}

func TestRandomNeverPicksTwiceTheSameOfTwo(t *testing.T) {
	p := newRandom(randomSeed(t))
	list := named(2, nil)
	list[0].slots.at(0).count.current.Store(5)
	for range 200 {
		if b := p.Pick(list, 0); b != list[1] {
			t.Fatal("the busier one of two was picked")
		}
	}
}

// A backend in its slow start gets few keys at first.
func TestHashHeedsASlowStart(t *testing.T) {
	list := named(2, nil)
	list[1].weight.Store(10 * weightScale)
	got, h := 0, hashOf(list, 0)
	for key := range uint64(10_000) {
		if h.Pick(list, mix(key)) == list[1] {
			got++
		}
	}
	if got < 700 || got > 1100 { // a tenth of the other's share is 909
		t.Errorf("%d of 10,000 keys", got)
	}
}
