package election

import (
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election/quorum"
)

// TestSimulationWithVoters is TestSimulation with Config.Majority, witnesses, and splits of every shape. Its schedules
// are longer, so it runs fewer of them.
func TestSimulationWithVoters(t *testing.T) { runSchedules(t, simulateWithVoters, 10) }

func simulateWithVoters(seed uint64, trace func(string, ...any)) error {
	w := newWorld(seed, []time.Duration{20, 100}[seed%2]*time.Millisecond)
	w.maxDelay, w.maxTick, w.maxWork = w.interval/5, w.interval/10, w.interval
	w.trace, w.newFor, w.rests = trace, []time.Duration{-1, 40}[seed/2%2]*w.interval, int(seed/4%4)
	w.populate()
	w.addVoters(w.rng.IntN(maxWitnesses + 1))
	for _, n := range w.nodes {
		n.rate = 1 + (w.rng.Float64()*2-1)/100
		w.after(w.upTo(5*w.interval), n.start)
	}
	w.run(w.now.Add(quorum.MaxLease))
	trouble := 120 * w.interval
	for range w.rng.IntN(8) {
		w.after(w.upTo(trouble), w.votes.fault)
	}
	w.trouble(trouble)
	w.votes.servesInASplit()
	w.votes.heal()
	for i := len(w.nodes); i < len(w.votes.voters); i++ {
		if !w.votes.up(i) {
			w.votes.startVoter(i)
		}
	}
	w.calm()
	return w.err
}

// votingCluster returns nodes with these priorities, a witness and a client, soon after a node has become active. That
// one is returned first.
func votingCluster(t *testing.T, seed uint64, priorities ...uint8) (w *world, active *simNode, backups []*simNode) {
	w = newWorld(seed, DefaultAdvertInterval)
	w.maxDelay, w.maxTick, w.maxWork = time.Millisecond, time.Millisecond, time.Millisecond
	w.newStation(false)
	for _, p := range priorities {
		w.addNode(Config{Priority: p})
	}
	w.addVoters(1 + len(priorities)%2)
	for _, n := range w.nodes {
		n.start()
		n.step(Fitness{Value: 255})
		n.step(SeedsTried{})
	}
	w.run(w.now.Add(3*time.Second + w.upTo(DefaultLease)))
	owner := w.votes.owner(0)
	if w.err != nil || owner == nil {
		t.Fatalf("seed %d: no node is active: %v", seed, w.err)
	}
	for _, n := range w.nodes {
		if n != owner.simNode {
			backups = append(backups, n)
		}
	}
	return w, owner.simNode, backups
}

// One fault hits a pair with a witness. The table says whether the VIP moves, and how long it may have no owner.
func TestOneFaultWithVoters(t *testing.T) {
	const (
		witness = 2
		lost    = DefaultLease*108/100 + 25*time.Millisecond // the witness's clock may be slow by 8 %
		planned = 25 * time.Millisecond
	)
	for _, tc := range []struct {
		fault  string
		do     func(w *world, active, backup *simNode)
		moves  bool
		outage time.Duration
	}{
		{"the witness dies", func(w *world, _, _ *simNode) { w.votes.voters[witness].voter = nil }, false, 0},
		{"the witness starts again", func(w *world, _, _ *simNode) { w.votes.startVoter(witness) }, false, 0},
		{"the backup loses power", func(_ *world, _, b *simNode) { b.powerLoss() }, false, 0},
		{"the backup is cut off", func(w *world, _, b *simNode) { w.votes.isolate(b) }, false, 0},
		{"the pair is split, and both reach the witness", func(w *world, a, _ *simNode) { w.partition(a) }, false, 0},
		{"a fifth of the datagrams is lost", func(w *world, _, _ *simNode) { w.loss = 0.2 }, false, 0},
		{"the active stands still for half a lease", func(_ *world, a, _ *simNode) { a.pause(DefaultLease/2, false) }, false, DefaultLease/2 + 200*time.Millisecond},
		{"the active loses power", func(_ *world, a, _ *simNode) { a.powerLoss() }, true, lost},
		{"its keeper is killed", func(_ *world, a, _ *simNode) { a.kill() }, true, lost},
		{"its keeper is frozen", func(_ *world, a, _ *simNode) { a.pause(time.Second, false) }, true, lost},
		{"the active is cut off", func(w *world, a, _ *simNode) { w.votes.isolate(a) }, true, lost},
		{"the active is heard, but hears no voter", func(_ *world, a, _ *simNode) { a.setDeaf(true, false) }, true, lost},
		{"its proxy dies", func(_ *world, a, _ *simNode) { a.step(Serving{Reason: "dead"}) }, true, planned},
		{"it is shut down", func(_ *world, a, _ *simNode) { a.step(Shutdown{}) }, true, planned},
		{"it hands over", func(_ *world, a, _ *simNode) { a.groups[0].handOver("") }, true, planned},
	} {
		t.Run(tc.fault, func(t *testing.T) {
			var worst time.Duration
			for seed := range uint64(5) {
				w, active, backups := votingCluster(t, seed, 100, 100)
				tc.do(w, active, backups[0])
				outage := w.withoutOwner(2500 * time.Millisecond)
				worst = max(worst, outage)
				if o := w.votes.owner(0); w.err != nil || o == nil || (o.simNode != active) != tc.moves {
					t.Fatalf("seed %d: the owner was %s and is %v; %v", seed, active.name, o, w.err)
				}
			}
			t.Logf("worst outage %v", worst)
			if worst > tc.outage {
				t.Errorf("an outage of %v, want at most %v", worst, tc.outage)
			}
		})
	}
}

// withoutOwner lets d pass, and returns for how much of it no node served.
func (w *world) withoutOwner(d time.Duration) (outage time.Duration) {
	const step = 500 * time.Microsecond
	for range d / step {
		if w.run(w.now.Add(step)); w.votes.owner(0) == nil {
			outage += step
		}
	}
	return outage
}

func TestE17TheBestNodeGetsTheVotes(t *testing.T) {
	for seed := range uint64(10) {
		w, active, backups := votingCluster(t, seed, 100, 120, 140)
		if got := active.groups[0].cfg.Priority; got != 140 {
			t.Fatalf("seed %d: after the start the owner has priority %d", seed, got)
		}
		active.powerLoss()
		w.run(w.now.Add(500 * time.Millisecond))
		if o := w.votes.owner(0); w.err != nil || o == nil || o.simNode != backups[1] {
			t.Fatalf("seed %d: the owner is %v, want %s; %v", seed, o, backups[1].name, w.err)
		}
	}
}

// The kernel of the old active never stops taking packets: not during a handover, its drain or the way back.
func TestE17AHandoverLeavesNoGapInTheHold(t *testing.T) {
	for seed := range uint64(10) {
		w, a, backups := votingCluster(t, seed, 100, 100)
		for _, from := range []*simNode{a, backups[0]} {
			from.groups[0].handOver("")
			for range 1000 {
				w.run(w.now.Add(time.Millisecond))
				if g := a.groups[0]; w.err != nil || !g.held || !g.passesFence() {
					t.Fatalf("seed %d: %s takes no packets at %v; %v", seed, g, w.now.Sub(epochStart), w.err)
				}
			}
			if o := w.votes.owner(0); o == nil || o.simNode == from {
				t.Fatalf("seed %d: the owner is %v after a handover from %s", seed, o, from.name)
			}
		}
	}
}

// A node that is cut off while it drains takes no packets a lease time later, and in the end releases the VIP.
func TestE17ADrainNeedsAMajority(t *testing.T) {
	for _, cut := range []func(w *world, n *simNode){
		(*world).partition, // it still hears the witness
		func(w *world, n *simNode) { w.partition(n); n.step(Fitness{}) }, // and does not ask for votes
		func(w *world, n *simNode) { w.votes.isolate(n) },
	} {
		w, a, _ := votingCluster(t, 1, 100, 100)
		g := a.groups[0]
		g.handOver("")
		w.run(w.now.Add(100 * time.Millisecond))
		g.ho.drains++ // its connections never end
		g.step(Connections{Left: 1})
		cut(w, a)
		if w.run(w.now.Add(2*DefaultLease + DefaultAdvertInterval)); !g.held || g.passesFence() {
			t.Errorf("it has the address: %v, and takes packets: %v", g.held, g.passesFence())
		}
		if w.run(w.now.Add(DefaultLease + DefaultAnswerTimeout)); w.err != nil || g.held {
			t.Errorf("it has the address: %v; %v", g.held, w.err)
		}
	}
}

func TestE17TheLeaseGrowsWithTheAdvertInterval(t *testing.T) {
	for interval, want := range map[time.Duration]time.Duration{
		MinAdvertInterval: DefaultLease, DefaultAdvertInterval: DefaultLease, 2 * DefaultAdvertInterval: 2 * DefaultLease,
		MaxAdvertInterval: quorum.MaxLease,
	} {
		if got := (Config{AdvertInterval: interval, Majority: &Majority{}}).quorum().Lease; got != want {
			t.Errorf("adverts every %v: a lease of %v, want %v", interval, got, want)
		}
	}
}

func TestNewRefusesAMajorityWithoutVoters(t *testing.T) {
	if _, err := New(Config{Majority: &Majority{}}, epochStart); err == nil || !strings.Contains(err.Error(), "0 voters") {
		t.Errorf("got %v", err)
	}
}
