package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// failover runs every fault on every stack and prints the report, even of a run that was interrupted. ok means
// that every repetition could be carried out and, with --check, that the promises were kept.
func failover(ctx context.Context, o options, stacks []*stack, out, errOut io.Writer) (ok bool, err error) {
	began := time.Now()
	table := newTable(o, stacks)
	err = table.run(ctx, o, stacks, began, errOut)
	report := Report{Began: began.UTC(), Took: time.Since(began).Seconds(), Seed: o.seed, Load: loadAverages(), Results: []Result{}}
	report.about(o, stacks)
	ok = true
	for _, r := range table.results {
		r.sum()
		ok = ok && r.Broken == 0
		if st := stackOf(stacks, r.Stack); o.check && !st.peer {
			for _, what := range r.broken() {
				ok = false
				fmt.Fprintln(errOut, "A PROMISE IS BROKEN:", what)
			}
		}
		report.Results = append(report.Results, *r)
	}
	switch {
	case o.json:
		err = errors.Join(err, writeJSON(out, report))
	case o.table:
		err = errors.Join(err, report.writeMarkdown(out))
	default:
		err = errors.Join(err, report.writeTable(out))
	}
	return ok, err
}

// A table has one result for each fault of each stack that goes through it.
type table struct {
	results []*Result // by fault, then by stack
	find    map[[2]string]*Result
}

func newTable(o options, stacks []*stack) table {
	t := table{find: map[[2]string]*Result{}}
	for _, name := range o.faults {
		for _, st := range stacks {
			applies := !st.peer || !faultSpecOf(name).OnlyTandem
			if applies && (o.named || st.runsByDefault(name)) {
				r := &Result{Fault: name, Stack: st.name}
				t.results = append(t.results, r)
				t.find[[2]string{name, st.name}] = r
			}
		}
	}
	return t
}

// plan returns all repetitions in order: all faults once, then all of them again.
func (t table) plan(o options, stacks []*stack) (todo []repetition) {
	for i := range o.n {
		for j, name := range o.faults {
			for k := range stacks {
				st := stacks[(i+j+k)%len(stacks)] // the first stack changes each time
				if t.find[[2]string{name, st.name}] != nil {
					todo = append(todo, repetition{name, st.name, i})
				}
			}
		}
	}
	return todo
}

// run fills the table until ctx ends or the time is up, and reports progress.
func (t table) run(ctx context.Context, o options, stacks []*stack, began time.Time, errOut io.Writer) error {
	todo := t.plan(o, stacks)
	var mu sync.Mutex // protects soFar, the results and leftOut
	leftOut := 0
	soFar := newForecast()
	chance := rand.New(rand.NewPCG(o.seed, 0))
	sites, ctx := errgroup.WithContext(ctx)
	sites.SetLimit(max(o.sites, 1))
	for k, next := range todo {
		phase := time.Duration(chance.Int64N(int64(phaseMax)))
		sites.Go(func() error { // Go returns when there is room
			now := time.Now()
			if o.within > 0 && now.Sub(began) >= o.within {
				mu.Lock()
				leftOut++
				mu.Unlock()
				return nil
			}
			x, err := trial(ctx, o, stackOf(stacks, next.stack), next.fault, phase, logFile(o, next))
			if err != nil {
				return err
			}
			took := time.Since(now)
			x.At, x.TookS = seconds(now.Sub(began)), seconds(took)
			mu.Lock()
			defer mu.Unlock()
			t.find[[2]string{next.fault, next.stack}].add(x)
			soFar.add(next.fault, next.stack, took)
			left := soFar.left(todo[k+1:]) / time.Duration(max(o.sites, 1))
			fmt.Fprintf(errOut, "%s  %d/%d, until %s (%.0f min)  %s %d/%d %s: %s\n", time.Now().Format(time.TimeOnly), k+1, len(todo),
				time.Now().Add(left).Format("15:04"), left.Minutes(), next.fault, next.i+1, o.n, next.stack, x.line())
			return nil
		})
	}
	err := sites.Wait()
	if leftOut > 0 {
		fmt.Fprintf(errOut, "%v are over: %d of %d repetitions are left out\n", o.within, leftOut, len(todo))
	}
	return err
}

// stackOf finds a stack by its name. One of them must have it.
func stackOf(stacks []*stack, name string) *stack {
	return stacks[slices.IndexFunc(stacks, func(st *stack) bool { return st.name == name })]
}

// logFile returns the file for a repetition's logs; empty: they are not saved.
func logFile(o options, r repetition) string {
	if o.logs == "" {
		return ""
	}
	return filepath.Join(o.logs, fmt.Sprintf("%s-%s-%d.log", r.fault, r.stack, r.i+1))
}

// workVar names the environment variable with this run's folder. The outer process makes the folder, puts
// tandem into it, and removes it at the end. The inner process works in it.
const workVar = "TANDEM_BENCH_WORK"

// peerMissing names the peers' programs that are not installed, and how to install them.
func peerMissing() error {
	var missing []string
	for _, path := range []string{keepalivedPath, haproxyPath, killallPath} {
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			missing = append(missing, path)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("no %s here; %s", strings.Join(missing, ", no "), peerRemedy)
}

// prepare makes this run's folder with a tandem in it. This is the binary that was named, or else one built
// from this source tree.
func prepare(binary string) (work string, err error) {
	if work, err = os.MkdirTemp("", "tandem-bench-"); err != nil {
		return "", err
	}
	place := filepath.Join(work, tandemName)
	if binary == "" {
		err = build(place)
	} else if binary, err = filepath.Abs(binary); err == nil {
		if _, err = os.Stat(binary); err == nil {
			err = os.Symlink(binary, place)
		}
	}
	if err != nil {
		return "", errors.Join(err, os.RemoveAll(work))
	}
	return work, os.Setenv(workVar, work)
}

// build compiles tandem. It uses go run, which keeps the linked program for the next time; go build does not.
func build(place string) error {
	c := exec.Command("go", "run", "-exec", "cp", "github.com/tandem-lb/tandem/cmd/tandem", place)
	c.Env = append(os.Environ(), "CGO_ENABLED=0")
	c.Stdout, c.Stderr = os.Stderr, os.Stderr
	if err := c.Run(); err != nil {
		return fmt.Errorf("build tandem: %w", err)
	}
	return nil
}

const tandemName = "tandem"

// tandemPath is the path of the tandem that prepare has made.
func tandemPath() string { return filepath.Join(os.Getenv(workVar), tandemName) }

// about fills in what is needed to judge the figures.
func (r *Report) about(o options, stacks []*stack) {
	r.Command = command()
	r.Commit = commitOf(o)
	r.CPUs, r.CPU, r.Kernel, r.Go, r.Root = runtime.NumCPU(), cpu(), kernel(), runtime.Version(), isRealRoot()
	r.Versions = map[string]string{}
	for _, st := range stacks {
		if st.peer {
			r.Versions["keepalived"] = version(keepalivedPath, "--version")
			r.Versions["HAProxy"] = version(haproxyPath, "-v")
		}
	}
}

// command returns the command line of this run.
func command() string {
	return strings.Join(append([]string{"go run ./internal/test/bench"}, os.Args[1:]...), " ")
}

// commitOf names the commit that is measured. It is unknown if the binary was given by a flag.
func commitOf(o options) string {
	if o.tandem != "" {
		return "of " + o.tandem
	}
	return commit()
}

// commit returns the source tree's commit, with a "+" if the tree has other changes.
func commit() string {
	head, err := exec.Command("git", "rev-parse", "--short", "HEAD").Output()
	if err != nil {
		return "?"
	}
	name := strings.TrimSpace(string(head))
	if changes, err := exec.Command("git", "status", "--porcelain", "--untracked-files=no").Output(); err != nil || len(changes) > 0 {
		name += "+"
	}
	return name
}

var versionNumber = regexp.MustCompile(`[0-9]+\.[0-9]+\.[0-9]+`)

// version returns the first version number in a program's output.
func version(program, flag string) string {
	text, err := exec.Command(program, flag).CombinedOutput()
	if number := versionNumber.FindString(string(text)); err == nil && number != "" {
		return number
	}
	return "?"
}

// cpu is the processor's name.
func cpu() string {
	text, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return runtime.GOARCH
	}
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return runtime.GOARCH
}

func kernel() string {
	var u unix.Utsname
	if unix.Uname(&u) != nil {
		return "?"
	}
	return unix.ByteSliceToString(u.Release[:])
}

func loadAverages() string {
	b, err := os.ReadFile("/proc/loadavg")
	f := strings.Fields(string(b))
	if err != nil || len(f) < 3 {
		return "?"
	}
	return strings.Join(f[:3], " ")
}
