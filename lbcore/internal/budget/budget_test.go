package budget

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func randomConn(r *rand.Rand) Conn {
	size := func() int64 { return r.Int64N(1 << r.IntN(25)) }
	c := Conn{Backlog: size(), Moved: size(), Quiet: time.Duration(r.IntN(3)/2) * 2 * time.Second}
	c.Held = c.Backlog + 1 + r.Int64N(64<<10)
	return c
}

func TestAPlanShedsTheSlowestAndNoMoreThanNeeded(t *testing.T) {
	var shedSlow, shedOthers, gaveUp int
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 0))
		b := Budget(64<<20 + r.Int64N(256<<20))
		conns := make([]Conn, r.IntN(300))
		base := r.Int64N(int64(b))
		var held int64
		fast := r.IntN(4) // quarters of the connections
		for i := range conns {
			if conns[i] = randomConn(r); r.IntN(4) <= fast {
				conns[i].Quiet, conns[i].Moved = 0, conns[i].Moved+conns[i].Backlog
			}
			held += conns[i].Held
		}
		p := b.Plan(base+held, conns)
		if !b.Full(base + held) {
			if len(p.Shed) > 0 || p.Pause {
				t.Fatalf("seed %d: %+v although there is room", seed, p)
			}
			continue
		}
		if p.Pause && held <= int64(b)/4 {
			t.Fatalf("seed %d: a pause that cannot help", seed)
		}
		var backlogged int64
		for _, c := range conns {
			if c.Backlogged() {
				backlogged += c.Held
			}
		}
		if backlogged <= b.backlogRoom() && base+held <= int64(b) && len(p.Shed) == 0 {
			continue
		}
		mustGo := func(c Conn) bool {
			exceeded := base+held > int64(b) && held > int64(b)/4
			return exceeded || base+held > b.low() && (c.Slow() || c.Backlogged() && backlogged > int64(b)/4)
		}
		for _, i := range p.Shed {
			if !mustGo(conns[i]) {
				t.Fatalf("seed %d: %+v is shed without need", seed, conns[i])
			}
			held -= conns[i].Held
			backlogged -= conns[i].Held
		}
		for k, kept := range conns {
			if slices.Contains(p.Shed, k) {
				continue
			}
			if mustGo(kept) {
				t.Fatalf("seed %d: %+v is kept although memory is short", seed, kept)
			}
			for _, i := range p.Shed {
				shed := conns[i]
				worse := kept.Held > shed.Held && kept.Moved <= shed.Moved
				if kept.rank() < shed.rank() || kept.rank() == shed.rank() && worse {
					t.Fatalf("seed %d: %+v is shed before %+v", seed, shed, kept)
				}
			}
		}
		switch {
		case base+held > b.low():
			gaveUp++
		case conns[p.Shed[len(p.Shed)-1]].Slow():
			shedSlow++
		default:
			shedOthers++
		}
	}
	if min(shedSlow, shedOthers, gaveUp) < 20 {
		t.Errorf("the seeds miss a case: %d, %d, %d", shedSlow, shedOthers, gaveUp)
	}
}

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
				c := Conn{Held: 4 << 20, Backlog: 4 << 20, Moved: r.Int64N(8 << 20)}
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
	idle := Conn{Held: 1 << 20, Backlog: 2 << 10, Quiet: time.Hour}
	stalled := Conn{Held: 1 << 20, Backlog: 1 << 20}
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
