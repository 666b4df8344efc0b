package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// dockerRun builds the image and the site, does every step, and prints the report.
func dockerRun(ctx context.Context, o options, out, errOut io.Writer) (ok bool, err error) {
	began := time.Now()
	d, err := newDockerSite(ctx, errOut)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, d.remove()) }()
	report := DockerReport{Began: began.UTC(), Command: command(), Commit: commit()}
	report.CPUs, report.CPU, report.Kernel, report.Go, report.Root = runtime.NumCPU(), cpu(), kernel(), runtime.Version(), isRealRoot()
	err = d.measure(ctx, &report)
	if o.logs != "" {
		err = errors.Join(err, d.saveLogs(o.logs))
	}
	if err != nil {
		return false, err
	}
	report.Took, report.Load = time.Since(began).Seconds(), loadAverages()
	switch {
	case o.json:
		err = writeJSON(out, report)
	case o.table:
		err = report.writeMarkdown(out)
	default:
		err = report.write(out)
	}
	broken := report.broken()
	for _, what := range broken {
		fmt.Fprintln(errOut, "A PROMISE IS BROKEN:", what)
	}
	return !o.check || len(broken) == 0, err
}

// A dockerSite is the site of deploy/docker/compose.yaml, under names that belong to this run.
type dockerSite struct {
	errOut  io.Writer
	dir     string // a copy of deploy/docker, with the binary and keys
	project string
	compose []string
	env     []string
	client  *dockerClient
	started map[string]time.Time // when the engine started the containers that scale-up made, by ID
}

// The addresses in compose.yaml.
const (
	dockerVIP = "172.30.42.42"
	dockerLB1 = "172.30.42.11"
	dockerLB2 = "172.30.42.12"
)

// newDockerSite builds the images, makes keys, and starts two balancers and an app.
func newDockerSite(ctx context.Context, errOut io.Writer) (_ *dockerSite, err error) {
	d := &dockerSite{errOut: errOut, project: fmt.Sprintf("tandem-bench-%d", os.Getpid()), started: map[string]time.Time{}}
	if d.compose, err = composeCommand(ctx); err != nil {
		return nil, err
	}
	if d.dir, err = os.MkdirTemp("", "tandem-docker-"); err != nil {
		return nil, err
	}
	d.env = append(os.Environ(), "TANDEM_IMAGE="+d.project, "TANDEM_APP_IMAGE="+d.project+"-app", "CGO_ENABLED=0")
	defer func() {
		if err != nil {
			err = errors.Join(err, d.remove())
		}
	}()
	root, err := moduleRoot()
	if err != nil {
		return nil, err
	}
	if err := os.CopyFS(filepath.Join(d.dir, "docker"), os.DirFS(filepath.Join(root, "deploy/docker"))); err != nil {
		return nil, err
	}
	d.dir = filepath.Join(d.dir, "docker")
	for name, path := range map[string]string{"tandem": "./cmd/tandem", "client": "./internal/test/bench"} {
		if _, err := d.run(ctx, root, "go", "build", "-trimpath", "-ldflags", "-s -w", "-o", filepath.Join(d.dir, name), path); err != nil {
			return nil, err
		}
	}
	if _, err := d.docker(ctx, "build", "-q", "-t", d.project, d.dir); err != nil {
		return nil, err
	}
	// As the documents say, the image itself makes the keys, so that they belong to the containers' user.
	keys := []string{"run", "--rm", "-v", d.dir + "/keys:/keys", "-w", "/keys", d.project, "keygen"}
	if _, err := d.docker(ctx, keys...); err != nil {
		return nil, err
	}
	if err := d.scale(ctx, 1); err != nil {
		return nil, err
	}
	return d, nil
}

// composeCommand finds Compose v2, or docker-compose 1.29.
func composeCommand(ctx context.Context) ([]string, error) {
	if exec.CommandContext(ctx, "docker", "compose", "version").Run() == nil {
		return []string{"docker", "compose"}, nil
	}
	if exec.CommandContext(ctx, "docker-compose", "version").Run() == nil {
		return []string{"docker-compose"}, nil
	}
	return nil, errors.New("no Compose here: apt-get install docker-compose")
}

func moduleRoot() (string, error) {
	out, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOMOD: %w", err)
	}
	return filepath.Dir(strings.TrimSpace(string(out))), nil
}

// run runs a program and returns its output. An error includes the program's complaints.
func (d *dockerSite) run(ctx context.Context, dir, name string, args ...string) (string, error) {
	c := exec.CommandContext(ctx, name, args...)
	c.Dir, c.Env = dir, d.env
	var out, complaints bytes.Buffer
	c.Stdout, c.Stderr = &out, &complaints
	if err := c.Run(); err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, complaints.String())
	}
	return strings.TrimSpace(out.String()), nil
}

func (d *dockerSite) docker(ctx context.Context, args ...string) (string, error) {
	return d.run(ctx, d.dir, "docker", args...)
}

func (d *dockerSite) composed(ctx context.Context, args ...string) (string, error) {
	all := slices.Concat(d.compose[1:], []string{"-p", d.project, "-f", "compose.yaml"}, args)
	return d.run(ctx, d.dir, d.compose[0], all...)
}

// saveLogs writes the containers' output to a file, even after an interruption.
func (d *dockerSite) saveLogs(file string) error {
	output, err := d.composed(context.Background(), "logs", "--no-color")
	return errors.Join(err, os.WriteFile(file, []byte(output), 0o644))
}

// remove removes everything that this run has made.
func (d *dockerSite) remove() error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	var errs []error
	if d.client != nil {
		errs = append(errs, d.client.kill())
	}
	if _, err := os.Stat(filepath.Join(d.dir, "compose.yaml")); err == nil {
		_, err := d.composed(ctx, "down", "-v", "-t", "1", "--remove-orphans")
		errs = append(errs, err)
	}
	for _, image := range []string{d.project + "-app", d.project} {
		if _, err := d.docker(ctx, "image", "inspect", image); err == nil {
			_, err := d.docker(ctx, "rmi", image)
			errs = append(errs, err)
		}
	}
	dir := d.dir
	if filepath.Base(dir) == "docker" {
		dir = filepath.Dir(dir)
	}
	return errors.Join(append(errs, os.RemoveAll(dir))...)
}

// scale changes the number of apps to n, and waits until both balancers serve exactly these.
func (d *dockerSite) scale(ctx context.Context, n int) error {
	if _, err := d.composed(ctx, "up", "-d", "--no-recreate", "--scale", "web="+strconv.Itoa(n)); err != nil {
		return err
	}
	return d.untilServed(ctx, n)
}

// untilServed waits until one balancer is active and both know n apps that are up.
func (d *dockerSite) untilServed(ctx context.Context, n int) error {
	return d.until(ctx, fmt.Sprintf("both balancers serve %d apps", n), func() (bool, string) {
		for _, lb := range []string{"lb1", "lb2"} {
			s, err := d.status(ctx, lb)
			if err != nil {
				return false, err.Error()
			}
			up := 0
			for _, b := range s.Pools[0].Backends {
				if b.State == "up" {
					up++
				}
			}
			if up != n || s.Groups[0].Active == "" || !slices.Contains([]string{"active", "backup"}, s.Groups[0].State) {
				return false, fmt.Sprintf("%s is %s, knows %q as active and %d apps", lb, s.Groups[0].State, s.Groups[0].Active, up)
			}
		}
		return true, ""
	})
}

func (d *dockerSite) until(ctx context.Context, what string, cond func() (bool, string)) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var instead string
	if !testenv.Poll(ctx, func() (ok bool) { ok, instead = cond(); return ok }) {
		return fmt.Errorf("waited in vain until %s: %s", what, instead)
	}
	return nil
}

// dockerStatus is the part of `tandem status --json` that is needed here.
type dockerStatus struct {
	Since  time.Time
	Groups []struct{ State, Active string }
	Pools  []struct{ Backends []struct{ State string } }
}

func (d *dockerSite) status(ctx context.Context, lb string) (s dockerStatus, err error) {
	out, err := d.docker(ctx, "exec", d.container(lb), "/usr/bin/tandem", "status", "--json")
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal([]byte(out), &s); err != nil || len(s.Groups) == 0 || len(s.Pools) == 0 {
		return s, errors.Join(err, errors.New("a status without group or pool"))
	}
	return s, nil
}

// container returns the name that Compose gives to the only container of a service.
func (d *dockerSite) container(service string) string {
	if d.compose[0] == "docker" {
		return d.project + "-" + service + "-1"
	}
	return d.project + "_" + service + "_1"
}

// active returns the balancer that holds the VIP.
func (d *dockerSite) active(ctx context.Context) (string, error) {
	for _, lb := range []string{"lb1", "lb2"} {
		if s, err := d.status(ctx, lb); err == nil && s.Groups[0].State == "active" {
			return lb, nil
		}
	}
	return "", errors.New("no balancer is active")
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// measure does every step while the client sends requests, and fills the report.
func (d *dockerSite) measure(ctx context.Context, report *DockerReport) (err error) {
	if report.Engine, err = d.docker(ctx, "version", "-f", "{{.Server.Version}}"); err != nil {
		return err
	}
	if report.Compose, err = d.run(ctx, d.dir, d.compose[0], slices.Concat(d.compose[1:], []string{"version", "--short"})...); err != nil {
		return err
	}
	report.Compose = "Compose " + report.Compose
	size, err := d.docker(ctx, "image", "inspect", "-f", "{{.Size}}", d.project)
	if err != nil {
		return err
	}
	if report.ImageBytes, err = strconv.ParseInt(size, 10, 64); err != nil {
		return err
	}
	if d.client, err = d.startClient(ctx); err != nil {
		return err
	}
	var windows []client.Window
	for _, step := range dockerSteps {
		w, err := d.step(ctx, step.name)
		if err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		windows = append(windows, w)
		fmt.Fprintf(d.errOut, "%s  %s done, %v\n", time.Now().Format(time.TimeOnly), step.name, (w.To - w.From).Round(time.Millisecond))
	}
	if report.Secrets, err = d.searchKeys(ctx); err != nil {
		return err
	}
	record, err := d.client.end()
	if err != nil {
		return err
	}
	for i, step := range dockerSteps {
		report.Steps = append(report.Steps, dockerResult(step.name, record.Requests, windows[i], record.Settled))
	}
	report.JoinMS = d.joins(record)
	return nil
}

// step does one step, and waits until the site has recovered as far as it can, and is calm. It returns the
// step's time on the client's clock.
func (d *dockerSite) step(ctx context.Context, name string) (w client.Window, err error) {
	w.From = d.client.now()
	if err := d.injectFault(ctx, name); err != nil {
		return w, err
	}
	if err := sleep(ctx, 1500*time.Millisecond); err != nil { // late effects count, too
		return w, err
	}
	w.To = d.client.now()
	return w, nil
}

func (d *dockerSite) injectFault(ctx context.Context, name string) error {
	switch name {
	case "scale-up":
		return d.scaleUp(ctx)
	case "scale-down":
		return d.scale(ctx, 2)
	case "app-kill":
		return d.killApp(ctx)
	case "lb-start", "lb-kill-start":
		return d.startStopped(ctx)
	case "lb-connect":
		return d.connect(ctx)
	case "labels-up":
		return d.labelledUp(ctx)
	case "labels-down":
		return d.labelledDown(ctx)
	case "apps-kill":
		return d.killApps(ctx)
	}
	active, err := d.active(ctx)
	if err != nil {
		return err
	}
	if err := d.untilKnown(ctx); err != nil {
		return err
	}
	other := map[string]string{"lb1": "lb2", "lb2": "lb1"}[active]
	switch name {
	case "lb-stop":
		_, err = d.docker(ctx, "stop", d.container(active))
	case "lb-kill":
		_, err = d.docker(ctx, "kill", d.container(active))
	case "lb-disconnect":
		_, err = d.docker(ctx, "network", "disconnect", d.project+"_site", d.container(active))
	case "lb-pause":
		return d.pause(ctx, active)
	}
	if err != nil {
		return err
	}
	return d.untilActive(ctx, other)
}

// labelledUp adds apps. An agent on Docker's socket finds them by their labels.
func (d *dockerSite) labelledUp(ctx context.Context) error {
	if _, err := d.composed(ctx, "-f", "labels.yaml", "up", "-d", "--no-recreate", "--scale", "web=2", "--scale", "app=3"); err != nil {
		return err
	}
	return d.untilServed(ctx, 5)
}

func (d *dockerSite) labelledDown(ctx context.Context) error {
	for _, service := range []string{"docker", "app"} {
		if _, err := d.composed(ctx, "-f", "labels.yaml", "rm", "--stop", "--force", service); err != nil {
			return err
		}
	}
	return d.untilServed(ctx, 2)
}

// untilKnown waits until the balancers have known each other for 5 s. Before that, a backup waits longer when the active is
// silent.
func (d *dockerSite) untilKnown(ctx context.Context) error {
	return d.until(ctx, "both balancers have run for a while", func() (bool, string) {
		for _, lb := range []string{"lb1", "lb2"} {
			if s, err := d.status(ctx, lb); err != nil || time.Since(s.Since) < 6*time.Second {
				return false, fmt.Sprint(lb, " has since ", s.Since, err)
			}
		}
		return true, ""
	})
}

func (d *dockerSite) untilActive(ctx context.Context, lb string) error {
	return d.until(ctx, lb+" is active", func() (bool, string) {
		s, err := d.status(ctx, lb)
		if err != nil {
			return false, err.Error()
		}
		return s.Groups[0].State == "active", "it is " + s.Groups[0].State
	})
}

// scaleUp goes from one app to five, and remembers the containers of the new ones.
func (d *dockerSite) scaleUp(ctx context.Context) error {
	before, err := d.composed(ctx, "ps", "-q", "web")
	if err != nil {
		return err
	}
	if err := d.scale(ctx, 5); err != nil {
		return err
	}
	after, err := d.composed(ctx, "ps", "-q", "web")
	if err != nil {
		return err
	}
	for id := range strings.FieldsSeq(after) {
		if strings.Contains(before, id) {
			continue
		}
		text, err := d.docker(ctx, "inspect", "-f", "{{.State.StartedAt}}", id)
		if err != nil {
			return err
		}
		if d.started[id], err = time.Parse(time.RFC3339Nano, text); err != nil {
			return err
		}
	}
	return nil
}

// killApp kills one of two apps. Docker does not restart a container that was killed by hand.
func (d *dockerSite) killApp(ctx context.Context) error {
	ids, err := d.composed(ctx, "ps", "-q", "web")
	if err != nil {
		return err
	}
	if _, err := d.docker(ctx, "kill", strings.Fields(ids)[0]); err != nil {
		return err
	}
	return d.untilServed(ctx, 1)
}

// killApps kills all apps, and waits until a program on the host has restarted as many as min_backends demands.
func (d *dockerSite) killApps(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	watch := exec.CommandContext(ctx, filepath.Join(d.dir, "tandem"), "watch", "--active", "--socket", filepath.Join(d.dir, "run/lb1/control.sock"),
		"--socket", filepath.Join(d.dir, "run/lb2/control.sock"), "pool-below-minimum", "--", filepath.Join(d.dir, "scale.sh"))
	watch.Env = append(slices.Clone(d.env), "COMPOSE="+strings.Join(d.compose, " "), "COMPOSE_PROJECT_NAME="+d.project)
	watch.Cancel = func() error { return watch.Process.Signal(os.Interrupt) }
	watch.Stdout, watch.Stderr, watch.WaitDelay = d.errOut, d.errOut, 10*time.Second
	if err := watch.Start(); err != nil {
		stop()
		return err
	}
	defer func() {
		stop()
		watch.Wait() // the error only says that it was told to end
	}()
	if err := d.untilServed(ctx, 2); err != nil { // one was killed before
		return err
	}
	ids, err := d.composed(ctx, "ps", "-q", "web")
	if err != nil {
		return err
	}
	if _, err := d.docker(ctx, append([]string{"kill"}, d.running(ctx, strings.Fields(ids))...)...); err != nil {
		return err
	}
	// The backup has no requests that fail, so the apps may be back before its checks have given them up.
	err = d.until(ctx, "two apps run again", func() (bool, string) {
		n := len(d.running(ctx, strings.Fields(ids)))
		return n == 2, fmt.Sprintf("%d run", n)
	})
	if err != nil {
		return err
	}
	return d.untilServed(ctx, 2)
}

// running returns those of the containers that run.
func (d *dockerSite) running(ctx context.Context, ids []string) (out []string) {
	for _, id := range ids {
		if state, err := d.docker(ctx, "inspect", "-f", "{{.State.Running}}", id); err == nil && state == "true" {
			out = append(out, id)
		}
	}
	return out
}

// startStopped starts the balancer that does not run.
func (d *dockerSite) startStopped(ctx context.Context) error {
	if _, err := d.docker(ctx, "start", d.container("lb1"), d.container("lb2")); err != nil {
		return err
	}
	return d.untilServed(ctx, 1)
}

// pause freezes the active balancer for 3 s. Afterwards it is the backup.
func (d *dockerSite) pause(ctx context.Context, active string) error {
	if _, err := d.docker(ctx, "pause", d.container(active)); err != nil {
		return err
	}
	if err := sleep(ctx, 3*time.Second); err != nil {
		return err
	}
	if _, err := d.docker(ctx, "unpause", d.container(active)); err != nil {
		return err
	}
	return d.untilServed(ctx, 1)
}

// connect gives the disconnected balancer its network and its address back.
func (d *dockerSite) connect(ctx context.Context) error {
	for lb, addr := range map[string]string{"lb1": dockerLB1, "lb2": dockerLB2} {
		networks, err := d.docker(ctx, "inspect", "-f", "{{len .NetworkSettings.Networks}}", d.container(lb))
		if err != nil {
			return err
		}
		if networks == "0" {
			if _, err := d.docker(ctx, "network", "connect", "--ip", addr, d.project+"_site", d.container(lb)); err != nil {
				return err
			}
		}
	}
	return d.untilServed(ctx, 1)
}

// searchKeys searches for both keys in everything that Docker shows to users who may not read the key files.
func (d *dockerSite) searchKeys(ctx context.Context) (found []string, err error) {
	all, err := d.composed(ctx, "ps", "-q")
	if err != nil {
		return nil, err
	}
	places := [][]string{{"history", "--no-trunc", d.project}, {"history", "--no-trunc", d.project + "-app"}, {"image", "inspect", d.project, d.project + "-app"}}
	for id := range strings.FieldsSeq(all) {
		places = append(places, []string{"inspect", id}, []string{"logs", id})
	}
	for _, place := range places {
		shown, err := d.docker(ctx, place...)
		if err != nil {
			return nil, err
		}
		for _, name := range []string{"gossip.key", "balancer.key"} {
			key, err := os.ReadFile(filepath.Join(d.dir, "keys", name))
			if err != nil {
				return nil, err
			}
			if strings.Contains(shown, strings.TrimSpace(string(key))) {
				found = append(found, name+" in docker "+strings.Join(place, " "))
			}
		}
	}
	return found, nil
}

// joins measures how long each container of scale-up took from its start until its app first answered the
// client. The start is by the engine's clock, which is this machine's.
func (d *dockerSite) joins(record clientRecord) (ms []float64) {
	for id, started := range d.started {
		if at, ok := firstResponse(record.Requests, id); ok {
			ms = append(ms, millis(at-started.Sub(record.Zero)))
		}
	}
	return ms
}

// firstResponse returns when a container's app first answered.
func firstResponse(reqs []client.Request, container string) (time.Duration, bool) {
	for _, r := range reqs {
		if r.Good() && r.From != "" && strings.HasPrefix(container, r.From) {
			return r.End, true
		}
	}
	return 0, false
}

// dockerClientArg makes this program the client in a container of its own. It sends requests to the address
// until its standard input ends, and then prints its clientRecord.
const dockerClientArg = "docker-client"

// A clientRecord has the client's observations. Its times count from Zero, by the one clock that all containers
// of a machine share.
type clientRecord struct {
	Zero     time.Time        `json:"zero"`
	Settled  time.Duration    `json:"settled"`
	Requests []client.Request `json:"requests"`
}

// dockerClientMain is the client in the container. It prints a record without requests once the site serves it.
func dockerClientMain(target string) error {
	addr, err := netip.ParseAddrPort(target)
	if err != nil {
		return err
	}
	zero := time.Now()
	log := client.NewLog(zero)
	load, err := client.New(client.Config{Target: addr, Interval: dockerEvery}, log)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- load.Run(ctx) }()
	if err := awaitServed(ctx, log); err != nil {
		return err
	}
	if err := json.NewEncoder(os.Stdout).Encode(clientRecord{Zero: zero}); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	if err := log.AwaitSettled(ctx, log.Now()); err != nil {
		return err
	}
	stop()
	return errors.Join(<-ended, json.NewEncoder(os.Stdout).Encode(clientRecord{zero, log.Settled(), log.Requests()}))
}

// awaitServed waits for a good response, and then until all earlier requests have ended. A request counts for the step in
// which it ends, so the first step would otherwise be blamed for those that were lost before it.
func awaitServed(ctx context.Context, log *client.Log) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if !testenv.Poll(ctx, func() bool { return slices.ContainsFunc(log.Requests(), client.Request.Good) }) {
		return fmt.Errorf("the site does not serve: %v", client.Count(log.Requests(), client.Window{To: log.Now()}).Kinds)
	}
	return log.AwaitSettled(ctx, log.Now())
}

// A dockerClient is the client's container, as this process controls it.
type dockerClient struct {
	cmd  *exec.Cmd
	in   io.Closer
	out  *json.Decoder
	zero time.Time
}

// startClient starts the client in the site's network, and waits until the site serves it.
func (d *dockerSite) startClient(ctx context.Context) (*dockerClient, error) {
	c := exec.CommandContext(ctx, "docker", "run", "--rm", "-i", "--name", d.project+"-client", "--network", d.project+"_site",
		"--cap-drop", "ALL", "-v", filepath.Join(d.dir, "client")+":/client:ro", "--entrypoint", "/client",
		d.project, dockerClientArg, dockerVIP+":80")
	c.Stderr = d.errOut
	in, err := c.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := c.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := c.Start(); err != nil {
		return nil, err
	}
	k := &dockerClient{cmd: c, in: in, out: json.NewDecoder(bufio.NewReader(out))}
	var ready clientRecord
	if err := k.out.Decode(&ready); err != nil {
		return nil, errors.Join(fmt.Errorf("the client did not begin: %w", err), k.kill())
	}
	k.zero = ready.Zero
	return k, nil
}

// now returns the time on the client's clock.
func (k *dockerClient) now() time.Duration { return time.Since(k.zero) }

// end stops the client, and returns its record.
func (k *dockerClient) end() (r clientRecord, err error) {
	if err := k.in.Close(); err != nil {
		return r, err
	}
	if err := k.out.Decode(&r); err != nil {
		return r, fmt.Errorf("the client's record: %w", err)
	}
	return r, nil
}

// kill kills the client if it has not ended by itself.
func (k *dockerClient) kill() error {
	k.in.Close() // it may be closed already
	ended := make(chan error, 1)
	go func() { ended <- k.cmd.Wait() }()
	select {
	case <-ended: // the reason does not matter: its record was read, or is lost
		return nil
	case <-time.After(10 * time.Second):
		return k.cmd.Process.Kill()
	}
}
