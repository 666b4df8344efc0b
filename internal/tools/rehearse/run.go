package rehearse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/api/trace"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/httpprobe"
	"github.com/tandem-lb/tandem/internal/config/settings"
)

// Pair gives access to both balancers through the one on this host, which passes commands on to the other. [api.Client]
// implements it.
type Pair interface {
	Cluster(context.Context) (status.Cluster, error)
	Routes(context.Context) ([]settings.Routes, error)
	HandOver(ctx context.Context, group, to string) (api.Done, error)
	SetBackend(context.Context, api.BackendCommand) (api.Done, error)
	InjectFault(context.Context, api.Fault) (api.Done, error)
	RestartApp(ctx context.Context, backend string) (api.AppRestart, error)
	Probe(context.Context, api.Probe) (api.ProbeResult, error)
	Rehearsed(context.Context, status.Rehearsal) error
}

// Options of [Run].
type Options struct {
	URL     string   // page to request at the VIP; "": the first site that the balancer serves
	Only    []string // names of steps; none: all steps
	DryRun  bool
	Confirm func() (bool, error)             // asked once, after the plan was printed
	Printf  func(format string, args ...any) // prints a line for people
}

const (
	baseline  = 2 * time.Second  // of normal requests at the start
	stableFor = time.Second      // without a failure, before the next step may begin
	stableMax = 30 * time.Second // limit for waiting until then
	silentMax = 2 * time.Second  // without any answer: the rehearsal stops; during a fault this comes on top of the fault's duration
	seenMax   = 14 * time.Second // for a health check to notice a dead backend; blockFor is longer
	undoMax   = time.Minute      // for undoing everything
	drainMax  = 6 * time.Minute  // for the last connections to end, if that matters
	rejoinMax = 15 * time.Second // for a balancer that was cut off to know the active one again
	pollEvery = 200 * time.Millisecond
)

// ErrDeclined says that the answer to the question was no.
var ErrDeclined = errors.New("nothing was done")

// run is one rehearsal.
type run struct {
	ctx     context.Context
	pair    Pair
	printf  func(format string, args ...any)
	targets targets
	probe   *prober

	disturbed   []string      // balancers that may still have a fault
	drained     string        // the drained backend
	lastCommand time.Duration // when the last command was done, by the probe's clock
	maxSilence  time.Duration // how long there may be no answer at all
}

// Run does a rehearsal. It also returns the report with an error, unless the error came before the first step.
func Run(ctx context.Context, pair Pair, o Options) (*Report, error) {
	r := &run{ctx: ctx, pair: pair, printf: o.Printf, maxSilence: silentMax}
	c, err := pair.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	report := &Report{At: time.Now().UTC(), Node: c.Node, Steps: []StepResult{}, Findings: []Finding{}}
	bad, slow := problems(c)
	report.Findings = append(report.Findings, slow...)
	if len(bad) > 0 {
		report.Stopped = "the pair is not healthy enough to be disturbed; nothing was done"
		report.Findings = append(bad, slow...)
		return report, nil
	}
	page, at, pool, err := r.page(o.URL, c)
	if err != nil {
		return nil, err
	}
	vip := at.Addr()
	if r.targets, err = chooseTargets(c, vip, pool); err != nil {
		return nil, err
	}
	report.URL, report.VIP, report.Other = redact(page.String()), vip, r.targets.other
	steps, left := r.targets.plan(o.Only)
	r.printPlan(report, steps, left)
	report.LeftOut = append(report.LeftOut, left...)
	if o.DryRun {
		for _, s := range steps {
			report.Steps = append(report.Steps, StepResult{Name: s.Name, Did: s.Does, Documented: s.Worst, Verdict: Planned})
		}
		return report, nil
	}
	if ok, err := o.Confirm(); err != nil || !ok {
		return nil, errors.Join(ErrDeclined, err)
	}

	asking, stop := context.WithCancel(context.WithoutCancel(ctx)) // ends when everything is undone
	var visiting sync.WaitGroup
	defer func() { stop(); visiting.Wait() }()
	var why string
	r.probe, why = newProber(ctx, pair, c, r.targets, page, at, func(visit func(context.Context)) { visiting.Go(func() { visit(asking) }) })
	report.From = r.probe.by(r.targets.here)
	r.printf("\n%s asks for %s every %v …", report.From, page, httpprobe.Every)
	if why != "" {
		r.printf("(an agent on the machine of an app would see more: %s)", why)
	}
	if f := r.checkBaseline(c); f != nil {
		report.Stopped, report.Findings = "the site does not answer as it should; nothing was done", append(report.Findings, *f)
	} else {
		r.steps(report, steps)
	}
	if f := r.restore(); len(f) > 0 {
		report.Findings = append(f, report.Findings...)
		report.Stopped = cmp.Or(report.Stopped, "not everything could be put back")
	}
	if err := pair.Rehearsed(context.WithoutCancel(ctx), status.Rehearsal{At: report.At, OK: report.OK(), Text: report.Sentence()}); err != nil {
		r.printf("the balancer did not record the rehearsal: %v", err)
	}
	return report, nil
}

// page finds out which page to request, the address that serves it, and the pool that answers.
func (r *run) page(text string, c status.Cluster) (page *url.URL, at netip.AddrPort, pool string, err error) {
	routes, err := r.pair.Routes(r.ctx)
	if err != nil {
		return nil, at, "", err
	}
	s, err := chooseTargets(c, netip.Addr{}, "")
	if err != nil {
		return nil, at, "", err
	}
	if text == "" {
		for _, f := range routes {
			if f.HTTPS == 0 { // otherwise this frontend only redirects
				text = map[bool]string{true: "https", false: "http"}[f.TLS] + "://" + netJoin(s.vip, f.Listen[strings.LastIndexByte(f.Listen, ':')+1:]) + "/"
				text = strings.TrimSuffix(strings.TrimSuffix(text, ":80/"), "/") + "/"
				break
			}
		}
	}
	if text == "" {
		return nil, at, "", errors.New("this balancer serves no site by HTTP that could be watched; name a page with --url")
	}
	if page, err = url.Parse(text); err != nil || page.Scheme != "http" && page.Scheme != "https" || page.Host == "" {
		return nil, at, "", fmt.Errorf("%q is no URL of a page, as http://www.example.com/", redact(text))
	}
	vip := s.vip
	if named, err := netip.ParseAddr(page.Hostname()); err == nil {
		vip = named
	}
	port := page.Port()
	if port == "" {
		port = map[bool]string{true: "443", false: "80"}[page.Scheme == "https"]
	}
	if at, err = netip.ParseAddrPort(netJoin(vip, port)); err != nil {
		return nil, at, "", fmt.Errorf("%q: %w", redact(text), err)
	}
	if a, err := trace.Explain(routes, trace.Query{URL: text}); err == nil {
		pool = a.Pool
	}
	return page, at, pool, nil
}

// redact returns a URL without its user, password and query, for reports. It need not be valid.
func redact(text string) string {
	if u, err := url.Parse(text); err == nil && u.Host != "" {
		return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path, RawPath: u.RawPath}).String()
	}
	text, _, _ = strings.Cut(text[strings.LastIndexByte(text, '@')+1:], "?")
	return text
}

func netJoin(a netip.Addr, port string) string {
	if a.Is6() {
		return "[" + a.String() + "]:" + port
	}
	return a.String() + ":" + port
}

// checkBaseline checks the site before anything is disturbed.
func (r *run) checkBaseline(before status.Cluster) *Finding {
	select {
	case <-r.ctx.Done():
		return finding("", "It was interrupted.")
	case <-time.After(baseline):
	}
	if err := r.probe.poll(r.ctx); err != nil {
		return finding("tandem members", "%v.", err)
	}
	measured := r.probe.measure(0, r.probe.now)
	if measured.Failed == 0 && measured.Requests > 0 {
		if len(measured.Codes) == 1 && measured.Codes[404] > 0 {
			r.printf("note: the answer is 404, which is fine here; --url names a page that an app answers")
		}
		return nil
	}
	after, err := r.pair.Cluster(r.ctx)
	if err == nil {
		if b := failing(before, after); b != "" {
			return finding("give its pool a check that asks for a page which fails when the app does (check.http), or look at the app's log",
				"%s fails requests, and its check says that it is up: %d of %d requests failed before anything was done.", b, measured.Failed, measured.Requests)
		}
	}
	return finding("tandem route "+redact(r.probe.query.URL)+"; tandem status", "%d of %d requests for %s failed before anything was done.", measured.Failed, measured.Requests, redact(r.probe.query.URL))
}

// failing names a backend that is up, but has failed requests or answered them with 500 and above between before and
// after.
func failing(before, after status.Cluster) string {
	names := after.Names()
	count := func(c status.Cluster) map[string]uint64 {
		n := map[string]uint64{}
		for _, v := range c.Nodes {
			if v.Status == nil {
				continue
			}
			for _, p := range v.Status.Pools {
				for _, b := range p.Backends {
					if b.State == status.BackendUp {
						n[names.Path(p.Name, b.ID)] += b.Errors + b.Status["5xx"]
					}
				}
			}
		}
		return n
	}
	was, worst, name := count(before), uint64(0), ""
	now := count(after)
	for _, b := range slices.Sorted(maps.Keys(now)) {
		if more := now[b] - min(now[b], was[b]); more > worst {
			worst, name = more, b
		}
	}
	return name
}

// steps runs the steps in order. It stops if something is not as it should be.
func (r *run) steps(report *Report, steps []Step) {
	for i, s := range steps {
		err := r.awaitStable()
		if err == nil && s.hits && r.probe.own != nil {
			err = r.makeActive(r.targets.other) // a probe on this host sees nothing while this balancer has the VIP
		}
		if err != nil {
			report.stop(steps[i:], "the pair was not healthy before step %q", s.Name)
			if r.ctx.Err() == nil {
				report.Findings = append(report.Findings, *finding("tandem why; tandem timeline", "%s", sentence(err)))
			}
			return
		}
		r.printf("%-7s %s …", s.Name, s.Does)
		if s.hits {
			r.maxSilence = cutFor + silentMax
		}
		from := r.probe.clock()
		f, err := s.run(r)
		if err == nil {
			err = r.awaitStable()
		}
		r.maxSilence = silentMax
		to := r.probe.clock()
		for end := time.Now().Add(httpprobe.Timeout); r.probe.complete < to && time.Now().Before(end); time.Sleep(pollEvery / 4) {
			_ = r.probe.poll(r.ctx) // if the results are missing, they count as failures
		}
		p := judge(s, r.probe.measure(from, to), f)
		var refused *api.Error
		switch {
		case errors.As(err, &refused):
			p.Verdict, p.Finding = LeftOut, nil
			report.LeftOut = append(report.LeftOut, s.Name+": "+refused.Error())
		case err != nil && f == nil:
			p.Verdict, p.Finding = Failed, finding("tandem why; tandem timeline", "%s: %s", s.Name, sentence(err))
		}
		r.printf("        %s", p.line())
		report.Steps = append(report.Steps, p)
		if p.Finding != nil {
			report.Findings = append(report.Findings, *p.Finding)
		}
		if p.Verdict == Failed || err != nil && refused == nil {
			if i+1 < len(steps) {
				report.stop(steps[i+1:], "step %q failed", s.Name)
			}
			return
		}
	}
}

// sentence returns an error's text with exactly one full stop.
func sentence(err error) string {
	text := err.Error()
	if strings.HasSuffix(text, ".") || strings.HasSuffix(text, "?") {
		return text
	}
	return text + "."
}

// awaitStable waits until the pair is healthy again and the site has answered for a while since the last command.
func (r *run) awaitStable() error {
	most := stableMax
	if r.lastCommand == 0 { // nothing was disturbed yet, so there is nothing to recover from
		most = seenMax
	}
	why := "there was no time to measure"
	err := r.until(most, func(c status.Cluster) bool {
		now := r.probe.now
		measured := r.probe.measure(now-stableFor, now)
		bad, _ := problems(c)
		other, _ := c.Find(r.targets.other)
		switch {
		case now < r.lastCommand+stableFor:
			return false
		case len(bad) > 0:
			why = bad[0].What
		case !other.Fresh() || other.Age > stableFor:
			why = r.targets.other + " has sent no status lately"
		case measured.Failed > 0 || measured.Requests == 0:
			why = fmt.Sprintf("%d of %d requests failed in the last second", measured.Failed, measured.Requests)
		default:
			return true
		}
		return false
	})
	if errors.Is(err, errTimeout) {
		return fmt.Errorf("the pair did not become healthy within %v: %s", most, why)
	}
	return err
}

var errTimeout = errors.New("it did not happen in time")

// until waits until the cluster fulfils a condition.
func (r *run) until(most time.Duration, so func(status.Cluster) bool) error {
	for end := time.Now().Add(most); time.Now().Before(end); {
		pollErr := r.probe.poll(r.ctx) // fails while the links of this host are cut
		c, err := r.pair.Cluster(r.ctx)
		if err == nil && pollErr == nil && so(c) {
			return nil
		}
		if err := r.probe.lost(); err != nil {
			return err
		}
		blind := err == nil && r.probe.own != nil && r.drains(c) // while this balancer drains, a probe on this host reaches only this balancer
		if s := r.probe.silence(); s > r.maxSilence && !blind {
			active := "nobody"
			if err == nil {
				active = cmp.Or(r.activeIn(c), active)
			}
			return fmt.Errorf("the site did not answer for %v, while %s was active; can users reach the proxy there (firewall, routes)?", short(s), active)
		}
		select {
		case <-r.ctx.Done():
			return errors.New("it was interrupted")
		case <-time.After(pollEvery):
		}
	}
	return errTimeout
}

// activeIn returns the active balancer, if the cluster's view of it is reliable.
func (r *run) activeIn(c status.Cluster) string {
	for _, v := range c.Nodes {
		if v.Status == nil {
			continue
		}
		for _, g := range v.Status.Groups {
			if g.Name == r.targets.group && c.StateOf(v, g) == status.GroupActive {
				return v.Node
			}
		}
	}
	return ""
}

// makeActive hands the VIP over, unless node has it already.
func (r *run) makeActive(node string) error {
	c, err := r.pair.Cluster(r.ctx)
	if err != nil {
		return err
	}
	if r.activeIn(c) != node {
		if _, err := r.pair.HandOver(r.ctx, r.targets.group, node); err != nil {
			return fmt.Errorf("the VIP cannot be handed over to %s: %s", node, err.Error())
		}
		if err := r.until(stableMax, func(c status.Cluster) bool { return r.activeIn(c) == node }); err != nil {
			return fmt.Errorf("%s did not become active: %w", node, err)
		}
		r.lastCommand = r.probe.clock()
	} else if !r.drains(c) { // it may also drain if the pair moved the VIP by itself
		return nil
	}
	if r.probe.own != nil && node != r.targets.here {
		if err := r.awaitDrained(); err != nil {
			return err
		}
	}
	return r.awaitStable()
}

// drains reports whether this balancer still has connections of a VIP that it has handed over.
func (r *run) drains(c status.Cluster) bool {
	v, _ := c.Find(r.targets.here)
	return v.Status != nil && slices.ContainsFunc(v.Status.Groups, func(g status.Group) bool { return g.State == status.GroupDraining })
}

// awaitDrained waits until this balancer has no connections and therefore no VIP any more. Until then, a probe on this host
// reaches this balancer and not the other one.
func (r *run) awaitDrained() error {
	r.probe.pause(true)
	defer func() {
		r.probe.pause(false)
		r.maxSilence = silentMax
		r.lastCommand = r.probe.clock()
	}()
	r.maxSilence = drainMax
	err := r.until(drainMax, func(c status.Cluster) bool {
		v, _ := c.Find(r.targets.here)
		return v.Status != nil && !r.drains(c)
	})
	if errors.Is(err, errTimeout) {
		return fmt.Errorf("%s still has connections after %v; rehearse there, or when fewer users are connected", r.targets.here, drainMax)
	}
	return err
}

func (r *run) handOverAndBack() (*Finding, error) {
	there := r.targets.other
	if r.targets.active == there {
		there = r.targets.here
	}
	if err := r.makeActive(there); err != nil {
		return nil, err
	}
	return nil, r.makeActive(r.targets.active)
}

// fail disturbs the active balancer, so that the other one has to take over. If the probe is on neither balancer,
// each one loses power in turn.
func (r *run) fail(what string, last time.Duration) (*Finding, error) {
	f, err := r.failOnce(what, last)
	if f != nil || err != nil || what != api.FaultPower || r.probe.own != nil {
		return f, err
	}
	if err := r.awaitStable(); err != nil {
		return nil, err
	}
	return r.failOnce(what, last)
}

func (r *run) failOnce(what string, last time.Duration) (*Finding, error) {
	if what == api.FaultPower {
		if err := r.until(stableMax, r.electionSteady); err != nil {
			return nil, fmt.Errorf("the balancers did not keep their states for %v: %w", steadyFor, err)
		}
	}
	before, err := r.pair.Cluster(r.ctx)
	if err != nil {
		return nil, err
	}
	victim, successor := r.activeIn(before), r.targets.here
	if victim == successor {
		successor = r.targets.other
	}
	r.disturbed = append(r.disturbed, victim)
	if _, err := r.pair.InjectFault(r.ctx, api.Fault{Node: victim, What: what, For: last}); err != nil {
		return nil, err
	}
	most := last + rejoinMax
	err = r.until(most, func(c status.Cluster) bool {
		// A restarted proxy may be as quick as the other balancer.
		return r.activeIn(c) == successor || what == api.FaultProxy && proxyOf(c, victim) != proxyOf(before, victim)
	})
	r.lastCommand = r.probe.clock()
	if errors.Is(err, errTimeout) {
		return finding("tandem why, on both; tandem doctor", "%s did not take over from %s within %v.", successor, victim, most), nil
	}
	return nil, err
}

// steadyFor is how long the election remembers late or missing adverts. Until then a backup waits up to a second before
// it takes over, and the rehearsal would measure the effect of its own last fault.
const steadyFor = 10 * time.Second

// electionSteady reports whether both balancers have been in their states for steadyFor.
func (r *run) electionSteady(c status.Cluster) bool {
	return !slices.ContainsFunc([]string{r.targets.here, r.targets.other}, func(node string) bool {
		v, _ := c.Find(node)
		g := v.Group(r.targets.group)
		return g == nil || v.Status.At.Sub(g.Since) < steadyFor
	})
}

// proxyOf returns the process ID of a balancer's serving proxy.
func proxyOf(c status.Cluster, node string) (pid int) {
	if v, _ := c.Find(node); v.Status != nil {
		for _, p := range v.Status.Processes {
			if p.Doing == status.ProxyServing {
				pid = p.PID
			}
		}
	}
	return pid
}

// stateOf returns a backend's state as seen by this balancer.
func (r *run) stateOf(c status.Cluster, backend string) status.BackendState {
	v, _ := c.Find(r.targets.here)
	if v.Status == nil {
		return ""
	}
	for _, p := range v.Status.Pools {
		for _, b := range p.Backends {
			if p.Name+"/"+b.ID == backend {
				return b.State
			}
		}
	}
	return ""
}

func (r *run) untilUp(backend string) error {
	err := r.until(stableMax, func(c status.Cluster) bool { return r.stateOf(c, backend) == status.BackendUp })
	if err != nil {
		return fmt.Errorf("%s is not up again: %w", r.targets.called(backend), err)
	}
	r.lastCommand = r.probe.clock()
	return nil
}

func (r *run) drain() (*Finding, error) {
	r.drained = r.targets.backend
	if _, err := r.pair.SetBackend(r.ctx, api.BackendCommand{Backend: r.drained, State: "drain", For: drainFor}); err != nil {
		return nil, err
	}
	if err := r.until(stableMax, func(c status.Cluster) bool { return r.stateOf(c, r.drained) == status.BackendDrain }); err != nil {
		return nil, fmt.Errorf("%s does not drain: %w", r.targets.called(r.drained), err)
	}
	r.lastCommand = r.probe.clock()
	if err := r.awaitStable(); err != nil {
		return nil, err
	}
	return nil, r.ready(r.ctx)
}

func (r *run) ready(ctx context.Context) error {
	if r.drained == "" {
		return nil
	}
	_, err := r.pair.SetBackend(ctx, api.BackendCommand{Backend: r.drained, State: "ready"})
	if err != nil {
		return err
	}
	backend := r.drained
	r.drained = ""
	return r.untilUp(backend)
}

func (r *run) stopApp() (*Finding, error) {
	app, err := r.pair.RestartApp(r.ctx, r.targets.agent)
	if err != nil {
		return nil, err
	}
	if err := r.untilUp(r.targets.agent); err != nil {
		return nil, err
	}
	if app.Killed {
		return finding("have the program end on SIGTERM; a shell in front of it needs 'exec', or to pass the signal on",
			"%s ignores SIGTERM: it was killed after %v, with whatever it was doing. Each deployment does that.", r.targets.agent, app.Took.Round(100*time.Millisecond)), nil
	}
	return nil, nil
}

func (r *run) loseBackend() (*Finding, error) {
	b := r.targets.backend
	for _, node := range []string{r.targets.here, r.targets.other} {
		r.disturbed = append(r.disturbed, node)
		if _, err := r.pair.InjectFault(r.ctx, api.Fault{Node: node, What: api.FaultBackend, For: blockFor, Backend: b}); err != nil {
			return nil, err
		}
	}
	var f *Finding
	err := r.until(seenMax, func(c status.Cluster) bool { return r.stateOf(c, b) == status.BackendDown })
	if errors.Is(err, errTimeout) {
		f = finding("let the pool's check ask the app itself, every few seconds, and no static backend have 'nocheck'",
			"The check of %s never fails: for %v nothing reached it, and it still counted as up.", r.targets.called(b), seenMax)
	} else if err != nil {
		return nil, err
	}
	if err := r.end(r.ctx); err != nil {
		return nil, err
	}
	return f, r.untilUp(b)
}

// end ends all faults that may still last.
func (r *run) end(ctx context.Context) error {
	slices.Sort(r.disturbed)
	for _, node := range slices.Compact(r.disturbed) {
		if _, err := r.pair.InjectFault(ctx, api.Fault{Node: node, What: api.FaultEnd}); err != nil {
			return err
		}
	}
	r.disturbed = nil
	return nil
}

// restore undoes what is not undone yet, even after an interruption.
func (r *run) restore() (left []Finding) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), undoMax)
	defer cancel()
	r.ctx, r.maxSilence = ctx, undoMax
	if err := r.end(ctx); err != nil {
		r.printf("what is disturbed ends by itself within %v (%v)", blockFor, err)
	}
	if err := r.ready(ctx); err != nil {
		left = append(left, *finding("tandem ready "+r.targets.called(r.targets.backend), "%v.", err))
	}
	for ctx.Err() == nil {
		err := r.makeActive(r.targets.active)
		if err == nil {
			return left
		}
		select {
		case <-ctx.Done():
			left = append(left, *finding(diagnose.HandoverCommand(r.targets.group, r.targets.active), "%s was active before, and is not now: %v.", r.targets.active, err))
		case <-time.After(time.Second):
		}
	}
	return left
}
