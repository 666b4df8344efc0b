package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/importer"
	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
)

const (
	settleTime     = 10 * time.Second // for a program to find its servers up, on a busy machine
	retryPause     = 200 * time.Millisecond
	restartTime    = 1500 * time.Millisecond // for which servers are away
	restartSlack   = 400 * time.Millisecond  // a longer restart outlasts a retry that was meant to succeed
	maxStalls      = 3                       // rounds that are repeated for that
	concurrency    = 8                       // questions that are asked at the same time
	firstEphemeral = 32768                   // of the ports that the kernel chooses
	timeLimit      = 3 * time.Minute         // for all questions
	maxResults     = 200                     // that are followed up
)

// Run compares. It must run inside the lab (lab.Enter).
func Run(ctx context.Context, o Options) (Report, error) {
	haproxy, err := exec.LookPath("haproxy")
	if err != nil {
		return Report{}, errors.New("haproxy is not installed here: install it, or copy the files to a machine that has it")
	}
	plan, err := importer.PlanTests(o.Sources, o.Import)
	if err != nil {
		return Report{}, err
	}
	if len(plan.Requests) == 0 {
		return Report{}, errors.New("there is nothing to compare: no bind line has an address and a port")
	}
	dir, err := os.MkdirTemp("", "tandem-compare-")
	if err != nil {
		return Report{}, err
	}
	defer os.RemoveAll(dir)
	if err := os.Chmod(dir, 0o711); err != nil { // the proxy may run as another user, and must reach the sockets here
		return Report{}, err
	}
	l, err := lab.New(lab.Config{})
	if err != nil {
		return Report{}, err
	}
	defer l.Close()
	c := &comparison{plan: &plan, old: &side{name: "HAProxy"}, now: &side{name: "Tandem"}, reached: map[string]bool{}}
	defer c.old.close()
	defer c.now.close()
	if err := c.start(ctx, l, dir, haproxy, o); err != nil {
		return Report{}, err
	}
	err = c.run(ctx, cmp.Or(o.limit, timeLimit))
	return c.report, errors.Join(err, ctx.Err())
}

// comparison is the state of one Run.
type comparison struct {
	plan     *haproxy.TestPlan
	old, now *side
	settled  time.Time // from then on both programs should have found their servers
	report   Report
	late     int // questions for which there was no time

	mu        sync.Mutex
	reached   map[string]bool // sections whose servers got a request from HAProxy
	strangers int             // addresses of clients so far
}

// start starts both programs, and waits until they listen.
func (c *comparison) start(ctx context.Context, l *lab.Lab, dir, haproxy string, o Options) error {
	f, err := newFiles(dir, c.plan)
	if err != nil {
		return err
	}
	c.old.authorities, c.now.authorities = f.authorities, f.authorities
	args, err := f.writeHAProxy(o)
	if err != nil {
		return err
	}
	toml, err := f.writeTandem(o.TOML)
	if err != nil {
		return err
	}
	beside := filepath.Dir(o.Sources[0].Name) // relative paths in it start here
	if !filepath.IsAbs(beside) {
		beside = filepath.Join(o.Import.Dir, beside)
	}
	err = c.old.start(l, netip.MustParsePrefix("10.255.255.1/30"), c.plan, f.socket("old"), lab.Command{Path: haproxy, Args: args, Dir: beside})
	if err == nil {
		err = c.now.start(l, netip.MustParsePrefix("10.255.255.2/30"), c.plan, f.socket("new"), lab.Command{Path: o.Tandem, Args: []string{"lb", "--config", toml, "--log-level", "warn"}})
	}
	if err == nil {
		err = c.old.waitFor(ctx, f.ready("old"))
	}
	if err == nil {
		err = c.now.waitFor(ctx, f.ready("new"))
	}
	c.settled = time.Now().Add(settleTime)
	return err
}

// run asks everything: see the package's comment. Each part has a share of the time, so that the first leaves some for
// the last.
func (c *comparison) run(ctx context.Context, limit time.Duration) error {
	began := time.Now()
	ctx, cancel := context.WithDeadline(ctx, began.Add(limit))
	defer cancel()
	c.report = Report{Intended: map[string]int{}, NotAsked: c.plan.NotAsked}
	c.compareChecks(ctx)
	var first []question
	for _, r := range c.plan.Requests {
		first = append(first, question{TestRequest: r})
	}
	for _, at := range c.old.listening() { // also where the plan has not understood a bind
		if !slices.ContainsFunc(first, func(q question) bool { return covers(at, q.To) }) {
			first = append(first, question{TestRequest: haproxy.TestRequest{Method: "GET", Host: "nobody.invalid", Path: "/"}.At(at)})
		}
	}
	outcomes := c.askAll(ctx, first, began.Add(limit*2/5))
	second, served := c.followUp(outcomes)
	c.askAll(ctx, second, began.Add(limit*2/3))
	c.compareHosts(ctx, outcomes)
	c.comparePorts()
	for _, name := range slices.Sorted(maps.Keys(c.plan.Sections)) {
		if c.plan.Sections[name].Used && !c.reached[name] {
			c.report.Unreached = append(c.report.Unreached, name)
		}
	}
	err := c.compareFaults(ctx, served)
	c.compareFailingChecks(ctx, served)
	if c.late > 0 {
		c.report.NotAsked = append(c.report.NotAsked, fmt.Sprintf("%s, for which the limit of %v left no time", plural.Count(c.late, "question"), limit))
	}
	return err
}

// recordUnlessLate is record for a question whose answers may have been cut off by the time limit.
func (c *comparison) recordUnlessLate(ctx context.Context, question string, v verdict) {
	if ctx.Err() != nil {
		c.late++
	} else {
		c.record(question, v)
	}
}

// record adds a question to the report.
func (c *comparison) record(question string, v verdict) {
	c.report.Asked++
	for _, what := range v.intended {
		c.report.Intended[what]++
	}
	if len(v.what) > 0 {
		c.report.Differences = append(c.report.Differences, Difference{question, v.what})
	}
}

// comparePorts looks for addresses at which Tandem alone listens. Questions show the opposite.
func (c *comparison) comparePorts() {
	var v verdict
	old := c.old.listening()
	for _, at := range c.now.listening() {
		switch port := at.Port(); {
		case slices.ContainsFunc(old, func(l netip.AddrPort) bool { return covers(l, at) }):
		case port == 7946 || port == 7947 || at.Addr().IsLoopback() && (port >= 1936 && port < 1940 || port >= firstEphemeral):
			v.intend(opensOwnPorts)
		default:
			v.what = append(v.what, fmt.Sprintf("Tandem listens at %s, and HAProxy does not", at))
		}
	}
	c.record("the open ports", v)
}

// servers returns all servers by their names in the report.
func (c *comparison) servers() map[string]*haproxy.TestServer {
	servers := map[string]*haproxy.TestServer{}
	for at, s := range c.plan.Servers {
		servers[at.String()] = s
	}
	for _, s := range c.plan.Sockets {
		servers[s.Old] = s.TestServer
	}
	return servers
}

// compareChecks waits for the first check of each server. It comes before the questions, some of which look like checks.
func (c *comparison) compareChecks(ctx context.Context) {
	servers := c.servers()
	for _, name := range slices.Sorted(maps.Keys(servers)) {
		for {
			old, now := c.old.mock.checksOf(name), c.now.mock.checksOf(name)
			var v verdict
			v.checks(old, now)
			early := len(old) == 0 && servers[name].Sends || len(old) != len(now)
			if early && time.Now().Before(c.settled) && ctx.Err() == nil {
				time.Sleep(retryPause / 4)
				continue
			}
			if len(old)+len(now) > 0 {
				c.record("the check of "+name, v)
			}
			break
		}
	}
}

// outcome is a question with its answers.
type outcome struct {
	question
	old, now answer
	verdict
}

// askAll asks as many of the questions as it can until end.
func (c *comparison) askAll(ctx context.Context, questions []question, end time.Time) []outcome {
	ctx, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	all := make([]outcome, len(questions))
	var g errgroup.Group
	g.SetLimit(concurrency)
	for i, q := range questions {
		if q.kind == repeated { // other requests would take turns of the servers
			continue
		}
		g.Go(func() error {
			all[i] = c.askUntilCertain(ctx, q)
			return nil
		})
	}
	_ = g.Wait() // none fails
	for i, q := range questions {
		if q.kind == repeated {
			all[i] = c.askUntilCertain(ctx, q)
		}
		if all[i].old.failure == tooLate {
			c.late++
		} else {
			c.record(all[i].String(), all[i].verdict)
		}
	}
	return all
}

// askUntilCertain repeats a question. A difference must show twice, and one program may not have found its
// servers yet, or may have taken too long on a busy machine.
func (c *comparison) askUntilCertain(ctx context.Context, q question) outcome {
	q.From = c.source(q)
	o := c.askBoth(ctx, q, nil)
	for try := 0; len(o.what) > 0 && ctx.Err() == nil; try++ {
		lacksServer := o.now.failure != "" || o.now.status == 503 || o.old.status == 503
		starting := !sameResult(o.old, o.now) && lacksServer || o.old.shares != nil
		slow := o.old.failure == silent || o.now.failure == silent || o.old.shares != nil
		if starting && time.Now().Before(c.settled) {
			time.Sleep(retryPause)
		} else if try > 1 || try > 0 && !slow {
			break
		}
		o = c.askBoth(ctx, q, &o)
	}
	if end, _ := ctx.Deadline(); ctx.Err() != nil || !time.Now().Before(end) { // connections may notice it before ctx
		return outcome{question: q, old: answer{failure: tooLate}}
	}
	return o
}

// source gives each question of a stranger an address of its own, if the frontend limits what one address may do.
func (c *comparison) source(q question) netip.Addr {
	if !q.Bind.Limited || q.From != haproxy.Stranger4 && q.From != haproxy.Stranger6 {
		return q.From
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.strangers++
	b := q.From.AsSlice()
	at := map[int]int{4: 2, 16: 6}[len(b)] // Tandem counts by /64
	b[at], b[at+1] = byte(c.strangers/250), byte(c.strangers%250+2)
	from, _ := netip.AddrFromSlice(b)
	return from
}

// askBoth asks in parallel, since a dropped request takes all of requestTimeout. before is the previous try, or nil.
func (c *comparison) askBoth(ctx context.Context, q question, before *outcome) outcome {
	o := outcome{question: q, plan: c.plan}
	var both sync.WaitGroup
	both.Go(func() { o.old = c.old.ask(ctx, q) })
	o.now = c.now.ask(ctx, q)
	both.Wait()
	if before != nil {
		changing := volatile(before.now, o.now)
		o.volatile = slices.DeleteFunc(volatile(before.old, o.old), func(name string) bool { return !slices.Contains(changing, name) })
	}
	o.answers(q, o.old, o.now)
	if o.old.got != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, name := range o.old.got.sections {
			c.reached[name] = true
		}
	}
	return o
}

// followUp returns more questions for each result at each bind. served has one outcome for each backend that both programs reach.
func (c *comparison) followUp(first []outcome) (next []question, served []outcome) {
	type key struct {
		bind   haproxy.TestBind
		result string
	}
	seen, best := map[key]bool{}, map[haproxy.TestBind]int{}
	var binds []haproxy.TestBind
	for i, o := range first {
		if k, known := best[o.Bind]; !known {
			best[o.Bind], binds = i, append(binds, o.Bind)
		} else if first[k].old.got == nil && o.old.got != nil {
			best[o.Bind] = i
		}
		if k := (key{o.Bind, o.old.result() + o.old.header.Get("Www-Authenticate")}); seen[k] || o.old.failure != "" || !sameResult(o.old, o.now) {
			continue
		} else if seen[k] = true; len(seen) > maxResults {
			continue
		}
		base := c.plan.Requests[min(i, len(c.plan.Requests)-1)]
		q := o.question
		if q.usual = &first[i].now; i < len(c.plan.Requests) {
			q.From = base.From // before source has replaced it
		}
		next = append(next, followUps(q, o.old.got != nil, c.plan)...)
		if o.old.got == nil || slices.ContainsFunc(served, func(s outcome) bool { return sameResult(s.old, o.old) }) {
			continue
		}
		if served = append(served, o); !q.Bind.Limited {
			q.kind, q.how = repeated, fmt.Sprint(repetitions, " times")
			next = append(next, q)
			if len(o.old.header["Set-Cookie"]) > len(appCookies) {
				q.kind, q.how = withCookie, q.how+" with its cookies"
				next = append(next, q)
				q.kind, q.how, q.headers = withOldCookie, fmt.Sprint(repetitions, " times with the cookies that HAProxy has set"), o.old.cookies()
				if slices.ContainsFunc(q.headers, func(h [2]string) bool {
					name, value, _ := strings.Cut(h[1], "=")
					return value != "" && slices.Contains(c.plan.Cookies, name)
				}) {
					next = append(next, q)
				}
			}
		}
	}
	for _, bind := range binds {
		next = append(next, handshakes(first[best[bind]].question)...)
	}
	if len(seen) > maxResults {
		c.report.NotAsked = append(c.report.NotAsked, fmt.Sprintf("other methods, headers and spellings for more than %d backends", maxResults))
	}
	return next, served
}

// compareFaults compares whether a request reaches servers that restart, and servers with a false certificate. Checks would
// make the first depend on chance.
func (c *comparison) compareFaults(ctx context.Context, served []outcome) error {
	var unchecked, secure []question
	var unasked []string
	frontends := c.old.listening()
	for _, o := range served {
		at, err := netip.ParseAddrPort(o.old.got.server)
		caught := slices.ContainsFunc(frontends, func(l netip.AddrPort) bool { return covers(l, at) }) // here every address is local
		checked := slices.ContainsFunc(o.old.got.sections, func(s string) bool { return c.plan.Sections[s].Checked })
		if err == nil && !caught && !checked && o.old.got.major == 1 {
			unchecked = append(unchecked, o.question)
		} else {
			unasked = append(unasked, o.old.got.sections...)
		}
		if o.old.got.tls && o.old.got.major == 1 && (!o.Bind.TCP || o.old.certificate != serversOwn) {
			secure = append(secure, o.question)
		}
	}
	if slices.Sort(unasked); len(unasked) > 0 {
		c.report.NotAsked = append(c.report.NotAsked, "a restart of the servers of "+short(strings.Join(slices.Compact(unasked), ", ")))
	}
	var err error
	c.compareReach(ctx, unchecked, "while the servers restart", func(m *mock) { m.stop() }, func(since time.Time) bool {
		time.Sleep(restartTime)
		err = errors.Join(err, c.old.mock.start(), c.now.mock.start())
		return time.Since(since) < restartTime+restartSlack
	})
	c.compareReach(ctx, secure, "to a server with a false certificate", func(m *mock) { m.untrusted.Store(true) }, func(time.Time) bool { return true })
	c.old.mock.untrusted.Store(false)
	c.now.mock.untrusted.Store(false)
	return err
}

// compareReach makes a fault, asks all questions at once, and calls meanwhile. A difference must show twice.
// meanwhile says whether the fault has lasted as planned. After a stall of the machine it has not, and both programs
// may fail or succeed alike.
func (c *comparison) compareReach(ctx context.Context, questions []question, how string, fault func(*mock), meanwhile func(since time.Time) bool) {
	for try, stalls := 0, 0; len(questions) > 0; {
		began := time.Now()
		fault(c.old.mock)
		fault(c.now.mock)
		all := make([]outcome, len(questions))
		var asking sync.WaitGroup
		for i, q := range questions {
			q.how = how
			asking.Go(func() { all[i] = c.askBoth(ctx, q, nil) })
		}
		asPlanned := meanwhile(began)
		asking.Wait()
		if !asPlanned && stalls < maxStalls {
			stalls++
			continue
		}
		try++
		questions = nil
		for _, o := range all {
			var v verdict
			if (o.old.got == nil) != (o.now.got == nil) {
				v.what = []string{fmt.Sprintf("HAProxy: %s; Tandem: %s", o.old.result(), o.now.result())}
			}
			if len(v.what) > 0 && try == 1 {
				questions = append(questions, o.question)
			} else {
				c.recordUnlessLate(ctx, o.String(), v)
			}
		}
	}
}
