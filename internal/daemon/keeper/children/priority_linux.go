package children

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// RaisePriority gives all threads of this process the lowest real-time priority. Threads started later inherit it. If real-time
// priority is not allowed, they keep their priority, and the error says what would allow it.
//
// A negative nice value is no substitute. The proxy shares this process's control group, and on a busy host it then
// fails more requests than the punctual adverts save.
//
// All threads must have the same priority. In a test only the sender had a higher one. The kernel's trace of a busy
// machine showed that the sender woke up and took the processor from a thread that was scanning the sender's own stack
// for garbage. Then the sender waited for that thread in a loop: for 160 ms, until the kernel had found a second
// processor for the other thread, or for a second, until the kernel took the real-time priority away for a moment. This
// caused two false takeovers in ten minutes.
func RaisePriority() error {
	usualPriority()
	lowest := &unix.SchedAttr{Size: unix.SizeofSchedAttr, Policy: unix.SCHED_RR, Priority: 1}
	switch err := eachThread(func(id int) error { return unix.SchedSetAttr(id, lowest, 0) }); {
	case err == nil:
		return nil
	case hasCap(unix.CAP_SYS_NICE):
		return fmt.Errorf("SCHED_RR: %w, although CAP_SYS_NICE is granted; "+
			"the control group may have no real-time budget, or a sandbox may forbid it", err)
	default:
		return fmt.Errorf("SCHED_RR: %w; CAP_SYS_NICE or RLIMIT_RTPRIO grants it", err)
	}
}

// Again executes this program again in this process, with env and with the priority that it was started with. It returns
// only if that fails.
func Again(env []string) error {
	runtime.LockOSThread() // the new program has the priority of this thread
	defer runtime.UnlockOSThread()
	if usual := usualPriority(); usual != nil {
		_ = eachThread(func(id int) error { // lowering is always allowed
			attr := *usual
			return unix.SchedSetAttr(id, &attr, 0)
		})
	}
	return fmt.Errorf("start again: %w", syscall.Exec("/proc/self/exe", os.Args, env))
}

// eachThread calls f for every thread of this process, except those that end meanwhile. A new thread inherits the
// priority of the thread that starts it, which f may not have changed by then. So eachThread repeats until there is no
// new thread.
func eachThread(f func(id int) error) error {
	seen := make(map[int]bool)
	for {
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		before := len(seen)
		for _, d := range threads {
			id, err := strconv.Atoi(d.Name())
			if err != nil || seen[id] {
				continue
			}
			seen[id] = true
			if err := f(id); err != nil && err != unix.ESRCH {
				return err
			}
		}
		if len(seen) == before {
			return nil
		}
	}
}

// usualPriority is the priority that this process was started with. Its children get it, too. nil: unknown.
var usualPriority = sync.OnceValue(func() *unix.SchedAttr {
	attr, err := unix.SchedGetAttr(0, 0)
	if err != nil {
		return nil
	}
	return attr
})

// atUsualPriority calls f on a thread with the usual priority, which is never used again.
func atUsualPriority(f func()) {
	collecting.Lock()
	defer collecting.Unlock()
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // waits until a running collection has ended, and prevents new ones
	onThrowawayThread(func() {
		if usual := usualPriority(); usual != nil {
			attr := *usual                 // a copy, since the call writes to it
			unix.SchedSetAttr(0, &attr, 0) // always allowed, since it does not raise the priority
		}
		f()
	})
}

// onThrowawayThread calls f on a thread that is never used again. That cannot be the main thread: the runtime keeps it,
// and /proc/PID/status shows its rights as those of the process.
func onThrowawayThread(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if unix.Gettid() == os.Getpid() {
			onThrowawayThread(f) // this thread is locked, so f runs on another one
			runtime.UnlockOSThread()
			return
		}
		f()
	}()
	<-done
}

// Wait does what cmd.Wait does, but removes the ended process at the usual priority.
//
// When a process with several threads ends, its last thread wakes the parent, and then removes its own entries from
// /proc. A parent with real-time priority takes the processor from it halfway, and then waits for those entries in a loop
// inside the kernel. Nothing ordinary runs on that processor until the kernel interrupts the loop, after a second.
func Wait(cmd *exec.Cmd) (err error) {
	// WNOWAIT leaves the process where it is. If this call fails, the next one says why.
	for unix.Waitid(unix.P_PID, cmd.Process.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
	var state *os.ProcessState
	atUsualPriority(func() { state, err = cmd.Process.Wait() })
	// This waits for the rest of the output, and closes the pipes. That may take long, so it must not keep other processes
	// from starting. Its error only says that the process is gone.
	cmd.Wait()
	if err == nil && !state.Success() {
		return &exec.ExitError{ProcessState: state}
	}
	return err
}
