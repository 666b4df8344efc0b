package e2e

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The part of a site that deals with the processes of a host: finding, signalling and restarting them.

// process returns the pid of one of a balancer's three processes, as the test sees it.
func (s *site) process(lb, name string) int {
	s.t.Helper()
	keeper := s.procs[lb].Pid()
	if name == "keeper" {
		return keeper
	}
	all := s.processes(lb, name)
	if len(all) == 0 {
		s.t.Fatalf("the keeper of %s has no child %s", lb, name)
	}
	return all[0]
}

// processes returns the keeper's children of that name.
func (s *site) processes(lb, name string) (all []int) {
	s.t.Helper()
	for _, pid := range s.childrenOf(s.procs[lb].Pid()) {
		if args := testsite.Args(pid); len(args) > 1 && args[1] == name {
			all = append(all, pid)
		}
	}
	return all
}

func (s *site) kill(pid int) {
	s.t.Helper()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		s.t.Fatal(err)
	}
}

// untilRestarted waits until the keeper of lb has started another child of that name, and it is
// ready.
func (s *site) untilRestarted(lb, name string, times int) {
	s.t.Helper()
	s.until(fmt.Sprintf("%s's %s was restarted and is ready", lb, name), func() (bool, string) {
		st, err := s.status(lb)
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

// killKeeper kills only a balancer's keeper, and returns the pid of its proxy, which lives on.
func (s *site) killKeeper(lb string) (proxy int) {
	s.t.Helper()
	proxy = s.process(lb, "proxy")
	s.kill(s.process(lb, "keeper"))
	if err := s.ended(lb); err == nil {
		s.t.Fatal("the killed keeper ended well")
	}
	return proxy
}

// signalAll sends a signal to all three processes of a balancer, as if a hypervisor stopped the
// machine.
func (s *site) signalAll(lb string, sig syscall.Signal) {
	s.t.Helper()
	for _, name := range []string{"keeper", "control", "proxy"} {
		if err := syscall.Kill(s.process(lb, name), sig); err != nil {
			s.t.Fatal(err)
		}
	}
}

// restart stops a balancer properly and starts it again.
func (s *site) restart(lb string) {
	s.t.Helper()
	s.signal(lb, syscall.SIGTERM)
	if err := s.ended(lb); err != nil {
		s.t.Fatalf("%s: %v", lb, err)
	}
	s.startLB(lb)
}

// proxies returns the pids of a balancer's proxy processes, by their states.
func (s *site) proxies(lb string) map[string][]int {
	st, err := s.status(lb)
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

// onlyProxy waits until a host has exactly one proxy, and returns its pid.
func (s *site) onlyProxy(lb string) (pid int) {
	s.t.Helper()
	s.until(lb+" has one proxy", func() (bool, string) {
		all := s.proxyProcesses(lb)
		if len(all) != 1 {
			return false, fmt.Sprint(all)
		}
		pid = all[0]
		st := s.proxies(lb)
		return len(st["serving"]) == 1 && len(st["draining"]) == 0 && len(st["warming up"]) == 0, fmt.Sprint(st)
	})
	return pid
}

// childrenOf returns the processes whose parent is pid.
func (s *site) childrenOf(pid int) []int {
	s.t.Helper()
	var out []int
	for _, tid := range s.threads(pid) {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/children", pid, tid))
		if err != nil {
			continue // a thread that has just ended
		}
		for word := range strings.FieldsSeq(string(text)) {
			n, err := strconv.Atoi(word)
			if err != nil {
				s.t.Fatal(err)
			}
			out = append(out, n)
		}
	}
	return out
}

func (s *site) threads(pid int) []string {
	s.t.Helper()
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		s.t.Fatal(err)
	}
	var out []string
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

// pidInside returns the pid that a process has in its own host's pid namespace.
func (s *site) pidInside(pid int) int {
	s.t.Helper()
	all := strings.Fields(procStatus(s.t, fmt.Sprintf("/proc/%d/status", pid))["NSpid"])
	n, err := strconv.Atoi(all[len(all)-1])
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

// proxyProcesses returns all proxies in the host of a balancer, also those whose keeper has died.
func (s *site) proxyProcesses(lb string) (pids []int) {
	s.t.Helper()
	s.each(lb, func(pid int, args []string) {
		if args[1] == "proxy" {
			pids = append(pids, pid)
		}
	})
	return pids
}

// kindsOf returns the kind of each tandem process in the host of a balancer, sorted.
func (s *site) kindsOf(lb string) (kinds []string) {
	s.t.Helper()
	s.each(lb, func(_ int, args []string) {
		if slices.Contains([]string{"lb", "proxy", "control"}, args[1]) {
			kinds = append(kinds, args[1])
		}
	})
	slices.Sort(kinds)
	return kinds
}

// each calls f with every process in the host of a balancer that has arguments.
func (s *site) each(lb string, f func(pid int, args []string)) {
	s.t.Helper()
	all, err := (&testsite.Machine{Host: s.hosts[lb]}).Processes()
	if err != nil {
		s.t.Fatal(err)
	}
	for _, p := range all {
		if len(p.Args) > 1 {
			f(p.PID, p.Args)
		}
	}
}

// startIn is start within a cgroup.
func (s *site) startIn(group testenv.MemoryCgroup, host string, args ...string) {
	log := new(testsite.Tail)
	args = append(group.ShellArgs(s.exe(host)), args...)
	p, err := s.hosts[host].Start(lab.Command{Path: "/bin/sh", Args: args, Stdout: log, Stderr: log})
	if err != nil {
		s.t.Fatal(err)
	}
	s.logs[host], s.procs[host] = log, p
}

// faultTarget describes a pair to a fault of one balancer.
func (s *site) faultTarget(lb string) fault.Target {
	start := func(name string) { s.startLB(name) }
	hosts := s.faultHosts(start, start, lb, other(lb))
	return fault.Target{Victim: hosts[0], Balancers: hosts}
}

// faultHosts returns hosts that call boot after a power loss, and start after the end of their daemon.
// A nil start leaves it ended.
func (s *site) faultHosts(boot, start func(name string), names ...string) (all []fault.Host) {
	for _, name := range names {
		terminated := false
		all = append(all, fault.Host{
			Machine:   &testsite.Machine{Host: s.hosts[name]},
			Boot:      func() error { boot(name); return nil },
			Terminate: func() error { terminated = true; return s.procs[name].Signal(syscall.SIGTERM) },
			Revive: func() error {
				if start == nil {
					return nil
				}
				if err := s.ended(name); err != nil && terminated {
					return err
				}
				start(name)
				return nil
			},
		})
	}
	return all
}

// injected takes the results of a fault. On a starved machine, a process may stop late.
func (s *site) injected(undo fault.Undo, err error) func() {
	s.t.Helper()
	if !errors.Is(err, testsite.ErrStillRunning) {
		s.must(err)
	}
	return func() { s.must(undo.Run()) }
}
