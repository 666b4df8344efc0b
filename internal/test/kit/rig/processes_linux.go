package rig

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The part of a site that deals with the processes of a host: finding, signalling and restarting them.

// Process returns the pid of one of a balancer's three processes, as the test sees it.
func (s *Site) Process(lb, name string) int {
	s.T.Helper()
	keeper := s.Procs[lb].Pid()
	if name == "keeper" {
		return keeper
	}
	all := s.Processes(lb, name)
	if len(all) == 0 {
		s.T.Fatalf("the keeper of %s has no child %s", lb, name)
	}
	return all[0]
}

// Processes returns the keeper's children of that name.
func (s *Site) Processes(lb, name string) (all []int) {
	s.T.Helper()
	for _, pid := range s.ChildrenOf(s.Procs[lb].Pid()) {
		if args := testsite.Args(pid); len(args) > 1 && args[1] == name {
			all = append(all, pid)
		}
	}
	return all
}

func (s *Site) Kill(pid int) {
	s.T.Helper()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		s.T.Fatal(err)
	}
}

// UntilRestarted waits until the keeper of lb has started another child of that name, and it is
// ready.
func (s *Site) UntilRestarted(lb, name string, times int) {
	s.T.Helper()
	s.Until(fmt.Sprintf("%s's %s was restarted and is ready", lb, name), func() (bool, string) {
		st, err := s.Status(lb)
		if err != nil {
			return false, err.Error()
		}
		for _, p := range st.Processes {
			if p.Name == name {
				return p.Ready && p.Restarts == times, fmt.Sprintf("%+v", p)
			}
		}
		return false, fmt.Sprintf("%+v", st.Processes)
	})
}

// KillKeeper kills only a balancer's keeper, and returns the pid of its proxy, which lives on.
func (s *Site) KillKeeper(lb string) (proxy int) {
	s.T.Helper()
	proxy = s.Process(lb, "proxy")
	s.Kill(s.Process(lb, "keeper"))
	if err := s.Ended(lb); err == nil {
		s.T.Fatal("the killed keeper ended well")
	}
	return proxy
}

// SignalAll sends a signal to all three processes of a balancer, as if a hypervisor stopped the
// machine.
func (s *Site) SignalAll(lb string, sig syscall.Signal) {
	s.T.Helper()
	for _, name := range []string{"keeper", "control", "proxy"} {
		if err := syscall.Kill(s.Process(lb, name), sig); err != nil {
			s.T.Fatal(err)
		}
	}
}

// Restart stops a balancer properly and starts it again.
func (s *Site) Restart(lb string) {
	s.T.Helper()
	s.Signal(lb, syscall.SIGTERM)
	if err := s.Ended(lb); err != nil {
		s.T.Fatalf("%s: %v", lb, err)
	}
	s.StartLB(lb)
}

// Proxies returns the pids of a balancer's proxy processes, by their states.
func (s *Site) Proxies(lb string) map[string][]int {
	st, err := s.Status(lb)
	if err != nil {
		return nil
	}
	out := map[string][]int{}
	for _, p := range st.Processes {
		if p.Name == "proxy" {
			out[p.Doing] = append(out[p.Doing], p.PID)
		}
	}
	return out
}

// OnlyProxy waits until a host has exactly one proxy, and returns its pid.
func (s *Site) OnlyProxy(lb string) (pid int) {
	s.T.Helper()
	s.Until(lb+" has one proxy", func() (bool, string) {
		all := s.ProxyProcesses(lb)
		if len(all) != 1 {
			return false, fmt.Sprint(all)
		}
		pid = all[0]
		st := s.Proxies(lb)
		return len(st["serving"]) == 1 && len(st["draining"]) == 0 && len(st["warming up"]) == 0, fmt.Sprint(st)
	})
	return pid
}

// ChildrenOf returns the processes whose parent is pid.
func (s *Site) ChildrenOf(pid int) []int {
	s.T.Helper()
	var out []int
	for _, tid := range s.Threads(pid) {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/children", pid, tid))
		if err != nil {
			continue // a thread that has just ended
		}
		for word := range strings.FieldsSeq(string(text)) {
			n, err := strconv.Atoi(word)
			if err != nil {
				s.T.Fatal(err)
			}
			out = append(out, n)
		}
	}
	return out
}

func (s *Site) Threads(pid int) []string {
	s.T.Helper()
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		s.T.Fatal(err)
	}
	var out []string
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

// PidInside returns the pid that a process has in its own host's pid namespace.
func (s *Site) PidInside(pid int) int {
	s.T.Helper()
	all := strings.Fields(ProcStatus(s.T, fmt.Sprintf("/proc/%d/status", pid))["NSpid"])
	n, err := strconv.Atoi(all[len(all)-1])
	if err != nil {
		s.T.Fatal(err)
	}
	return n
}

// ProxyProcesses returns all proxies in the host of a balancer, also those whose keeper has died.
func (s *Site) ProxyProcesses(lb string) (pids []int) {
	s.T.Helper()
	s.Each(lb, func(pid int, args []string) {
		if args[1] == "proxy" {
			pids = append(pids, pid)
		}
	})
	return pids
}

// KindsOf returns the kind of each tandem process in the host of a balancer, sorted.
func (s *Site) KindsOf(lb string) (kinds []string) {
	s.T.Helper()
	s.Each(lb, func(_ int, args []string) {
		if slices.Contains([]string{"lb", "proxy", "control"}, args[1]) {
			kinds = append(kinds, args[1])
		}
	})
	slices.Sort(kinds)
	return kinds
}

// Each calls f with every process in the host of a balancer that has arguments.
func (s *Site) Each(lb string, f func(pid int, args []string)) {
	s.T.Helper()
	all, err := (&testsite.Machine{Host: s.Hosts[lb]}).Processes()
	if err != nil {
		s.T.Fatal(err)
	}
	for _, p := range all {
		if len(p.Args) > 1 {
			f(p.PID, p.Args)
		}
	}
}

// StartIn is start within a cgroup.
func (s *Site) StartIn(group testenv.MemoryCgroup, host string, args ...string) {
	log := new(testsite.Tail)
	args = append(group.ShellArgs(s.Exe(host)), args...)
	p, err := s.Hosts[host].Start(lab.Command{Path: "/bin/sh", Args: args, Stdout: log, Stderr: log})
	if err != nil {
		s.T.Fatal(err)
	}
	s.Logs[host], s.Procs[host] = log, p
}

// FaultTarget describes a pair to a fault of one balancer.
func (s *Site) FaultTarget(lb string) fault.Target {
	start := func(name string) { s.StartLB(name) }
	hosts := s.FaultHosts(start, start, lb, Other(lb))
	return fault.Target{Victim: hosts[0], Balancers: hosts}
}

// FaultHosts returns hosts that call boot after a power loss, and start after the end of their daemon.
// A nil start leaves it ended.
func (s *Site) FaultHosts(boot, start func(name string), names ...string) (all []fault.Host) {
	for _, name := range names {
		terminated := false
		all = append(all, fault.Host{
			Machine:   &testsite.Machine{Host: s.Hosts[name]},
			Boot:      func() error { boot(name); return nil },
			Terminate: func() error { terminated = true; return s.Procs[name].Signal(syscall.SIGTERM) },
			Revive: func() error {
				if start == nil {
					return nil
				}
				if err := s.Ended(name); err != nil && terminated {
					return err
				}
				start(name)
				return nil
			},
		})
	}
	return all
}

// Injected takes the results of a fault. On a starved machine, a process may stop late.
func (s *Site) Injected(undo fault.Undo, err error) func() {
	s.T.Helper()
	if !errors.Is(err, testsite.ErrStillRunning) {
		s.Must(err)
	}
	return func() { s.Must(undo.Run()) }
}

// SecondUser reports whether this user namespace has more than one user.
func SecondUser(t testing.TB) bool {
	t.Helper()
	text, err := os.ReadFile("/proc/self/uid_map")
	if err != nil {
		t.Fatal(err)
	}
	f := strings.Fields(string(text))
	return len(f) > 3 || f[2] != "1"
}

func ProcStatus(t testing.TB, path string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for line := range strings.Lines(string(text)) {
		k, v, _ := strings.Cut(line, ":")
		out[k] = strings.TrimSpace(v)
	}
	return out
}

// Another returns the pid of another proxy of lb1 than old, or 0.
func (s *Site) Another(old int) int {
	for _, child := range s.ChildrenOf(s.Procs["lb1"].Pid()) {
		if args := testsite.Args(child); len(args) > 1 && args[1] == "proxy" && child != old {
			return child
		}
	}
	return 0
}
