package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// runApps runs an app's life on every stack, n times, and prints the report. The order of the stacks rotates. If
// the run is interrupted, it prints a report of what was done.
func runApps(ctx context.Context, o options, out, errOut io.Writer) error {
	began := time.Now()
	report := AppReport{Began: began.UTC(), Results: []Result{}, Apps: []AppResult{}}
	stacks := appStacks(o.peers)
	for rep := range o.n {
		for i := range stacks {
			st := stacks[(rep+i)%len(stacks)]
			if ctx.Err() != nil || o.within > 0 && time.Since(began) > o.within {
				continue
			}
			for i, t := range runAppLifecycle(ctx, o, st, rep) {
				event := appEvents[i].name
				fmt.Fprintf(errOut, "%s %d/%d %s, %s: %s\n", time.Now().Format(time.TimeOnly), rep+1, o.n, event, st.name, t.line())
				x := report.find(event, st.name)
				x.Trials = append(x.Trials, t)
			}
		}
	}
	report.about(options{tandem: o.tandem}, nil)
	aboutAppPeers(report.Versions, o.peers)
	report.Took, report.Load = time.Since(began).Seconds(), loadAverages()
	report.sum()
	write := report.writeMarkdown
	if o.json {
		write = func(w io.Writer) error { return writeJSON(w, report) }
	}
	return errors.Join(ctx.Err(), write(out))
}

// runAppLifecycle takes one app of a fresh site through all events, and returns the cost of each, in order. It ends
// with the first event that cannot be carried out.
func runAppLifecycle(ctx context.Context, o options, st *appStack, rep int) (done []AppTrial) {
	s, err := newSite(ctx, &st.stack)
	if err != nil {
		return []AppTrial{{Error: err.Error()}}
	}
	err = s.serve(ctx, st.known)
	app := s.apps[len(s.apps)-1]
	for i := 0; i < len(appEvents) && (err == nil || i == 0); i++ {
		var t AppTrial
		if err == nil {
			t, err = s.runEvent(ctx, st, app, appEvents[i])
		}
		if err != nil {
			t.Error = err.Error()
		}
		done = append(done, t)
	}
	if o.logs != "" {
		err = s.writeLogs(filepath.Join(o.logs, fmt.Sprintf("%d-%s.log", rep+1, st.name)), Trial{}, nil)
	}
	if err = errors.Join(err, s.Close()); err != nil && ctx.Err() == nil {
		done[len(done)-1].Error = err.Error()
	}
	return done
}

// restMax is how long a stack may take to become calm between two events.
const restMax = 40 * time.Second

// runEvent makes one event happen, and measures its cost.
func (s *testbed) runEvent(ctx context.Context, st *appStack, app *node, e appEvent) (t AppTrial, err error) {
	from := s.Log.Now()
	switch e.name {
	case "leave":
		err = st.quit(app)
	case "join":
		err = app.start()
	case "kill":
		for _, u := range app.services {
			u.unsupervise()
		}
		err = killAll(app)
	case "power":
		if err = s.restartApp(ctx, app); err == nil {
			from = s.Log.Now()
			err = app.PowerOff()
		}
	}
	if err != nil {
		return t, err
	}
	end := from + e.watch
	if _, err := s.wait(ctx, e.watch-(s.Log.Now()-from), e.watch+st.clientTimeout, func() bool { return s.Log.Settled() >= end }); err != nil {
		return t, err
	}
	s.countRequests(&t, from, end, app.name, e.name == "join")
	if e.name == "join" {
		if t.FirstMS == 0 {
			return t, fmt.Errorf("the app was not served within %v", e.watch)
		}
		_, err = s.wait(ctx, 0, restMax, s.calm)
	}
	return t, err
}

// killAll kills all processes on the app's host at once.
func killAll(app *node) error {
	all, err := app.Processes()
	if err != nil {
		return err
	}
	return site.SignalAll(all, syscall.SIGKILL)
}

// restartApp starts an app again, and waits until all apps have served calmly for two seconds.
func (s *testbed) restartApp(ctx context.Context, app *node) error {
	if err := app.start(); err != nil {
		return err
	}
	for _, minimum := range []time.Duration{0, 2 * time.Second, 0} {
		calm, err := s.wait(ctx, minimum, restMax, s.calm)
		if err != nil {
			return err
		}
		if !calm {
			return fmt.Errorf("the app that came back is not served calmly after %v", restMax)
		}
	}
	return nil
}

// countRequests counts the results of the requests that were due between two moments.
func (s *testbed) countRequests(t *AppTrial, from, end time.Duration, app string, joins bool) {
	reqs := s.Log.Requests()
	count := client.Count(reqs, client.Window{From: from, To: end})
	t.Requests, t.Failed, t.Late, t.Skipped = count.Requests, count.Failed, count.Late, count.Skipped
	t.Kinds = map[string]int{}
	for kind, n := range count.Kinds {
		t.Kinds[string(kind)] = n
	}
	var slow, last, first time.Duration
	for _, r := range reqs {
		if r.Due < from || r.Due >= end || r.Fail == client.Skipped {
			continue
		}
		switch {
		case !r.Good():
			last = max(last, r.End-from)
		default:
			slow = max(slow, r.End-r.Start)
			if joins && r.From == app && (first == 0 || r.End-from < first) {
				first = r.End - from
			}
		}
	}
	t.SlowMS, t.LastMS, t.FirstMS = millis(slow), millis(last), millis(first)
}

// An appStack is a way to bring apps behind a balancer.
type appStack struct {
	stack
	quit func(app *node) error // stops the app gracefully
}

// appTimeout is how long a client waits for a response here. It is long enough to see the slowest one.
const appTimeout = 20 * time.Second

// appStacks returns Tandem and the peers that were asked for.
func appStacks(peers []string) []*appStack {
	ours := &appStack{stack: *tandem(0), quit: (*node).stop}
	out := []*appStack{ours}
	if slices.Contains(peers, "serf") {
		out = append(out, serfStack())
	}
	if slices.Contains(peers, "haproxy") {
		out = append(out, retryStack())
	}
	for _, s := range out {
		s.clientTimeout = appTimeout
	}
	return out
}

// serfStack is the teaching lab's own design: there is a Serf agent beside each app and each HAProxy. Its
// handlers rewrite haproxy.cfg and reload HAProxy. The VIP stays on the first balancer, since this test is not
// about moving it.
func serfStack() *appStack {
	sh := func(script string) unit { return unit{path: "/bin/sh", args: []string{"-c", script}} }
	return &appStack{
		name: "serf + haproxy", peer: true, known: 2 * time.Second, vipOn: balancers[0].name,
		setUp: func(*node) error { return nil },
		balancer: func(i int) ([]unit, error) {
			dir := filepath.Join(os.Getenv(workVar), fmt.Sprint("serf-", time.Now().UnixNano()), balancers[i].name)
			err := errors.Join(os.MkdirAll(dir, 0o700), writeServers(dir, nil))
			self, e := os.Executable()
			handler := fmt.Sprintf("member-join,member-leave,member-failed,member-update=%s %s %s", self, serfHandlerArg, dir)
			return []unit{sh(reloadCommand(dir, "") + "; exec " + serfCommand(balancers[i], "lb") + " -event-handler '" + handler + "'")}, errors.Join(err, e)
		},
		app: func(p hostAddr) unit {
			return sh(tandemPath() + " " + strings.Join(webapp(p), " ") + " & exec " + serfCommand(p, "web"))
		},
		quit: func(app *node) error {
			for _, u := range app.services {
				u.unsupervise()
			}
			// The kindest order: the agent says goodbye, and the app ends when HAProxy has had time to hear of
			// it.
			if err := app.command(serfPath(), "leave"); err != nil {
				return err
			}
			time.Sleep(time.Second)
			return app.endAll()
		},
	}
}

// retryStack is HAProxy with its servers in the configuration. It repeats on another server whatever it may
// repeat, and checks more often than Tandem does by default.
func retryStack() *appStack {
	return &appStack{
		name: "haproxy, retry-on", peer: true, known: 2 * time.Second, vipOn: balancers[0].name,
		setUp: func(*node) error { return nil },
		balancer: func(i int) ([]unit, error) {
			dir := filepath.Join(os.Getenv(workVar), "retry")
			cfg := filepath.Join(dir, balancers[i].name+".cfg")
			err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(cfg, []byte(retryConf()), 0o600))
			return []unit{{path: haproxyPath, args: []string{"-q", "-db", "-f", cfg}}}, err
		},
		app:  func(p hostAddr) unit { return unit{path: tandemPath(), args: webapp(p)} },
		quit: (*node).stop,
	}
}

// command runs a program in the host, and waits for its end.
func (n *node) command(path string, args ...string) error {
	output := new(site.Tail)
	p, err := n.Start(lab.Command{Path: path, Args: args, Stdout: output, Stderr: output})
	if err != nil {
		return err
	}
	select {
	case <-p.Done():
	case <-time.After(stopMax):
		return fmt.Errorf("%s in %s did not end within %v: %s", path, n.name, stopMax, output)
	}
	if err := p.Wait(); err != nil {
		return fmt.Errorf("%s in %s: %w: %s", path, n.name, err, output)
	}
	return nil
}

// endAll sends SIGTERM to all processes on a host, and waits until none is left.
func (n *node) endAll() error {
	all, err := n.Processes()
	if err == nil {
		err = site.SignalAll(all, syscall.SIGTERM)
	}
	for end := time.Now().Add(stopMax); err == nil && len(all) > 0; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			return fmt.Errorf("%v did not end in %s", all, n.name)
		}
		all, err = n.Processes()
	}
	return err
}

// installSerf copies Serf to this run's folder. If no earlier run has built it, it builds it outside this
// repository.
func installSerf(o options, work string) error {
	if !slices.Contains(o.peers, "serf") {
		return nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	dir := filepath.Join(cache, "tandem-bench", "serf-"+serfVersion)
	binary := filepath.Join(dir, "serf")
	if _, err := os.Stat(binary); err != nil {
		c := exec.CommandContext(context.Background(), "go", "install", "github.com/hashicorp/serf/cmd/serf@"+serfVersion)
		c.Dir = os.TempDir() // outside this module
		c.Env = append(os.Environ(), "GOBIN="+dir, "CGO_ENABLED=0", "GOFLAGS=")
		c.Stdout, c.Stderr = os.Stderr, os.Stderr
		if err := c.Run(); err != nil {
			return fmt.Errorf("build serf: %w", err)
		}
	}
	b, err := os.ReadFile(binary) // copied, since others in the lab must not see an ordinary user's cache
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(work, "serf"), b, 0o755)
}

func serfPath() string { return filepath.Join(os.Getenv(workVar), "serf") }

// aboutAppPeers notes the versions of the other programs.
func aboutAppPeers(versions map[string]string, peers []string) {
	if len(peers) > 0 {
		versions["HAProxy"] = version(haproxyPath, "-v")
	}
	if slices.Contains(peers, "serf") {
		versions["Serf"] = strings.TrimPrefix(serfVersion, "v")
	}
}
