package lbcore

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"
)

func hostAt(host, port int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(host >> 8), byte(host)}), uint16(port))
}

// onHosts makes counts[i] backends on host i, at the ports from first on. Their IDs have the port, as a balancer's do.
func onHosts(first int, counts ...int) (list []*Backend) {
	for host, n := range counts {
		for i := range n {
			at := hostAt(host, first+i)
			list = append(list, newBackend(nil, BackendConfig{ID: at.String(), Addr: at, Weight: DefaultWeight}, 1, time.Time{}))
		}
	}
	return list
}

func without(list []*Backend, b *Backend) []*Backend {
	return slices.DeleteFunc(slices.Clone(list), func(o *Backend) bool { return o == b })
}

func TestPoolsOfTheSameHostsChooseTheSameHost(t *testing.T) {
	rng := randomSeed(t)
	for _, counts := range [][2][]int{{{1, 1, 1}, {1, 1, 1}}, {{2, 1, 3}, {2, 1, 3}}, {{1, 1, 1}, {4, 4, 4}}} {
		control, data := onHosts(21, counts[0]...), onHosts(50000, counts[1]...)
		slices.Reverse(data)
		a, b := hashOf(control, 0), hashOf(data, 0)
		for range 2000 {
			key := rng.Uint64()
			x, y := a.Pick(control, key), b.Pick(data, key)
			if x.addr.Addr() != y.addr.Addr() {
				t.Fatalf("%v: key %d goes to %s and to %s", counts, key, x.id, y.id)
			}
			if len(data) > 3 {
				continue
			}
			if x, y = a.Pick(without(control, x), key), b.Pick(without(data, y), key); x.addr.Addr() != y.addr.Addr() {
				t.Fatalf("the retries of key %d go to %s and to %s", key, x.id, y.id)
			}
		}
	}
}

func TestBackendsOfOneHostShareTheKeysByTheirWeights(t *testing.T) {
	rng := randomSeed(t)
	for _, counts := range [][]int{{5}, {100}, {4, 1, 2}} {
		all := onHosts(8000, counts...)
		for _, b := range all {
			b.configure(BackendConfig{Weight: 20 + rng.IntN(MaxWeight-20)})
		}
		for out := range 2 {
			list := all[out:]
			h, got := hashPolicy{table: newMaglev(list, all[:out])}, map[*Backend]int{}
			for range 20000 {
				got[h.Pick(list, rng.Uint64())]++
			}
			if x := chiSquare(got, list); tooUneven(x, len(list)) || len(got) != len(list) {
				t.Errorf("%v, of which %d is out: χ² %.0f, and %d backends got keys", counts, out, x, len(got))
			}
		}
	}
}

func TestABackendThatIsOutOrStartsSlowlyMovesOnlyItsOwnKeys(t *testing.T) {
	rng := randomSeed(t)
	all := onHosts(8000, 4, 4)
	b := all[rng.IntN(len(all))]
	before, rest := hashOf(all, 0), without(all, b)
	out := hashPolicy{table: newMaglev(rest, (&tiers{avail: rest}).outOf(all))}
	b.weight.Store(b.configuredWeight.Load() / 4)
	slow, kept := hashOf(all, 0), 0
	const keys = 29000 // a thousand for each quarter of a weight
	for range keys {
		key := rng.Uint64()
		was, then, now := before.Pick(all, key), out.Pick(rest, key), slow.Pick(all, key)
		if was != b && (then != was || now != was) || then == b {
			t.Fatalf("%s is out: key %d goes from %s to %s, and then to %s", b.id, key, was.id, then.id, now.id)
		}
		if now == b {
			kept++
		}
	}
	if kept < 780 || kept > 1220 {
		t.Errorf("with a quarter of its weight the backend gets %d of %d keys, want about 1000", kept, keys)
	}
}

func TestABackendThatLeavesItsHostMovesFewOtherKeys(t *testing.T) {
	rng := randomSeed(t)
	const keys = 20000
	for _, counts := range [][]int{{10}, {2, 2, 2, 2, 2}, {5, 5}} {
		all := onHosts(8000, counts...)
		gone := all[rng.IntN(len(all))]
		rest := without(all, gone)
		before, after, needless := hashOf(all, 0), hashOf(rest, 0), 0
		for range keys {
			key := rng.Uint64()
			if was := before.Pick(all, key); was != gone && was != after.Pick(rest, key) {
				needless++
			}
		}
		if needless > keys/len(all) || len(counts) == 1 && needless > 0 {
			t.Errorf("%v: %d of %d keys moved needlessly", counts, needless, keys)
		}
	}
}

func TestAStrictHashNeverLeavesABackendThatIsUp(t *testing.T) {
	rng := randomSeed(t)
	cfg := &PoolConfig{Policy: "hash", Hash: HashConfig{Strict: true}, Retries: new(3), RetryDelay: time.Second}
	for _, f := range []failure{
		{kind: connectFailed, err: syscall.ECONNREFUSED},
		{kind: connectFailed, err: syscall.EHOSTUNREACH},
		{kind: connectTimeout},
		{kind: connClosed, err: syscall.ECONNRESET},
		{kind: connClosed, reused: true},
	} {
		f.replayable, f.tcp = true, rng.IntN(2) == 0
		for tries := range 4 {
			r := &retryState{tried: make([]*Backend, tries), pausedFor: time.Duration(tries) * time.Second}
			f.pinned = true
			d := decideRetry(f, r, backendFacts{}, cfg)
			if again := d.stay || d.pause > 0; d.another && !d.stay || d.backup || again != (tries < 3) {
				t.Errorf("%+v after %d retries: %+v", f, tries, d)
			}
			f.pinned = false
			if d := decideRetry(f, r, backendFacts{gone: true}, cfg); d.another != (tries < 3) || d.stay {
				t.Errorf("%+v at a backend that is down, after %d retries: %+v", f, tries, d)
			}
		}
	}
}

func BenchmarkHash(b *testing.B) {
	for _, counts := range [][]int{slices.Repeat([]int{1}, 1000), {8, 8, 8}, {1000}} {
		list := onHosts(8000, counts...)
		h := hashOf(list, 0)
		b.Run(strconv.Itoa(len(counts))+"x"+strconv.Itoa(counts[0]), func(b *testing.B) {
			for b.Loop() {
				h.Pick(list, rand.Uint64())
			}
		})
	}
}
