package budget

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// Two proxies share a limit with other processes, as during an upgrade. Each has half of it as its budget.
func TestTwoProxiesStayWithinOneLimit(t *testing.T) {
	const limit, others, reserve, base = 512 << 20, 130 << 20, 64 << 20, 20 << 20
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 1))
		var conns [2][]Conn
		used := [2]int64{base, base}
		for range 300 {
			i := r.IntN(2)
			for range r.IntN(8) {
				c := Conn{Held: 4 << 20, State: State(r.IntN(int(Settled)))}
				conns[i], used[i] = append(conns[i], c), used[i]+c.Held
			}
			free := limit - others - used[0] - used[1]
			if free < 0 {
				t.Fatalf("seed %d: the proxies use %v", seed, used)
			}
			shed := Of(limit/2, used[i], free-reserve).Plan(used[i], conns[i]).Shed
			slices.Sort(shed)
			for _, k := range slices.Backward(shed) {
				used[i] -= conns[i][k].Held
				conns[i] = slices.Delete(conns[i], k, k+1)
			}
		}
	}
}

func TestBounds(t *testing.T) {
	for _, c := range [][4]int64{{400, 100, math.MaxInt64, 400}, {400, 100, 150, 250}, {400, 100, -500, 100}} {
		if got := Of(c[0], c[1], c[2]); int64(got) != c[3] {
			t.Errorf("Of(%v) = %d, want %d", c[:3], got, c[3])
		}
	}
	if far, over := Budget(1<<40).Interval(0), Budget(1<<26).Interval(1<<40); far != maxInterval || over != minInterval {
		t.Errorf("intervals of %v and %v", far, over)
	}
}

func TestConnectionsWithoutABacklogStay(t *testing.T) {
	const b, base = Budget(100 << 20), 10
	idle := Conn{Held: 1 << 20, State: Settled}
	stalled := Conn{Held: 1 << 20, State: Stalled}
	for _, tc := range []struct {
		idle, stalled, shed int
		refuse              bool
	}{{69, 0, 0, false}, {70, 0, 0, true}, {90, 0, 0, true}, {93, 0, 3, true}, {70, 5, 0, true}, {70, 6, 6, true}, {60, 15, 15, false}} {
		conns := append(slices.Repeat([]Conn{idle}, tc.idle), slices.Repeat([]Conn{stalled}, tc.stalled)...)
		if p := b.Plan(int64(base+len(conns))<<20, conns); len(p.Shed) != tc.shed || p.Refuse != tc.refuse {
			t.Errorf("got %+v, want %+v", p, tc)
		}
	}
}

func TestWindowsGrowOnlyIntoFreeMemory(t *testing.T) {
	for used, want := range map[int64]int64{0: MaxGrowth, 560 << 20: 10 << 20, 600 << 20: 0, 900 << 20: 0} {
		if got := Budget(1000 << 20).Growth(used); got != want {
			t.Errorf("with %d MiB in use, windows grow by %d, want %d", used>>20, got, want)
		}
	}
}
