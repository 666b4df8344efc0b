package budget

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestAPlanShedsProgressLastAndNoMoreThanNeeded(t *testing.T) {
	var seen [states]int
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 0))
		b := Budget(64<<20 + r.Int64N(256<<20))
		base, held := r.Int64N(int64(b)), int64(0)
		conns := make([]Conn, r.IntN(300))
		for i := range conns {
			conns[i] = Conn{1 + r.Int64N(1<<r.IntN(25)), State(r.IntN(int(states)))}
			held += conns[i].Held
		}
		p := b.Plan(base+held, conns)
		if !b.Full(base+held) && (len(p.Shed) > 0 || p.Pause || p.Refuse) {
			t.Fatalf("seed %d: %+v although there is room", seed, p)
		}
		above := [states]int64{Stalled: b.low(), Starting: b.full(), Moving: int64(b), Settled: int64(b)}
		for _, i := range p.Shed {
			shed := conns[i]
			if base+held <= above[shed.State] || shed.State != Stalled && held <= int64(b)/4 {
				t.Fatalf("seed %d: %+v is shed without need", seed, shed)
			}
			conns[i] = Conn{State: states}
			if k := slices.IndexFunc(conns, func(c Conn) bool {
				return c.State < shed.State || c.State == shed.State && c.Held > shed.Held
			}); k >= 0 {
				t.Fatalf("seed %d: %+v is shed before %+v", seed, shed, conns[k])
			}
			held -= shed.Held
			seen[shed.State]++
		}
		if base+held > int64(b) && held > int64(b)/4 {
			t.Fatalf("seed %d: %d of %d are still in use", seed, base+held, b)
		}
	}
	if slices.Min(seen[:]) < 20 {
		t.Errorf("the seeds miss a state: %v", seen)
	}
}

func TestAConnectionIsJudgedByItsProgress(t *testing.T) {
	for _, tc := range []struct {
		what           string
		backlog, burst int64
		every          time.Duration
		want           State
	}{
		{"a steady download", 4 << 20, 200e3, time.Second, Moving},
		{"one whose window opens seldom", 128 << 10, 100e3, 4 * time.Second, Moving},
		{"a very slow one", 32 << 10, 5e3, time.Second, Starting},
		{"a trickle on one of many streams", 4 << 20, 20e3, time.Second, Stalled},
		{"a paused download", 32 << 10, 0, time.Second, Stalled},
		{"a quiet WebSocket", 2 << 10, 0, time.Second, Settled},
	} {
		var h History
		var got State
		for now := time.Duration(0); now < time.Minute; now += minInterval {
			got = h.Add(time.Hour+now, Sample{Backlog: tc.backlog, Moved: tc.burst * int64(now/tc.every)}).State
			if got == Stalled && (tc.want != Stalled || now < stallTime) {
				t.Fatalf("%s counts as stalled after %v", tc.what, now)
			}
		}
		if got != tc.want {
			t.Errorf("%s has state %d, want %d", tc.what, got, tc.want)
		}
	}
}
