package hook

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/backoff"
)

// MaxRunning limits the running programs of all hooks together.
const MaxRunning = 32

// Rule says which events a hook wants, and how many of its programs may run at the same time.
type Rule struct {
	Name        string
	Events      []string // see Event.Matches
	ActiveOnly  bool     // only on the active balancer
	Concurrency int      // at least 1
	Queue       int      // waiting events, where merged ones count once; at least 1
}

// Started is a program to run now.
type Started struct {
	ID    uint64
	Rule  int // index of its rule
	Event Event
}

// Stats contains the results of one hook's programs.
type Stats struct {
	Name     string
	Waiting  int
	Running  int
	Runs     uint64 // programs that have ended
	Failed   uint64 // those that failed, timeouts included
	TimedOut uint64
	Dropped  uint64    // events that were lost because the queue was full
	Last     time.Time // when the newest run ended
	LastErr  string    // error of the newest failure; empty: none so far
	Failing  bool      // the newest run has failed
	Silent   bool      // it has failed without any output

	RunningSince time.Time // when the oldest running program began
}

// Scheduler contains the waiting events and the running programs of hooks. It is pure; one goroutine owns it.
type Scheduler struct {
	queues  []*queue          // one for each rule, in order
	running map[uint64]*queue // by program; includes programs of removed rules
	id      uint64
	first   int // the rule that is checked first, so that none starves

	holds  map[string]int    // by group
	states map[string]string // by group: the newest of States
}

// queue is one rule with its waiting events.
type queue struct {
	rule    Rule
	waiting []Event
	began   map[uint64]time.Time // by running program
	stats   Stats
}

// NewScheduler returns a Scheduler for these hooks.
func NewScheduler(rules []Rule) *Scheduler {
	s := &Scheduler{running: make(map[uint64]*queue), holds: make(map[string]int), states: make(map[string]string)}
	s.Set(rules)
	return s
}

// Set replaces the rules. A new rule with the same name as an old one keeps its waiting events and its counters. If its
// queue is shorter now, it loses the oldest events. Running programs continue. Set returns how many events each hook
// lost. A removed hook loses all of its events.
func (s *Scheduler) Set(rules []Rule) (dropped map[string]int) {
	before := make(map[string]*queue)
	for _, d := range s.queues {
		before[d.rule.Name] = d
	}
	dropped = make(map[string]int)
	s.queues, s.first = make([]*queue, len(rules)), 0
	for i, r := range rules {
		d := before[r.Name]
		if d == nil {
			d = &queue{stats: Stats{Name: r.Name}, began: make(map[uint64]time.Time)}
		}
		delete(before, r.Name)
		d.rule, s.queues[i] = r, d
		if n := len(d.waiting) - r.Queue; n > 0 {
			d.drop(n)
			dropped[r.Name] = n
		}
	}
	for name, d := range before {
		if n := len(d.waiting); n > 0 {
			dropped[name] = n
		}
	}
	return dropped
}

// drop removes the n oldest events.
func (d *queue) drop(n int) {
	d.waiting = slices.Delete(d.waiting, 0, n)
	d.stats.Dropped += uint64(n)
}

// Add queues an event for each hook that wants it. If a queue is full, its oldest event is dropped, since newer ones
// say more about the present state. Add returns the hooks that lost an event.
func (s *Scheduler) Add(e Event) (dropped []string) {
	if slices.Contains(States, e.Name) {
		s.states[e.Group] = e.Name
	}
	for _, d := range s.queues {
		if !e.Matches(d.rule.Events, d.rule.ActiveOnly) {
			continue
		}
		if n := len(d.waiting); n > 0 && d.waiting[n-1].merge(e) {
			continue
		}
		if e.Name == PoolBelowMinimum || e.Name == PoolMinimumMet { // events that wait for this pool are out of date
			d.waiting = slices.DeleteFunc(d.waiting, func(old Event) bool { return old.Name == PoolBelowMinimum && old.Pool == e.Pool })
		}
		if n := len(d.waiting) - d.rule.Queue + 1; n > 0 {
			d.drop(n)
			dropped = append(dropped, d.rule.Name)
		}
		d.waiting = append(d.waiting, e)
	}
	return dropped
}

// Start returns the programs that may begin now, and counts them as running. Rules for which ready returns false
// continue to wait. A nil ready means that all are ready.
func (s *Scheduler) Start(ready func(rule int) bool) []Started {
	var out []Started
	for n := range s.queues {
		i := (s.first + n) % len(s.queues)
		if ready != nil && !ready(i) {
			continue
		}
		d := s.queues[i]
		for len(d.waiting) > 0 && !s.held(d.waiting[0]) && d.stats.Running < d.rule.Concurrency && len(s.running) < MaxRunning {
			s.id++
			out = append(out, Started{ID: s.id, Rule: i, Event: d.waiting[0]})
			d.waiting = slices.Delete(d.waiting, 0, 1)
			d.stats.Running++
			s.running[s.id] = d
		}
	}
	if len(s.queues) > 0 {
		s.first = (s.first + 1) % len(s.queues)
	}
	return out
}

// Began records when a program that [Scheduler.Start] has returned began.
func (s *Scheduler) Began(id uint64, now time.Time) { s.running[id].began[id] = now }

// Ended records the result of a program. It returns the hook's name, or "" if no such program was running.
func (s *Scheduler) Ended(id uint64, r Result) string {
	d := s.running[id]
	if d == nil {
		return ""
	}
	delete(s.running, id)
	delete(d.began, id)
	st := &d.stats
	st.Running--
	st.Runs++
	st.Last, st.Failing = r.At, r.Err != ""
	st.Silent = st.Failing && r.Output == ""
	if r.Err != "" {
		st.Failed++
		st.LastErr = r.Err
	}
	if r.TimedOut {
		st.TimedOut++
	}
	return st.Name
}

// Busy says whether any event waits or any program runs.
func (s *Scheduler) Busy() bool {
	return len(s.running) > 0 || slices.ContainsFunc(s.queues, func(d *queue) bool { return len(d.waiting) > 0 })
}

// Stats returns the counters of all hooks, in the order of the rules.
func (s *Scheduler) Stats() []Stats {
	out := make([]Stats, len(s.queues))
	for i, d := range s.queues {
		out[i] = d.stats
		out[i].Waiting = len(d.waiting)
		if len(d.began) > 0 {
			out[i].RunningSince = slices.MinFunc(slices.Collect(maps.Values(d.began)), time.Time.Compare)
		}
	}
	return out
}

// Serve starts programs as events arrive, until ctx ends or events is closed. It returns when all programs have ended.
// It calls run for each program in a separate goroutine; run must return when ctx ends. From a single goroutine, it
// calls ended for each result, and dropped for each event that a rule lost.
func Serve(ctx context.Context, rules []Rule, events <-chan Event, run func(context.Context, Started) Result, ended func(Started, Result), dropped func(rule string)) {
	type outcome struct {
		started Started
		result  Result
	}
	sched := NewScheduler(rules)
	over := make(chan outcome, MaxRunning) // has room for all programs that can run, so that none blocks after this function has returned
	var work sync.WaitGroup
	defer work.Wait()
	for open := true; open || sched.Busy(); {
		for _, s := range sched.Start(nil) {
			work.Go(func() { over <- outcome{s, run(ctx, s)} })
		}
		select {
		case <-ctx.Done():
			return
		case e, ok := <-events:
			if !ok {
				events, open = nil, false
				continue
			}
			for _, name := range sched.Add(e) {
				dropped(name)
			}
		case o := <-over:
			sched.Ended(o.started.ID, o.result)
			ended(o.started, o.result)
		}
	}
}

const (
	// firstRepeat is how long a shortage waits before it is raised again. The pause doubles up to longestRepeat. This
	// gives a program that starts apps time for its work. And a watcher that missed an event gets it again soon.
	firstRepeat   = 10 * time.Second
	longestRepeat = time.Minute

	// viewLag is how much later than this node its successor is taken to notice a shortage.
	viewLag = 2 * time.Second
)

// Minimum checks that enough backends of one pool are up. It is pure.
//
//	   up < Wanted            for After, while active: pool-below-minimum
//	met ────────► short ──────────────────────────────────────────────► raised ─┐
//	 ▲              │ up ≥ Wanted          again after 10 s, 20 s … 1 min ▲      │
//	 ├──────────────┘                                                     └──────┤
//	 └─────────────────── up ≥ Wanted, while active: pool-minimum-met ───────────┘
//
// Only the active node raises events. A node that becomes active during a shortage raises it again, with its own
// pauses. A node that is no longer active raises only the end of its own shortage, and only if that comes so soon that
// its successor may not have counted it as one. So an end can be raised twice.
type Minimum struct {
	Pool   string
	Wanted int           // at least 1
	After  time.Duration // how long the shortage must last before the first event

	since     time.Time     // when the shortage began; zero: there is none
	next      time.Time     // when to raise the next event
	pause     time.Duration // before that event
	raised    int           // events since this node began to raise the shortage
	up        int           // backends that were up at the last event
	ownUntil  time.Time     // until when this node raises the end even if it is no longer active
	announced bool          // this node or another one has raised the shortage, so its end must be raised, too
}

// Check gets the number of backends that are up now, and whether this node is the active one. It returns the event that
// is due, without its node and number; nil: there is none. Call it on each change, and at least once a second.
func (m *Minimum) Check(now time.Time, up int, active bool) *Event {
	if up >= m.Wanted {
		met := m.announced && (active || now.Before(m.ownUntil))
		m.since, m.next, m.ownUntil, m.announced = time.Time{}, time.Time{}, time.Time{}, false
		if !met {
			return nil
		}
		return m.event(PoolMinimumMet, now, up)
	}
	if m.since.IsZero() {
		m.since = now
	}
	due := m.since.Add(m.After)
	if now.Before(due) {
		return nil
	}
	if !active {
		// The other node has raised the shortage by now. If this node becomes active again, it raises it at once.
		m.next, m.raised, m.announced = time.Time{}, 0, true
		return nil
	}
	m.ownUntil = now.Add(m.After + viewLag)
	next := m.next
	if !next.IsZero() && up < m.up { // a further loss is raised early, but not before the first pause is over
		next = next.Add(firstRepeat - m.pause)
	}
	if now.Before(next) {
		return nil
	}
	m.pause = backoff.Delay(firstRepeat, longestRepeat, m.raised)
	m.raised++
	m.next, m.up, m.announced = now.Add(m.pause), up, true
	return m.event(PoolBelowMinimum, now, up)
}

func (m *Minimum) event(name string, now time.Time, up int) *Event {
	return &Event{
		Name: name, Time: now, Active: true, Pool: m.Pool,
		Shortage: &Shortage{Wanted: m.Wanted, Up: up, Missing: max(0, m.Wanted-up)},
	}
}
