package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"golang.org/x/sync/errgroup"
)

// testedVar passes the results of go test, which runs outside the lab, into the lab.
const testedVar = "TANDEM_BENCH_TESTED"

// goTestResults has the results of go test.
type goTestResults struct {
	Fake  *FakeCrowd
	Costs []Cost
}

// runMembership measures what was asked for. It prints the report, even of a run that was interrupted.
func runMembership(ctx context.Context, o options, out, errOut io.Writer) error {
	began := time.Now()
	r := CrowdReport{Began: began.UTC(), Results: []Result{}, Crowds: []Crowd{}}
	for range o.n {
		if o.has("agents") && ctx.Err() == nil {
			c := runCrowd(ctx, o, errOut)
			if c.Error != "" {
				fmt.Fprintln(errOut, c.Error)
			}
			r.Crowds = append(r.Crowds, c)
		}
		if o.has("pool") && ctx.Err() == nil {
			for _, p := range poolCases {
				p = poolCost(ctx, p)
				fmt.Fprintf(errOut, "%+v\n", p)
				r.Pools = append(r.Pools, p)
			}
		}
	}
	var t goTestResults
	if err := json.Unmarshal([]byte(os.Getenv(testedVar)), &t); err != nil {
		return err
	}
	r.Fake, r.Costs = t.Fake, t.Costs
	r.about(options{tandem: o.tandem}, nil)
	r.Took, r.Load = time.Since(began).Seconds(), loadAverages()
	write := r.writeMarkdown
	if o.json {
		write = func(w io.Writer) error { return writeJSON(w, r) }
	}
	return errors.Join(ctx.Err(), write(out))
}

// testOutside runs go test before the lab is entered.
func testOutside(o options, _ string) error {
	var t goTestResults
	if o.has("fake") {
		text, err := goTest("./membership", "-run", "^TestAThousandMembersJoinAtOnce$", "-v", "-args", "-long")
		if err != nil {
			return err
		}
		_, line, found := strings.Cut(text, fakeMark)
		if !found {
			return fmt.Errorf("%w in fake time: %s", errSilent, text)
		}
		line, _, _ = strings.Cut(line, "\n")
		if err := json.Unmarshal([]byte(line), &t.Fake); err != nil {
			return err
		}
	}
	if o.has("pool") {
		text, err := goTest("./lbcore", "-run", "^$", "-bench", "^Benchmark(PoolSet|Pick)$", "-benchtime", "300ms")
		if err != nil {
			return err
		}
		t.Costs = costsIn(text)
	}
	text, err := json.Marshal(t)
	if err != nil {
		return err
	}
	return os.Setenv(testedVar, string(text))
}

// fakeMark comes before the result in the test's output.
const fakeMark = "measured in fake time: "

func goTest(args ...string) (string, error) {
	c := exec.Command("go", append([]string{"test", "-count=1"}, args...)...)
	text, err := c.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("go test %s: %w: %s", strings.Join(args, " "), err, text)
	}
	return string(text), nil
}

// The network of a crowd.
var (
	crowdVIP    = netip.MustParseAddr("10.20.0.42")
	crowdLBs    = []hostAddr{{"lb1", netip.MustParsePrefix("10.20.0.11/16")}, {"lb2", netip.MustParsePrefix("10.20.0.12/16")}}
	crowdFirst  = hostAddr{"web", netip.MustParsePrefix("10.20.0.21/16")} // an app that runs before all others
	crowdClient = netip.MustParsePrefix("10.20.0.100/16")
)

// A agentCluster is two balancers and many agents.
type agentCluster struct {
	lab       *lab.Lab
	lbs       []*statusPoller
	hosts     []*lab.Host
	agents    []*lab.Process // host by host
	per       int            // agents of a host
	nice      string         // of the agents
	log       *client.Log
	logCounts *wordCount // counts words in the agents' output
	cancel    context.CancelFunc
	tasks     *errgroup.Group
}

// runCrowd goes through the phases. Errors are in the Crowd.
func runCrowd(ctx context.Context, o options, errOut io.Writer) (c Crowd) {
	c.Agents = o.agents / crowdHosts * crowdHosts
	x := &agentCluster{nice: "19", per: o.agents / crowdHosts, log: client.NewLog(time.Now()), logCounts: newWordCount(logListening, logSuspect, logRefuted, logFailed)}
	if o.equal {
		x.nice = "0"
	}
	err := x.build(ctx)
	if err == nil {
		err = x.phases(ctx, func(p Phase) {
			fmt.Fprintf(errOut, "%s %s: %d members known after %.1f s, served %.1f s, worst advert %.1f ms late, failed %d of %d, agents used %.1f s of a processor and suspected %d times, %v\n",
				time.Now().Format(time.TimeOnly), p.Name, p.Members, p.TookS, p.ServedS, p.LateMS, p.Failed, p.Requests, p.AgentCPU, p.Suspected, p.Usage)
			c.Phases = append(c.Phases, p)
		})
	}
	if o.logs != "" {
		err = errors.Join(err, x.writeLogs(o.logs))
	}
	if err = errors.Join(err, x.close()); err != nil {
		c.Error = err.Error()
	}
	return c
}

// build makes the network, starts the balancers and the first app, and waits until the app is served.
func (x *agentCluster) build(ctx context.Context) (err error) {
	if x.lab, err = lab.New(lab.Config{}); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(os.Getenv(workVar), "crowd-")
	if err != nil {
		return err
	}
	ctx, x.cancel = context.WithCancel(ctx)
	x.tasks, ctx = errgroup.WithContext(ctx)
	join := crowdLBs[0].addr.Addr().String() + "," + crowdLBs[1].addr.Addr().String()
	for _, p := range crowdLBs {
		h, err := x.lab.Host(p.name, p.addr)
		if err != nil {
			return err
		}
		w := &statusPoller{name: p.name, socket: filepath.Join(dir, p.name)}
		_, err = h.Start(lab.Command{Path: tandemPath(), Args: []string{
			"lb", "--vip", crowdVIP.String(), "--join", join, "--listen", fmt.Sprint(":", sitePort), "--pool", "web", "--socket", w.socket,
		}, Stdout: &w.log, Stderr: &w.log})
		if err != nil {
			return err
		}
		x.lbs = append(x.lbs, w)
		x.tasks.Go(func() error { return w.watch(ctx) })
	}
	first, err := x.lab.Host(crowdFirst.name, crowdFirst.addr)
	if err != nil {
		return err
	}
	if _, err = first.Start(lab.Command{Path: tandemPath(), Args: append([]string{
		"agent", "--pool", "web", "--port", fmt.Sprint(appPort), "--join", crowdVIP.String(), "--", tandemPath(),
	}, webapp(crowdFirst)...)}); err != nil {
		return err
	}
	h, err := x.lab.Host("client", crowdClient)
	if err != nil {
		return err
	}
	load, err := client.New(client.Config{Target: netip.AddrPortFrom(crowdVIP, sitePort), Enter: h.Do, Timeout: appTimeout, Interval: 10 * time.Millisecond}, x.log)
	if err != nil {
		return err
	}
	if _, err := x.until(ctx, "the first app is served", 1); err != nil {
		return err
	}
	x.tasks.Go(func() error { return load.Run(ctx) })
	return x.startAgents()
}

// nicePath is the usual path of nice.
const nicePath = "/usr/bin/nice"

// startAgents starts all agents, on hosts that are unplugged. The agents of one host share its address and have
// different ports, because the kernel keeps no more than 1024 neighbours for all hosts together.
func (x *agentCluster) startAgents() error {
	for i := range crowdHosts {
		addr := netip.AddrFrom4([4]byte{10, 20, 1, byte(1 + i)})
		h, err := x.lab.Host(fmt.Sprint("h", i), netip.PrefixFrom(addr, 16))
		if err == nil {
			err = h.PortDown()
		}
		if err == nil {
			_, err = h.Start(lab.Command{Path: tandemPath(), Args: webapp(hostAddr{name: h.Name()})})
		}
		for k := 0; err == nil && k < x.per; k++ {
			var p *lab.Process
			p, err = h.Start(lab.Command{Path: nicePath, Args: []string{
				"-n", x.nice, tandemPath(), "agent", "--pool", "web", "--port", fmt.Sprint(appPort), "--join", crowdVIP.String(),
				"--gossip", netip.AddrPortFrom(addr, uint16(8000+k)).String(), "--name", fmt.Sprintf("h%d-a%d", i, k),
			}, Stdout: x.logCounts, Stderr: x.logCounts})
			x.agents = append(x.agents, p)
		}
		if err != nil {
			return fmt.Errorf("start agents: %w", err)
		}
		x.hosts = append(x.hosts, h)
	}
	return nil
}

// phases makes all agents join at once and a third of them leave. Then a third of the rest lose power.
func (x *agentCluster) phases(ctx context.Context, done func(Phase)) error {
	all := crowdHosts * x.per
	plug := func() error {
		var g errgroup.Group
		for _, h := range x.hosts {
			g.Go(h.PortUp)
		}
		return g.Wait()
	}
	leaving := (all + 2) / 3
	leave := func() error {
		for i := 0; i < all; i += 3 {
			if err := x.agents[i].Signal(syscall.SIGTERM); err != nil {
				return err
			}
		}
		return nil
	}
	lost := 0
	for i := range crowdHosts / 3 * x.per {
		if i%3 != 0 {
			lost++
		}
	}
	cut := func() error {
		var g errgroup.Group
		for _, h := range x.hosts[:crowdHosts/3] {
			g.Go(h.PowerOff)
		}
		return g.Wait()
	}
	started := func() bool { return x.logCounts.count(logListening) >= all }
	for _, p := range []struct {
		name string
		do   func() error
		want int // apps in the pool, the first one included
		also func() bool
	}{
		{"start", func() error { return nil }, 1, started},
		{"join", plug, 1 + all, nil},
		{"leave", leave, 1 + all - leaving, nil},
		{"lost", cut, 1 + all - leaving - lost, nil},
	} {
		phase, err := x.phase(ctx, p.name, p.do, p.want, p.also)
		if phase.Usage != nil {
			done(phase)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}

// restFor is how long the effects of a phase are watched after its end.
const restFor = 2 * time.Second

// phase does something, and measures until both balancers have want apps, or until it is clear that they will
// not.
func (x *agentCluster) phase(ctx context.Context, name string, do func() error, want int, also func() bool) (p Phase, err error) {
	p.Name, p.Members = name, want+len(x.lbs)
	var before []statusSample
	for _, w := range x.lbs {
		before = append(before, w.reset())
	}
	cpu, from := agentsCPU(), x.log.Now()
	suspected, refuted, declared := x.logCounts.count(logSuspect), x.logCounts.count(logRefuted), x.logCounts.count(logFailed)
	began := time.Now()
	if err := do(); err != nil {
		return p, err
	}
	for also != nil && !also() {
		if time.Since(began) > crowdWait {
			return p, fmt.Errorf("%d agents listen after %v", x.logCounts.count(logListening), crowdWait)
		}
		time.Sleep(20 * time.Millisecond)
	}
	p.TookS = time.Since(began).Seconds()
	at, failed := x.until(ctx, fmt.Sprintf("both balancers have %d apps", want), want)
	if also == nil && !at.known.IsZero() {
		p.TookS = at.known.Sub(began).Seconds()
	}
	if failed == nil {
		p.ServedS = at.served.Sub(began).Seconds()
		select {
		case <-time.After(restFor):
		case <-ctx.Done():
			return p, ctx.Err()
		}
	}
	p.Usage = map[string]Usage{}
	for i, w := range x.lbs {
		now := w.reset()
		p.LateMS = max(p.LateMS, millis(now.late))
		p.Claims += int(now.epoch - before[i].epoch)
		for proc, u := range now.usage {
			was := p.Usage[proc]
			p.Usage[proc] = Usage{CPU: max(was.CPU, u.CPU-before[i].usage[proc].CPU), RSS: max(was.RSS, u.RSS)}
		}
	}
	p.AgentCPU = usedSince(cpu).Seconds()
	p.Suspected, p.Refuted, p.Declared = x.logCounts.count(logSuspect)-suspected, x.logCounts.count(logRefuted)-refuted, x.logCounts.count(logFailed)-declared
	end := x.log.Now()
	if err := x.log.AwaitSettled(ctx, end); err != nil {
		return p, err
	}
	count := client.Count(x.log.Requests(), client.Window{From: from, To: end})
	p.Requests, p.Failed = count.Requests, count.Failed
	for _, r := range x.log.Since(from) {
		if r.Good() && r.Due >= from {
			p.SlowMS = max(p.SlowMS, millis(r.End-r.Start))
		}
	}
	return p, failed
}

// phaseTimes has two moments of a phase.
type phaseTimes struct{ known, served time.Time }

// until waits until both balancers know want agents, and their proxies have these agents' apps up.
func (x *agentCluster) until(ctx context.Context, what string, want int) (at phaseTimes, err error) {
	poll := time.NewTicker(10 * time.Millisecond)
	defer poll.Stop()
	for end := time.Now().Add(crowdWait); ; {
		known, served := true, true
		var output string
		for _, w := range x.lbs {
			s := w.last()
			known = known && s.agents == want
			served = served && s.up == want && s.listed == want
			output += fmt.Sprintf(" %s knows %d agents, %d of %d backends are up;", w.name, s.agents, s.up, s.listed)
		}
		if known && at.known.IsZero() {
			at.known = time.Now()
		}
		if known && served {
			at.served = time.Now()
			return at, nil
		}
		if time.Now().After(end) {
			return at, fmt.Errorf("%s: not within %v:%s", what, crowdWait, output)
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return at, ctx.Err()
		}
	}
}

func (x *agentCluster) close() error {
	if x.cancel != nil {
		x.cancel()
	}
	var err error
	if x.lab != nil {
		err = x.lab.Close()
	}
	if x.tasks != nil {
		if e := x.tasks.Wait(); !errors.Is(e, context.Canceled) {
			err = errors.Join(err, e)
		}
	}
	return err
}

func (x *agentCluster) writeLogs(dir string) error {
	err := os.MkdirAll(dir, 0o755)
	for _, w := range x.lbs {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, w.name+".log"), []byte(w.log.String()), 0o644))
	}
	return errors.Join(err, os.WriteFile(filepath.Join(dir, "agents.log"), []byte(x.logCounts.last.String()), 0o644))
}

// Words that are counted in the agents' output. Each agent logs at most 50 of memberlist's lines in 10 s.
const (
	logListening = "gossip listens"
	logSuspect   = "has failed, no acks received"
	logRefuted   = "Refuting a "
	logFailed    = "as failed, suspect timeout reached"
)

// wordCount counts the lines that have certain words. Many agents write to it at once.
type wordCount struct {
	words []string
	n     []atomic.Int64
	mu    sync.Mutex // held during each Write, which may bring half a line
	last  site.Tail
}

func newWordCount(words ...string) *wordCount {
	return &wordCount{words: words, n: make([]atomic.Int64, len(words))}
}

func (c *wordCount) Write(b []byte) (int, error) {
	for i, word := range c.words {
		c.n[i].Add(int64(bytes.Count(b, []byte(word))))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last.Write(b)
}

func (c *wordCount) count(word string) int { return int(c.n[slices.Index(c.words, word)].Load()) }

// agentsCPU returns the processor time so far of each living agent, by process id.
func agentsCPU() map[int]time.Duration {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	times := map[int]time.Duration{}
	for _, e := range entries {
		var pid int
		if _, err := fmt.Sscan(e.Name(), &pid); err != nil {
			continue
		}
		if args := site.Args(pid); len(args) > 1 && args[1] == "agent" {
			times[pid] = processTime(pid)
		}
	}
	return times
}

// usedSince returns what the agents that still live have used since before was taken.
func usedSince(before map[int]time.Duration) (sum time.Duration) {
	for pid, now := range agentsCPU() {
		sum += now - before[pid]
	}
	return sum
}

// watchEvery is how often a balancer is asked. With hundreds of members, each response costs it a few
// milliseconds.
const watchEvery = 100 * time.Millisecond

// A statusPoller balancer is asked for its status again and again.
type statusPoller struct {
	name, socket string
	log          site.Tail

	mu  sync.Mutex // protects now
	now statusSample
}

// A statusSample is a balancer's report about itself.
type statusSample struct {
	agents     int // alive or suspect
	up, listed int // backends
	epoch      uint64
	late       time.Duration // the worst since the last reset
	usage      map[string]Usage
}

// statusJSON is the part of the admin API's status that is read here.
type statusJSON struct {
	Members []struct{ Role, State string }
	Pools   []struct{ Backends []struct{ State string } }
	Groups  []struct{ Epoch uint64 }
	Adverts struct {
		WorstLate time.Duration `json:"worst_late"`
	}
	Processes []struct {
		Name string
		PID  int
	}
}

// watch asks until ctx ends.
func (w *statusPoller) watch(ctx context.Context) error {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", w.socket)
	}
	c := &http.Client{Transport: &http.Transport{DialContext: dial}, Timeout: 5 * time.Second}
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		resp, err := c.Get("http://tandem/v1/status")
		if err != nil {
			continue // the balancer has just been started
		}
		var s statusJSON
		err = json.NewDecoder(resp.Body).Decode(&s)
		resp.Body.Close()
		if err == nil {
			w.poll(s)
		}
	}
}

func (w *statusPoller) poll(s statusJSON) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := statusSample{late: max(w.now.late, s.Adverts.WorstLate), usage: map[string]Usage{}}
	for _, m := range s.Members {
		if m.Role == "agent" && (m.State == "alive" || m.State == "suspect") {
			now.agents++
		}
	}
	for _, p := range s.Pools {
		for _, b := range p.Backends {
			now.listed++
			if b.State == "up" {
				now.up++
			}
		}
	}
	for _, g := range s.Groups {
		now.epoch = max(now.epoch, g.Epoch)
	}
	now.usage = w.now.usage
	w.now = now
}

// last returns the balancer's last report.
func (w *statusPoller) last() statusSample {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.now
}

// reset returns the last report and what the balancer's processes have used. It also forgets the worst
// lateness.
func (w *statusPoller) reset() statusSample {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.now.usage = usageOf(w.socket)
	s := w.now
	w.now.late = 0
	return s
}

// usageOf finds the processes of the balancer that has this socket. The socket is on the keeper's command line,
// and the others are the keeper's children.
func usageOf(socket string) map[string]Usage {
	keeper, kin := 0, map[int]string{}
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		args := site.Args(pid)
		switch {
		case len(args) < 2:
		case args[1] == "lb" && args[len(args)-1] == socket:
			keeper = pid
		case args[1] == "control" || args[1] == "proxy":
			kin[pid] = args[1]
		}
	}
	out := map[string]Usage{}
	if keeper == 0 {
		return out
	}
	out["keeper"] = usedBy(keeper)
	for pid, name := range kin {
		if status(pid, "PPid:") == strconv.Itoa(keeper) {
			out[name] = usedBy(pid)
		}
	}
	return out
}

func usedBy(pid int) Usage {
	u := Usage{CPU: processTime(pid).Seconds()}
	if f := statFields(pid); len(f) > 21 {
		pages, _ := strconv.ParseFloat(f[21], 64)
		u.RSS = pages * float64(os.Getpagesize()) / 1e6
	}
	return u
}

// processTime is the processor time of a process so far.
func processTime(pid int) time.Duration {
	f := statFields(pid)
	if len(f) < 13 {
		return 0
	}
	user, _ := strconv.Atoi(f[11])
	system, _ := strconv.Atoi(f[12])
	return time.Duration(user+system) * tick
}

// poolLoadArg is the hidden command that starts the generator for pools. Its arguments are the balancer's pid,
// the duration, and the number of backends.
const poolLoadArg = "pool-load"

// crowdChild runs a hidden command, if the command line has one.
func crowdChild(args []string) bool {
	var err error
	switch {
	case len(args) == 4 && args[0] == poolLoadArg:
		err = loadPool(args[1], args[2], args[3])
	case len(args) == 2 && args[0] == serfHandlerArg:
		err = serfHandler(args[1])
	default:
		return false
	}
	os.Exit(exitWith(err))
	return true
}

// poolFor is how long each of the two measurements of a pool takes.
const poolFor = 5 * time.Second

// poolCost measures one pool. All its backends are one process with as many addresses.
func poolCost(ctx context.Context, p PoolCost) PoolCost {
	n, every := p.Backends, p.Every
	fail := func(err error) PoolCost { p.Error = " " + err.Error(); return p }
	cpus, err := twoCPUs()
	if err != nil {
		return fail(err)
	}
	l, err := lab.New(lab.Config{})
	if err != nil {
		return fail(err)
	}
	defer l.Close() // ends all processes
	h, err := l.Host("proxy", proxyHost)
	if err != nil {
		return fail(err)
	}
	file := filepath.Join(os.Getenv(workVar), fmt.Sprintf("pool-%d-%s.toml", n, every))
	if err := os.WriteFile(file, []byte(poolConf(n, every)), 0o644); err != nil {
		return fail(err)
	}
	output := new(site.Tail)
	if _, err = h.Start(lab.Command{Args: []string{pinArg, cpus[1], "/proc/self/exe", backendArg}, Stderr: output}); err != nil {
		return fail(err)
	}
	lb, err := h.Start(lab.Command{Args: []string{pinArg, cpus[0], tandemPath(), "lb", "--config", file, "--log-level", "error"}, Stdout: output, Stderr: output})
	if err != nil {
		return fail(err)
	}
	var result strings.Builder
	load, err := h.Start(lab.Command{
		Args:   []string{pinArg, cpus[1], "/proc/self/exe", poolLoadArg, strconv.Itoa(lb.HostPid()), poolFor.String(), strconv.Itoa(n)},
		Stdout: &result, Stderr: output,
	})
	if err != nil {
		return fail(err)
	}
	select {
	case <-load.Done():
	case <-lb.Done():
		return fail(fmt.Errorf("tandem ended: %w: %s", lb.Wait(), output))
	case <-ctx.Done():
		return fail(ctx.Err())
	}
	if err := load.Wait(); err != nil {
		return fail(fmt.Errorf("%w: %s", err, output))
	}
	if err := json.Unmarshal([]byte(result.String()), &p); err != nil {
		return fail(err)
	}
	p.Every = every
	return p
}

// poolConf is a balancer's configuration with n backends.
func poolConf(n int, every string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "[[vip]]\naddress = %q\n[[frontend]]\nlisten = \":%d\"\npool = \"web\"\n[pool.web]\ncheck = { http = \"/\", interval = %q }\nbackends = [\n", proxyVIP, proxyPort, every)
	for i := range n {
		fmt.Fprintf(&b, "\"127.%d.%d.%d:%d\",\n", 1+i>>16, i>>8&255, i&255, backendPort)
	}
	b.WriteString("]\n")
	return b.String()
}

// loadPool measures the proxy's cost without requests, and with them.
func loadPool(pid, d, n string) error {
	id, err := strconv.Atoi(pid)
	if err != nil {
		return err
	}
	took, err := time.ParseDuration(d)
	if err != nil {
		return err
	}
	p := PoolCost{}
	if p.Backends, err = strconv.Atoi(n); err != nil {
		return err
	}
	l := &loadGenerator{scenario: scenarios[0], addr: proxyAddr(proxyPort), pid: id, warm: took / 2, time: took}
	if err := l.ready(); err != nil {
		return err
	}
	time.Sleep(took) // in this time, all backends are checked first
	before := usageOfTree(id)
	time.Sleep(took)
	after := usageOfTree(id)
	idle, _ := before.cpuTo(after)
	p.IdleS = idle.Seconds() / took.Seconds()
	t, err := l.run()
	if err != nil {
		return err
	}
	p.PerS, p.Failed = t.PerS, t.Failed
	p.PerUS = t.Value - p.IdleS*1e6/t.PerS
	for _, u := range usageOfTree(id) {
		p.RSS = max(p.RSS, u.mem)
	}
	if t.Requests == 0 {
		return errors.Join(errSilent, l.lastErr)
	}
	return json.NewEncoder(os.Stdout).Encode(p)
}
