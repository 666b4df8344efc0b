package election

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

var (
	seedFlag  = flag.Int64("seed", -1, "run this one schedule of TestSimulation and print what happens")
	schedules = flag.Int("schedules", 1000, "how many schedules TestSimulation runs")
	long      = flag.Bool("long", false, "100,000 schedules, others each time; some five minutes, and with -v it says how many a second")
)

// TestSimulation runs clusters through random faults and then lets them calm down. A schedule that fails is
// repeated by its seed alone.
func TestSimulation(t *testing.T) { runSchedules(t, simulate, 1) }

// runSchedules runs a part of the wanted number of schedules: one in every.
func runSchedules(t *testing.T, simulate func(seed uint64, trace func(string, ...any)) error, every int64) {
	if *seedFlag >= 0 {
		if err := simulate(uint64(*seedFlag), t.Logf); err != nil {
			t.Error(err)
		}
		return
	}
	defer debug.SetGCPercent(debug.SetGCPercent(2000)) // the small heap gets much garbage: with the default the test takes twice as long
	// The short form always runs the same schedules, so the same code gives the same result. The long form tries new
	// ones each time.
	first, count := uint64(1), int64(*schedules)
	// The environment can set the number, too: Go caches a test's result for the same environment, but not with extra
	// flags.
	if n, err := strconv.ParseInt(os.Getenv("TANDEM_SCHEDULES"), 10, 64); err == nil {
		count = n
	}
	if *long {
		first, count = rand.Uint64()>>16, 100_000 // short enough to type
	}
	count = (count + every - 1) / every
	begun := time.Now()
	var next, failed atomic.Int64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := next.Add(1); i <= count && failed.Load() == 0; i = next.Add(1) {
				seed := first + uint64(i)
				if err := simulate(seed, nil); err != nil {
					failed.Add(1)
					t.Errorf("%v\nrepeat it:  go test ./election -run '%s$' -seed %d -v", err, t.Name(), seed)
				}
			}
		})
	}
	workers.Wait()
	count = min(count, next.Load())
	t.Logf("%d schedules from seed %d, %.0f a second", count, first, float64(count)/time.Since(begun).Seconds())
}

// simulate runs one schedule, and returns the first invariant that broke.
func simulate(seed uint64, trace func(string, ...any)) error {
	w := newWorld(seed, []time.Duration{5, 20, 20, 20, 100}[seed%5]*time.Millisecond)
	w.maxDelay, w.maxTick, w.maxWork = w.interval/5, w.interval/10, w.interval
	w.trace = trace
	w.newFor = []time.Duration{-1, -1, -1, 10, 40}[seed/5%5] * w.interval // in most worlds no node needs a history (E13, patience)
	w.rests = int(seed / 25 % 4)
	w.populate()
	if w.chance(0.5) {
		for _, n := range w.nodes {
			n.rate = 1 + (w.rng.Float64()*2-1)/100
		}
	}
	together := w.chance(0.3)
	for _, n := range w.nodes {
		d := w.upTo(20 * w.interval)
		if together {
			d = 0
		}
		w.after(d, n.start)
	}
	if w.chance(0.15) && len(w.stations) > 0 && w.interval >= 20*time.Millisecond { // with shorter intervals this takes too long
		w.outOfReach()
	} else {
		w.trouble(60 * w.interval)
	}
	w.calm()
	return w.err
}

// populate draws the nodes, stations and settings of the world.
func (w *world) populate() {
	w.loss = []float64{0, 0.05, 0.3}[w.rng.IntN(3)]
	w.preempt, w.relay = w.chance(0.3), w.chance(0.7)
	w.unable, w.swallow = []float64{0, 0, 0.5}[w.rng.IntN(3)], []float64{0, 0, 0.2}[w.rng.IntN(3)]
	if w.chance(0.35) {
		w.groups = maxGroups
	}
	if w.chance(0.7) {
		w.newStation(false)
		if w.chance(0.3) {
			w.newStation(true)
		}
	}
	if w.chance(0.2) {
		w.squatter = &squatter{w: w, index: w.rng.IntN(w.groups)}
	}
	for range []int{2, 2, 3, 3, 4, maxNodes}[w.rng.IntN(6)] {
		cfgs := make([]Config, w.groups)
		for i := range cfgs { // each group draws its own priority: in some worlds the groups move together, in others they spread
			cfgs[i] = Config{
				Priority: []uint8{100, 100, 150}[w.rng.IntN(3)], Preempt: w.preempt,
				SettleTimeout: 10 * w.interval, AnswerTimeout: 10 * w.interval, RetryInterval: 10 * w.interval,
				HoldDown: 20 * w.interval, DrainDeadline: 15 * w.interval, DrainLinger: 3 * w.interval, NewFor: w.newFor,
			}
		}
		w.addNode(cfgs...)
	}
}

// trouble lets d pass with faults of every kind.
func (w *world) trouble(d time.Duration) {
	w.late, w.dup = w.rng.Float64()*0.1, w.rng.Float64()*0.1
	for range w.rng.IntN(20) {
		w.after(w.upTo(d), w.fault)
	}
	w.run(w.now.Add(d))
}

// outOfReach waits until all is quiet, and then breaks only the segment, for as long as E6 (usefulness) may need.
func (w *world) outOfReach() {
	w.settles(w.now.Add(w.calmAfter()))
	for range 1 + w.rng.IntN(3) {
		w.after(w.upTo(10*w.interval), func() { w.segmentFault(w.nodes[w.rng.IntN(len(w.nodes))]) })
	}
	w.run(w.now.Add(10*w.interval + w.usefulBound() + w.upTo(UsefulAfter(w.interval))))
}

// fault is one fault, drawn by chance.
func (w *world) fault() {
	n := w.nodes[w.rng.IntN(len(w.nodes))]
	other := w.rng.IntN(len(w.nodes))
	switch w.rng.IntN(23) {
	case 0:
		n.powerLoss()
	case 1:
		n.start()
	case 2:
		n.step(Shutdown{})
	case 3:
		w.log("cut %s → n%d", n.name, other)
		w.link(n.id, other).cut = true
	case 4:
		w.partition(n)
	case 5:
		w.heal()
	case 6:
		n.pause(w.upTo(30*w.interval), w.chance(0.5))
	case 7:
		n.step(Serving{OK: w.chance(0.5), Reason: "simulated", Alive: w.chance(0.5)})
	case 8:
		n.failing = w.rng.Float64()
	case 9:
		n.hanging = w.rng.Float64()
	case 10:
		n.step(Fitness{Value: uint8(w.rng.IntN(256))})
	case 11:
		n.hang(w.upTo(10 * w.interval))
	case 12:
		n.setDeaf(w.chance(0.7), n.segment.deaf)
	case 13:
		w.log("%s can send nothing", n.name)
		n.dumb = true
	case 14:
		n.kill()
	case 15: // a firewall rejects the state port, but no keeper has ended
		w.log("the state channel to %s breaks", n.name)
		w.hangUp(n, n.boot)
	case 16:
		w.log("%s loses the members and the wire to n%d", n.name, other)
		w.away[n.id], w.wire[n.id][other] = true, true
	case 17, 18:
		w.segmentFault(n)
	case 20, 21:
		n.groups[w.rng.IntN(w.groups)].handOver("")
	case 22:
		n.groups[w.rng.IntN(w.groups)].handOver(w.nodes[other].name)
	case 19:
		if w.squatter != nil {
			w.squatter.sit(w.chance(0.6))
		}
	}
}

// partition cuts a node off from the other nodes and from the members. The stations still reach it.
func (w *world) partition(n *simNode) {
	w.log("partition: %s alone", n.name)
	for o := range w.nodes {
		w.link(n.id, o).cut, w.link(o, n.id).cut = true, true
		w.wire[n.id][o], w.wire[o][n.id] = true, true
	}
	w.away[n.id] = true
}

// segmentFault breaks something on the VIPs' segment. The adverts may still arrive by another way.
func (w *world) segmentFault(n *simNode) {
	switch kind := w.rng.IntN(5); kind {
	case 0:
		w.log("%s can send nothing on the segment", n.name)
		n.segment.mute = true
	case 1:
		n.setDeaf(n.deaf, true)
	case 2, 3:
		w.log("%s and the stations cannot hear each other: %v, %v", n.name, kind == 2, true)
		for _, s := range w.stations {
			s.place.to[n.id], s.place.from[n.id] = true, kind == 2
		}
	case 4:
		o := w.rng.IntN(len(w.nodes))
		w.log("%s and n%d cannot hear each other on the segment", n.name, o)
		w.wire[n.id][o], w.wire[o][n.id] = true, true
	}
}

func (w *world) cutAll() {
	for from := range w.nodes {
		for to := range w.nodes {
			w.link(from, to).cut = true
		}
	}
}

func (w *world) heal() {
	w.log("heal")
	for i := range w.links {
		for j := range w.links[i] {
			w.links[i][j].cut, w.wire[i][j] = false, false
		}
		w.away[i] = false
	}
	for _, s := range w.stations {
		s.place = place{}
	}
	for _, n := range w.nodes {
		n.setDeaf(false, false)
		n.dumb, n.segment.mute = false, false
	}
	if w.squatter != nil && w.squatter.on {
		w.squatter.sit(false)
	}
}

// calmAfter is X: once all nodes are up, fit, and hear each other, exactly one is active within this time. In the
// longest case a late datagram reports a former active, and its active-down interval passes. A claim that is still
// under way times out, hanging actions end, and a Fault waits. Then come one more active-down interval with the highest
// skew, and a claim with a probe. Each shell wakes up late.
func (w *world) calmAfter() time.Duration {
	cfg := w.nodes[0].groups[0].cfg
	x := lateIntervals*w.interval + cfg.SettleTimeout + w.nodes[0].maxHang() + 2*cfg.RetryInterval +
		3*w.longestPatience() + 6*w.maxWork + 20*w.maxTick + (isolatedAfter+stationAsks)*w.interval + w.handoverTakes()
	x += w.votes.settleTime()
	if w.preempt { // a yield to the best node, which may first have to hear the segment again (E6, usefulness)
		x += 2*cfg.HoldDown + baseDeadInterval(w.interval) + UsefulAfter(w.interval)/2
	}
	return x
}

// owner returns the only owner of a group, if the client sends to it and no move is due; else nil.
func (w *world) owner(k int) *simGroup {
	var owner *simGroup
	for _, n := range w.nodes {
		switch g := n.groups[k]; {
		case g.held && owner != nil:
			return nil
		case g.held:
			owner = g
		}
	}
	if owner == nil || w.leftOver() != nil || !owner.answersARP() || w.betterThan(owner) != nil ||
		len(w.stations) > 0 && w.stations[0].cache[k] != owner.simNode {
		return nil
	}
	return owner
}

// betterThan returns the node that must have the group instead of its owner once the world is calm, or nil.
func (w *world) betterThan(owner *simGroup) *simGroup {
	for _, n := range w.nodes {
		if g := owner.in(n); w.preempt && g.cfg.Priority > owner.cfg.Priority {
			return g
		}
	}
	return nil
}

// settles reports whether the owners stay the same for 30 intervals in a row before end. It returns as soon as they
// did.
func (w *world) settles(end time.Time) bool {
	var owners [maxGroups]*simGroup
	for same := 0; w.err == nil && w.now.Before(end); same++ {
		for k := range w.groups {
			if o := w.owner(k); o == nil || o != owners[k] {
				owners[k], same = o, 0
			}
		}
		if same == 6 {
			return true
		}
		w.run(w.now.Add(5 * w.interval))
	}
	return w.err != nil
}

// calm ends all faults except random losses, and checks that one node becomes active and stays active.
func (w *world) calm() {
	w.log("calm from now on")
	w.quiet, w.late, w.dup = true, 0, 0
	w.heal()
	for _, n := range w.nodes {
		n.failing, n.hanging = 0, 0
		n.resume()
		n.start()
		n.step(Serving{OK: true})
		n.step(Fitness{Value: 255})
	}
	if w.chance(0.8) && w.settles(w.now.Add(w.calmAfter())) {
		return // the rest of the full time would rarely show anything new
	}
	w.run(w.now.Add(w.calmAfter()))
	for k := range w.groups {
		w.isCalm(k)
	}
	w.inv.single = w.err == nil
	w.run(w.now.Add(30 * w.interval))
}

func (w *world) isCalm(k int) {
	var owner *simGroup
	for _, n := range w.nodes {
		if g := n.groups[k]; g.held && g.state == Active && owner == nil {
			owner = g
		}
	}
	if owner == nil {
		w.fail("nobody has group %d %v after all became calm", k, w.calmAfter())
		return
	}
	if g := w.betterThan(owner); g != nil && !owner.machine.damper.delaysPreemption(owner.machine.now) {
		w.fail("%s is active, though %s is better", owner, g)
	}
	w.inv.groups[k].owner = owner
}

// Two or three equal nodes start at the same instant. The test tries every pattern of lost datagrams around their
// claims, after silences of several lengths, with quick and slow shells. Then the network works, and exactly one node
// must be active.
func TestE11NodesThatStartTogetherEndWithOneActive(t *testing.T) {
	fates := 7 // how many datagrams are lost or not, in every combination
	if testing.Short() {
		fates = 4
	}
	defer debug.SetGCPercent(debug.SetGCPercent(2000))
	for _, nodes := range []int{2, 3} {
		for _, quiet := range []time.Duration{0, 70, 90, 95, 115, 200} { // claims begin after 80 ms
			for _, work := range []time.Duration{0, 3, 30} {
				for pattern := range 1 << fates {
					c := startTogether{nodes, quiet * time.Millisecond, work * time.Millisecond, pattern, fates}
					if err := c.run(nil); err != nil {
						_ = c.run(t.Logf)
						t.Fatalf("%+v: %v", c, err)
					}
				}
			}
		}
	}
}

type startTogether struct {
	nodes   int
	quiet   time.Duration // for how long no datagram arrives at first
	work    time.Duration // longest time of a Probe or Claim
	pattern int           // bit i: the i-th datagram after that is lost
	fates   int
}

func (c startTogether) run(trace func(string, ...any)) error {
	w := newWorld(uint64(c.pattern), 20*time.Millisecond)
	w.trace = trace
	w.maxDelay, w.maxTick, w.maxWork, w.maxLost = time.Millisecond, 0, c.work, c.fates
	sent := 0
	w.lose = func() bool {
		sent++
		return sent <= c.fates && c.pattern>>(sent-1)&1 == 1
	}
	for range c.nodes {
		n := w.addNode(Config{NewFor: -1})
		n.start()
		n.step(SeedsTried{})
	}
	w.cutAll()
	w.after(c.quiet, w.heal)
	w.run(epochStart.Add(800 * time.Millisecond))
	owners := 0
	for _, n := range w.nodes {
		if g := n.groups[0]; g.held && g.state == Active {
			owners++
		}
	}
	if w.err == nil && owners != 1 {
		w.fail("%d owners", owners)
	}
	return w.err
}

// The longest outages of a pair on a network without faults, whenever the active fails.
func TestOutages(t *testing.T) {
	const (
		interval = 20 * time.Millisecond
		delay    = time.Millisecond
		work     = time.Millisecond // longest time of a Claim or Release
		late     = time.Millisecond // how late a shell wakes up at most
		// From hearing of a yield to having the VIP: the datagram, the answer to Claim, and the two wake-ups between.
		move = delay + work + 3*late
	)
	for _, tc := range []struct {
		fault string
		do    func(active *simNode)
		want  time.Duration
	}{
		{"power loss", (*simNode).powerLoss, baseDeadInterval(interval) + move},
		{"shutdown", func(n *simNode) { n.step(Shutdown{}) }, late + move},
		{"not serving", func(n *simNode) { n.step(Serving{Reason: "stuck"}) }, late + move},
	} {
		t.Run(tc.fault, func(t *testing.T) {
			var worst time.Duration
			for seed := range uint64(300) {
				w := newWorld(seed, interval)
				w.maxDelay, w.maxTick, w.maxWork = delay, late, work
				w.unable = 1 // no handover is possible, so the active yields instead
				for range 2 {
					w.addNode(Config{NewFor: -1}).start()
					w.run(w.now.Add(w.upTo(interval)))
				}
				w.run(w.now.Add(4*time.Second + w.upTo(interval)))
				outage, err := w.outage(tc.do)
				if err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				worst = max(worst, outage)
			}
			t.Logf("worst outage %v, bound %v", worst, tc.want)
			if worst > tc.want {
				t.Errorf("an outage of %v, want at most %v", worst, tc.want)
			}
		})
	}
}

// outage applies a fault to the owner, and returns for how long no node has the VIP.
func (w *world) outage(do func(*simNode)) (time.Duration, error) {
	owner := func() *simGroup {
		for _, n := range w.nodes {
			if n.groups[0].held {
				return n.groups[0]
			}
		}
		return nil
	}
	old := owner()
	if old == nil || old.state != Active {
		return 0, fmt.Errorf("nobody is active: %v", w.err)
	}
	do(old.simNode)
	gone := time.Time{}
	for end := w.now.Add(time.Second); w.now.Before(end) && w.err == nil; {
		switch now := owner(); {
		case now == nil && gone.IsZero():
			gone = w.now
		case now != nil && now != old:
			return w.now.Sub(gone), w.err
		}
		w.advance(end)
	}
	return 0, fmt.Errorf("nobody took over: %v", w.err)
}

// One fault hits a pair with a client and members, after a quiet time. The table says whether the VIP moves, and how
// long the client may be without service.
func TestOneFault(t *testing.T) {
	const interval = 20 * time.Millisecond
	for _, tc := range []struct {
		fault  string
		do     func(w *world, active, backup *simNode)
		moves  bool
		outage time.Duration // longest time in which the client's frames do not reach the active
	}{
		{"the advert path is cut", func(w *world, a, b *simNode) { w.link(a.id, b.id).cut, w.link(b.id, a.id).cut = true, true }, false, 0},
		{"the adverts of the active alone are cut", func(w *world, a, b *simNode) { w.link(a.id, b.id).cut = true }, false, 0},
		{"advert path and members are cut, the wire is whole", func(w *world, a, b *simNode) {
			w.link(a.id, b.id).cut, w.link(b.id, a.id).cut, w.away[a.id] = true, true, true
		}, false, 0},
		{"the backup is deaf", func(_ *world, _, b *simNode) { b.setDeaf(true, false) }, false, 0},
		{"the backup is paused", func(_ *world, _, b *simNode) { b.pause(2*time.Second, true) }, false, 0},
		{"the state port is rejected", func(w *world, a, _ *simNode) { w.hangUp(a, a.boot) }, false, 0},
		{"the active is paused for less than anybody notices", func(_ *world, a, _ *simNode) { a.pause(2*interval, false) }, false, 2*interval + 10*time.Millisecond},
		{"the active can send nothing on the segment", func(_ *world, a, _ *simNode) { a.segment.mute = true }, true, 1400 * time.Millisecond},
		{"it can send nothing there, and no advert comes from it either", func(w *world, a, b *simNode) {
			a.segment.mute, w.link(a.id, b.id).cut, w.link(b.id, a.id).cut = true, true, true
		}, true, 1400 * time.Millisecond},
		{"the active is deaf on the segment", func(_ *world, a, _ *simNode) { a.setDeaf(false, true) }, true, 500 * time.Millisecond},
		{"the stations do not hear the active, its peer does", func(w *world, a, _ *simNode) { w.stations[0].place.to[a.id] = true }, false, 7100 * time.Millisecond},
		{"active and backup do not hear each other on the segment", func(w *world, a, b *simNode) {
			w.wire[a.id][b.id], w.wire[b.id][a.id] = true, true
		}, false, 0},
		{"the backup can send nothing on the segment", func(_ *world, _, b *simNode) { b.segment.mute = true }, false, 0},
		{"the backup is deaf on the segment", func(_ *world, _, b *simNode) { b.setDeaf(false, true) }, false, 0},
		{"the active loses power", func(_ *world, a, _ *simNode) { a.powerLoss() }, true, 110 * time.Millisecond},
		{"kill -9 of the active's keeper", func(_ *world, a, _ *simNode) { a.kill() }, true, 20 * time.Millisecond},
		{"the active is paused for five seconds", func(_ *world, a, _ *simNode) { a.pause(5*time.Second, false) }, true, 110 * time.Millisecond},
		{"so it is, and its clock stands still", func(_ *world, a, _ *simNode) { a.pause(5*time.Second, true) }, true, 110 * time.Millisecond},
	} {
		t.Run(tc.fault, func(t *testing.T) {
			var worst time.Duration
			for seed := range uint64(20) {
				w, active, backup := settledPair(seed, interval)
				tc.do(w, active, backup)
				outage, moves := w.watch(active, 7*time.Second)
				worst = max(worst, outage)
				if w.err != nil || w.stations[0].cache[0] == nil || moves > 1 || (moves == 1) != tc.moves {
					t.Fatalf("seed %d: the client's owner changed %d times, moves %v; %v", seed, moves, tc.moves, w.err)
				}
			}
			t.Logf("worst outage %v", worst)
			if worst > tc.outage {
				t.Errorf("an outage of %v, want at most %v", worst, tc.outage)
			}
		})
	}
}

// settledPair returns a world with a client and two nodes that have chosen their active, at any moment between two adverts.
func settledPair(seed uint64, interval time.Duration) (w *world, active, backup *simNode) {
	w = newWorld(seed, interval)
	w.maxDelay, w.maxTick, w.maxWork, w.relay = time.Millisecond, time.Millisecond, time.Millisecond, true
	w.newStation(false)
	for range 2 {
		w.addNode(Config{NewFor: -1}).start()
	}
	w.run(w.now.Add(6*time.Second + w.upTo(interval)))
	if w.nodes[1].groups[0].answersARP() {
		return w, w.nodes[1], w.nodes[0]
	}
	return w, w.nodes[0], w.nodes[1]
}

// For ten minutes, two machines short of processor time stand still now and then, each time for less than a second.
// Every move of the VIP is needless, and moves must become rare. A lost active must still be replaced.
func TestE13AStarvedPairCalmsDown(t *testing.T) {
	const interval = 20 * time.Millisecond
	total := 0
	for seed := range uint64(10) {
		w := newWorld(seed, interval)
		w.maxDelay, w.maxTick, w.maxWork, w.relay, w.admits = time.Millisecond, time.Millisecond, time.Millisecond, true, true
		w.newStation(false)
		for range 2 {
			n := w.addNode(Config{})
			n.start()
			var stall func()
			stall = func() {
				n.pause(50*time.Millisecond+w.upTo(600*time.Millisecond), false)
				w.after(time.Second+w.upTo(40*time.Second), stall)
			}
			w.after(10*time.Second, stall)
		}
		w.run(w.now.Add(9 * time.Second))
		before := w.claims()
		w.run(w.now.Add(10 * time.Minute))
		moves := w.claims() - before
		total += int(moves)
		active := w.nodes[0]
		if !active.groups[0].held {
			active = w.nodes[1]
		}
		active.powerLoss()
		w.run(w.now.Add(3 * time.Second))
		if o := w.nodes[1-active.id].groups[0]; w.err != nil || !o.held {
			t.Fatalf("seed %d: after the active's end %s is %v; %v", seed, o, o.state, w.err)
		}
	}
	t.Logf("%d moves in 100 minutes", total)
	if total > 100 {
		t.Errorf("%d moves in 100 minutes, want at most one a minute", total)
	}
}

// claims returns the highest epoch, which is the number of claims so far.
func (w *world) claims() (epoch uint64) {
	for _, n := range w.nodes {
		if m := n.groups[0].machine; m != nil {
			epoch = max(epoch, m.epoch)
		}
	}
	return epoch
}

// watch lets d pass. It returns the longest time in which the client's frames did not reach the active, and how often
// the client changed the node that it sends to. If both nodes answer for the VIP, the world fails at once.
func (w *world) watch(first *simNode, d time.Duration) (longest time.Duration, moves int) {
	served, owner := w.now, first
	for end := w.now.Add(d); w.now.Before(end) && w.err == nil; {
		serves := owner.groups[0].answersARP() && w.exchanges(owner, &w.stations[0].place)
		if w.advance(end); serves {
			served = w.now
		}
		longest = max(longest, w.now.Sub(served))
		if c := w.stations[0].cache[0]; c != owner {
			owner, moves = c, moves+1
		}
		if w.nodes[0].groups[0].answersARP() && w.nodes[1].groups[0].answersARP() {
			w.fail("both answer for the VIP")
		}
	}
	return longest, moves
}
