package main

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/site"
	"golang.org/x/sys/unix"
)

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

// stoppedInPoll reports whether a stopped thread was in a system call on an epoll descriptor.
func stoppedInPoll(tid int) bool {
	call, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", tid))
	if err != nil {
		return false
	}
	var number, fd int
	if _, err := fmt.Sscan(string(call), &number, &fd); err != nil || number < 0 {
		return false
	}
	file, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", tid, fd))
	return file == "anon_inode:[eventpoll]"
}

// busiest returns the thread that has run most between two samples, of those that now wait for sockets. It returns false
// if none of these has run.
func busiest(before, now []thread) (maximum thread, found bool) {
	began := map[int]time.Duration{}
	for _, t := range before {
		began[t.tid] = t.ran
	}
	var most time.Duration
	for _, t := range now {
		if worked := t.ran - began[t.tid]; t.poll && worked > most {
			maximum, most = t, worked
		}
	}
	return maximum, most > 0
}
