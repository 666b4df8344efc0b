package rollout

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// A bundle of the simulation is its own sum. Words in it say how it behaves:
//
//	vip      needs a restart to come or go
//	bad-lb2  fails the check on lb2
//	busy-lb1 passes the check, and cannot be put into effect on lb1
//	manual   can only be loaded by hand
//	cut      has a list that looks cut off
//	nat      breaks open connections when it comes or goes
//	empty    leaves a pool without backends
//	tangled  cannot be left in part, without a restart
//
// What follows a "#" is its keys.

// world is some balancers in fake time. Every change to a disk and every message is a tick, at which a fault may strike.
type world struct {
	t        *testing.T
	now      time.Time
	machines []*machine
	split    bool
	onTick   func()
	origin   *machine // where the command runs
	run      int      // the start of origin that it runs in
	ids      int
	said     []string
	order    []string // who has put what into effect
	outages  int      // restarts that left nobody to serve

	interrupted func() bool // if set, it says whether the operator has pressed Ctrl-C

	reports map[string]Report // if set, what it takes to get to each bundle from the other one

	everyVoteNeeded bool // as when the witness is dead
}

type machine struct {
	w      *world
	name   string
	node   *Node // nil: it is off
	starts int
	active bool
	backAt time.Time     // when a restart is over; zero: none is under way
	warmAt time.Time     // when it has found its backends after a restart
	drain  time.Duration // how long its connections hold up a restart

	// On the disk.
	ledger []byte
	kept   map[string]bool
	disk   string // what a start reads: the accepted files, unless a test has saved others

	inEffect string
	state    State
	events   []Event
}

// powerCut ends whatever a machine is doing.
type powerCut struct{ of *machine }

func newWorld(t *testing.T, n int) *world {
	w := &world{t: t, now: time.Unix(1e9, 0)}
	for i := range n {
		m := &machine{w: w, name: fmt.Sprint("lb", i+1), kept: map[string]bool{}, disk: "first", ledger: []byte("{}")}
		w.machines = append(w.machines, m)
		m.start()
	}
	return w
}

func (m *machine) start() {
	var l Ledger
	if err := json.Unmarshal(m.ledger, &l); err != nil {
		m.w.t.Fatal(err)
	}
	m.inEffect, m.backAt, m.state = m.disk, time.Time{}, State{}
	m.node = NewNode(m.name, m, l)
	m.w.elect()
}

func (m *machine) stop() {
	m.node, m.active = nil, false
	m.w.elect()
}

func (m *machine) cut() {
	m.starts++
	m.stop()
	m.backAt = time.Time{}
}

func (m *machine) runs() bool   { return m.node != nil && m.backAt.IsZero() }
func (m *machine) serves() bool { return m.runs() && !m.w.now.Before(m.warmAt) }

// looksFit is what its peers make of its adverts, which lag behind a restart and say nothing of its backends.
func (m *machine) looksFit() bool {
	return m.runs() && m.state.Outdated == "" || m.backAt.Sub(m.w.now) >= goneFor-time.Second
}

func (w *world) elect() {
	if i := slices.IndexFunc(w.machines, (*machine).serves); i >= 0 && !slices.ContainsFunc(w.machines, func(m *machine) bool { return m.active }) {
		w.machines[i].active = true
	}
}

// tick lets a fault strike, and ends the caller if that has cut its machine's power.
func (m *machine) tick() {
	run := m.starts
	if m.w.onTick != nil {
		m.w.onTick()
	}
	if m.starts != run {
		panic(powerCut{m})
	}
}

// do runs f on the machine, and returns false if its power was cut meanwhile.
func (m *machine) do(f func()) (ok bool) {
	defer func() {
		if r := recover(); r != nil && r != (powerCut{m}) {
			panic(r)
		}
	}()
	f()
	return true
}

// write changes the disk atomically. The power may go before and after that.
func (m *machine) write(change func()) {
	m.tick()
	change()
	m.tick()
}

func (m *machine) Now() time.Time   { return m.w.now }
func (m *machine) InEffect() string { return m.inEffect }
func (m *machine) Publish(s State)  { m.state = s }
func (m *machine) Record(e Event)   { m.events = append(m.events, e) }

func (m *machine) Save(l *Ledger) error {
	data, err := json.Marshal(l)
	m.write(func() { m.ledger = data })
	for sum := range m.kept {
		if !slices.Contains(l.Sums(), sum) {
			delete(m.kept, sum)
		}
	}
	return err
}

func (m *machine) Keep(bundle []byte) (string, error) {
	m.write(func() { m.kept[string(bundle)] = true })
	return string(bundle), nil
}

func (m *machine) Bundle(sum string) ([]byte, error) {
	if !m.kept[sum] && sum != m.inEffect {
		return nil, os.ErrNotExist
	}
	return []byte(sum), nil
}

func (m *machine) Accept(w Want, _ string) error {
	if !m.kept[w.Sum] {
		m.w.t.Fatalf("%s accepts %q, which it has not kept", m.name, w.Sum)
	}
	m.write(func() { m.disk = w.Sum })
	return nil
}

// Package apply has a simulation with real drafts.
func (m *machine) Adopt() error       { return nil }
func (m *machine) UpdateDraft() error { return nil }

func (m *machine) SetAside(bundle []byte, _ string, _ bool) error {
	if m.disk == string(bundle) {
		m.write(func() { m.disk = m.inEffect })
	}
	return nil
}

func (m *machine) Check(bundle []byte) (Report, error) {
	if strings.Contains(string(bundle), "manual") {
		return Report{ByHand: true}, errors.New("change it by hand")
	}
	if strings.Contains(string(bundle), "bad-"+m.name) {
		return Report{}, errors.New("no such interface")
	}
	r, err := m.Compare(m.inEffect, bundle)
	if strings.Contains(string(bundle), "cut") {
		r.CutLists = []string{"denied.txt may be a failed download"}
	}
	if m.disk != m.inEffect && m.disk != string(bundle) {
		r.Edits = []Edit{{Path: "tandem.toml"}}
	}
	return r, err
}

func (m *machine) Compare(sum string, bundle []byte) (r Report, _ error) {
	if r, ok := m.w.reports[string(bundle)]; ok && sum != string(bundle) {
		r.Drain = 5 * time.Minute
		return r, nil
	}
	if sum != string(bundle) {
		r.Changes = []string{sum + " → " + string(bundle)}
	}
	r.Cuts = strings.Contains(sum, "nat") != strings.Contains(string(bundle), "nat")
	if r.Restart = strings.Contains(sum, "vip") != strings.Contains(string(bundle), "vip"); r.Restart {
		r.Drain = 5 * time.Minute
	}
	return r, nil
}

func (m *machine) Reload() error {
	if r, _ := m.Compare(m.inEffect, []byte(m.disk)); r.Restart || strings.Contains(m.disk, "busy-"+m.name) {
		return errors.New("the port is taken")
	}
	m.write(func() { m.inEffect, m.w.order = m.disk, append(m.w.order, m.name+" "+m.disk) })
	return nil
}

func (m *machine) ReloadLive() error {
	if strings.Contains(m.inEffect, "tangled") {
		return errors.New("the frontend listens on no VIP")
	}
	mixed := strings.ReplaceAll(m.disk, "vip", "") + " in part"
	if strings.Contains(m.inEffect, "vip") {
		mixed += " vip"
	}
	m.write(func() { m.inEffect = mixed })
	return nil
}

// In a restart a machine drains for a second or more, is gone, and then has to find its backends again.
const goneFor, warmsFor = 3 * time.Second, 2 * time.Second

func (m *machine) Restart(bool) error {
	m.backAt, m.active, m.w.order = m.w.now.Add(time.Second+m.drain+goneFor), false, append(m.w.order, m.name+" "+m.disk)
	m.warmAt = m.backAt.Add(warmsFor)
	if m.w.elect(); !slices.ContainsFunc(m.w.machines, (*machine).serves) {
		m.w.outages++
	}
	return nil
}

func (m *machine) Hurry() {
	if soon := m.w.now.Add(time.Second + goneFor); m.backAt.After(soon) {
		m.backAt, m.warmAt, m.drain = soon, soon.Add(warmsFor), 0
	}
}

func (m *machine) Health() Health {
	h := Health{Ready: m.runs(), Active: m.active, Lossless: true, Needed: m.w.everyVoteNeeded}
	h.Spare = slices.ContainsFunc(m.w.machines, func(o *machine) bool { return o != m && o.looksFit() && !strings.Contains(o.inEffect, "unfit") })
	if strings.Contains(m.inEffect, "unfit") {
		h.Unfit = m.name + " lacks the present server"
	}
	if strings.Contains(m.inEffect, "empty") || m.w.now.Before(m.warmAt) {
		h.Faults = []string{"the pool web has no backend that is up"}
	}
	if m.drain > 0 {
		h.Open, h.Drain = []string{"1 connection at the frontend db"}, 5*time.Minute
	}
	return h
}

func (m *machine) call(to *machine, q Request) (a Response, err error) {
	m.tick()
	if to.node == nil || m.w.split && to != m {
		return a, errors.New("no route")
	}
	if to == m {
		a = to.node.Handle(q)
	} else if !to.do(func() { a = to.node.Handle(q) }) {
		err = errors.New("no answer")
	}
	return a, err
}

func (m *machine) Ask(q Request) (all []Response) {
	run := m.starts
	for _, to := range m.w.machines {
		if to != m {
			if a, err := m.call(to, q); err == nil && a.Error == "" {
				all = append(all, a)
			}
			if m.starts != run {
				panic(powerCut{m})
			}
		}
	}
	return all
}

// pass lets time pass, in which the machines take their steps.
func (w *world) pass(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); {
		w.now = w.now.Add(min(time.Second, end.Sub(w.now)))
		for _, m := range w.machines {
			switch left := m.backAt.Sub(w.now); {
			case m.backAt.IsZero() || left > goneFor:
			case left > 0:
				m.stop()
			default:
				m.start()
			}
			if w.elect(); m.node != nil {
				m.do(func() { m.node.Step() })
			}
		}
	}
}

// The world is the Cluster of the command that runs on origin.

func (w *world) Now() time.Time   { return w.now }
func (w *world) Say(line string)  { w.said = append(w.said, line) }
func (w *world) Note(text string) { w.Say(text) }

func (w *world) alive() {
	if w.origin.starts != w.run {
		panic(powerCut{w.origin})
	}
}

func (w *world) Sleep(d time.Duration) error {
	w.pass(2 * d)
	w.alive()
	if w.interrupted != nil && w.interrupted() {
		return errors.New("the command was interrupted")
	}
	return nil
}

func (w *world) Call(node string, q Request) (Response, error) {
	defer w.alive()
	return w.origin.call(w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.name == node })], q)
}

var errCut = errors.New("the power of the command's machine was cut")

// command runs a command on a machine, among the balancers that it reaches.
func (w *world) command(on int, f func(*Coordinator) (Result, error)) (r Result, err error) {
	w.origin, w.run = w.machines[on], w.machines[on].starts
	c := &Coordinator{Cluster: w, Self: w.origin.name}
	for _, m := range w.machines {
		if m == w.origin || m.node != nil && !w.split {
			c.Nodes = append(c.Nodes, m.name)
		}
	}
	if !w.origin.do(func() { r, err = f(c) }) {
		err = errCut
	}
	return r, err
}

func (w *world) newOrder(bundle string) Order {
	w.ids++
	return Order{Bundle: []byte(bundle), Sum: bundle, ID: fmt.Sprint("id", w.ids), User: "ann"}
}

func (w *world) apply(on int, bundle string, change ...func(*Order)) (Result, error) {
	o := w.newOrder(bundle)
	for _, f := range change {
		f(&o)
	}
	return w.command(on, func(c *Coordinator) (Result, error) { return c.Apply(o) })
}

func (w *world) mustApply(on int, bundle string, change ...func(*Order)) Result {
	w.t.Helper()
	r, err := w.apply(on, bundle, change...)
	if err != nil {
		w.t.Fatalf("apply %q: %v", bundle, err)
	}
	return r
}

func (w *world) refused(on int, bundle, reason string) {
	w.t.Helper()
	if _, err := w.apply(on, bundle); err == nil || !strings.Contains(err.Error(), reason) {
		w.t.Fatalf("apply %q: %v; want %q", bundle, err, reason)
	}
}

func (w *world) rollback(on, number int, change ...func(*Order)) (Result, error) {
	o := w.newOrder("")
	for _, f := range change {
		f(&o)
	}
	return w.command(on, func(c *Coordinator) (Result, error) { return c.Rollback(number, o) })
}

func force(o *Order)   { o.Force = true }
func confirm(o *Order) { o.Confirm = time.Minute }

// heal ends all faults, and lets everything come to rest.
func (w *world) heal() {
	w.onTick, w.split = nil, false
	for _, m := range w.machines {
		if m.node == nil && m.backAt.IsZero() {
			m.start()
		}
	}
	w.pass(2 * time.Minute)
}

// agreed returns the one version that all have in effect and on the disk, with one history and nothing under way.
func (w *world) agreed() (string, error) {
	first := w.machines[0]
	for _, m := range w.machines {
		l := m.node.current()
		head := l.Line.Head()
		if m.inEffect != first.inEffect || m.disk != m.inEffect || l.Trial != nil || l.Want != nil || head.ID != first.node.current().Line.Head().ID ||
			head.ID != "" && head.Sum != m.inEffect || m.state != (State{Version: head.Number}) {
			return "", fmt.Errorf("%s has %q in effect, %q on the disk, %+v, %s\nand %s has %q, %s", m.name, m.inEffect, m.disk, m.state, m.ledger, first.name, first.inEffect, first.ledger)
		}
	}
	return first.inEffect, nil
}

func (w *world) allHave(want string) {
	w.t.Helper()
	w.pass(time.Second)
	if got, err := w.agreed(); err != nil || got != want {
		w.t.Fatalf("all have %q, want %q: %v", got, want, err)
	}
	if w.outages > 0 {
		w.t.Fatalf("nobody served during %d restarts: %v", w.outages, w.order)
	}
}

func TestBackupsComeFirstAndTheSameFileChangesNothing(t *testing.T) {
	w := newWorld(t, 3)
	r := w.mustApply(0, "second")
	w.allHave("second")
	if want := []string{"lb2 second", "lb3 second", "lb1 second"}; !slices.Equal(w.order, want) || !r.Changed || r.Version != 2 {
		t.Errorf("the order was %v, want %v; %+v", w.order, want, r)
	}
	if r := w.mustApply(1, "second"); r.Changed || r.Version != 2 || len(w.order) != 3 {
		t.Errorf("the second time: %+v, %v", r, w.order)
	}
	entries := 0
	for _, m := range w.machines {
		entries += len(slices.DeleteFunc(m.events, func(e Event) bool { return e.Echo }))
	}
	if entries != 1 {
		t.Errorf("%d entries for the timeline, want 1", entries)
	}
	w.mustApply(0, "third", func(o *Order) { o.DryRun = true })
	w.allHave("second")
	if _, err := w.command(2, func(c *Coordinator) (Result, error) { return c.Rollback(0, w.newOrder("")) }); err != nil {
		t.Fatal(err)
	}
	w.allHave("first")
}

func TestAFailureAnywhereTakesAllBack(t *testing.T) {
	for bundle, reason := range map[string]string{
		"bad-lb2": "lb2: no such interface", "busy-lb2": "lb2: the port is taken", "busy-lb1": "lb1: the port is taken",
		"empty": "lb2: the pool web has no backend", "vip empty": "lb2: the pool web has no backend",
	} {
		w := newWorld(t, 2)
		w.refused(0, bundle, reason)
		w.allHave("first")
		if slices.Contains(w.order, "lb1 "+bundle) {
			t.Errorf("%q has reached the active balancer", bundle)
		}
	}
}

func TestAVersionWithoutConfirmationIsUndoneOneRestartAtATime(t *testing.T) {
	for n := 2; n <= 4; n++ {
		w := newWorld(t, n)
		w.mustApply(0, "vip", confirm)
		w.refused(1, "other", "waits for its confirmation")
		w.pass(3 * time.Minute)
		w.allHave("first")
		if _, err := w.command(1, (*Coordinator).Confirm); err == nil || !strings.Contains(err.Error(), "not confirmed in time") {
			t.Errorf("a late confirmation: %v", err)
		}
		w.mustApply(0, "vip", confirm)
		if _, err := w.command(1, func(c *Coordinator) (Result, error) { return c.Rollback(0, w.newOrder("")) }); err != nil {
			t.Fatal(err)
		}
		w.allHave("first")
		w.mustApply(0, "vip", confirm)
		w.pass(50 * time.Second)
		if _, err := w.command(1, (*Coordinator).Confirm); err != nil {
			t.Fatal(err)
		}
		w.pass(3 * time.Minute)
		w.allHave("vip")
	}
}

func TestABalancerThatWasAwayFollowsUnlessItCannot(t *testing.T) {
	w := newWorld(t, 2)
	lb2 := w.machines[1]
	lb2.cut()
	w.mustApply(0, "second")
	w.refused(0, "vip", "no other balancer")
	w.mustApply(0, "vip", force)
	w.outages = 0
	w.heal()
	w.allHave("vip")

	lb2.cut()
	w.mustApply(0, "vip bad-lb2")
	w.heal()
	if s := lb2.state; lb2.inEffect != "vip" || s.Outdated == "" || !strings.Contains(s.Trouble, "no such interface") {
		t.Errorf("lb2 has %q, and says %+v", lb2.inEffect, s)
	}
	w.refused(1, "vip from the one that lags", "lb2 lacks version")
	w.mustApply(0, "vip mended")
	w.allHave("vip mended")
}

func TestNothingIsOverwrittenInSilence(t *testing.T) {
	w := newWorld(t, 2)
	lb1, lb2 := w.machines[0], w.machines[1]
	w.mustApply(0, "second")
	w.split = true
	w.mustApply(0, "left")
	w.mustApply(1, "right")
	w.mustApply(1, "right again")
	w.heal()
	if lb1.inEffect != "left" || lb2.inEffect != "right again" || lb1.state.Trouble == "" || lb1.state.Trouble != lb2.state.Trouble {
		t.Errorf("after the split: %q, %q, %+v, %+v", lb1.inEffect, lb2.inEffect, lb1.state, lb2.state)
	}
	w.refused(0, "left", "changed apart")
	w.mustApply(0, "left", force)
	w.allHave("left")

	lb2.disk, lb2.inEffect = "by hand", "by hand"
	w.refused(0, "third", "lb2 was changed by hand")
	lb2.cut()
	w.mustApply(0, "third")
	w.heal()
	if lb2.inEffect != "by hand" || !strings.Contains(lb2.state.Trouble, "by hand") || lb2.state.Outdated == "" {
		t.Errorf("lb2 has %q, and says %+v", lb2.inEffect, lb2.state)
	}
	w.mustApply(0, "third", force)
	w.allHave("third")
}

func TestOfTwoCommandsAtOnceOneWins(t *testing.T) {
	w := newWorld(t, 2)
	rival := Request{Op: OpBegin, Sum: "first", Bundle: []byte("rival"), Line: Line{}.with(Version{ID: "rival", Sum: "rival"})}
	w.onTick = func() {
		if w.machines[0].ledger[1] != '}' && rival.Op != "" { // lb1 has begun
			q := rival
			rival.Op = ""
			w.machines[1].node.Handle(q)
		}
	}
	w.refused(0, "second", "another version is being applied")
	w.heal()
	w.allHave("first")
}

// The power of each balancer, and of both, is cut at each change to a disk and at each message.
func TestAfterAPowerCutAtAnyStepAllHaveOneVersion(t *testing.T) {
	runs := 0
	for _, bundle := range []string{"second", "vip", "busy-lb1"} {
		for _, victims := range [][]int{{0}, {1}, {0, 1}} {
			for variant := range 8 {
				on, confirms, inPlace := variant&1, variant&2 != 0, variant&4 != 0
				for at, struck := 1, true; struck; at++ {
					w := newWorld(t, 2)
					struck = false
					if inPlace { // until its balancer has begun, that is an edit by hand like any other
						w.machines[on].disk = bundle
					}
					ticks := 0
					w.onTick = func() {
						if inPlace && string(w.machines[on].ledger) == "{}" {
							return
						}
						if ticks++; ticks == at {
							struck = true
							for _, i := range victims {
								w.machines[i].cut()
							}
						}
					}
					var err error
					if !confirms {
						_, err = w.apply(on, bundle)
					} else if _, err = w.apply(on, bundle, confirm); err == nil {
						_, err = w.command(on, (*Coordinator).Confirm)
					}
					w.heal()
					got, split := w.agreed()
					undone := err != nil && !errors.Is(err, errCut) && !strings.Contains(err.Error(), "will agree")
					if runs++; split != nil || err == nil && got != bundle || undone && got != "first" || got != bundle && got != "first" {
						t.Fatalf("%q on lb%d, confirm %v, in place %v, %v cut at tick %d: the command said %v; all have %q; %v", bundle, on+1, confirms, inPlace, victims, at, err, got, split)
					}
				}
			}
		}
	}
	t.Logf("%d runs", runs)
}

// After any mixture of commands, power cuts and splits the balancers agree, or all say that they have parted. A version
// that a command has reported is never lost in silence.
func TestRandomFaults(t *testing.T) {
	seeds, _ := strconv.Atoi(os.Getenv("TANDEM_SCHEDULES"))
	for seed := range uint64(max(seeds, 300)) {
		r := rand.New(rand.NewPCG(seed, 0))
		w := newWorld(t, 2+r.IntN(2))
		w.onTick = func() {
			switch m := w.machines[r.IntN(len(w.machines))]; r.IntN(600) {
			case 0:
				m.cut()
			case 1:
				w.split = !w.split
			}
		}
		var reported []string
		for i := range 6 {
			on := r.IntN(len(w.machines))
			if m := w.machines[on]; m.node == nil {
				m.start()
			}
			bundle := fmt.Sprint([]string{"plain", "plain", "vip", "empty"}[r.IntN(4)], i)
			if r.IntN(4) == 0 {
				w.apply(on, bundle, confirm)
			} else if _, err := w.apply(on, bundle); err == nil {
				reported = append(reported, fmt.Sprint("id", w.ids))
			}
			w.pass(time.Duration(r.IntN(40)) * time.Second)
		}
		w.heal()
		w.pass(retryAfter + time.Minute)
		for _, id := range reported {
			if !slices.ContainsFunc(w.machines, func(m *machine) bool { return m.node.current().Line.Has(id) }) {
				t.Fatalf("seed %d: version %s is lost", seed, id)
			}
		}
		if _, err := w.agreed(); err != nil {
			if !slices.ContainsFunc(w.machines, func(m *machine) bool { return strings.Contains(m.state.Trouble, "apart") }) {
				t.Fatalf("seed %d: %v", seed, err)
			}
			w.mustApply(0, "chosen", force)
			w.outages = 0
			w.allHave("chosen")
		}
	}
}
