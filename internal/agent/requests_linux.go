package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/agent/httpprobe"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/membership"
)

// drainedSoFar handles the balancers' answers about running requests.
func (a *agent) drainedSoFar(update drainStatus) {
	if a.stage != draining {
		return
	}
	if update.none() {
		took := a.cfg.DrainTime - time.Until(a.drainBy)
		a.cfg.Log.Info("drained: no balancer has a request under way", "took", took.Round(time.Millisecond))
		a.stopProcesses()
		return
	}
	a.cfg.Log.Debug("draining", "requests", update.requests, "balancers", update.waiting, "forwarded", update.forwarded)
}

func (a *agent) handleLog(q protocol.Question) ([]byte, error) { return a.logPage(*q.Log).Fit() }

// handleLabels sends the labels of this agent's container.
func (a *agent) handleLabels(protocol.Question) ([]byte, error) {
	return protocol.Encode(protocol.Labels{Document: a.cfg.labels})
}

// logPage returns the lines in the ring that q asks for.
func (a *agent) logPage(q protocol.LogQuestion) protocol.Log {
	ring := a.output.ring
	after := q.After
	if q.Run != a.runID {
		after = ring.Before(max(q.Last, 0), q.Process)
	}
	kept := ring.After(after, q.Process, protocol.MaxLogBytes)
	page := protocol.Log{Run: a.runID, Lines: []protocol.Line{}, Next: kept.Next, Lost: kept.Lost, More: kept.More}
	for _, l := range kept.Lines {
		page.Lines = append(page.Lines, protocol.Line(l))
	}
	return page
}

// appID returns the name of an app on the balancers; see membership.Member.AppID.
func (a *agent) appID(o *app) string {
	if len(a.apps) == 1 {
		return a.cfg.Name
	}
	return fmt.Sprintf("%s:%d", a.cfg.Name, o.Port)
}

func (o *app) announcedWeight() int { return cmp.Or(o.weight, membership.DefaultWeight) }

// change sets weight and drain of apps, as requested on the socket. Only loop may call it.
func (a *agent) change(apps []*app, weight *int, drain *bool) {
	for _, o := range apps {
		if weight != nil && o.weight != *weight {
			a.cfg.Log.Info("another weight", "app", a.appID(o), "weight", *weight, "before", o.announcedWeight())
			o.weight = *weight
		}
		if drain != nil && o.drain != *drain {
			a.cfg.Log.Info("drain", "app", a.appID(o), "drain", *drain)
			o.drain = *drain
		}
	}
	a.announce()
}

var _ control = (*agent)(nil)

// serveSocket serves the socket until ctx ends.
func (a *agent) serveSocket(ctx context.Context, l net.Listener) { serveControl(ctx, l, a) }

// status implements control.
func (a *agent) status(ctx context.Context) (Status, error) {
	s := Status{Name: a.cfg.Name, Apps: []AppStatus{}, Processes: []ProcessStatus{}}
	if a.output.sender != nil {
		s.Syslog = a.output.sender.Stats()
	}
	err := a.do(ctx, func() {
		if a.containers != nil {
			s.Docker = a.containers.snapshot()
		}
		s.Stage = [...]string{"serving", "draining", "stopping", "leaving"}[a.stage]
		for _, o := range a.apps {
			s.Apps = append(s.Apps, AppStatus{a.appID(o), o.Pool, o.Port, o.health.healthy, o.announcedWeight(), o.drain, o.refused})
		}
		for i, o := range a.plan.procs {
			p := ProcessStatus{Name: o.Name, Phase: [...]string{"waiting", "running", "pausing", "over"}[o.phase], Ready: o.ready, Restarts: o.streak, Code: o.code}
			if a.procs[i] != nil {
				p.PID = a.procs[i].cmd.Process.Pid
			}
			s.Processes = append(s.Processes, p)
		}
	})
	return s, err
}

// handleCommand implements control.
func (a *agent) handleCommand(ctx context.Context, o socketCommand, drain *bool) error {
	if w := o.Weight; w != nil && (*w < membership.MinWeight || *w > membership.MaxWeight) {
		return fmt.Errorf("weight %d is not within %d to %d", *w, membership.MinWeight, membership.MaxWeight)
	}
	var found []*app
	err := a.do(ctx, func() {
		for _, app := range a.apps {
			if o.Port == 0 || app.Port == o.Port {
				found = append(found, app)
			}
		}
		weight := o.Weight
		if drain != nil {
			weight = nil
		}
		a.change(found, weight, drain)
	})
	if err == nil && len(found) == 0 {
		err = fmt.Errorf("there is no app on port %d", o.Port)
	}
	return err
}

// leave implements control. The agent ends as on SIGTERM. A SIGTERM after it still counts as the first one.
func (a *agent) leave(ctx context.Context) error {
	return a.do(ctx, func() {
		a.cfg.Log.Info("stopping", "asked", "on the socket")
		a.shutDown()
	})
}

// pollInFlight asks all balancers once, and looks for connections that bypass them.
func (a *agent) pollInFlight(ctx context.Context) drainStatus {
	update := pollBalancers(ctx, balancersOf(a.cluster.Members()), func(ctx context.Context, name string) (protocol.InFlight, error) {
		return queryInFlight(ctx, a.cluster, name)
	})
	update.forwarded = connected(a.cfg.VIPs, a.cfg.Apps)
	return update
}

// watchDrain asks until all balancers have answered that no request is running, or ctx ends. The pauses grow, so
// that hundreds of agents that stop at once do not keep a balancer busy.
func (a *agent) watchDrain(ctx context.Context) {
	pauses := backoff.Backoff{Min: minDrainPause, Max: maxDrainPause}
	for {
		update := a.pollInFlight(ctx)
		select {
		case a.drained <- update:
		case <-ctx.Done():
			return
		case <-a.loopDone:
			return
		}
		if update.none() {
			return
		}
		select {
		case <-time.After(pauses.Next()):
		case <-ctx.Done():
			return
		}
	}
}

// pageProbe is the present visit of a page, for a balancer's rehearsal.
type pageProbe struct {
	mu    sync.Mutex // protects what follows
	id    string
	by    *httpprobe.Probe
	stop  context.CancelFunc
	lease *time.Timer // ends the visit when the questions stop
}

// handleVisit reports the results of the requests. The first question starts them.
func (a *agent) handleVisit(request protocol.Question) ([]byte, error) {
	q := request.Visit
	v := &a.pageProbe
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.by == nil || v.id != string(q.ID) {
		page, err := url.Parse(q.URL)
		switch {
		case err != nil || page.Scheme != "http" && page.Scheme != "https" || !q.At.IsValid():
			return nil, fmt.Errorf("%q at %v is not a valid page to probe", q.URL, q.At)
		case v.by != nil:
			return nil, errors.New("it is already probing another page")
		}
		ctx, stop := context.WithCancel(a.background)
		v.id, v.by, v.stop = string(q.ID), httpprobe.New(page, q.At), stop
		by := v.by
		a.cfg.Log.Info("rehearsal: probing a page for a balancer", "url", q.URL, "at", q.At)
		a.helpers.Go(func() { by.Run(ctx) })
		v.lease = time.AfterFunc(protocol.VisitTime, func() {
			v.mu.Lock()
			defer v.mu.Unlock()
			if v.by == by {
				stop()
				v.by = nil
			}
		})
	}
	v.lease.Reset(protocol.VisitTime)
	update := v.by.Since(q.After, protocol.MaxVisits)
	answer := protocol.Visit{Requests: []protocol.VisitRequest{}, Next: update.Next, Now: update.Now, Settled: update.Settled}
	for _, r := range update.Requests {
		answer.Requests = append(answer.Requests, protocol.VisitRequest{Due: r.Due, End: r.End, Code: r.Code, Fail: string(r.Fail)})
	}
	return protocol.Encode(answer)
}

// restartDrain is how long requests may take to end before an app is stopped for a rehearsal.
const restartDrain = 5 * time.Second

// restartCommand is the last restart that a balancer requested. The app drains, is stopped as in a deployment, and starts
// again.
type restartCommand struct {
	id   string
	is   protocol.Restart
	over bool
}

// handleRestart runs a balancer's command, or reports the progress.
func (a *agent) handleRestart(request protocol.Question) ([]byte, error) {
	q := request.Restart
	ctx, cancel := context.WithTimeout(a.background, time.Second)
	defer cancel()
	var (
		is  protocol.Restart
		err error
	)
	if gone := a.do(ctx, func() {
		if r := a.restarting; r == nil || r.id != string(q.ID) {
			err = a.beginRestart(string(q.ID), q.App)
		}
		if r := a.restarting; err == nil {
			is = r.is
			is.Pending = !r.over
		}
	}); gone != nil {
		return nil, gone
	}
	if err != nil {
		return nil, err
	}
	return protocol.Encode(is)
}

// beginRestart starts the restart. It refuses apps that would not start again. Only loop may call it.
func (a *agent) beginRestart(id string, at netip.AddrPort) error {
	i := slices.IndexFunc(a.apps, func(o *app) bool { return o.announcedAt() == at })
	switch {
	case len(id) != 16:
		return errors.New("restart: malformed")
	case a.stage != serving || a.restarting != nil && !a.restarting.over:
		return errors.New("it is stopping an app already")
	case i < 0:
		return fmt.Errorf("it has no app at %v", at)
	case a.apps[i].proc < 0 || a.procs[a.apps[i].proc] == nil:
		return errors.New("it does not run that app itself, so it cannot stop it")
	}
	o, p := a.plan.procs[a.apps[i].proc], a.procs[a.apps[i].proc]
	if o.Restart != config.RestartAlways || o.Limit > 0 {
		return fmt.Errorf("process %s would not always be started again (restart, restart_limit), so it is left alone", o.Name)
	}
	r := &restartCommand{id: id, is: protocol.Restart{Process: o.Name}}
	a.restarting = r
	var drained []*app
	for _, other := range a.apps {
		if other.proc != p.index {
			continue
		}
		other.ending = true
		if !other.drain {
			drained = append(drained, other)
		}
	}
	a.cfg.Log.Info("a balancer rehearses a restart", "process", o.Name)
	yes, no := true, false
	a.change(drained, nil, &yes)
	a.helpers.Go(func() {
		ctx, cancel := context.WithTimeout(a.background, restartDrain)
		defer cancel()
		for !a.pollInFlight(ctx).none() && chans.Sleep(ctx, minDrainPause) {
		}
		began := time.Now()
		p.signal(syscall.SIGTERM)
		killed := false
		select {
		case <-p.ended:
		case <-time.After(o.StopTimeout):
			killed = true
			p.signal(syscall.SIGKILL)
			<-p.ended
		}
		took := time.Since(began)
		_ = a.do(a.background, func() { // after an error the agent ends, and the balancer asks no more
			r.is.Took, r.is.Killed, r.over = took, killed, true
			a.change(drained, nil, &no)
		})
	})
	return nil
}
