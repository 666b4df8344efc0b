package reload

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/sys/mount"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// A reload (ipc/reload.go describes the messages between the processes):
//
//	reader: load, diff ──► listen ──► proxy, runners, control prepare ──► proxy is warm ──► commit
//
// Everything before the commit can fail without any effect on sockets, pools or the election. The commit itself cannot
// be refused: a process that fails then is restarted with the new configuration. One that is only late gets more time
// first, since the restart of a proxy cuts its connections.
const (
	// prepareLimit limits the time until the commit. The proxy waits for the first health checks, and programs check
	// templates.
	prepareLimit = 15 * time.Second
	// commitLimit limits the operator's wait for answers to the commit.
	commitLimit = 5 * time.Second
	// lateLimit is how much longer the proxy may take before it is restarted.
	lateLimit = time.Minute
)

// ErrNoStateDir says that a configuration orders certificates, and the balancer cannot store them.
var ErrNoStateDir = errors.New("certificates are ordered (frontend.tls.names, or label_hosts), and there is nowhere to keep them: set state_dir in [control]")

// Host is what a [Reloader] needs from the keeper.
type Host struct {
	Log               *slog.Logger
	Version           string // of this program
	KeepsCertificates bool   // there is a state directory

	Go   func(func(context.Context)) // runs a job outside the loop
	Emit func(Event)                 // passes a job's result to the loop, which calls [Reloader.Handle]

	// WouldStart says what this host lacks to start with next. It is called outside the loop.
	WouldStart func(next, running *config.Config) error
	// Commit puts a configuration into effect in the keeper, and applies and commits the change. After an error nothing
	// must have changed.
	Commit func(next *config.Config, change *supervise.Change) error

	Changed   func() // notes that the status has changed
	SendState func() // sends the status to control at once
}

// Reloader makes all processes prepare a new configuration, and then use it.
type Reloader struct {
	host       Host
	supervisor *supervise.Supervisor
	read       func(context.Context, *readRequest) (*Loaded, error)

	source   *Source // of the configuration; nil: there is no file
	inEffect *Loaded
	current  *reload // the present reload; nil: there is none
	last     uint64
	diskFile diskFile
}

// New returns the reloader of a keeper that starts with this configuration.
func New(first *Loaded, s *supervise.Supervisor, host Host) *Reloader {
	return &Reloader{host: host, supervisor: s, read: readInChild, inEffect: first}
}

// SetSource names the origin of the first configuration; nil: there is no file, and reloads are refused.
func (r *Reloader) SetSource(source *Source) {
	r.source = source
	r.diskFile.startedWith(source, r.inEffect)
}

// Source returns the origin of the configuration, or nil.
func (r *Reloader) Source() *Source { return r.source }

// InEffect returns the present configuration. The caller must not change it.
func (r *Reloader) InEffect() *Loaded { return r.inEffect }

// Busy says whether a reload is under way, even as a dry run.
func (r *Reloader) Busy() bool { return r.current != nil }

// Reloading says whether a reload is under way that may change something.
func (r *Reloader) Reloading() bool { return r.current != nil && !r.current.dry }

// reload is a reload that has not ended.
type reload struct {
	id      uint64 // for the messages between the processes
	command uint64 // number of the operator's order; 0: it came by a signal
	dry     bool
	view    accepted.View
	loaded  *Loaded
	proxy   supervise.ProxyConfig
	change  *supervise.Change // nil until its sockets are open
	by      time.Time
	waits   map[string]bool // processes that have not answered the commit yet; nil: before the commit
	starts  bool            // the reload starts a proxy, since there was none
	ready   bool            // control is prepared
	warm    bool            // the proxy is warm
	late    bool            // the proxy has missed commitLimit

	report func(failed string) // gets the result, if the applier has ordered the reload
}

// Events of a reload.
type (
	configLoaded struct {
		id     uint64
		loaded *Loaded
		err    error
	}
	socketsOpened struct {
		id     uint64
		change *supervise.Change
		err    error
	}
)

// Event is the result of a job that ran outside the loop.
type Event struct{ result any }

func (r *Reloader) emit(result any) { r.host.Emit(Event{result}) }

// Handle continues after a job.
func (r *Reloader) Handle(ev Event) {
	switch ev := ev.result.(type) {
	case configLoaded:
		r.loaded(ev)
	case socketsOpened:
		r.opened(ev)
	case fileChanged:
		r.fileChanged()
	case fileChecked:
		r.fileChecked(ev)
	}
}

// Message handles a message of a proxy or of control, if it belongs to a reload. from is the name of the child.
func (r *Reloader) Message(from string, m ipc.Message) {
	switch m := m.(type) {
	case *ipc.Prepared:
		r.prepared(from, m)
	case *ipc.Warm:
		if from == supervise.ProxyName {
			r.warm(m)
		}
	case *ipc.Committed:
		r.committed(from, m)
	}
}

// Request starts an operator's reload. Control gets the result under the ID of the order; 0 stands for a signal.
func (r *Reloader) Request(m ipc.Reload) {
	order, view := m.ID, accepted.Saved
	if m.Force {
		view = accepted.Draft
	}
	switch {
	case r.current != nil:
		r.refuse(order, "a reload is under way", "try again when it is done")
		return
	case r.source == nil:
		r.refuse(order, "the configuration was given by flags, so there is nothing to load again", "write it into a file and name it with --config; then it can be reloaded")
		return
	}
	r.begin(order, m.DryRun, view, nil)
}

// RequestApplied starts the applier's reload, whose result goes to report. It returns false if none can begin yet. For
// running, see ipc.Reload.
func (r *Reloader) RequestApplied(running []byte, report func(failed string)) (begun bool) {
	if r.current != nil || r.supervisor.Proxies.Status().Busy || !r.supervisor.Control.Ready() {
		return false
	}
	r.begin(0, false, accepted.Only, running)
	r.current.report = report
	return true
}

// Try finds out whether the balancer would start with a config.Bundle that is not on the disk yet. It calls done outside
// the loop; next is only valid without an error.
func (r *Reloader) Try(bundle []byte, done func(ctx context.Context, next *config.Config, err error)) {
	running := r.inEffect.Config
	q := &readRequest{Source: *r.source, Bundle: bundle, For: conversion{Trial: true}}
	r.host.Go(func(ctx context.Context) {
		next, err := r.read(ctx, q)
		if err != nil {
			done(ctx, nil, err)
			return
		}
		done(ctx, next.Config, r.host.WouldStart(next.Config, running))
	})
}

// begin has the configuration read. With running, that is only a part of it: see ipc.Reload.
func (r *Reloader) begin(order uint64, dry bool, view accepted.View, running []byte) {
	r.last++
	id := r.last
	r.current = &reload{id: id, command: order, dry: dry, view: view, by: time.Now().Add(readLimit + prepareLimit)}
	q := &readRequest{Source: *r.source, View: view, Running: running, For: conversion{
		Version: r.host.Version, Loops: r.supervisor.Proxies.Settings().Loops, Reload: id,
		Before: r.inEffect.Summary, SystemRoots: r.inEffect.SystemRoots,
	}}
	paths := append([]string{r.source.File}, r.inEffect.Config.Files...)
	r.host.Go(func(ctx context.Context) {
		stamps := stampsOf(paths) // before the files are read, as in a check
		p, err := r.read(ctx, q)
		if err == nil && running == nil {
			p.stamps = keepStamps(stamps, append([]string{q.Source.File}, p.Config.Files...))
		}
		r.emit(configLoaded{id, p, err})
	})
}

// loaded decides what to do with the new configuration.
func (r *Reloader) loaded(ev configLoaded) {
	now := r.current
	if now == nil || now.id != ev.id {
		return
	}
	if ev.err != nil {
		remedy := "nothing has changed; look at the balancer's log, and try again"
		if errors.As(ev.err, new(badConfig)) {
			remedy = "nothing has changed; 'tandem check FILE' shows this as well"
		}
		r.fail(ev.err.Error(), remedy)
		return
	}
	now.loaded, now.by = ev.loaded, time.Now().Add(prepareLimit+ev.loaded.extraTime())
	cfg, fixed := now.loaded.Config, now.loaded.Fixed
	tooMany := supervise.CheckListenerCount(r.supervisor.Proxies.Settings().Loops, len(cfg.Frontends))
	switch {
	case tooMany != nil && len(fixed) == 0:
		r.fail(tooMany.Error(), "nothing has changed; "+restartEach+": their proxies then have fewer loops")
	case !r.inEffect.Config.Cluster.Voters.Overlaps(cfg.Cluster.Voters):
		r.fail("the old and the new voters could each elect a balancer", "nothing has changed; add or remove one voter at a time, and after each step "+restartEach)
	case now.loaded.Mount == mount.Replaced && len(now.loaded.Changed)+len(fixed) == 0 && now.report == nil:
		r.fail(replacedOnHost, "nothing has changed; "+mountTheFolder)
	case now.view == accepted.Saved && now.loaded.CutLists != nil:
		r.fail(now.loaded.CutLists[0], "nothing has changed; fetch it again, or use 'tandem reload --force' if that is meant")
	case now.view == accepted.Saved && now.loaded.Ignored != nil && len(now.loaded.Changed) == 0:
		r.fail(notLoaded(now.loaded.Ignored[0]), "nothing has changed; correct the file, or use 'tandem reload --force'")
	case now.dry:
		r.succeed(dryMessage(now.loaded.Changed, fixed))
	case len(fixed) > 0 && r.inEffect.Bundle != nil:
		r.fail("this cannot change while the balancer runs: "+strings.Join(fixed, ", "),
			"nothing has changed; take it back, or run 'tandem apply', which checks it and restarts the balancers one after the other")
	case len(fixed) > 0:
		r.fail("this cannot change while the balancer runs: "+strings.Join(fixed, ", "),
			"nothing has changed; take it back, or "+restartEach)
	case len(now.loaded.Changed) == 0 && now.report == nil: // the applier's files may differ in what only other balancers use
		r.inEffect.Bundle = now.loaded.Bundle
		r.succeed(unchanged(now.loaded.Mount))
	case (len(cfg.ACME.Names) > 0 || cfg.ACME.ForLabels) && !r.host.KeepsCertificates:
		r.fail(ErrNoStateDir.Error(), "nothing has changed")
	case r.supervisor.Proxies.Status().Busy: // that includes an adopted proxy of another build, which might ignore new keys
		r.fail("the proxy is being started or replaced", "try again when 'tandem status --verbose' shows one that is ready")
	case !r.supervisor.Control.Connected() || !r.supervisor.Control.Ready():
		r.fail("the control process is starting", "try again in a moment")
	default:
		LogWarnings(r.host.Log, cfg)
		now.proxy = now.loaded.ProxyConfig(r.supervisor.Proxies.Settings().Loops)
		if now.starts = r.supervisor.StartProxy(now.proxy); !now.starts { // otherwise Reconcile continues when the proxy is ready
			r.openSockets()
		}
	}
}

func dryMessage(changed, fixed []string) string {
	switch {
	case len(fixed) > 0:
		return "a reload would be refused: this cannot change while the balancer runs: " + strings.Join(fixed, ", ")
	case len(changed) == 0:
		return "the file says what is in effect already"
	}
	return fmt.Sprintf("a reload would bring %s into effect", count(len(changed), "change"))
}

func count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// openSockets opens the sockets of new frontends, outside of the loop.
func (r *Reloader) openSockets() {
	now := r.current
	id, change := now.id, r.supervisor.NewChange(now.id, now.loaded.Config, now.proxy, now.loaded.Control)
	r.host.Go(func(context.Context) { r.emit(socketsOpened{id, change, change.Open()}) })
}

// opened tells the proxy to prepare once the sockets are open.
func (r *Reloader) opened(ev socketsOpened) {
	now := r.current
	if now == nil || now.id != ev.id {
		ev.change.Close()
		return
	}
	now.change = ev.change
	if ev.err != nil {
		r.fail(ev.err.Error(), "nothing has changed")
	} else if !now.change.PrepareProxy() { // no proxy is needed, neither before nor after
		now.warm = true
		now.change.PrepareOthers()
	}
}

// prepared handles the answer of the proxy or of control: ready, or why not.
func (r *Reloader) prepared(who string, m *ipc.Prepared) {
	now := r.current
	switch {
	case now == nil || now.id != m.ID || now.change == nil || now.waits != nil:
	case m.Error != "":
		r.fail(m.Error, "nothing has changed")
	case who == supervise.ProxyName:
		now.change.PrepareOthers()
	default:
		now.ready = true
		r.commitWhenReady()
	}
}

// warm records that the proxy has checked the backends of the new configuration.
func (r *Reloader) warm(m *ipc.Warm) {
	if r.current != nil && r.current.id == m.ID {
		r.current.warm = true
		r.commitWhenReady()
	}
}

// commitWhenReady puts the new configuration into effect once every process has accepted it.
func (r *Reloader) commitWhenReady() {
	now := r.current
	if !now.ready || !now.warm || now.waits != nil {
		return
	}
	if err := r.host.Commit(now.loaded.Config, now.change); err != nil {
		r.fail(err.Error(), "nothing has changed")
		return
	}
	r.inEffect = now.loaded
	r.diskFile.reloaded(now.loaded)
	now.waits, now.by = map[string]bool{supervise.ControlName: true}, time.Now().Add(commitLimit+r.inEffect.extraTime())
	if r.supervisor.Proxies.Status().Connected {
		now.waits[supervise.ProxyName] = true
	}
}

// committed handles a process's confirmation of the commit.
func (r *Reloader) committed(who string, m *ipc.Committed) {
	if r.current == nil || r.current.id != m.ID || r.current.waits == nil {
		return
	}
	if m.Error != "" {
		r.host.Log.Error("a process could not take over the new configuration; it is restarted", "process", who, "err", m.Error)
		r.supervisor.Restart(who)
	}
	r.uses(who)
}

// uses records that a process uses the new configuration, or was restarted with it.
func (r *Reloader) uses(who string) {
	now := r.current
	delete(now.waits, who)
	if len(now.waits) > 0 {
		return
	}
	changed := now.loaded.Changed
	r.host.Log.Info("configuration reloaded", "changed", strings.Join(changed, " "), "hash", now.loaded.Hash)
	r.host.Changed()
	message := count(len(changed), "change") + " in effect"
	if warning := now.change.Warning(); warning != "" {
		message += "\nwarning: " + warning
	}
	r.succeed(message)
}

// Lost handles the end of a process.
func (r *Reloader) Lost(loss supervise.Loss) {
	const remedy = "nothing has changed; look at the balancer's log, and try again"
	switch now := r.current; {
	case now == nil || loss.Name == "":
	case loss.Name == supervise.RunnerName:
		r.fail("the runner of "+loss.User+" ended meanwhile", remedy)
	case now.waits != nil:
		r.uses(loss.Name)
	default:
		r.fail("the "+loss.Name+" process ended meanwhile", remedy)
	}
}

// Reconcile continues a reload that waited for its proxy, and aborts one that takes too long.
func (r *Reloader) Reconcile(at time.Time) {
	now := r.current
	switch {
	case now != nil && now.starts && r.supervisor.Proxies.Status().Ready:
		now.starts = false
		r.openSockets()
	case now == nil || at.Before(now.by):
	case now.waits == nil:
		r.fail(fmt.Sprintf("the processes were not ready for it within %v", prepareLimit+now.loaded.extraTime()), "nothing has changed; look at the balancer's log")
	case now.waits[supervise.ProxyName] && !now.late:
		r.awaitLateProxy(at)
	default:
		for who := range now.waits {
			r.host.Log.Error("a process did not take over the new configuration in time; it is restarted", "process", who)
			r.supervisor.Restart(who)
			r.uses(who)
		}
	}
}

// awaitLateProxy lets the operator's command fail. The commit cannot be taken back, so the reload stays under way, and no
// other one begins until the proxy has caught up.
func (r *Reloader) awaitLateProxy(at time.Time) {
	now := r.current
	now.late = true
	now.by = at.Add(lateLimit)
	why := fmt.Sprintf("the proxy has not confirmed the new configuration within %v", commitLimit+now.loaded.extraTime())
	r.host.Log.Error("the reload is not complete; the proxy keeps running", "reason", why)
	r.supervisor.Control.Refuse(now.command, why,
		"see what takes the processor (top); the proxy keeps its connections if it catches up within a minute, and is otherwise restarted")
	now.command = 0
}

// succeed ends a successful reload.
func (r *Reloader) succeed(message string) {
	now := r.current
	r.current = nil
	if now.report != nil {
		r.supervisor.Control.Send(&ipc.VersionEvent{})
		now.report("")
		return
	}
	if now.waits != nil {
		r.supervisor.Control.Send(now.loaded.Changes)
	}
	if now.command != 0 {
		for _, e := range now.loaded.Ignored {
			message += "\nwarning: " + notLoaded(e)
		}
		r.supervisor.Control.Send(now.loaded.Changes.Done(now.command, withWarnings(withRefusals(message, now.loaded.Refusals), now.loaded.Config.Warnings)))
	} else if now.waits == nil {
		r.host.Log.Info("nothing to reload: " + message)
	}
}

// fail ends the present reload without effect.
func (r *Reloader) fail(why, remedy string) {
	now := r.current
	r.current = nil
	now.change.Close()
	r.supervisor.Abort(now.id)
	if now.report != nil {
		now.report(why)
	} else if !now.dry {
		r.supervisor.Control.Send(&ipc.Reloaded{Error: why})
	}
	r.refuse(now.command, why, remedy)
}

func (r *Reloader) refuse(order uint64, why, remedy string) {
	r.host.Log.Error("configuration not reloaded", "reason", phrase.FirstLine(why))
	r.supervisor.Control.Refuse(order, why, remedy)
}

// restartEach promises nothing, since only the status knows whether the others would serve meanwhile.
const restartEach = "restart the balancers one after the other, each once 'tandem status' says that it is safe to reboot"
