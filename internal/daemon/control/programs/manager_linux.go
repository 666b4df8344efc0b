package programs

import (
	"context"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/hook/template"
)

const (
	// maxRaised is how many events can wait. Raising another one blocks.
	maxRaised = 1024
	// checkInterval is how often the pools' minimums are checked without an event.
	checkInterval = time.Second
)

// Manager makes runners run programs. It is safe for concurrent use: its goroutine owns everything except the queue and the
// counters, and the calls of one goroutine take effect in their order.
type Manager struct {
	log    *slog.Logger
	start  *ipc.ControlStart                              // the configuration in effect
	upNow  func() (up map[string]int, active, known bool) // counts the backends that are up, for comparison with the minimums
	in     chan any                                       // hook.Event, *trial, trialOver, checkRequest, *ipc.ControlStart (a reload's), runnerLink, runnerGone or runnerMessage
	done   chan struct{}                                  // closed when Run has returned
	counts atomic.Pointer[[]hook.Stats]
	feed   *feed // for watchers

	sched    *hook.Scheduler
	minimums []*hook.Minimum

	templates []*templateState
	dataNow   func() (template.Data, bool)
	data      []byte // the data that templates were last rendered with
	files     atomic.Pointer[[]status.Template]

	idleWaiter awaitIdle // nil: there is none

	trial   *trial               // for the present reload; nil: there is none
	runners map[string]*ipc.Conn // by user
	ran     map[uint64]*ipc.Conn // the runner of each program, by its ID
	idle    []*ipc.Conn          // runners of users that have nothing to run any more
	seq     uint64               // of the newest event

	prepared *ipc.ControlStart       // of the present reload; nil: there is none
	checks   map[uint64]checkRequest // running check commands, by ID
}

// Messages about the order of hooks between balancers.
type (
	holdActive    string // the group whose hooks for active must wait
	releaseActive string
	steppedDown   struct {
		group  string
		answer chan<- bool // has room
	}
)

// awaitIdle is closed as soon as no hook runs.
type awaitIdle chan struct{}

// Messages about the connections to runners.
type (
	runnerLink struct {
		user string
		conn *ipc.Conn
	}
	runnerGone    runnerLink
	runnerMessage struct{ m ipc.Message }
)

// New returns a Manager, which must be run. upNow counts the backends that are up in each pool, and says whether this
// balancer raises events about them. dataNow returns the data for templates. Their last results say whether these are known.
func New(
	start *ipc.ControlStart, log *slog.Logger, upNow func() (map[string]int, bool, bool), dataNow func() (template.Data, bool),
) *Manager {
	p := &Manager{
		log: log, start: start, upNow: upNow, in: make(chan any, maxRaised), done: make(chan struct{}),
		feed: newFeed(), sched: hook.NewScheduler(hookRules(start.Hooks)), minimums: minimums(start.Pools, nil),
		runners: make(map[string]*ipc.Conn), ran: make(map[uint64]*ipc.Conn), templates: templates(start.Templates, nil), dataNow: dataNow,
	}
	p.publish()
	return p
}

// Run starts programs as events arrive, until ctx ends. The runners execute them.
func (p *Manager) Run(ctx context.Context) error {
	defer close(p.done)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case in := <-p.in:
			p.handle(in)
			for range len(p.in) { // what follows once for all of a burst grows with the number of backends
				p.startDue()
				p.handle(<-p.in)
			}
		case <-timer.C:
		}
		now := time.Now()
		p.advanceTrial()
		p.closeIdleRunners()
		p.checkMinimums(now)
		p.startDue()
		if p.idleWaiter != nil && len(p.ran) == 0 {
			close(p.idleWaiter)
			p.idleWaiter = nil
		}
		timer.Reset(p.renderDue(now))
		p.publish()
	}
}

// Raise passes an event to the hooks and watchers that want it.
func (p *Manager) Raise(e hook.Event) { p.post(e) }

// HoldActive makes a group's hooks for the event active wait until release is called.
func (p *Manager) HoldActive(group string) (release func()) {
	p.post(holdActive(group))
	return func() { p.post(releaseActive(group)) }
}

// SteppedDown reports whether this balancer has begun its hooks for giving a group up.
func (p *Manager) SteppedDown(group string) bool {
	answer := make(chan bool, 1)
	p.post(steppedDown{group, answer})
	select {
	case yes := <-answer:
		return yes
	case <-p.done:
		return false
	}
}

// AwaitHooks returns when the hooks of the events so far have ended, or when ctx ends.
func (p *Manager) AwaitHooks(ctx context.Context) {
	idle := make(awaitIdle)
	p.post(idle)
	select {
	case <-idle:
	case <-ctx.Done():
	case <-p.done:
	}
}

// Watch sends events to a watcher of the admin API, until ctx ends or the watcher is gone.
func (p *Manager) Watch(ctx context.Context, q api.WatchQuery, send func(any) error) error {
	return p.feed.watch(ctx, q, send)
}

// Watched reports whether a watcher has asked for an event by its name.
func (p *Manager) Watched(event string) bool { return p.feed.isNamed(event) }

// AddTo adds the results of hooks and templates to a status.
func (p *Manager) AddTo(s *status.Status) { s.Hooks, s.Templates = p.hooks(), *p.files.Load() }

// post passes a message to Run. Messages from one goroutine stay in order.
func (p *Manager) post(in any) {
	select {
	case p.in <- in:
	case <-p.done:
	}
}

func (p *Manager) handle(in any) {
	switch in := in.(type) {
	case hook.Event:
		p.dispatch(in)
	case holdActive:
		p.sched.Hold(string(in))
	case releaseActive:
		p.sched.Release(string(in))
	case steppedDown:
		in.answer <- p.sched.SteppedDown(in.group)
	case awaitIdle:
		p.idleWaiter = in
	case *trial:
		in.begin(p.start)
		p.trial, p.prepared = in, in.next
	case trialOver:
		p.trial, p.prepared = nil, nil
	case checkRequest:
		p.runCheck(in)
	case *ipc.ControlStart:
		p.set(in)
	case runnerLink:
		p.runners[in.user] = in.conn // the end of the previous runner may be reported after this
	case runnerGone:
		if p.runners[in.user] == in.conn {
			delete(p.runners, in.user)
		}
		p.lost(in.conn)
	case runnerMessage:
		p.handleRunner(in.m)
	}
}

// dispatch queues an event for the hooks that want it.
func (p *Manager) dispatch(e hook.Event) {
	p.seq++
	e.Seq, e.Node = p.seq, p.start.Node
	p.feed.add(e)
	for _, name := range p.sched.Add(e) {
		p.log.Warn("a hook's queue is full: its oldest event is dropped", "hook", name)
	}
}

// checkMinimums raises the events for pools that have too few backends, or enough again.
func (p *Manager) checkMinimums(now time.Time) {
	if len(p.minimums) == 0 {
		return
	}
	up, active, known := p.upNow()
	if !known {
		return
	}
	for _, m := range p.minimums {
		if e := m.Check(now, up[m.Pool], active); e != nil {
			p.log.Warn(e.Name, "pool", e.Pool, "wanted", e.Wanted, "up", e.Up, "missing", e.Missing)
			p.dispatch(*e)
		}
	}
}

// startDue starts the programs that may run now.
func (p *Manager) startDue() {
	ready := func(rule int) bool { return p.runners[p.start.Hooks[rule].User] != nil }
	for _, run := range p.sched.Start(ready) {
		h := p.start.Hooks[run.Rule]
		p.sched.Began(run.ID, time.Now())
		p.ran[run.ID] = p.runners[h.User]
		in, err := run.Event.Input(hook.Format(h.Format), hook.Self{Name: p.start.Node, Tags: h.SerfTags})
		if err == nil {
			err = p.runners[h.User].Send(&ipc.RunHook{ID: run.ID, Programs: p.start.Programs, Hook: h.Name, Env: in.Env, Stdin: in.Stdin})
		}
		if err != nil {
			p.ended(run.ID, hook.Result{Err: err.Error(), At: time.Now()})
		}
	}
}

// handleRunner handles a runner's message.
func (p *Manager) handleRunner(m ipc.Message) {
	switch m := m.(type) {
	case *ipc.HookEnded:
		p.ended(m.ID, hookResult(m))
	case *ipc.CheckEnded:
		p.checkEnded(m)
	case *ipc.Rendered:
		if m.Trial {
			p.tried(m)
		} else if t := p.template(m.Target); t != nil {
			p.rendered(time.Now(), t, m.Changed, m.Error)
		}
	}
}

// lost ends the programs of a runner that is gone.
func (p *Manager) lost(runner *ipc.Conn) {
	p.lostTemplates(runner)
	p.lostChecks(runner)
	for id, at := range p.ran {
		if at == runner {
			p.ended(id, hook.Result{Err: "the process that ran it has ended", At: time.Now()})
		}
	}
}

func (p *Manager) ended(id uint64, r hook.Result) {
	delete(p.ran, id)
	name := p.sched.Ended(id, r)
	switch {
	case name == "": // from an earlier control process
	case r.Err != "":
		p.log.Warn("hook failed", "hook", name, "err", r.Err, "took", r.Took, "output", r.Output)
	default:
		p.log.Info("hook ended", "hook", name, "took", r.Took, "output", r.Output)
	}
}

func (p *Manager) publish() {
	counts := p.sched.Stats()
	p.counts.Store(&counts)
	var files []status.Template
	for _, t := range p.templates {
		files = append(files, t.state)
	}
	p.files.Store(&files)
}

// hooks returns the results of each hook's programs, for the status.
func (p *Manager) hooks() []status.Hook {
	var out []status.Hook
	for _, s := range *p.counts.Load() {
		out = append(out, status.Hook(s))
	}
	return out
}

// Link talks to one runner until either side ends.
func (p *Manager) Link(ctx context.Context, user string, conn *ipc.Conn) {
	p.post(runnerLink{user, conn})
	conn.Run(ctx, func(m ipc.Message, files []*os.File) {
		for _, f := range files {
			f.Close()
		}
		p.post(runnerMessage{m})
	})
	p.post(runnerGone{user, conn})
}

func hookRules(hooks []settings.Hook) []hook.Rule {
	var out []hook.Rule
	for _, h := range hooks {
		out = append(out, hook.Rule{Name: h.Name, Events: h.Events, ActiveOnly: h.ActiveOnly, Concurrency: h.Concurrency, Queue: h.Queue})
	}
	return out
}

// minimums returns the pools' minimums. A pool that had one before keeps its state.
func minimums(pools []settings.Members, before []*hook.Minimum) []*hook.Minimum {
	var out []*hook.Minimum
	old := make(map[string]*hook.Minimum, len(before))
	for _, m := range before {
		old[m.Pool] = m
	}
	for _, p := range pools {
		if p.MinBackends == 0 {
			continue
		}
		m := old[p.Name]
		if m == nil {
			m = &hook.Minimum{Pool: p.Name}
		}
		m.Wanted, m.After = p.MinBackends, p.MinAfter
		out = append(out, m)
	}
	return out
}

func hookResult(m *ipc.HookEnded) hook.Result {
	return hook.Result{Err: m.Error, TimedOut: m.TimedOut, Output: m.Output, Took: m.Took, At: m.At}
}
