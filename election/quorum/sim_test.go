package quorum

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

var (
	seedFlag  = flag.Int64("seed", -1, "run this one schedule of TestSimulation")
	schedules = flag.Int("schedules", 200, "how many schedules TestSimulation runs")
)

// TestSimulation gives the rules a worse network than the simulation of package election does: any datagram may come
// again at any later time, candidates change their minds at random, and clocks differ by all that is allowed. No two
// candidates may ever have the lease. Then only a split remains, all want the lease, and one must get it.
func TestSimulation(t *testing.T) {
	first, count := uint64(1), uint64(*schedules)
	if *seedFlag >= 0 {
		first, count = uint64(*seedFlag), 1
	}
	leases := 0
	for seed := first; seed < first+count; seed++ {
		w := newWorld(seed)
		w.trouble()
		w.split()
		if w.err != nil {
			t.Fatalf("%v\nrepeat it:  go test ./election/quorum -run TestSimulation -seed %d", w.err, seed)
		}
		leases += w.leases
	}
	t.Logf("%d schedules, in which the lease changed hands %d times", count, leases)
}

const (
	tick     = 10 * time.Millisecond // the world's time passes in such steps
	maxHosts = 8
)

// world is 2 to 5 balancers and 0 to 3 witnesses.
type world struct {
	rng       *rand.Rand
	ticks     int
	hosts     []*host
	balancers []*host
	names     []string
	cut       [maxHosts][maxHosts]bool // from, to
	loss      float64
	maxDelay  int              // in ticks
	queue     map[int][]func() // arrivals by tick
	recorded  []func()         // every arrival so far
	holder    *Candidate       // that had the lease last
	leases    int
	err       error
}

// host is a voter, and on a balancer also a candidate.
type host struct {
	id        int
	rate      float64 // of its clock
	voter     *Voter
	candidate *Candidate
	wish      Wish
	wakesAt   int       // it is paused before this tick
	leftUntil time.Time // the end of the lease of an earlier boot
}

func newWorld(seed uint64) *world {
	w := &world{rng: rand.New(rand.NewPCG(seed, 0)), queue: make(map[int][]func())}
	balancers := 2 + w.rng.IntN(4)
	for i := range balancers + w.rng.IntN(4) {
		w.hosts = append(w.hosts, &host{id: i, rate: []float64{1, 1.1}[w.rng.IntN(2)]})
		w.names = append(w.names, fmt.Sprint("n", i))
	}
	w.balancers = w.hosts[:balancers]
	for _, h := range w.hosts {
		w.restart(h)
	}
	w.ticks = int(MaxLease / tick)
	return w
}

func (w *world) clock(h *host) time.Time {
	return start.Add(time.Duration(float64(w.ticks) * float64(tick) * h.rate))
}

func (w *world) restart(h *host) {
	now := w.clock(h)
	h.voter = NewVoter(w.names[h.id], w.rng.Uint64(), now)
	if h.id >= len(w.balancers) {
		return
	}
	if h.candidate != nil && h.candidate.Until().After(h.leftUntil) {
		h.leftUntil = h.candidate.Until()
	}
	lease := []time.Duration{400 * time.Millisecond, 400 * time.Millisecond, MaxLease}[w.rng.IntN(3)]
	h.candidate = NewCandidate(Config{Group: "vip", Node: w.names[h.id], Boot: w.rng.Uint64() | 1, Voters: w.names, Lease: lease}, now)
}

// send has a datagram arrive, unless it is lost. A host that is paused gets it later.
func (w *world) send(from, to *host, arrive func()) {
	var deliver func()
	deliver = func() {
		if w.ticks < to.wakesAt {
			w.queue[to.wakesAt] = append(w.queue[to.wakesAt], deliver)
			return
		}
		arrive()
	}
	w.recorded = append(w.recorded, deliver)
	if !w.cut[from.id][to.id] && w.rng.Float64() >= w.loss {
		at := w.ticks + w.rng.IntN(w.maxDelay+1)
		w.queue[at] = append(w.queue[at], deliver)
	}
}

func (w *world) canvass(h *host) {
	for i, r := range h.candidate.Requests(w.clock(h), h.wish) {
		to := w.hosts[i]
		w.send(h, to, func() {
			if v, ok := to.voter.Answer(w.clock(to), r); ok {
				w.send(to, h, func() { h.candidate.Count(v) })
			}
		})
	}
}

// step lets one tick pass, and returns the candidate that has the lease, or nil.
func (w *world) step() (holder *Candidate) {
	for _, h := range w.balancers {
		if w.ticks >= h.wakesAt {
			w.canvass(h)
		}
	}
	for i := 0; i < len(w.queue[w.ticks]); i++ { // it grows meanwhile
		w.queue[w.ticks][i]()
	}
	delete(w.queue, w.ticks)
	holders := 0
	for _, h := range w.balancers {
		if w.clock(h).Before(h.candidate.Until()) {
			holders, holder = holders+1, h.candidate
		}
		if w.clock(h).Before(h.leftUntil) {
			holders++
		}
	}
	if holders > 1 && w.err == nil {
		w.err = fmt.Errorf("at tick %d: %d candidates have the lease", w.ticks, holders)
	}
	if holder != nil && holder != w.holder {
		w.holder, w.leases = holder, w.leases+1
	}
	w.ticks++
	return holder
}

// cutLinks cuts each direction of each link by chance.
func (w *world) cutLinks() {
	p := max(0, w.rng.Float64()*0.7-0.2)
	for from := range w.hosts {
		for to := range w.hosts {
			w.cut[from][to] = from != to && w.rng.Float64() < p
		}
	}
}

func (w *world) trouble() {
	w.loss, w.maxDelay = []float64{0, 0, 0.3}[w.rng.IntN(3)], []int{0, 2, 15}[w.rng.IntN(3)]
	for range 800 {
		h := w.hosts[w.rng.IntN(len(w.hosts))]
		switch n := w.rng.IntN(400); {
		case n < 2:
			w.restart(h)
		case n < 8:
			w.cutLinks()
		case n < 12:
			h.wakesAt = max(h.wakesAt, w.ticks+w.rng.IntN(60))
		case n < 60:
			h.wish = []Wish{Ask, Ask, Return, Lapse}[w.rng.IntN(4)]
		case n < 260 && len(w.recorded) > 0: // mostly a recent one
			back := min(len(w.recorded), 1<<w.rng.IntN(14))
			w.recorded[len(w.recorded)-1-w.rng.IntN(back)]()
		}
		w.step()
	}
}

// split checks that one candidate gets the lease and keeps it, if any can exchange datagrams with a majority.
func (w *world) split() {
	w.loss, w.maxDelay = 0, w.rng.IntN(2)
	w.cutLinks()
	possible := false
	for _, b := range w.balancers {
		b.wish = Ask
		reached := 0
		for _, h := range w.hosts {
			if !w.cut[b.id][h.id] && !w.cut[h.id][b.id] {
				reached++
			}
		}
		possible = possible || reached > len(w.hosts)/2
	}
	for range 3 * MaxLease / tick { // for pauses, voters that start, old promises, and a tie
		w.step()
	}
	first := w.step()
	for range 50 {
		if holder := w.step(); (holder != first || possible != (holder != nil)) && w.err == nil {
			w.err = fmt.Errorf("at tick %d: a majority can talk: %v, but a lease exists: %v, or has moved", w.ticks, possible, holder != nil)
		}
	}
}
