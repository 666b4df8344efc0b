package hook_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/tandem-lb/tandem/internal/hook"
	"pgregory.net/rapid"
)

func joins(names ...string) hook.Event {
	e := hook.Event{Name: hook.MemberJoin, Time: at, Node: "lb1"}
	for _, n := range names {
		e.Members = append(e.Members, member(n, "10.0.0.21", nil))
	}
	return e
}

func leaves(name string) hook.Event {
	e := joins(name)
	e.Name = hook.MemberLeave
	return e
}

func below(pool string, up int) hook.Event {
	return hook.Event{Name: hook.PoolBelowMinimum, Pool: pool, Node: "lb1", Shortage: &hook.Shortage{Wanted: 3, Up: up, Missing: 3 - up}}
}

// started returns the events that programs were started with, in short form.
func started(runs []hook.Started) string {
	var all []string
	for _, r := range runs {
		words := []string{r.Event.Name}
		for _, m := range r.Event.Members {
			words = append(words, m.Name)
		}
		if s := r.Event.Shortage; s != nil {
			words = append(words, r.Event.Pool, fmt.Sprint(s.Up))
		}
		all = append(all, strings.Join(words, " "))
	}
	return strings.Join(all, "; ")
}

func wantStarted(t *testing.T, runs []hook.Started, want string) {
	t.Helper()
	if got := started(runs); got != want {
		t.Errorf("started %q, want %q", got, want)
	}
}

func TestABurstOfJoinsWhileAHandlerRunsIsOneMoreRunOfIt(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{{Name: "h", Concurrency: 1, Queue: 4}})
	s.Add(joins("a"))
	first := s.Start(nil)
	wantStarted(t, first, "member-join a")
	for _, n := range []string{"b", "c", "d", "b", "e", "f"} {
		s.Add(joins(n))
	}
	wantStarted(t, s.Start(nil), "") // one at a time
	s.Ended(first[0].ID, hook.Result{At: at})
	wantStarted(t, s.Start(nil), "member-join b c d e f")
	if st := s.Stats()[0]; st.Dropped != 0 || st.Runs != 1 || st.Running != 1 || st.Waiting != 0 {
		t.Errorf("%+v", st)
	}
}

func TestWhatHappenedBetweenTwoJoinsStaysBetweenThem(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{{Name: "h", Concurrency: 1, Queue: 8}})
	s.Add(joins("z"))
	run := s.Start(nil)
	for _, e := range []hook.Event{joins("a"), joins("b"), leaves("a"), joins("c"), joins("a")} {
		s.Add(e)
	}
	var all []string
	for len(run) > 0 {
		all = append(all, started(run))
		s.Ended(run[0].ID, hook.Result{})
		run = s.Start(nil)
	}
	if got := strings.Join(all, "; "); got != "member-join z; member-join a b; member-leave a; member-join c a" {
		t.Errorf("started %q", got)
	}
}

func TestMergingLeavesWhatAnotherHookWaitsForAlone(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{{Name: "slow", Concurrency: 1, Queue: 4}, {Name: "fast", Concurrency: 4, Queue: 4}})
	s.Add(joins("a"))
	s.Start(nil)
	e := joins("b")
	s.Add(e)
	wantStarted(t, s.Start(nil), "member-join b") // for the fast hook
	s.Add(joins("c"))
	wantStarted(t, s.Start(nil), "member-join c")
	if len(e.Members) != 1 {
		t.Errorf("the event has become %v", e.Members)
	}
}

func TestAMergedEventNamesAtMostSoManyMembers(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{{Name: "h", Concurrency: 1, Queue: 4}})
	s.Add(joins("first"))
	run := s.Start(nil)
	for i := range 2*hook.MaxMembers + 10 {
		s.Add(joins(fmt.Sprint("m", i)))
	}
	s.Ended(run[0].ID, hook.Result{})
	var sizes []int
	for run = s.Start(nil); len(run) > 0; run = s.Start(nil) {
		sizes = append(sizes, len(run[0].Event.Members))
		s.Ended(run[0].ID, hook.Result{})
	}
	if !slices.Equal(sizes, []int{hook.MaxMembers, hook.MaxMembers, 10}) {
		t.Errorf("runs with %v members", sizes)
	}
}

func TestAFullQueueLosesItsOldestEventAndCountsIt(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{{Name: "h", Concurrency: 1, Queue: 2}, {Name: "other", Events: []string{hook.Active}, Concurrency: 1, Queue: 2}})
	s.Add(hook.Event{Name: hook.Fault})
	run := s.Start(nil)
	var dropped []string
	for _, reason := range []string{"1", "2", "3", "4"} {
		dropped = append(dropped, s.Add(hook.Event{Name: hook.Fault, Reason: reason})...)
	}
	if !slices.Equal(dropped, []string{"h", "h"}) || s.Stats()[0].Dropped != 2 || s.Stats()[0].Waiting != 2 {
		t.Errorf("dropped of %v, %+v", dropped, s.Stats()[0])
	}
	s.Ended(run[0].ID, hook.Result{})
	if run = s.Start(nil); len(run) != 1 || run[0].Event.Reason != "3" {
		t.Errorf("then %+v is started, want the third", run)
	}
}

func TestANewerShortageTakesThePlaceOfTheOneThatWaits(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{{Name: "h", Concurrency: 1, Queue: 8}})
	s.Add(hook.Event{Name: hook.Active})
	run := s.Start(nil)
	s.Add(below("web", 2))
	s.Add(below("api", 1))
	s.Add(below("web", 0))
	s.Add(hook.Event{Name: hook.PoolMinimumMet, Pool: "api", Shortage: &hook.Shortage{Wanted: 3, Up: 3}})
	var all []string
	for len(run) > 0 {
		s.Ended(run[0].ID, hook.Result{})
		run = s.Start(nil)
		all = append(all, started(run))
	}
	if got := strings.Join(all, "; "); got != "pool-below-minimum web 0; pool-minimum-met api 3; " {
		t.Errorf("started %q", got)
	}
}

func TestAHookGetsWhatItAsksForAndOnlyOnTheActiveIfItSaysSo(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{
		{Name: "some", Events: []string{hook.Backup, hook.Fault}, Concurrency: 9, Queue: 9},
		{Name: "active", ActiveOnly: true, Concurrency: 9, Queue: 9},
	})
	s.Add(hook.Event{Name: hook.Backup})
	s.Add(hook.Event{Name: hook.Active, Active: true})
	var got []string
	for _, r := range s.Start(nil) {
		got = append(got, fmt.Sprint(r.Rule, r.Event.Name))
	}
	slices.Sort(got)
	if !slices.Equal(got, []string{"0backup", "1active"}) {
		t.Errorf("started %v", got)
	}
}

func TestAHookThatNobodyCanRunWaits(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{{Name: "a", Concurrency: 1, Queue: 4}, {Name: "b", Concurrency: 1, Queue: 4}})
	s.Add(joins("x"))
	if run := s.Start(func(rule int) bool { return rule == 1 }); len(run) != 1 || run[0].Rule != 1 {
		t.Errorf("started %+v, want the second alone", run)
	}
	if run := s.Start(nil); len(run) != 1 || run[0].Rule != 0 {
		t.Errorf("then %+v, want the first", run)
	}
}

func TestFailuresAreCounted(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{{Name: "h", Concurrency: 3, Queue: 9}})
	for range 3 {
		s.Add(hook.Event{Name: hook.Fault})
	}
	run := s.Start(nil)
	for i, r := range []hook.Result{{Err: "exit status 1", At: at}, {Err: "killed", TimedOut: true, At: at}, {At: at}} {
		if name := s.Ended(run[i].ID, r); name != "h" {
			t.Errorf("ended: %q", name)
		}
	}
	want := hook.Stats{Name: "h", Runs: 3, Failed: 2, TimedOut: 1, Last: at, LastErr: "killed"}
	if got := s.Stats()[0]; got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	if name := s.Ended(run[0].ID, hook.Result{}); name != "" || s.Stats()[0].Runs != 3 {
		t.Errorf("a program that does not run has ended: %q, %+v", name, s.Stats()[0])
	}
}

func TestOtherRulesKeepWhatWaitsAndWhatRuns(t *testing.T) {
	s := hook.NewScheduler([]hook.Rule{
		{Name: "stays", Concurrency: 1, Queue: 4}, {Name: "goes", Concurrency: 1, Queue: 4}, {Name: "shrinks", Concurrency: 1, Queue: 4},
	})
	for i := range 4 { // the first one runs, three wait
		s.Add(hook.Event{Name: hook.Fault, Seq: uint64(i)})
		if i == 0 {
			wantStarted(t, s.Start(nil), "fault; fault; fault")
		}
	}
	dropped := s.Set([]hook.Rule{
		{Name: "fresh", Concurrency: 1, Queue: 4}, {Name: "shrinks", Events: []string{hook.Active}, Concurrency: 1, Queue: 1}, {Name: "stays", Concurrency: 2, Queue: 4},
	})
	if diff := cmp.Diff(map[string]int{"goes": 3, "shrinks": 2}, dropped); diff != "" {
		t.Errorf("events dropped (-want +got):\n%s", diff)
	}
	run := s.Start(nil) // for the hook stays, which may now run two programs
	if len(run) != 1 || run[0].Rule != 2 || run[0].Event.Seq != 1 {
		t.Errorf("started %+v, want the oldest that waits for the third rule", run)
	}
	for id, name := range map[uint64]string{1: "stays", 2: "goes", 3: "shrinks"} {
		if got := s.Ended(id, hook.Result{}); got != name {
			t.Errorf("program %d was of %q, want %q", id, got, name)
		}
	}
	s.Add(hook.Event{Name: hook.Fault, Seq: 9})
	var got []string
	for run := s.Start(nil); len(run) > 0; run = s.Start(nil) {
		for _, r := range run {
			got = append(got, fmt.Sprint(s.Stats()[r.Rule].Name, " ", r.Event.Seq))
			s.Ended(r.ID, hook.Result{})
		}
	}
	slices.Sort(got)
	if want := []string{"fresh 9", "shrinks 3", "stays 2", "stays 3", "stays 9"}; !slices.Equal(got, want) {
		t.Errorf("then started %q, want %q", got, want)
	}
	if st := s.Stats(); st[1].Dropped != 2 || st[1].Runs != 2 || st[2].Runs != 4 || st[2].Running != 1 {
		t.Errorf("counts %+v", st)
	}
}

// With any events in any order: no limit is exceeded, only counted events are lost, and each hook gets its events in
// order.
func TestTheSchedulerKeepsItsBoundsAndItsOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rules := []hook.Rule{
			{Name: "a", Concurrency: rapid.IntRange(1, 3).Draw(t, "concurrency"), Queue: rapid.IntRange(1, 5).Draw(t, "queue")},
			{Name: "b", Events: []string{hook.Fault, hook.Active}, Concurrency: 40, Queue: 100},
		}
		s := hook.NewScheduler(rules)
		var running []hook.Started
		newest := make([]uint64, len(rules))
		wanted, started := make([]uint64, len(rules)), make([]uint64, len(rules))
		for seq := uint64(1); seq < 80; seq++ {
			name := rapid.SampledFrom([]string{hook.Fault, hook.Active, hook.Backup}).Draw(t, "event")
			s.Add(hook.Event{Name: name, Seq: seq})
			wanted[0]++
			if name != hook.Backup {
				wanted[1]++
			}
			if rapid.Bool().Draw(t, "set") { // the same names with another limit
				rules[0].Queue = rapid.IntRange(1, 5).Draw(t, "queue")
				s.Set(rules)
			}
			if rapid.Bool().Draw(t, "start") {
				for _, r := range s.Start(nil) {
					if r.Event.Seq <= newest[r.Rule] {
						t.Fatalf("rule %d is told of %d after %d", r.Rule, r.Event.Seq, newest[r.Rule])
					}
					newest[r.Rule] = r.Event.Seq
					started[r.Rule]++
					running = append(running, r)
				}
			}
			for len(running) > 0 && rapid.Bool().Draw(t, "end") {
				i := rapid.IntRange(0, len(running)-1).Draw(t, "which")
				s.Ended(running[i].ID, hook.Result{})
				running = slices.Delete(running, i, i+1)
			}
			if len(running) > hook.MaxRunning {
				t.Fatalf("%d run", len(running))
			}
			for i, st := range s.Stats() {
				if st.Running > rules[i].Concurrency || st.Waiting > rules[i].Queue {
					t.Fatalf("%+v of %+v", st, rules[i])
				}
				if started[i]+uint64(st.Waiting)+st.Dropped != wanted[i] {
					t.Fatalf("%d events: %d started, %+v", wanted[i], started[i], st)
				}
			}
		}
	})
}

func TestProgramsAreServedInOrderAndAllHaveEndedWhenItReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events := make(chan hook.Event, 8)
		for _, n := range []string{"a", "b", "c"} {
			events <- hook.Event{Name: hook.Fault, Reason: n}
		}
		close(events)
		var ran, ended []string
		hook.Serve(t.Context(), []hook.Rule{{Name: "h", Concurrency: 1, Queue: 2}}, events, func(_ context.Context, s hook.Started) hook.Result {
			time.Sleep(time.Second)
			ran = append(ran, s.Event.Reason)
			return hook.Result{Err: "no"}
		}, func(s hook.Started, r hook.Result) { ended = append(ended, s.Event.Reason+r.Err) }, func(rule string) { t.Error(rule, "lost an event") })
		if !slices.Equal(ran, []string{"a", "b", "c"}) || !slices.Equal(ended, []string{"ano", "bno", "cno"}) {
			t.Errorf("ran %v, ended %v", ran, ended)
		}
	})
}

func TestWhatRunsEndsWithWhoeverServes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		events := make(chan hook.Event, 1)
		events <- hook.Event{Name: hook.Fault}
		hung := false
		hook.Serve(ctx, []hook.Rule{{Name: "h", Concurrency: 1, Queue: 2}}, events, func(ctx context.Context, _ hook.Started) hook.Result {
			<-ctx.Done()
			hung = true
			return hook.Result{}
		}, nil, nil)
		if !hung {
			t.Error("a program was left behind")
		}
	})
}

// watch runs a pool that wants three backends second by second. Each character of life is the number of backends that
// are up. active says whether the node is the active one in that second.
func watch(life string, active func(second int) bool) string {
	m := hook.Minimum{Pool: "web", Wanted: 3, After: 5 * time.Second}
	var got []string
	for second, up := range life {
		e := m.Check(at.Add(time.Duration(second)*time.Second), int(up-'0'), active(second))
		if e == nil {
			continue
		}
		word := map[string]string{hook.PoolBelowMinimum: "below", hook.PoolMinimumMet: "met"}[e.Name]
		got = append(got, fmt.Sprintf("%d:%s %d/%d-%d", second, word, e.Up, e.Wanted, e.Missing))
	}
	return strings.Join(got, " ")
}

func always(int) bool { return true }

func TestAShortageIsRaisedAgainAndAgainUntilItIsOver(t *testing.T) {
	life := "333" + strings.Repeat("1", 200) + "23" + "33333"
	want := "8:below 1/3-2 18:below 1/3-2 38:below 1/3-2 78:below 1/3-2 138:below 1/3-2 198:below 1/3-2 204:met 3/3-0"
	if got := watch(life, always); got != want {
		t.Errorf("raised\n%s, want\n%s", got, want)
	}
}

func TestAShortageThatEndsByItselfIsNone(t *testing.T) {
	if got := watch("3312113311123333", always); got != "" {
		t.Errorf("raised %s", got)
	}
}

func TestALossDuringAShortageIsRaisedSoonerThanItsTurn(t *testing.T) {
	// The shortage would be raised at 5, 15, and then only at 35. But at 20 another backend is lost.
	life := strings.Repeat("2", 20) + strings.Repeat("1", 11)
	if got, want := watch(life, always), "5:below 2/3-1 15:below 2/3-1 25:below 1/3-2"; got != want {
		t.Errorf("raised\n%s, want\n%s", got, want)
	}
}

func TestOnlyTheActiveRaises(t *testing.T) {
	never := func(int) bool { return false }
	if got := watch(strings.Repeat("0", 100)+"333", never); got != "" {
		t.Errorf("a backup raised %s", got)
	}
	// The node becomes active during the shortage, and is a backup again before it ends.
	between := func(s int) bool { return s >= 30 && s < 45 }
	if got, want := watch(strings.Repeat("0", 60)+"333", between), "30:below 0/3-3 40:below 0/3-3"; got != want {
		t.Errorf("raised\n%s, want\n%s", got, want)
	}
	// The other node raised the shortage. This one is active when it ends.
	if got, want := watch(strings.Repeat("0", 20)+"333", func(s int) bool { return s >= 20 }), "20:met 3/3-0"; got != want {
		t.Errorf("raised\n%s, want\n%s", got, want)
	}
}

// This compares the code with a simple model, for every short life of a pool. While the node is active, an event is
// raised at most once in ten seconds, has the right numbers, and is followed by an event at the end of the shortage.
func TestEveryShortageHasAnEnd(t *testing.T) {
	m := hook.Minimum{Pool: "web", Wanted: 2, After: 3 * time.Second}
	ups := []int{0, 0, 0, 1, 2, 1, 0, 2, 2, 2, 0}
	now, raised, last := at, false, time.Time{}
	for i := range 5000 {
		up := ups[(i/7+i*i/50)%len(ups)]
		e := m.Check(now, up, true)
		switch {
		case e == nil && raised && up >= 2:
			t.Fatalf("step %d: the minimum is met, and nobody says so", i)
		case e == nil:
		case e.Name == hook.PoolBelowMinimum:
			if up >= 2 || e.Missing != 2-up || raised && now.Sub(last) < 10*time.Second {
				t.Fatalf("step %d: %+v with %d up, %v after the last", i, e.Shortage, up, now.Sub(last))
			}
			raised, last = true, now
		default:
			if !raised || up < 2 {
				t.Fatalf("step %d: %s with %d up", i, e.Name, up)
			}
			raised = false
		}
		now = now.Add(time.Second)
	}
	if !slices.Contains(ups, 0) || last.IsZero() {
		t.Error("the test has shown nothing")
	}
}

func TestAShortageThatEndsJustAfterAHandoverIsEndedByWhoRaisedIt(t *testing.T) {
	for after, want := range map[time.Duration]bool{300 * time.Millisecond: true, 10 * time.Second: false} {
		m, now := hook.Minimum{Pool: "web", Wanted: 2, After: time.Second}, time.Unix(1000, 0)
		m.Check(now, 0, true)
		if now = now.Add(time.Second); m.Check(now, 0, true) == nil {
			t.Fatal("the shortage was not raised")
		}
		m.Check(now, 1, false)
		if e := m.Check(now.Add(after), 2, false); (e != nil && e.Name == hook.PoolMinimumMet) != want {
			t.Errorf("%v after the handover: %+v", after, e)
		}
	}
}
