package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"golang.org/x/sys/unix"
)

// A fault says how a harm is done and undone.
type fault struct {
	needs  role                      // only stacks that have this can have the fault
	inject func(v faultTarget) error // does it
	undo   func(v faultTarget) error // nil: the supervisor of the daemons undoes it, or there is nothing to undo
}

// A faultTarget is a site at the moment of a fault.
type faultTarget struct {
	*testbed
	active, backup *node
	held           *held // threads that a fault keeps from running
}

// held says which threads a fault has stopped, so that it can be undone.
type held struct {
	stopper *threadStopper
}

var faults = map[string]fault{
	"nothing": {inject: func(faultTarget) error { return nil }},

	"power-loss":   {inject: faultTarget.powerLoss, undo: faultTarget.powerBack},
	"proxy-kill":   {inject: kill(roleProxy)},
	"proxy-freeze": {inject: faultTarget.freezeProxy, undo: faultTarget.thawProxy},
	"loop-stuck":   {inject: faultTarget.hangLoop, undo: faultTarget.releaseThreads},
	"keeper-kill":  {inject: kill(roleKeeper), undo: faultTarget.startDaemons},
	"keeper-stuck": {inject: faultTarget.freezeKeeper, undo: faultTarget.thawNode},
	"control-kill": {needs: roleControl, inject: kill(roleControl)},
	"node-freeze":  {inject: faultTarget.freezeNode, undo: faultTarget.thawNode},

	"proxy-kill-alone":   {inject: kill(roleProxy)},
	"keeper-kill-alone":  {inject: kill(roleKeeper), undo: faultTarget.startDaemons},
	"control-kill-alone": {needs: roleControl, inject: kill(roleControl)},

	"stop": {inject: faultTarget.stopDaemons, undo: faultTarget.startDaemons},

	"advert-path-cut":  {inject: faultTarget.cut, undo: faultTarget.heal},
	"adverts-filtered": {inject: faultTarget.filterAdverts, undo: faultTarget.unfilter},
	"cut-to-backup":    {inject: faultTarget.cutToBackup, undo: faultTarget.heal},
	"cut-to-active":    {inject: faultTarget.cutToActive, undo: faultTarget.heal},
	"partition":        {inject: faultTarget.partition, undo: faultTarget.unpartition},
	"deaf-backup":      {inject: faultTarget.dropInboundBackup, undo: faultTarget.restoreInboundBackup},
	"deaf-active":      {inject: faultTarget.dropInboundActive, undo: faultTarget.restoreInboundActive},
	"mute-active":      {inject: faultTarget.dropOutbound, undo: faultTarget.restoreOutbound},
	"isolate-active":   {inject: faultTarget.isolate, undo: faultTarget.unisolate},
	"link-blip":        {inject: faultTarget.unplug, undo: faultTarget.plug},
	"link-down-up":     {inject: faultTarget.unplug, undo: faultTarget.plug},

	"state-port":   {needs: roleChannel, inject: faultTarget.rejectChannel, undo: faultTarget.unfilter},
	"port-closed":  {inject: faultTarget.closePort, undo: faultTarget.unfilter},
	"nft-flush":    {needs: roleRules, inject: func(v faultTarget) error { return v.active.nft("flush ruleset") }},
	"restart-both": {inject: faultTarget.powerLossBoth, undo: faultTarget.powerBackBoth},

	"power-loss-again":  {needs: roleControl, inject: faultTarget.powerLoss, undo: faultTarget.powerBack},
	"restart-alone":     {inject: faultTarget.powerLoss, undo: faultTarget.powerBack},
	"vip-on-backup":     {inject: faultTarget.powerLossBesideVIP, undo: faultTarget.powerBack},
	"backup-no-address": {inject: faultTarget.removeAddress, undo: faultTarget.restoreAddress},
	"client-ignores":    {inject: faultTarget.powerLossIgnoringGARP, undo: faultTarget.powerBack},
	"check-fails-first": {needs: roleControl, inject: faultTarget.powerLossBoth, undo: faultTarget.restoreWithFailingTrack},
	"no-rights-first":   {needs: roleControl, inject: faultTarget.powerLossBoth, undo: faultTarget.restoreWithoutNetAdmin},
}

func (v faultTarget) powerLoss() error { return v.active.powerOff() }
func (v faultTarget) powerBack() error { return v.active.powerOn() }

// powerLossBesideVIP puts the VIP on the backup before the active loses its power. A host's network
// configuration may have left it there.
func (v faultTarget) powerLossBesideVIP() error {
	return errors.Join(runAdminTool(v.backup.Host, ipPath, "address", "add", vip.String()+"/24", "dev", "eth0"), v.active.powerOff())
}

// powerLossIgnoringGARP makes the client ignore announcements. Only a question to the client itself corrects its ARP
// cache.
func (v faultTarget) powerLossIgnoringGARP() error {
	const deaf = "add table arp bench { chain in { type filter hook input priority 0; arp saddr ip %s arp daddr ip %s drop; }; }"
	return errors.Join(runAdminTool(v.Client, nftPath, fmt.Sprintf(deaf, vip, vip)), v.active.powerOff())
}

// removeAddress removes the backup's own address, as a restart of the network does.
func (v faultTarget) removeAddress() error {
	return runAdminTool(v.backup.Host, ipPath, "address", "delete", v.backup.addr.String(), "dev", "eth0")
}

func (v faultTarget) restoreAddress() error {
	return runAdminTool(v.backup.Host, ipPath, "address", "add", v.backup.addr.String(), "dev", "eth0")
}

func (v faultTarget) powerLossBoth() error {
	return errors.Join(v.active.powerOff(), v.backup.powerOff())
}

func (v faultTarget) powerBackBoth() error {
	return errors.Join(v.active.powerOn(), v.backup.powerOn())
}

// failingTrackConfig is a balancer's configuration in which the balancer's own check fails from the start.
const failingTrackConfig = `
[cluster]
join = ["%s", "%s"]
[[vip]]
address = "%s"
[[frontend]]
listen = ":%d"
pool = "web"
[pool.web]
[track.never]
command = ["/bin/false"]
weight = 255
fall = 1
`

// restoreWithFailingTrack gives the power back, first to the backup, whose own check now fails.
func (v faultTarget) restoreWithFailingTrack() error {
	file := filepath.Join(os.Getenv(workVar), "unwell.toml")
	text := fmt.Sprintf(failingTrackConfig, balancers[0].addr.Addr(), balancers[1].addr.Addr(), vip, sitePort)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return err
	}
	v.backup.services[0].args = []string{"lb", "--config", file}
	return errors.Join(v.backup.powerOn(), v.active.powerOn())
}

// restoreWithoutNetAdmin gives the power back, first to the backup, which may not set addresses now.
func (v faultTarget) restoreWithoutNetAdmin() error {
	s := v.backup.services[0]
	s.args = append([]string{"--bounding-set=-net_admin", "--inh-caps=-net_admin", s.path}, s.args...)
	s.path = setprivPath
	return errors.Join(v.backup.powerOn(), v.active.powerOn())
}

// kill kills all of the active's processes of a role, as the kernel does when memory is short.
func kill(r role) func(faultTarget) error {
	return func(v faultTarget) error {
		list, err := v.active.of(r)
		if err != nil {
			return err
		}
		return signalAll(list, syscall.SIGKILL)
	}
}

func (v faultTarget) stopDaemons() error  { return v.active.stop() }
func (v faultTarget) startDaemons() error { return v.active.start() }

// A keeper may have replaced a frozen proxy. Then there is nothing to thaw, and SIGCONT has no effect on
// running processes.
func (v faultTarget) freezeProxy() error { return freeze(v.proxies) }
func (v faultTarget) thawProxy() error   { return thaw(v.active.Processes) }
func (v faultTarget) freezeNode() error  { return freeze(v.active.Processes) }
func (v faultTarget) thawNode() error    { return thaw(v.active.Processes) }

// hangLoop stops one of the proxy's threads that run a loop. They can be told by their work: under load, only
// loops are busy.
func (v faultTarget) hangLoop() error {
	var samples [][]thread
	for range threadSamples {
		all, err := v.proxyThreads()
		if err != nil {
			return err
		}
		samples = append(samples, all)
		time.Sleep(threadSampleInterval)
	}
	loop, found := busiest(samples)
	if !found {
		return fmt.Errorf("no thread of %s's proxy was seen to wait for sockets", v.active.name)
	}
	var err error
	v.held.stopper, err = stopThreads([]int{loop.tid})
	return err
}

// How threads are watched. The time is enough for some hundred requests.
const (
	threadSamples        = 30
	threadSampleInterval = 10 * time.Millisecond
)

func (v faultTarget) proxyThreads() (all []thread, err error) {
	list, err := v.proxies()
	if err != nil {
		return nil, err
	}
	for _, p := range list { // HAProxy's master is one of these, but idle
		some, err := threads(p.PID)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

func (v faultTarget) releaseThreads() error {
	v.held.stopper.release()
	return nil
}

func (v faultTarget) keepers() ([]site.Process, error) { return v.active.of(roleKeeper) }
func (v faultTarget) freezeKeeper() error              { return freeze(v.keepers) }

func (v faultTarget) proxies() ([]site.Process, error) { return v.active.of(roleProxy) }

func (v faultTarget) cut() error  { return v.active.CutLink(v.backup.Host) }
func (v faultTarget) heal() error { return v.active.HealLink(v.backup.Host) }

func (v faultTarget) cutToBackup() error { return v.active.Drop(v.backup.Host) }
func (v faultTarget) cutToActive() error { return v.backup.Drop(v.active.Host) }

// partition leaves two of the apps to the active, and the third to the backup.
func (v faultTarget) partition() error { return v.across((*lab.Host).CutLink) }

func (v faultTarget) unpartition() error { return v.across((*lab.Host).HealLink) }

func (v faultTarget) across(do func(a, b *lab.Host) error) error {
	last := len(v.apps) - 1
	var errs []error
	for _, left := range append([]*node{v.active}, v.apps[:last]...) {
		for _, right := range []*node{v.backup, v.apps[last]} {
			errs = append(errs, do(left.Host, right.Host))
		}
	}
	return errors.Join(errs...)
}

// filterTable is a firewall's own table.
const filterTable = "bench"

// filterAdverts drops Tandem's adverts and answers, which are UDP, and VRRP, protocol 112.
func (v faultTarget) filterAdverts() error {
	return v.backup.nft(firewall("udp dport 7947 drop", "ip protocol 112 drop"))
}

// rejectChannel answers like a firewall that does not know this port. The rules cover both ends and both
// directions. So they also affect existing connections, whichever side opened them.
func (v faultTarget) rejectChannel() error {
	rules := firewall("tcp dport 7947 reject with tcp reset", "tcp sport 7947 reject with tcp reset")
	return errors.Join(v.active.nft(rules), v.backup.nft(rules))
}

func (v faultTarget) closePort() error {
	return v.active.nft(firewall(fmt.Sprintf("tcp dport %d tcp flags syn drop", sitePort)))
}

func (v faultTarget) unfilter() error {
	const remove = "add table inet " + filterTable + "; delete table inet " + filterTable
	return errors.Join(v.active.nft(remove), v.backup.nft(remove))
}

// firewall returns a table with these rules for incoming packets.
func firewall(rules ...string) string {
	return "add table inet " + filterTable + " { chain in { type filter hook input priority 0; " + strings.Join(rules, "; ") + "; }; }"
}

func (v faultTarget) unplug() error { return v.active.PortDown() }
func (v faultTarget) plug() error   { return v.active.PortUp() }

func (v faultTarget) dropInboundActive() error    { return v.active.Deafen() }
func (v faultTarget) restoreInboundActive() error { return v.active.Undeafen() }
func (v faultTarget) dropInboundBackup() error    { return v.backup.Deafen() }
func (v faultTarget) restoreInboundBackup() error { return v.backup.Undeafen() }
func (v faultTarget) dropOutbound() error         { return v.active.Silence() }
func (v faultTarget) restoreOutbound() error      { return v.active.Unsilence() }
func (v faultTarget) isolate() error              { return v.active.Isolate() }
func (v faultTarget) unisolate() error            { return v.active.Unisolate() }

// SIGSTOP stops whole processes. A single thread is stopped in the way of debuggers: it is seized, interrupted,
// and released later. The other threads of its process go on running.

// A threadStopper stops threads until it is released.
type threadStopper struct {
	tids    []int
	open    chan struct{} // closed to release the threads
	stopped chan error    // gets one response: nil when all have stopped, or an error
	done    chan struct{} // closed when all were released, or are dead
}

// threadStopTimeout is how long it may take until all threads have stopped.
const threadStopTimeout = time.Second

// stopThreads stops these threads. After an error, none of them is stopped.
func stopThreads(tids []int) (*threadStopper, error) {
	g := &threadStopper{tids: tids, open: make(chan struct{}), stopped: make(chan error, 1), done: make(chan struct{})}
	go g.hold()
	if err := <-g.stopped; err != nil {
		<-g.done
		return nil, err
	}
	return g, nil
}

// release lets all threads run again, and waits for that.
func (g *threadStopper) release() {
	close(g.open)
	<-g.done
}

// hold is the debugger. It must be one thread, because the kernel demands that. It never unlocks this thread.
// So the thread ends with the function, and releases whatever it still holds.
func (g *threadStopper) hold() {
	defer close(g.done)
	runtime.LockOSThread()
	if err := g.stop(); err != nil {
		g.stopped <- err
		return
	}
	g.stopped <- nil
	poll := time.NewTicker(time.Millisecond)
	defer poll.Stop()
	for {
		select {
		case <-g.open:
			for _, tid := range g.tids {
				unix.PtraceDetach(tid) // an error means that the thread is dead
			}
			return
		case <-poll.C:
			g.reap()
		}
	}
}

func (g *threadStopper) stop() error {
	for _, tid := range g.tids {
		if err := unix.PtraceSeize(tid); err != nil {
			return fmt.Errorf("seize thread %d: %w", tid, err)
		}
	}
	for _, tid := range g.tids {
		if err := unix.PtraceInterrupt(tid); err != nil {
			return fmt.Errorf("stop thread %d: %w", tid, err)
		}
	}
	moving := slices.Clone(g.tids)
	for end := time.Now().Add(threadStopTimeout); time.Now().Before(end); time.Sleep(50 * time.Microsecond) {
		moving = slices.DeleteFunc(moving, func(tid int) bool {
			var status unix.WaitStatus
			n, err := unix.Wait4(tid, &status, unix.WALL|unix.WNOHANG, nil)
			return err == nil && n == tid && status.Stopped()
		})
		if len(moving) == 0 {
			return nil
		}
	}
	return fmt.Errorf("threads %v do not stand still within %v", moving, threadStopTimeout)
}

// reap waits for threads that were killed. Until their debugger has done so, their parent does not see the end
// of their process.
func (g *threadStopper) reap() {
	g.tids = slices.DeleteFunc(g.tids, func(tid int) bool {
		var status unix.WaitStatus
		n, err := unix.Wait4(tid, &status, unix.WALL|unix.WNOHANG, nil)
		return err != nil || n == tid && (status.Exited() || status.Signaled())
	})
}

// A thread is a thread of a process.
type thread struct {
	tid  int
	name string
	ran  time.Duration // on a processor
	naps int           // how often it went to sleep by itself
	poll bool          // it is waiting for sockets
}

// threads returns all threads of a process.
func threads(pid int) ([]thread, error) {
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		return nil, err
	}
	var out []thread
	for _, e := range entries {
		tid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		t, err := readThread(fmt.Sprintf("/proc/%d/task/%d/", pid, tid))
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
			continue // it has ended meanwhile
		}
		if err != nil {
			return nil, err
		}
		t.tid = tid
		out = append(out, t)
	}
	return out, nil
}

// readThread reads a thread's folder in /proc.
func readThread(dir string) (t thread, err error) {
	comm, err := os.ReadFile(dir + "comm")
	if err != nil {
		return t, err
	}
	sched, err := os.ReadFile(dir + "schedstat")
	if err != nil {
		return t, err
	}
	wait, err := os.ReadFile(dir + "wchan")
	if err != nil {
		return t, err
	}
	t.name = strings.TrimSpace(string(comm))
	t.poll = strings.Contains(string(wait), "ep_poll") || strings.Contains(string(wait), "epoll_wait") // the kernel's names for it
	t.naps, _ = strconv.Atoi(site.Status(dir, "voluntary_ctxt_switches:"))
	// The first of its numbers is nanoseconds on a processor, see proc(5).
	ran, _, _ := strings.Cut(string(sched), " ")
	ns, err := strconv.ParseInt(ran, 10, 64)
	t.ran = time.Duration(ns)
	return t, err
}

// busiest returns the thread that ran most between the first and the last look. It considers only threads that
// were seen to wait for sockets. (Go has a thread that watches the others. It naps so often that it runs as
// much as a loop under a light load.) It returns false if there is no such thread.
func busiest(samples [][]thread) (maximum thread, found bool) {
	began := map[int]time.Duration{}
	polled := map[int]bool{}
	for i, list := range samples {
		for _, t := range list {
			if i == 0 {
				began[t.tid] = t.ran
			}
			polled[t.tid] = polled[t.tid] || t.poll
		}
	}
	worked := func(t thread) time.Duration { return t.ran - began[t.tid] }
	for _, t := range samples[len(samples)-1] {
		if polled[t.tid] && (!found || worked(t) > worked(maximum)) {
			maximum, found = t, true
		}
	}
	return maximum, found
}
