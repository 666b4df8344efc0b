package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/owners"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"golang.org/x/sys/unix"
)

// overload keeps the machine busy four times over while the load runs. It counts changes of the owner, each of
// which is a false alarm.
func overload(ctx context.Context, o options, stacks []*stack, out, errOut io.Writer) (ok bool, err error) {
	var all []Overload
	for _, st := range stacks {
		x, err := overloaded(ctx, o, st, errOut)
		if err != nil {
			return false, fmt.Errorf("%s: %w", st.name, err)
		}
		all = append(all, x)
	}
	if o.json {
		return true, writeJSON(out, all)
	}
	if o.table {
		return true, writeOverloads(out, all)
	}
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "stack\tminutes\tbusy loops\tCPUs\ttakeovers\tper minute\tclaims\tworst advert lateness ms\tnone ms\tfailed\tof\t")
	for _, x := range all {
		fmt.Fprintf(t, "%s\t%.1f\t%d\t%d\t%d\t%.1f\t%s\t%s\t%.0f\t%d\t%d\t\n", x.Stack, x.Minutes, x.Loops, x.CPUs, x.Takeovers, x.PerMinute,
			formatOptional(float64(x.Claims)), formatOptional(x.WorstMS), x.NoneMS, x.Failed, x.Requests)
	}
	return true, t.Flush()
}

func overloaded(ctx context.Context, o options, st *stack, errOut io.Writer) (x Overload, err error) {
	s, err := newSite(ctx, st)
	if err != nil {
		return x, err
	}
	limits := &quotas{}
	defer func() { err = errors.Join(err, s.Close(), limits.remove()) }()
	busy, err := s.Lab.Host("busy", busyAddr)
	if err != nil {
		return x, err
	}
	if err := s.serve(ctx, max(o.warm, lateSpan), s.lbs...); err != nil {
		return x, err
	}
	x = Overload{Began: time.Now().UTC(), Command: command(), Commit: commitOf(o), Kernel: kernel(), Stack: st.name, CPUs: runtime.NumCPU(), Loops: o.busy * runtime.NumCPU(), Removed: o.removed, Quota: o.quota, Share: o.share, Minutes: o.minutes, Claims: -1, WorstMS: -1}
	if o.quota > 0 {
		for _, n := range s.lbs {
			// A process in the group must use up the quota, or the quota has no effect.
			if _, err := n.Start(lab.Command{Args: []string{spinArg}}); err != nil {
				return x, err
			}
			if err := limits.limit(n.name, o.quota, quotaPeriod, n.Machine); err != nil {
				return x, err
			}
		}
	}
	before := s.epoch()
	for range x.Loops {
		if _, err := busy.Start(lab.Command{Args: []string{spinArg}}); err != nil {
			return x, err
		}
	}
	if o.share > 0 {
		load := client.Config{Target: netip.AddrPortFrom(vip, sitePort), Interval: starvedPace, Timeout: starvedTimeout}
		if err := errors.Join(s.Resend(load), limits.limit("all", o.share, sharePeriod, append(s.Machines, &site.Machine{Host: busy})...)); err != nil {
			return x, err
		}
	}
	if o.removed > 0 {
		defer keepRemoving(busy, o.removed, errOut)()
	}
	c := &takeoverCounter{site: s, has: map[*node]bool{}, worst: -1}
	if err := c.run(ctx, &x, errOut); err != nil {
		return x, err
	}
	x.Takeovers, x.PerMinute, x.WorstMS = c.takeovers, float64(c.takeovers)/o.minutes, c.worst
	if after := s.epoch(); after > 0 && before > 0 {
		x.Claims = after - before
	}
	if o.logs != "" {
		err = s.writeLogs(logFile(o, repetition{"overload", st.name, 0}), Trial{Calm: s.calm()}, nil)
	}
	return x, err
}

// keepRemoving makes the kernel remove interfaces until stop is called. This keeps a processor busy in the
// kernel: see alarm.Alarm.Guard.
func keepRemoving(h *lab.Host, pairs int, errOut io.Writer) (stop func()) {
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			select {
			case <-done:
				return
			default:
			}
			if err := h.RemoveInterfaces(pairs); err != nil {
				fmt.Fprintln(errOut, "interfaces are no longer removed:", err)
				return
			}
		}
	}()
	return func() { close(done); <-ended }
}

// Tandem remembers for 5 to 10 s how late an advert was. So it is asked every 5 s, with the progress report.
// The load begins when it has forgotten the adverts of the start.
const (
	reportEvery = 5 * time.Second
	lateSpan    = 10 * time.Second
)

// A takeoverCounter counts changes of the owner.
type takeoverCounter struct {
	site      *testbed
	has       map[*node]bool
	takeovers int
	worst     float64 // ms; -1: not told
}

// run counts for x's minutes, and reports progress.
func (c *takeoverCounter) run(ctx context.Context, x *Overload, errOut io.Writer) error {
	s := c.site
	c.sample()
	c.takeovers = 0 // the first owner does not count as a takeover
	began := s.Log.Now()
	length := time.Duration(x.Minutes * float64(time.Minute))
	for from := began; from-began < length; {
		if err := c.count(ctx, min(reportEvery, length-(from-began))); err != nil {
			return err
		}
		to := s.Log.Now()
		if _, err := s.wait(ctx, 0, calmTimeout, func() bool { return s.Log.Settled() >= to }); err != nil {
			return err
		}
		t := client.Count(s.Log.Requests(), client.Window{From: from, To: to})
		x.Requests, x.Failed, x.Skipped = x.Requests+t.Requests, x.Failed+t.Failed, x.Skipped+t.Skipped
		none := s.Owners.Report(owners.Window{From: from, To: to}).None
		x.NoneMS = max(x.NoneMS, millis(none))
		fmt.Fprintf(errOut, "%s: after %v %d takeovers, worst advert lateness %s ms, nobody answered for %v, failed %d of %d %v, %d skipped\n",
			x.Stack, (to - began).Round(time.Second), c.takeovers, formatOptional(c.worst), none.Round(time.Millisecond), t.Failed, t.Requests, t.Kinds, t.Skipped)
		from = to
	}
	return nil
}

// sample notes which balancer has the address now.
func (c *takeoverCounter) sample() {
	for _, n := range c.site.lbs {
		has := c.site.Owners.Has(n.name)
		if has && !c.has[n] {
			c.takeovers++
		}
		c.has[n] = has
	}
}

// count watches the owner for a while, and then asks how late adverts were.
func (c *takeoverCounter) count(ctx context.Context, length time.Duration) error {
	_, err := c.site.wait(ctx, length, length, func() bool { c.sample(); return true })
	for _, n := range c.site.lbs {
		if st, ok := c.site.status(n); ok {
			c.worst = max(c.worst, millis(time.Duration(st.Adverts.WorstLate)))
		}
	}
	return err
}

// tandemStatus is the part of 'tandem status --json' that is needed here.
type tandemStatus struct {
	Groups []struct {
		Epoch int `json:"epoch"`
	} `json:"groups"`
	Adverts struct {
		WorstLate int64 `json:"worst_late"` // nanoseconds
	} `json:"adverts"`
}

// statusMax is how long a balancer may take to answer, on a machine this busy.
const statusMax = 10 * time.Second

// status asks a balancer for its status. It returns false if the balancer is not Tandem's, or does not answer.
func (s *testbed) status(n *node) (st tandemStatus, ok bool) {
	if s.stack.peer {
		return st, false
	}
	var out bytes.Buffer
	p, err := n.Start(lab.Command{Path: tandemPath(), Args: strings.Fields("status --json"), Stdout: &out})
	if err != nil {
		return st, false
	}
	select {
	case <-p.Done():
	case <-time.After(statusMax):
		p.Signal(os.Kill)
		<-p.Done()
	}
	return st, p.Wait() == nil && json.Unmarshal(out.Bytes(), &st) == nil
}

// epoch returns the greatest epoch that a balancer knows; 0: none does.
func (s *testbed) epoch() int {
	maximum := 0
	for _, n := range s.lbs {
		st, ok := s.status(n)
		for _, g := range st.Groups {
			if ok {
				maximum = max(maximum, g.Epoch)
			}
		}
	}
	return maximum
}

// On a machine that is short of processor time, a few requests are enough to see whether the site serves.
const (
	starvedPace    = 50 * time.Millisecond
	starvedTimeout = 5 * time.Second
)

const (
	cgroups     = "/sys/fs/cgroup"
	quotaPeriod = 100 * time.Millisecond // the kernel's default
	sharePeriod = 10 * time.Millisecond  // short, so that the machine is slow but does not stand still
)

// quotas limit the processor time of a node's processes.
type quotas struct{ dirs []string }

// limit gives the processes of these machines this many processors together. The limit also holds for processes
// that they start.
func (q *quotas) limit(name string, share float64, period time.Duration, machines ...*site.Machine) error {
	parent, files, err := quotaFiles(share, period)
	if err != nil {
		return err
	}
	dir := filepath.Join(parent, fmt.Sprintf("tandem-bench-%s-%s", filepath.Base(os.Getenv(workVar)), name))
	if err := os.Mkdir(dir, 0o755); err != nil {
		return fmt.Errorf("a CPU quota needs cgroups that can be written (run as root, outside of containers): %w", err)
	}
	q.dirs = append(q.dirs, dir)
	for _, f := range files {
		err := os.WriteFile(filepath.Join(dir, f[0]), []byte(f[1]), 0)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	for range 2 { // twice, for processes that were just being started
		var all []site.Process
		for _, m := range machines {
			list, err := m.Processes()
			if err != nil {
				return err
			}
			all = append(all, list...)
		}
		for _, p := range all {
			if err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(p.PID)), 0); err != nil {
				return fmt.Errorf("move %v into %s: %w", p, dir, err)
			}
		}
	}
	return nil
}

// quotaFiles returns where to make a group, and which of its files to write, in order.
func quotaFiles(share float64, span time.Duration) (parent string, files [][2]string, err error) {
	period := strconv.FormatInt(span.Microseconds(), 10)
	quota := strconv.FormatInt(int64(share*float64(span.Microseconds())), 10)
	if _, err := os.Stat(filepath.Join(cgroups, "cpu", "cpu.cfs_quota_us")); err == nil {
		return filepath.Join(cgroups, "cpu"), [][2]string{
			{"cpu.cfs_period_us", period},
			{"cpu.cfs_quota_us", quota},
			// If the kernel groups threads of real-time priority, a group takes none without a share of its
			// own. The shares of both balancers must fit into the whole, 0.95 of each second.
			{"cpu.rt_runtime_us", "400000"},
		}, nil
	}
	control := filepath.Join(cgroups, "cgroup.subtree_control")
	if err := os.WriteFile(control, []byte("+cpu"), 0); err != nil {
		return "", nil, fmt.Errorf("a CPU quota needs the cpu controller of cgroups, and to be root: %w", err)
	}
	return cgroups, [][2]string{{"cpu.max", quota + " " + period}}, nil
}

// remove removes the groups, once their processes have ended.
func (q *quotas) remove() error {
	var errs []error
	for _, dir := range q.dirs {
		errs = append(errs, removeGroup(dir))
	}
	return errors.Join(errs...)
}

func removeGroup(dir string) error {
	for end := time.Now().Add(5 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		err := os.Remove(dir)
		if err == nil || time.Now().After(end) || !errors.Is(err, unix.EBUSY) {
			return err
		}
	}
}
