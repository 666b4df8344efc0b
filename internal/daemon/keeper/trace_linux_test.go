package keeper

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

func TestATraceTellsWhatLedToATakeover(t *testing.T) {
	t0 := time.Unix(1000, 0)
	at := func(ms int) time.Time { return t0.Add(time.Duration(ms) * time.Millisecond) }
	cfg := election.Config{Group: "default", Node: "lb2", Boot: 2, Addr: netip.MustParseAddr("10.0.0.2"), Priority: 100, AdvertInterval: 20 * time.Millisecond}
	m, err := election.New(cfg, t0)
	if err != nil {
		t.Fatal(err)
	}
	m.Tick(t0)
	m.Step(t0, election.Heard{Node: "lb1", Boot: 1, Interval: 20 * time.Millisecond, Seq: 1, Group: election.GroupAdvert{Name: "default", State: election.Active, Priority: 100, Fitness: 200, Epoch: 6}})

	var tr trace
	tr.recordEvent(election.Shutdown{}, at(-20_000)) // too long ago to matter
	tr.recordEvent(election.Stations{Third: true}, at(0))
	tr.recordAction(election.Probe{Token: 1}, m, at(2))              // belongs to a claim that is given up
	tr.recordAction(election.Query{Round: 0, Node: "lb1"}, m, at(3)) // belongs to no silence
	tr.recordAction(election.Query{Round: 1, Node: "lb1"}, m, at(21))
	tr.recordAction(election.Query{Round: 2, Node: "lb1"}, m, at(31))
	tr.recordEvent(election.Received{At: at(32)}, at(32))
	tr.recordEvent(election.Answered{Path: election.PathRelay}, at(33))
	tr.recordEvent(election.Gone{Node: "lb1", Boot: 1}, at(34))
	tr.recordAction(election.Query{Round: 3, Node: "lb1"}, m, at(41))
	tr.recordAction(election.Claim{Token: 1}, m, at(90))
	tr.recordEvent(election.Claimed{Token: 1}, at(92))
	change := election.Changed{From: election.Backup, To: election.Active, Reason: election.Reason{Why: election.WhyActiveSilent, Node: "lb1"}, Epoch: 7}
	got := tr.changed(change, m.Status(), cfg.AdvertInterval, at(92))
	want := &ipc.Transition{
		At: at(92), Group: "default", From: "backup", To: "active", Reason: "active-silent", Peer: "lb1", Epoch: 7,
		Evidence: status.Evidence{
			Silence: 90 * time.Millisecond, Missed: 4, Rounds: 3, Answers: map[string]int{"relay": 1}, Proof: true,
			Signals:  []string{"the state channel says that the keeper of lb1 has ended"},
			Observed: []status.Signal{{Kind: status.SignalKeeperEnded, Value: "lb1"}},
			Fitness:  255, PeerFitness: 200, PeerState: "active",
		},
		Phases: &status.Phases{Detect: 21 * time.Millisecond, Decide: 69 * time.Millisecond, Claim: 2 * time.Millisecond},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("report (-want +got):\n%s", diff)
	}

	// The next change has evidence of its own.
	next := tr.changed(election.Changed{From: election.Active, To: election.Draining, Reason: election.Reason{Why: election.WhyShutdown}}, m.Status(), cfg.AdvertInterval, at(500))
	if next.Phases != nil || next.Evidence.Rounds != 0 || len(next.Evidence.Signals) != 0 || next.Evidence.Bare {
		t.Errorf("the next change is reported with what led to the one before: %+v", next)
	}
}

func TestTheChronicleKeepsTheLatestChanges(t *testing.T) {
	c := transitionRecorder{boot: 9}
	for range maxRecentTransitions + 5 {
		c.add(new(ipc.Transition))
	}
	if n := len(c.recent); n != maxRecentTransitions {
		t.Fatalf("%d are kept, want %d", n, maxRecentTransitions)
	}
	for i, tr := range c.recent {
		if tr.ID != uint64(i+6) || tr.Boot != 9 {
			t.Fatalf("number %d of boot %d stands at %d", tr.ID, tr.Boot, i)
		}
	}
}

func TestAFaultThatComesAgainIsLoggedOnceAMinute(t *testing.T) {
	var c faultCycle
	now := time.Unix(0, 0)
	step := func(from, to election.State, why election.Why) bool {
		return c.level(election.Changed{From: from, To: to, Reason: election.Reason{Why: why}}, now) == slog.LevelInfo
	}
	reported := 0
	for range 150 { // two and a half minutes of a deaf backup
		for _, loud := range []bool{
			step(election.Backup, election.Fault, election.WhyDeaf),
			step(election.Fault, election.Backup, election.WhyRetry),
		} {
			if loud {
				reported++
			}
		}
		now = now.Add(time.Second)
	}
	if reported > 6 {
		t.Errorf("said %d times in 150 s, want twice a minute", reported)
	}
	if !step(election.Backup, election.Fault, election.WhyForeignOwner) {
		t.Error("another fault is no news")
	}
	if !step(election.Fault, election.Backup, election.WhyRetry) {
		t.Error("the way out of another fault is no news")
	}
	if !step(election.Backup, election.Active, election.WhyNoActive) || !step(election.Backup, election.Fault, election.WhyForeignOwner) {
		t.Error("a fault after something else is no news")
	}
}

// recordedMachine is a group whose machine gets random events, with the reports about it.
type recordedMachine struct {
	t       *testing.T
	reports transitionRecorder
	g       *group
	now     time.Time
	changes []string // the machine's changes
	told    []*ipc.Transition
	answers []election.Event // future results of the machine's actions
}

func (c *recordedMachine) step(ev election.Event) {
	c.g.trace.recordEvent(ev, c.now)
	c.do(c.g.machine.Step(c.now, ev))
}

// do does the part of applyActions that matters for reports.
func (c *recordedMachine) do(actions []election.Action) {
	for _, a := range actions {
		c.g.trace.recordAction(a, c.g.machine, c.now)
		switch a := a.(type) {
		case election.Probe:
			c.answers = append(c.answers, election.Probed{Token: a.Token})
		case election.Claim:
			c.answers = append(c.answers, election.Claimed{Token: a.Token})
		case election.Release:
			c.answers = append(c.answers, election.Released{Token: a.Token})
		case election.Announce:
			c.reports.announced(announced{c.g, c.now})
		case election.Changed:
			c.changes = append(c.changes, fmt.Sprint(a.From, " ", a.To, " ", a.Reason.Why))
			c.reports.record(c.g, a, 20*time.Millisecond, c.now)
		}
	}
	c.take()
}

// take stores what the chronicle has received since the last call.
func (c *recordedMachine) take() {
	for _, t := range c.reports.recent {
		if t.ID > uint64(len(c.told)) {
			c.told = append(c.told, t)
		}
	}
}

// chance causes a random event.
func (c *recordedMachine) chance(r *rand.Rand, peers []election.Heard) {
	c.now = c.now.Add(time.Duration(r.IntN(60)) * time.Millisecond)
	p := &peers[r.IntN(len(peers))]
	switch r.IntN(12) {
	case 0, 1, 2, 3:
		p.Seq++
		p.Group.Fitness = uint8(r.IntN(256))
		if r.IntN(4) == 0 {
			p.Group.State = election.State(r.IntN(5))
			p.Group.Epoch += uint64(r.IntN(3))
		}
		c.step(*p)
	case 4:
		c.step(election.Serving{OK: r.IntN(3) > 0, Reason: "by chance"})
	case 5:
		c.step(election.Received{At: c.now})
	case 6:
		c.step(election.Paused{For: time.Duration(r.IntN(500)) * time.Millisecond})
	case 7:
		c.step(election.Isolated{Yes: r.IntN(2) == 0})
	case 8:
		c.step(election.Gone{Node: p.Node, Boot: p.Boot})
	default:
		if len(c.answers) > 0 {
			ev := c.answers[0]
			c.answers = c.answers[1:]
			c.step(ev)
		}
	}
	if d := c.g.machine.Deadline(); !d.IsZero() && !d.After(c.now) {
		c.do(c.g.machine.Tick(c.now))
	}
	c.reports.flushOverdue(&c.g.trace, c.now)
	c.take()
}

// With any events, each change of state is reported once, in order, and with plausible phases.
func TestEachChangeIsToldOnceWhateverHappens(t *testing.T) {
	const steps = 3000
	seen := map[string]bool{}
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 1))
		began := time.Unix(1000, 0)
		m, err := election.New(election.Config{Group: "default", Node: "lb2", Boot: 2, Addr: netip.MustParseAddr("10.0.0.2"), Priority: 100, AdvertInterval: 20 * time.Millisecond}, began)
		if err != nil {
			t.Fatal(err)
		}
		g := &group{name: "default", machine: m}
		c := &recordedMachine{t: t, g: g, now: began, reports: transitionRecorder{boot: 7, control: new(supervise.Control)}}
		peers := []election.Heard{
			{Node: "lb1", Boot: 1, Interval: 20 * time.Millisecond, Group: election.GroupAdvert{Name: "default", State: election.Backup, Priority: 90}},
			{Node: "lb3", Boot: 3, Interval: 50 * time.Millisecond, Group: election.GroupAdvert{Name: "default", State: election.Backup, Priority: 120}},
		}
		c.do(m.Tick(c.now))
		for range steps {
			c.chance(r, peers)
		}
		c.step(election.Shutdown{})
		c.reports.flushOverdue(&c.g.trace, c.now.Add(time.Second))
		c.take()
		if len(c.told) != len(c.changes) {
			t.Fatalf("seed %d: %d changes, %d told", seed, len(c.changes), len(c.told))
		}
		state := "init"
		for i, is := range c.told {
			if got := fmt.Sprint(is.From, " ", is.To, " ", is.Reason); got != c.changes[i] || is.From != state || is.ID != uint64(i+1) || is.Boot != 7 {
				t.Fatalf("seed %d: change %d is %q after %s, and told as %q, number %d of %d", seed, i+1, c.changes[i], state, got, is.ID, is.Boot)
			}
			if p := is.Phases; p != nil && (p.Detect < 0 || p.Decide < 0 || p.Claim < 0 || p.Announce < 0 || p.Detect+p.Decide+p.Claim > is.At.Sub(began)) {
				t.Errorf("seed %d: change %d has the phases %+v, %v after the start", seed, i+1, *p, is.At.Sub(began))
			}
			state = is.To
			seen[is.Reason] = true
		}
	}
	if len(seen) < 8 {
		t.Errorf("only %v happened", seen)
	}
}

func TestAReportWaitsForTheAnnouncementAndTimesIt(t *testing.T) {
	g, reports, began := someGroup(), &transitionRecorder{control: new(supervise.Control)}, time.Unix(1, 0)
	report := &ipc.Transition{At: began, Phases: new(status.Phases)}
	g.trace.waiting = report
	g.trace.recordAction(election.Announce{}, nil, began)
	if reports.flushOverdue(&g.trace, began.Add(announceWait)); len(reports.recent) > 0 {
		t.Fatal("the report has not waited")
	}
	reports.announced(announced{g, began.Add(announceWait)})
	if len(reports.recent) != 1 || report.Phases.Announce != announceWait {
		t.Errorf("%d reports, with the phases %+v", len(reports.recent), report.Phases)
	}
}

func TestATraceTellsWhatTheEndOfADrainCut(t *testing.T) {
	for _, c := range []struct {
		left int
		cut  bool
		want string
	}{
		{2, true, "the end of the drain cut up to 2 open connections; a drain ends after proxy.drain_time, or when the active balancer does not forward to this one"},
		{0, true, ""},
		{2, false, ""}, // the VIP has come back
	} {
		var tr trace
		now := time.Unix(1000, 0)
		tr.recordEvent(election.Connections{Left: 5}, now)
		tr.recordEvent(election.Connections{Left: c.left}, now)
		tr.recordAction(election.ResumeProxy{Cut: c.cut}, nil, now)
		if got := tr.changed(election.Changed{From: election.Draining, To: election.Backup}, election.Status{}, time.Second, now).Detail; got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestATraceTellsOfADrainThatEndedBeforeACount(t *testing.T) {
	var tr trace
	now := time.Unix(1000, 0)
	tr.recordAction(election.DrainProxy{}, nil, now)
	tr.recordAction(election.ResumeProxy{Cut: true}, nil, now)
	got := tr.changed(election.Changed{From: election.Draining, To: election.Backup}, election.Status{}, time.Second, now).Detail
	if !strings.HasPrefix(got, "the end of the drain cut any open connections") {
		t.Errorf("detail %q", got)
	}
}

func TestAProxyThatIsBackIsNoSignal(t *testing.T) {
	var tr trace
	tr.recordEvent(election.Serving{Reason: "the proxy has ended"}, time.Now())
	tr.recordEvent(election.Shutdown{}, time.Now())
	tr.recordEvent(election.Serving{OK: true}, time.Now())
	if len(tr.signals) != 1 || tr.signals[0].what.Value != "this balancer was asked to end" {
		t.Errorf("got %v", tr.signals)
	}
}
