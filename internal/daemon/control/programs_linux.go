package control

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/hook/template"
	"github.com/tandem-lb/tandem/membership"
)

const (
	// maxRaised is how many events can wait. Raising another one blocks.
	maxRaised = 1024
	// checkInterval is how often the pools' minimums are checked without an event.
	checkInterval = time.Second
)

// programs makes runners run hooks. Its goroutine owns everything except the queue and the counters.
type programs struct {
	log    *slog.Logger
	start  *ipc.ControlStart                              // the configuration in effect
	upNow  func() (up map[string]int, active, known bool) // counts the backends that are up, for comparison with the minimums
	in     chan any                                       // hook.Event, *trial, trialOver, checkRequest, *ipc.ControlStart (a reload's), runnerLink, runnerGone or runnerMessage
	done   chan struct{}                                  // closed when run has returned
	counts atomic.Pointer[[]hook.Stats]
	feed   *feed // for watchers

	cleanups cleanups // belongs to the goroutine that takes the keeper's transitions

	sched    *hook.Scheduler
	minimums []*hook.Minimum

	templates []*templateState
	dataNow   func() (template.Data, bool)
	data      []byte // the data that templates were last rendered with
	files     atomic.Pointer[[]status.Template]

	trial   *trial               // for the present reload; nil: there is none
	runners map[string]*ipc.Conn // by user
	ran     map[uint64]*ipc.Conn // the runner of each program, by its ID
	idle    []*ipc.Conn          // runners of users that have nothing to run any more
	seq     uint64               // of the newest event

	prepared *ipc.ControlStart       // of the present reload; nil: there is none
	checks   map[uint64]checkRequest // running check commands, by ID
}

// Messages about the connections to runners.
type (
	runnerLink struct {
		user string
		conn *ipc.Conn
	}
	runnerGone    runnerLink
	runnerMessage struct{ m ipc.Message }
)

func newPrograms(
	start *ipc.ControlStart, log *slog.Logger, upNow func() (map[string]int, bool, bool), dataNow func() (template.Data, bool),
) *programs {
	p := &programs{
		log: log, start: start, upNow: upNow, in: make(chan any, maxRaised), done: make(chan struct{}),
		feed: newFeed(), cleanups: make(cleanups), sched: hook.NewScheduler(hookRules(start.Hooks)), minimums: minimums(start.Pools, nil), runners: make(map[string]*ipc.Conn), ran: make(map[uint64]*ipc.Conn), templates: templates(start.Templates, nil), dataNow: dataNow,
	}
	p.publish()
	return p
}

// run starts programs as events arrive, until ctx ends. The runners execute them.
func (p *programs) run(ctx context.Context) error {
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
		timer.Reset(p.renderDue(now))
		p.publish()
	}
}

// post passes a message to the programs' goroutine. Messages from one goroutine stay in order.
func (p *programs) post(in any) {
	select {
	case p.in <- in:
	case <-p.done:
	}
}

func (p *programs) handle(in any) {
	switch in := in.(type) {
	case hook.Event:
		p.dispatch(in)
	case holdActive:
		p.sched.Hold(string(in))
	case releaseActive:
		p.sched.Release(string(in))
	case steppedDown:
		in.answer <- p.sched.SteppedDown(in.group)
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
func (p *programs) dispatch(e hook.Event) {
	p.seq++
	e.Seq, e.Node = p.seq, p.start.Node
	p.feed.add(e)
	for _, name := range p.sched.Add(e) {
		p.log.Warn("a hook's queue is full: its oldest event is dropped", "hook", name)
	}
}

// checkMinimums raises the events for pools that have too few backends, or enough again.
func (p *programs) checkMinimums(now time.Time) {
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
func (p *programs) startDue() {
	ready := func(rule int) bool { return p.runners[p.start.Hooks[rule].User] != nil }
	for _, run := range p.sched.Start(ready) {
		h := p.start.Hooks[run.Rule]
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
func (p *programs) handleRunner(m ipc.Message) {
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
func (p *programs) lost(runner *ipc.Conn) {
	p.lostTemplates(runner)
	p.lostChecks(runner)
	for id, at := range p.ran {
		if at == runner {
			p.ended(id, hook.Result{Err: "the process that ran it has ended", At: time.Now()})
		}
	}
}

func (p *programs) ended(id uint64, r hook.Result) {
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

func (p *programs) publish() {
	counts := p.sched.Stats()
	p.counts.Store(&counts)
	var files []status.Template
	for _, t := range p.templates {
		files = append(files, t.state)
	}
	p.files.Store(&files)
}

// hooks returns the results of each hook's programs, for the status.
func (p *programs) hooks() []status.Hook {
	var out []status.Hook
	for _, s := range *p.counts.Load() {
		out = append(out, status.Hook(s))
	}
	return out
}

// link talks to one runner until either side ends.
func (p *programs) link(ctx context.Context, user string, conn *ipc.Conn) {
	p.post(runnerLink{user, conn})
	conn.Run(ctx, func(m ipc.Message, files []*os.File) {
		for _, f := range files {
			f.Close()
		}
		p.post(runnerMessage{m})
	})
	p.post(runnerGone{user, conn})
}

// The events of each source.

func (p *Process) raise(e hook.Event) {
	if e.Time.IsZero() {
		e.Time = time.Now()
	}
	if raisesEvents(p.observed.snapshot().keeper) {
		e.Active = true
	}
	p.programs.post(e)
}

func (p *Process) raiseMember(ev membership.Event) {
	e := hook.Event{Name: memberEvents[ev.Kind], Time: ev.At, Members: []hook.Member{hookMember(ev.Member)}}
	if ev.Other.IsValid() {
		e.Detail = "one of the same name is at " + ev.Other.String()
	}
	p.raise(e)
}

// raiseState raises the event of a group's new state, and another one if two balancers claimed its VIPs.
func (p *Process) raiseState(t *ipc.Transition) {
	vips := vipsOf(p.observed.snapshot().keeper, t.Group)
	e := hook.Event{
		Name: t.To, Time: t.At, Group: t.Group, VIPs: vips, From: t.From, Reason: t.Reason, Peer: t.Peer, Epoch: t.Epoch, Detail: t.Detail,
		Active: t.To == hook.Active, // the keeper reports its state only after its transitions
	}
	safety := hasVoters(p.observed.snapshot().keeper)
	if safety && t.To == hook.Active {
		p.holdActiveHooks(t)
	}
	if cleanup := p.programs.cleanups.includes(t); slices.Contains(hook.States, t.To) && !(safety && cleanup) {
		p.raise(e)
	}
	if slices.Contains(conflictReasons, t.Reason) {
		e.Name = hook.Conflict
		p.raise(e)
	}
}

// raiseBackends raises events for backends that changed between two reports of the serving proxy. A backend that was up
// and has left its pool counts as down.
func (p *Process) raiseBackends(was, is *ipc.ProxyState) {
	for _, e := range backendEvents(was, is, time.Now()) {
		p.raise(e)
	}
}

// raisesEvents reports whether this node is the active one of the first group, or the only balancer.
func raisesEvents(k *ipc.KeeperState) bool {
	return k != nil && (len(k.Groups) == 0 || k.Groups[0].State == hook.Active)
}

// upNow counts the backends that are up in each pool. active says whether this node raises the events. known is false
// until the seeds have been tried and the proxy has its lists.
func (p *Process) upNow() (up map[string]int, active, known bool) {
	seen := p.observed.snapshot()
	active, proxy := raisesEvents(seen.keeper), seen.proxy
	if proxy == nil || !seen.seedsTried || !proxy.Listed {
		return nil, active, false
	}
	up = make(map[string]int)
	for _, pool := range proxy.Pools {
		for _, b := range pool.Backends {
			if b.State == "up" {
				up[pool.Name]++
			}
		}
	}
	return up, active, true
}

// Changes of hooks and templates by a reload. They go to the programs' goroutine like all other messages.

// trial lets runners try the changed templates of a reload. They must accept them before the reload takes effect.
type trial struct {
	next   *ipc.ControlStart
	data   []byte              // the data that templates will get; nil: not known yet
	answer func(failed string) // called once, from programs' goroutine; an empty text means that the templates are accepted
	left   []settings.Template // templates without an answer from a runner
	asked  map[string]bool     // by target
}

// trialOver says that the reload was given up.
type trialOver struct{}

// begin finds the templates to try. Templates that were accepted before need no trial while the pools are the same.
func (t *trial) begin(now *ipc.ControlStart) {
	t.asked = make(map[string]bool)
	samePools := slices.EqualFunc(now.Pools, t.next.Pools, func(a, b settings.Members) bool { return a.Name == b.Name })
	for _, n := range t.next.Templates {
		if !samePools || !slices.ContainsFunc(now.Templates, func(o settings.Template) bool { return reflect.DeepEqual(o, n) }) {
			t.left = append(t.left, n)
		}
	}
}

// advanceTrial sends templates to the connected runners. A runner that is started for the reload connects in a moment.
// If it does not, the keeper aborts the reload.
func (p *programs) advanceTrial() {
	t := p.trial
	if t == nil {
		return
	}
	if len(t.left) == 0 {
		p.endTrial("")
		return
	}
	for _, n := range t.left {
		runner := p.runners[n.User]
		if runner == nil || t.asked[n.Target] {
			continue
		}
		t.asked[n.Target] = true
		if err := runner.Send(&ipc.Render{Programs: t.next.Programs, Target: n.Target, Data: t.data, Trial: true}); err != nil {
			p.endTrial(err.Error())
			return
		}
	}
}

// tried handles a runner's answer about one template.
func (p *programs) tried(m *ipc.Rendered) {
	t := p.trial
	switch {
	case t == nil || m.Programs != t.next.Programs: // belongs to a reload that was given up
	case m.Error != "":
		p.endTrial(fmt.Sprintf("template for %s: %s", m.Target, m.Error))
	default:
		t.left = slices.DeleteFunc(t.left, func(n settings.Template) bool { return n.Target == m.Target })
	}
}

func (p *programs) endTrial(failed string) {
	p.trial.answer(failed)
	p.trial = nil
}

// set puts a new configuration into effect.
func (p *programs) set(next *ipc.ControlStart) {
	p.start, p.prepared = next, nil
	p.minimums = minimums(next.Pools, p.minimums)
	for name, n := range p.sched.Set(hookRules(next.Hooks)) {
		p.log.Warn("events that waited for a hook have no more room after the reload: the oldest are dropped", "hook", name, "events", n)
	}
	p.templates = templates(next.Templates, p.templates)
	for _, t := range p.templates {
		if t.fresh && p.data != nil { // otherwise all templates are due as soon as there is data
			t.when.Changed(time.Now())
		}
	}
	for user, conn := range p.runners {
		if !runs(next, user) {
			delete(p.runners, user)
			p.idle = append(p.idle, conn)
		}
	}
}

// runs says whether a user has anything to run.
func runs(start *ipc.ControlStart, user string) bool {
	return runsChecks(start, user) || slices.ContainsFunc(start.Hooks, func(h settings.Hook) bool { return h.User == user }) ||
		slices.ContainsFunc(start.Templates, func(t settings.Template) bool { return t.User == user })
}

// closeIdleRunners disconnects runners that have nothing more to run, once they have reported on all their commands.
func (p *programs) closeIdleRunners() {
	p.idle = slices.DeleteFunc(p.idle, func(conn *ipc.Conn) bool {
		for _, at := range p.ran {
			if at == conn {
				return false
			}
		}
		for _, t := range p.templates {
			if t.at == conn {
				return false
			}
		}
		conn.Close()
		return true
	})
}

// templateState is one file that is rendered.
type templateState struct {
	settings.Template
	fresh bool      // new, or changed by the reload
	at    *ipc.Conn // the runner that renders the file; nil: none does now
	when  template.Schedule
	state status.Template
}

// templates returns the files to render. One with the same target as before keeps its state.
func templates(start []settings.Template, before []*templateState) []*templateState {
	var out []*templateState
	for _, s := range start {
		t := &templateState{fresh: true, state: status.Template{Target: s.Target}}
		if i := slices.IndexFunc(before, func(b *templateState) bool { return b.Target == s.Target }); i >= 0 {
			t = before[i]
			t.fresh = !reflect.DeepEqual(t.Template, s)
		}
		t.Template, t.when.Quiescence = s, s.Quiescence
		out = append(out, t)
	}
	return out
}

// renderDue renders the due templates, and returns when to look again at the latest.
func (p *programs) renderDue(now time.Time) (again time.Duration) {
	if len(p.templates) == 0 && len(p.minimums) == 0 {
		return time.Hour // there is nothing to check at intervals
	}
	if again = checkInterval; len(p.templates) == 0 {
		return again
	}
	if data, known := p.dataNow(); known {
		if b, err := json.Marshal(data); err == nil && !bytes.Equal(b, p.data) {
			p.data = b
			for _, t := range p.templates {
				t.when.Changed(now)
			}
		}
	}
	for _, t := range p.templates {
		runner := p.runners[t.User]
		if runner == nil {
			continue
		}
		if t.when.Due(now) {
			t.at = runner
			if err := runner.Send(&ipc.Render{Programs: p.start.Programs, Target: t.Target, Data: p.data}); err != nil {
				p.rendered(now, t, false, err.Error())
			}
		} else if next := t.when.Deadline(); !next.IsZero() {
			again = min(again, max(next.Sub(now), time.Millisecond))
		}
	}
	return again
}

// rendered handles the result of a template.
func (p *programs) rendered(now time.Time, t *templateState, changed bool, failed string) {
	t.at = nil
	t.when.Ended(now, failed == "")
	t.state.Last, t.state.LastErr = now, failed
	if changed {
		t.state.Changed++
	}
	if failed != "" {
		t.state.Failed++
		p.log.Warn("template failed", "target", t.Target, "changed", changed, "err", failed)
	} else if changed {
		p.log.Info("template rendered", "target", t.Target)
	}
}

func (p *programs) template(target string) *templateState {
	for _, t := range p.templates {
		if t.Target == target {
			return t
		}
	}
	return nil
}

// lostTemplates gives up the templates of a runner that is gone.
func (p *programs) lostTemplates(runner *ipc.Conn) {
	for _, t := range p.templates {
		if t.at == runner {
			p.rendered(time.Now(), t, false, "the process that rendered it has ended")
		}
	}
}

// templateData returns the data for templates. ok is false until the seeds have been tried: a file without backends
// would be worse than an old one.
func (p *Process) templateData() (data template.Data, ok bool) {
	pools, seen := p.pools.state(), p.observed.snapshot()
	if !pools.complete {
		return data, false
	}
	return templateData(p.initial.Node, seen, pools.listed), true
}

// dataAfter returns the data for templates after the prepared reload, as JSON; nil: it is not known yet.
func (p *Process) dataAfter() []byte {
	if !p.pools.state().complete {
		return nil
	}
	b, _ := json.Marshal(templateData(p.initial.Node, p.observed.snapshot(), p.pools.preview())) // cannot fail: there are only plain values
	return b
}

func (p *Process) serveTemplateData(context.Context) (any, error) {
	data, known := p.templateData()
	if !known {
		return nil, &api.Error{Message: "this balancer does not know the members yet", Remedy: "try again in a moment"}
	}
	return data, nil
}
