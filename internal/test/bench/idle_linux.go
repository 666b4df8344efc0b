package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/site"
	"golang.org/x/sys/unix"
)

const (
	// idleDelay is the time in which the effects of the observers end.
	idleDelay = 3 * time.Second
	// idleReadings is how often the memory is read in one run.
	idleReadings = 5
)

// An IdleReport is the result of a run of idle, and the form of its --json.
type IdleReport struct {
	Report
	Idle []IdleResult `json:"idle"`
}

// An IdleResult is what one kind of process of a balancer uses without clients.
type IdleResult struct {
	Stack   string `json:"stack"`
	Process string `json:"process"` // the sum of all processes of this kind
	State   string `json:"state"`   // active or backup
	N       int    `json:"n"`
	CPU     Spread `json:"cpu_permille"` // thousandths of one processor
	MB      Spread `json:"rss_mb"`       // resident memory; shared pages count in each process
	Once    Spread `json:"once_mb"`      // shared pages count once: the PSS on a host that runs nothing else
	Private Spread `json:"anonymous_mb"` // pages that no file has: heap, stacks and written data
	WakeUps Spread `json:"wake_ups_per_s"`

	cpu, mb, once, private, wakeUps []float64
}

// add adds the values of another repetition.
func (r *IdleResult) add(x IdleResult) {
	r.cpu, r.wakeUps = append(r.cpu, x.cpu...), append(r.wakeUps, x.wakeUps...)
	r.mb, r.once, r.private = append(r.mb, x.mb...), append(r.once, x.once...), append(r.private, x.private...)
}

// idle measures what an idle pair uses. It only watches itself and its apps.
func idle(ctx context.Context, o options, out, errOut io.Writer) error {
	began := time.Now()
	all := options{peers: o.peers, adverts: []time.Duration{0}, tandem: o.tandem}
	stacks := stacksFor(all, errOut)
	stacks[0] = withApply(stacks[0].name, tandemPath())
	if o.before != "" {
		stacks = append(stacks, withApply(beforeProxy, beforePath()))
	}
	report := IdleReport{Began: began.UTC(), Results: []Result{}}
	find := map[string]*IdleResult{}
	for rep := range o.n {
		for i := range stacks {
			st := stacks[(rep+i)%len(stacks)]
			used, err := idleOnce(ctx, o, st)
			if err != nil {
				return fmt.Errorf("%s: %w", st.name, err)
			}
			for _, x := range used {
				key := strings.Join([]string{x.Stack, x.State, x.Process}, " ")
				if find[key] == nil {
					find[key] = &x
				} else {
					find[key].add(x)
				}
				fmt.Fprintf(errOut, "%d/%d %s: %.1f permille, %.0f MB\n", rep+1, o.n, key, x.cpu[0], x.mb[0])
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(find)) {
		x := find[key]
		x.N, x.CPU, x.MB = len(x.cpu), spreadOf(x.cpu), spreadOf(x.mb)
		x.Once, x.Private, x.WakeUps = spreadOf(x.once), spreadOf(x.private), spreadOf(x.wakeUps)
		report.Idle = append(report.Idle, *x)
	}
	report.about(all, stacks)
	report.Took, report.Load = time.Since(began).Seconds(), loadAverages()
	if o.json {
		return writeJSON(out, report)
	}
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "stack\tstate\tprocess\tn\tprocessor, permille of one core: median (min..max)\twake-ups a second\tRSS, MB\teach page once\tanonymous")
	for _, x := range report.Idle {
		fmt.Fprintf(t, "%s\t%s\t%s\t%d\t%.1f (%.1f..%.1f)\t%.0f\t%.0f\t%.1f\t%.1f\n", x.Stack, x.State, x.Process, x.N, x.CPU.Median, x.CPU.Min, x.CPU.Max,
			x.WakeUps.Median, x.MB.Median, x.Once.Median, x.Private.Median)
	}
	return t.Flush()
}

func beforePath() string { return filepath.Join(os.Getenv(workVar), beforeProxy, tandemName) }

// copyBuilds copies the binaries that flags name, as build does with its own. How a file came into the page cache decides
// how it is mapped: one that the linker had written gave a keeper 50 MB of RSS, and its copy 40 MB.
func copyBuilds(o options, _ string) error {
	for to, from := range map[string]string{tandemPath(): o.tandem, beforePath(): o.before} {
		if from == "" {
			continue
		}
		if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.RemoveAll(to)); err != nil {
			return err
		}
		if out, err := exec.Command("cp", from, to).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
	}
	return nil
}

// withApply is a build of Tandem with apply = true, as in the README's file. That adds a fourth process.
func withApply(name, binary string) *stack {
	st := tandem(0)
	st.name = name
	key := base64.StdEncoding.EncodeToString([]byte(rand.Text() + rand.Text())[:32])
	st.balancer = func(i int) ([]unit, error) {
		dir, err := os.MkdirTemp(os.Getenv(workVar), balancers[i].name)
		if err != nil {
			return nil, err
		}
		file := filepath.Join(dir, "tandem.toml")
		text := pairFile("balancer_key_file = 'balancer.key'\napply = true", "")
		return []unit{{path: binary, args: []string{"lb", "--config", file}}}, errors.Join(
			os.WriteFile(filepath.Join(dir, "balancer.key"), []byte(key), 0o600), os.WriteFile(file, []byte(text), 0o600))
	}
	return st
}

// idleOnce starts a pair, stops all observers when it serves, and returns what each kind of process uses from
// then on.
func idleOnce(ctx context.Context, o options, st *stack) (used []IdleResult, err error) {
	s, err := newSite(ctx, st)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := s.serve(ctx, time.Second, s.lbs...); err != nil {
		return nil, err
	}
	active := s.activeName()
	s.Stop()
	if err := sleep(ctx, idleDelay); err != nil {
		return nil, err
	}
	before, err := s.idleUsage(active)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	private := make([]float64, len(before)) // the mean, since a heap grows and shrinks
	for range idleReadings {
		if err := sleep(ctx, o.duration/idleReadings); err != nil {
			return nil, err
		}
		if used, err = s.idleUsage(active); err != nil {
			return nil, err
		}
		for i, x := range used {
			private[i] += x.private[0] / idleReadings
		}
	}
	length := time.Since(began)
	for i, x := range used {
		x.cpu[0] = (x.cpu[0] - before[i].cpu[0]) / length.Seconds() * 1000
		x.wakeUps[0] = (x.wakeUps[0] - before[i].wakeUps[0]) / length.Seconds()
		x.once[0], x.private[0] = x.once[0]-x.private[0]+private[i], private[i]
	}
	return used, err
}

// idleUsage returns what the balancers' processes have used so far: processor seconds, wake-ups, and memory.
func (s *testbed) idleUsage(active string) (all []IdleResult, err error) {
	roles := []role{roleKeeper, roleProxy}
	if !s.stack.peer {
		roles = append(roles, roleControl, site.Applier)
	}
	for _, n := range s.lbs {
		state := "backup"
		if n.name == active {
			state = "active"
		}
		var processes []int
		for _, r := range roles {
			list, err := n.Find(r)
			if err != nil {
				return nil, err
			}
			first := len(processes)
			for _, p := range list {
				processes = append(processes, p.PID)
			}
			all = append(all, usedTogether(IdleResult{Stack: s.stack.name, Process: string(r), State: state}, processes[first:]))
		}
		all = append(all, usedTogether(IdleResult{Stack: s.stack.name, Process: "all", State: state}, processes))
	}
	return all, nil
}

// usedTogether returns x with one value of each kind: the sum over the processes.
func usedTogether(x IdleResult, pids []int) IdleResult {
	var cpu, wakeUps, rss, private float64
	for _, pid := range pids {
		cpu, wakeUps = cpu+exactProcessTime(pid).Seconds(), wakeUps+wakeUpsOf(pid)
		rss, private = rss+usedBy(pid).RSS, private+anonymousOf(pid)
	}
	x.cpu, x.wakeUps, x.mb, x.private, x.once = []float64{cpu}, []float64{wakeUps}, []float64{rss}, []float64{private}, []float64{private + filePagesOf(pids)}
	return x
}

// exactProcessTime is processTime from the process's own clock. A process at rest uses only about one tick a second.
func exactProcessTime(pid int) time.Duration {
	var used unix.Timespec
	if clock := int32(^pid<<3 | 2); unix.ClockGettime(clock, &used) != nil { // what clock_getcpuclockid(3) returns
		return processTime(pid)
	}
	return time.Duration(used.Nano())
}
