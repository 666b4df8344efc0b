package programs

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/hook/template"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// runnerEnd is the runner's end of a link.
type runnerEnd struct {
	conn    *ipc.Conn
	runs    chan *ipc.RunHook
	renders chan *ipc.Render
	hungUp  chan struct{} // closed when the link has ended
}

func (e *runnerEnd) nextRun(t *testing.T) *ipc.RunHook {
	t.Helper()
	select {
	case o := <-e.runs:
		return o
	case <-time.After(testenv.Patience):
		t.Fatal("no hook was ordered")
		return nil
	}
}

func startPrograms(t *testing.T, start *ipc.ControlStart) (*Manager, func() *runnerEnd) {
	t.Helper()
	p := New(start, slog.New(slog.DiscardHandler), func() (map[string]int, bool, bool) { return nil, true, true }, func() (template.Data, bool) { return template.Data{}, false })
	ctx, cancel := context.WithCancel(context.Background())
	go p.Run(ctx)
	t.Cleanup(func() { cancel(); <-p.done })
	return p, func() *runnerEnd {
		a, b, err := ipc.Pair()
		if err != nil {
			t.Fatal(err)
		}
		ours, err := ipc.New(a)
		if err != nil {
			t.Fatal(err)
		}
		theirs, err := ipc.New(b)
		if err != nil {
			t.Fatal(err)
		}
		end := &runnerEnd{conn: ours, runs: make(chan *ipc.RunHook, 64), renders: make(chan *ipc.Render, 64), hungUp: make(chan struct{})}
		go func() {
			defer close(end.hungUp)
			ours.Run(ctx, func(m ipc.Message, _ []*os.File) {
				switch m := m.(type) {
				case *ipc.RunHook:
					end.runs <- m
				case *ipc.Render:
					end.renders <- m
				}
			})
		}()
		go p.Link(ctx, "u", theirs)
		return end
	}
}

func TestAnEventReachesTheRunnerOfItsHookAndTheOutcomeIsCounted(t *testing.T) {
	p, connect := startPrograms(t, &ipc.ControlStart{Node: "lb1", Hooks: []settings.Hook{
		{Name: "h", Events: []string{hook.Fault}, Format: "json", User: "u", Concurrency: 1, Queue: 4},
	}})
	p.post(hook.Event{Name: hook.Active})
	p.post(hook.Event{Name: hook.Fault, Reason: "first"}) // before there is a runner
	end := connect()
	o := end.nextRun(t)
	if o.Hook != "h" || !strings.Contains(string(o.Stdin), `"reason":"first"`) || !strings.Contains(string(o.Stdin), `"node":"lb1"`) {
		t.Errorf("ordered %+v with %s", o, o.Stdin)
	}
	if err := end.conn.Send(&ipc.HookEnded{ID: o.ID, Error: "exit status 1"}); err != nil {
		t.Fatal(err)
	}
	p.post(hook.Event{Name: hook.Fault, Reason: "second"})
	end.nextRun(t)

	// The runner dies together with a program. That program has failed, and the waiting ones are for the next runner.
	p.post(hook.Event{Name: hook.Fault, Reason: "third"})
	end.conn.Close()
	end = connect()
	if o = end.nextRun(t); !strings.Contains(string(o.Stdin), `"reason":"third"`) {
		t.Errorf("ordered %s", o.Stdin)
	}
	testenv.Until(t, "the runs are counted", func() (bool, string) {
		h := p.hooks()[0]
		return h.Runs == 2 && h.Failed == 2 && h.Running == 1 && h.LastErr != "exit status 1", fmt.Sprintf("%+v", h)
	})
}

func await[T any](t *testing.T, what string, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(testenv.Patience):
		t.Fatalf("no %s", what)
	}
	return v
}

func faults(name string) settings.Hook {
	return settings.Hook{Name: name, Events: []string{hook.Fault}, Format: "json", User: "u", Concurrency: 1, Queue: 4}
}

func TestAReloadKeepsWhatWaitsAndNumbersTheCommands(t *testing.T) {
	p, connect := startPrograms(t, &ipc.ControlStart{Node: "lb1", Hooks: []settings.Hook{faults("h"), faults("goes")}})
	end := connect()
	p.post(hook.Event{Name: hook.Fault, Reason: "first"})
	old := map[string]*ipc.RunHook{}
	for range 2 {
		o := end.nextRun(t)
		if old[o.Hook] = o; o.Programs != 0 {
			t.Errorf("ordered %+v before a reload", o)
		}
	}
	p.post(hook.Event{Name: hook.Fault, Reason: "second"})
	p.post(&ipc.ControlStart{Node: "lb1", Programs: 5, Hooks: []settings.Hook{faults("fresh"), faults("h")}})
	p.post(hook.Event{Name: hook.Fault, Reason: "third"})
	if o := end.nextRun(t); o.Hook != "fresh" || o.Programs != 5 || !strings.Contains(string(o.Stdin), "third") {
		t.Errorf("ordered %+v with %s, want the new hook for what came after it", o, o.Stdin)
	}
	for _, name := range []string{"goes", "h"} { // running programs may end, even if their hook has been removed
		if err := end.conn.Send(&ipc.HookEnded{ID: old[name].ID}); err != nil {
			t.Fatal(err)
		}
	}
	if o := end.nextRun(t); o.Hook != "h" || o.Programs != 5 || !strings.Contains(string(o.Stdin), "second") {
		t.Errorf("ordered %+v with %s, want what waited", o, o.Stdin)
	}
}

func TestARunnerWithoutHooksIsClosedAfterItsLastResult(t *testing.T) {
	p, connect := startPrograms(t, &ipc.ControlStart{Hooks: []settings.Hook{faults("h")}})
	end := connect()
	p.post(hook.Event{Name: hook.Fault})
	o := end.nextRun(t)
	p.post(&ipc.ControlStart{Programs: 1})
	p.post(hook.Event{Name: hook.Fault})
	answered := make(chan string, 1)
	p.post(&trial{next: &ipc.ControlStart{Programs: 2}, answer: func(failed string) { answered <- failed }})
	await(t, "answer", answered) // after the answer, all earlier messages have been handled
	select {
	case <-end.hungUp:
		t.Fatal("the link has ended while a program runs")
	default:
	}
	if err := end.conn.Send(&ipc.HookEnded{ID: o.ID}); err != nil {
		t.Fatal(err)
	}
	await(t, "end of the link", end.hungUp)
}

func TestTemplatesThatAreDifferentAreTriedAndThenMade(t *testing.T) {
	same, other := settings.Template{Target: "/same", User: "u", Sum: "1"}, settings.Template{Target: "/other", User: "u", Sum: "1"}
	p, connect := startPrograms(t, &ipc.ControlStart{Templates: []settings.Template{same, other}})
	other.Sum = "2"
	try := func(number uint64) chan string {
		answered := make(chan string, 1)
		next := &ipc.ControlStart{Programs: number, Templates: []settings.Template{same, other}}
		p.post(&trial{next: next, answer: func(failed string) { answered <- failed }})
		return answered
	}
	first := try(3) // its runner connects later
	end := connect()
	o := await(t, "trial", end.renders)
	if o.Target != "/other" || !o.Trial || o.Programs != 3 {
		t.Errorf("ordered %+v", o)
	}
	end.send(t, &ipc.Rendered{Programs: 3, Trial: true, Target: o.Target, Error: "a.tmpl:2: no"})
	if got := await(t, "answer", first); got != "template for /other: a.tmpl:2: no" {
		t.Errorf("told %q", got)
	}

	given := try(3)
	await(t, "trial", end.renders)
	p.post(trialOver{})
	end.send(t, &ipc.Rendered{Programs: 3, Trial: true, Target: o.Target, Error: "late"})
	second := try(4)
	await(t, "trial", end.renders)
	end.send(t, &ipc.Rendered{Programs: 3, Trial: true, Target: o.Target, Error: "of the one before"})
	end.send(t, &ipc.Rendered{Programs: 4, Trial: true, Target: o.Target})
	if got := await(t, "answer", second); got != "" {
		t.Errorf("told %q of a template that is accepted", got)
	}
	select {
	case got := <-given:
		t.Errorf("a reload that was given up is answered: %q", got)
	default:
	}
}

func TestWithOtherPoolsEachTemplateIsTried(t *testing.T) {
	now := &ipc.ControlStart{Pools: []settings.Members{{Name: "web"}}, Templates: []settings.Template{{Target: "/a", Sum: "1"}}}
	for _, c := range []struct {
		pools []settings.Members
		want  int
	}{{now.Pools, 0}, {nil, 1}, {append(now.Pools, settings.Members{Name: "api"}), 1}} {
		tr := &trial{next: &ipc.ControlStart{Pools: c.pools, Templates: now.Templates}}
		if tr.begin(now); len(tr.left) != c.want {
			t.Errorf("with the pools %v %d are tried, want %d", c.pools, len(tr.left), c.want)
		}
	}
}

func (e *runnerEnd) send(t *testing.T, m ipc.Message) {
	t.Helper()
	if err := e.conn.Send(m); err != nil {
		t.Fatal(err)
	}
}

func TestATemplateGoesOnUnderAnotherDefinition(t *testing.T) {
	before := templates([]settings.Template{{Target: "/a", Sum: "1"}, {Target: "/b", Sum: "1"}, {Target: "/c", Sum: "1"}}, nil)
	before[1].state.Changed = 7
	after := templates([]settings.Template{{Target: "/new", Sum: "1"}, {Target: "/b", Sum: "2", Quiescence: time.Minute}, {Target: "/a", Sum: "1"}}, before)
	if !after[0].fresh || !after[1].fresh || after[2].fresh {
		t.Errorf("fresh: %v %v %v, want the new and the different one", after[0].fresh, after[1].fresh, after[2].fresh)
	}
	if after[1].state.Changed != 7 || after[1].when.Quiescence != time.Minute {
		t.Errorf("the one that is different has become %+v", after[1])
	}
}

// With thousands of backends the data takes milliseconds, and when a rack fails there are as many events.
func TestABurstOfEventsCollectsTheDataOfTemplatesOnce(t *testing.T) {
	var collected atomic.Int64
	p := New(&ipc.ControlStart{
		Templates: []settings.Template{{Target: "/a.cfg", User: "u"}},
		Hooks:     []settings.Hook{{Name: "h", User: "u", Concurrency: 1, Queue: maxRaised}},
	}, slog.New(slog.DiscardHandler), func() (map[string]int, bool, bool) { return nil, false, false }, func() (template.Data, bool) {
		collected.Add(1)
		return template.Data{}, true
	})
	for range maxRaised {
		p.post(hook.Event{Name: hook.BackendDown})
	}
	ctx, cancel := context.WithCancel(context.Background())
	go p.Run(ctx)
	t.Cleanup(func() { cancel(); <-p.done })
	testenv.Until(t, "the events wait", func() (bool, string) {
		c := (*p.counts.Load())[0]
		return c.Waiting >= maxRaised, fmt.Sprintf("%+v", c)
	})
	if n := collected.Load(); n > 10 {
		t.Errorf("for %d events the data was collected %d times", maxRaised, n)
	}
}

func TestATemplateIsRenderedWhenItsDataChangesAndAgainWhenThatFailed(t *testing.T) {
	node := make(chan string, 1)
	now := "one"
	p := New(&ipc.ControlStart{Templates: []settings.Template{{Target: "/a.cfg", User: "u", Quiescence: 10 * time.Millisecond}}},
		slog.New(slog.DiscardHandler), func() (map[string]int, bool, bool) { return nil, false, false }, func() (template.Data, bool) {
			select {
			case now = <-node:
			default:
			}
			return template.Data{Node: now}, true
		})
	ctx, cancel := context.WithCancel(context.Background())
	go p.Run(ctx)
	t.Cleanup(func() { cancel(); <-p.done })
	a, b, err := ipc.Pair()
	if err != nil {
		t.Fatal(err)
	}
	ours, err := ipc.New(a)
	if err != nil {
		t.Fatal(err)
	}
	theirs, err := ipc.New(b)
	if err != nil {
		t.Fatal(err)
	}
	orders := make(chan *ipc.Render, 16)
	go ours.Run(ctx, func(m ipc.Message, _ []*os.File) { orders <- m.(*ipc.Render) })
	go p.Link(ctx, "u", theirs)
	want := func(name, failed string) {
		t.Helper()
		select {
		case o := <-orders:
			var d template.Data
			if err := json.Unmarshal(o.Data, &d); err != nil || d.Node != name || o.Target != "/a.cfg" {
				t.Errorf("ordered %s of %s, %v; want %s", o.Target, o.Data, err, name)
			}
			if err := ours.Send(&ipc.Rendered{Target: o.Target, Changed: true, Error: failed}); err != nil {
				t.Fatal(err)
			}
		case <-time.After(testenv.Patience):
			t.Fatalf("not rendered for %s", name)
		}
	}
	want("one", "")
	node <- "two"
	want("two", "the check refuses it")
	want("two", "")
	testenv.Until(t, "the changes are counted", func() (bool, string) {
		f := (*p.files.Load())[0]
		return f.Changed == 3 && f.Failed == 1 && f.LastErr == "", fmt.Sprintf("%+v", f)
	})
}
