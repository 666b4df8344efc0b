package keeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

// A reload (ipc/reload.go describes the messages between the processes):
//
//	reader: load, diff ──► listen ──► proxy, runners, control prepare ──► proxy is warm ──► commit
//
// Everything before the commit can fail without any effect on sockets, pools or the election. The commit itself cannot
// be refused: a process that fails then is restarted with the new configuration.
const (
	// prepareLimit limits the time until the commit. The proxy waits for the first health checks, and programs check
	// templates.
	prepareLimit = 15 * time.Second
	// commitLimit limits the wait for answers to the commit.
	commitLimit = 5 * time.Second
)

// extraTime is added to both limits: eight seconds for each megabyte that the processes must read, which is enough on a
// busy host. 10,000 pools have several.
func (p *plan) extraTime() time.Duration {
	if p == nil || p.Proxy == nil {
		return 0
	}
	return time.Duration(len(p.Proxy.Body)>>20) * 8 * time.Second
}

// reloader makes all processes prepare a new configuration, and then use it.
type reloader struct {
	*node
	supervisor *supervise.Supervisor
	certifier  *certifier
	commit     func(*reload) error // puts a configuration into effect in this process, and orders the others to use it

	source  *Source // of the configuration; nil: there is no file
	version string  // of this program
	read    func(context.Context, *readRequest) (*plan, error)
	plan    *plan   // in effect
	current *reload // the present reload; nil: there is none
	last    uint64
}

// reload is a reload that has not ended.
type reload struct {
	id      uint64 // for the messages between the processes
	command uint64 // number of the operator's order; 0: it came by a signal
	dry     bool
	plan    *plan
	proxy   supervise.ProxyConfig
	change  *supervise.Change // nil until its sockets are open
	by      time.Time
	waits   map[string]bool // processes that have not answered the commit yet; nil: before the commit
	starts  bool            // the reload starts a proxy, since there was none
	ready   bool            // control is prepared
	warm    bool            // the proxy is warm

	report func(failed string) // gets the result, if the applier has ordered the reload
}

// Events of a reload.
type (
	reloadRequested struct{}
	configLoaded    struct {
		id   uint64
		plan *plan
		err  error
	}
	socketsOpened struct {
		id     uint64
		change *supervise.Change
		err    error
	}
)

// Reload makes the keeper load the configuration from source again, whenever asked delivers a value or an operator
// orders it. Without a source, such orders are refused. It must be called before Run.
func (k *Keeper) Reload(source *Source, asked <-chan os.Signal) {
	k.loop.reloads.source, k.reloadSignals = source, asked
	k.loop.diskFile.startedWith(source, k.plan)
}

// listenForReloads passes signals on to the loop.
func (k *Keeper) listenForReloads(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-k.reloadSignals:
			k.loop.emit(reloadRequested{})
		}
	}
}

// request starts a reload.
func (r *reloader) request(order uint64, dry bool) {
	switch {
	case r.current != nil:
		r.refuse(order, "a reload is under way", "try again when it is done")
		return
	case r.source == nil:
		r.refuse(order, "the configuration was given by flags, so there is nothing to load again", "write it into a file and name it with --config; then it can be reloaded")
		return
	}
	r.begin(order, dry, nil)
}

// begin has the configuration read. With running, that is only a part of it: see ipc.Reload.
func (r *reloader) begin(order uint64, dry bool, running []byte) {
	r.last++
	id := r.last
	r.current = &reload{id: id, command: order, dry: dry, by: time.Now().Add(readLimit + prepareLimit)}
	q := &readRequest{Source: *r.source, For: planInput{r.version, r.supervisor.Proxies.Settings().Loops, id, r.plan.Summary}, Running: running}
	paths := append([]string{r.source.File}, r.plan.Config.Files...)
	r.goBackground(func(ctx context.Context) {
		stamps := stampsOf(paths) // before the files are read, as in a check
		p, err := r.read(ctx, q)
		if err == nil && running == nil {
			p.stamps = keepStamps(stamps, append([]string{q.Source.File}, p.Config.Files...))
		}
		r.emit(configLoaded{id, p, err})
	})
}

// loaded decides what to do with the new configuration.
func (r *reloader) loaded(ev configLoaded) {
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
	now.plan, now.by = ev.plan, time.Now().Add(prepareLimit+ev.plan.extraTime())
	cfg, fixed := now.plan.Config, now.plan.Fixed
	tooMany := supervise.CheckListenerCount(r.supervisor.Proxies.Settings().Loops, len(cfg.Frontends))
	switch {
	case tooMany != nil && len(fixed) == 0:
		r.fail(tooMany.Error(), "nothing has changed; "+restartEach+": their proxies then have fewer loops")
	case !r.plan.Config.Cluster.Voters.Overlaps(cfg.Cluster.Voters):
		r.fail("the old and the new voters could each elect a balancer", "nothing has changed; add or remove one voter at a time, and after each step "+restartEach)
	case now.dry:
		r.succeed(dryMessage(now.plan.Changed, fixed))
	case len(fixed) > 0 && r.plan.InEffect != nil:
		r.fail("this cannot change while the balancer runs: "+strings.Join(fixed, ", "),
			"nothing has changed; take it back, or run 'tandem apply', which checks it and restarts the balancers one after the other")
	case len(fixed) > 0:
		r.fail("this cannot change while the balancer runs: "+strings.Join(fixed, ", "),
			"nothing has changed; take it back, or "+restartEach)
	case len(now.plan.Changed) == 0 && now.report == nil: // the applier's files may differ in what only other balancers use
		r.plan.InEffect = now.plan.InEffect
		r.succeed("the file says what is in effect already")
	case (len(cfg.ACME.Names) > 0 || cfg.ACME.ForLabels) && r.certifier.dir == "":
		r.fail(errNoStateForCertificates.Error(), "nothing has changed")
	case r.supervisor.Proxies.Status().Busy:
		r.fail("the proxy is being started or replaced", "try again when 'tandem status' shows one that is ready")
	case !r.supervisor.Control.Connected() || !r.supervisor.Control.Ready():
		r.fail("the control process is starting", "try again in a moment")
	default:
		logWarnings(r.log, cfg)
		now.proxy = now.plan.proxyConfig(r.supervisor.Proxies.Settings().Loops)
		if now.starts = r.supervisor.StartProxy(now.proxy); !now.starts { // otherwise checkDeadline continues when the proxy is ready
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
func (r *reloader) openSockets() {
	now := r.current
	id, change := now.id, r.supervisor.NewChange(now.id, now.plan.Config, now.proxy, now.plan.Control)
	r.goBackground(func(context.Context) { r.emit(socketsOpened{id, change, change.Open()}) })
}

// opened tells the proxy to prepare once the sockets are open.
func (r *reloader) opened(ev socketsOpened) {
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
func (r *reloader) prepared(who string, m *ipc.Prepared) {
	now := r.current
	switch {
	case now == nil || now.id != m.ID || now.waits != nil:
	case m.Error != "":
		r.fail(m.Error, "nothing has changed")
	case who == supervise.ProxyName && now.plan.UsesFilters && !m.KnowsFilters:
		r.fail("the proxy is of an older version, and would ignore filters, negated conditions and split", "nothing has changed; replace it with 'tandem reload --proxy', and try again")
	case who == supervise.ProxyName && now.plan.UsesFormats && !m.KnowsFormats:
		r.fail("the proxy is of an older version, and would ignore some keys of this file", "nothing has changed; replace it with 'tandem reload --proxy', and try again")
	case who == supervise.ProxyName:
		now.change.PrepareOthers()
	default:
		now.ready = true
		r.commitWhenReady()
	}
}

// warm records that the proxy has checked the backends of the new configuration.
func (r *reloader) warm(m *ipc.Warm) {
	if r.current != nil && r.current.id == m.ID {
		r.current.warm = true
		r.commitWhenReady()
	}
}

// commitWhenReady puts the new configuration into effect once every process has accepted it.
func (r *reloader) commitWhenReady() {
	now := r.current
	if !now.ready || !now.warm || now.waits != nil {
		return
	}
	if err := r.commit(now); err != nil {
		r.fail(err.Error(), "nothing has changed")
		return
	}
	r.plan = now.plan
	now.waits, now.by = map[string]bool{supervise.ControlName: true}, time.Now().Add(commitLimit+r.plan.extraTime())
	if r.supervisor.Proxies.Status().Connected {
		now.waits[supervise.ProxyName] = true
	}
}

// committed handles a process's confirmation of the commit.
func (r *reloader) committed(who string, m *ipc.Committed) {
	if r.current == nil || r.current.id != m.ID || r.current.waits == nil {
		return
	}
	if m.Error != "" {
		r.log.Error("a process could not take over the new configuration; it is restarted", "process", who, "err", m.Error)
		r.supervisor.Restart(who)
	}
	r.uses(who)
}

// uses records that a process uses the new configuration, or was restarted with it.
func (r *reloader) uses(who string) {
	now := r.current
	delete(now.waits, who)
	if len(now.waits) > 0 {
		return
	}
	changed := now.plan.Changed
	r.log.Info("configuration reloaded", "changed", strings.Join(changed, " "), "hash", now.plan.Hash)
	r.changed = true
	r.succeed(count(len(changed), "change") + " in effect")
}

// lost handles the end of a process.
func (r *reloader) lost(loss supervise.Loss) {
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

// checkDeadline aborts a reload that takes too long.
func (r *reloader) checkDeadline(at time.Time) {
	now := r.current
	switch {
	case now != nil && now.starts && r.supervisor.Proxies.Status().Ready:
		now.starts = false
		r.openSockets()
	case now == nil || at.Before(now.by):
	case now.waits == nil:
		r.fail(fmt.Sprintf("the processes were not ready for it within %v", prepareLimit+now.plan.extraTime()), "nothing has changed; look at the balancer's log")
	default:
		for who := range now.waits {
			r.log.Error("a process did not take over the new configuration in time; it is restarted", "process", who)
			r.supervisor.Restart(who)
			r.uses(who)
		}
	}
}

// succeed ends a successful reload.
func (r *reloader) succeed(message string) {
	now := r.current
	r.current = nil
	if now.report != nil {
		r.supervisor.Control.Send(&ipc.VersionEvent{})
		now.report("")
		return
	}
	if now.waits != nil {
		r.supervisor.Control.Send(now.plan.Changes)
	}
	if now.command != 0 {
		r.supervisor.Control.Send(now.plan.Changes.Done(now.command, withWarnings(message, now.plan.Config.Warnings)))
	} else if now.waits == nil {
		r.log.Info("nothing to reload: " + message)
	}
}

// fail ends the present reload without effect.
func (r *reloader) fail(why, remedy string) {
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

func (r *reloader) refuse(order uint64, why, remedy string) {
	reason, _, _ := strings.Cut(why, "\n") // further lines quote the file, which may have secrets
	r.log.Error("configuration not reloaded", "reason", reason)
	r.supervisor.Control.Refuse(order, why, remedy)
}

// logWarnings logs the warnings about a configuration that is about to take effect.
func logWarnings(log *slog.Logger, c *config.Config) {
	for _, w := range c.Warnings {
		log.Warn(w.Msg, "file", w.File, "line", w.Line, "remedy", w.Remedy)
	}
	if table := c.Misnamed(); table != "" {
		log.Warn("a [node] table is not used, since this balancer has another name", "table", table, "node", c.Node.Name)
	}
}

// commit puts a configuration into effect that all processes have accepted.
func (l *loop) commit(r *reload, level *slog.LevelVar) error {
	cfg := r.plan.Config
	if err := l.peers.SetKeys(cfg.Cluster.BalancerKeys); err != nil {
		return err
	}
	r.change.Apply()
	l.peers.SetJoin(cfg.Cluster.Join, time.Now())
	l.configureGroups(cfg)
	l.tracks.set(cfg.Tracks)
	l.diskFile.reloaded(r.plan)
	level.Set(cfg.Log.Level)
	r.change.Commit()
	l.supervisor.Proxies.Issue(l.certifier.kept, l.supervisor.Proxies.Settings().Issued)
	l.certifier.configure(certifyConfig(cfg))
	return nil
}

// restartEach promises nothing, since only the status knows whether the others would serve meanwhile.
const restartEach = "restart the balancers one after the other, each once 'tandem status' says that it is safe to reboot"
