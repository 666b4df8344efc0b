package agent

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"golang.org/x/sys/unix"
)

// outputGrace is how long output is still read after a process and its group have ended. A child that left the group
// may keep the pipe open forever.
const outputGrace = time.Second

// outputWait is how long the agent waits for the last output of a process before it handles the end. Usually this takes
// microseconds.
const outputWait = 50 * time.Millisecond

// groupPause is the pause between two looks for the rest of a group.
const groupPause = 50 * time.Millisecond

// process is one run of a program.
type process struct {
	index int // in the plan
	cmd   *exec.Cmd
	grace atomic.Bool   // between SIGTERM and SIGKILL: its group may outlive the process
	ended chan struct{} // closed when the process and its whole group have ended
}

// startProcess starts a program in a process group of its own. Signals go to the whole group, so they also reach a
// program behind a shell. The kernel kills the program when the agent dies. When the program has ended, it is sent to
// exits, which has room for it. Its goroutine, in running, ends when its output has ended too, which may be up to
// outputGrace later.
func startProcess(index int, cfg config.Process, env []string, out, errs *stream, running *sync.WaitGroup, exits chan<- *process) (*process, error) {
	p := &process{index: index, cmd: exec.Command(cfg.Command[0], cfg.Command[1:]...), ended: make(chan struct{})}
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	p.cmd.Dir, p.cmd.Env = cfg.Directory, append(append(os.Environ(), env...), cfg.Env...)
	var copying sync.WaitGroup
	outPipe, err := newPipe(out, &copying)
	if err != nil {
		return nil, err
	}
	errPipe, err := newPipe(errs, &copying)
	if err != nil {
		outPipe.close()
		return nil, err
	}
	p.cmd.Stdout, p.cmd.Stderr = outPipe.end, errPipe.end
	begun := make(chan error)
	running.Go(func() {
		// Pdeathsig refers to the thread that started the child, not to the process. So this thread must not end before
		// the child.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := p.cmd.Start()
		outPipe.end.Close()
		errPipe.end.Close()
		if err == nil {
			out.pid.Store(int64(p.cmd.Process.Pid))
			errs.pid.Store(int64(p.cmd.Process.Pid))
		}
		begun <- err
		if err == nil {
			awaitDeath(p.cmd.Process.Pid)
			for p.grace.Load() && groupLives(p.cmd.Process.Pid) { // a shell dies at once, while the program behind it finishes its requests
				time.Sleep(groupPause)
			}
			p.signal(syscall.SIGKILL) // kill the rest of its group before another process can get its ID, which is also the group's
			_ = p.cmd.Wait()          // ProcessState says how it ended
			close(p.ended)
		}
		printed := make(chan struct{})
		go func() { defer close(printed); copying.Wait() }()
		select {
		case <-printed: // read its last lines BEFORE the end is handled, so that they come before the consequences in the log
		case <-time.After(outputWait):
		}
		if err == nil {
			exits <- p
		}
		late := time.AfterFunc(outputGrace, func() { outPipe.close(); errPipe.close() })
		<-printed
		late.Stop()
	})
	return p, <-begun
}

// signal sends a signal to the whole group. It is not an error if the group has ended.
func (p *process) signal(sig syscall.Signal) {
	switch sig {
	case syscall.SIGTERM:
		p.grace.Store(true)
	case syscall.SIGKILL:
		p.grace.Store(false)
	}
	select {
	case <-p.ended:
	default:
		_ = syscall.Kill(-p.cmd.Process.Pid, sig)
	}
}

// awaitDeath waits until the child pid has died, but does not reap it.
func awaitDeath(pid int) {
	for unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
}

// exitCode returns the code that a shell would return: the exit code, or 128 + the signal. Call it only after ended.
func (p *process) exitCode() int {
	status := p.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if status.Signaled() {
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}

// pipe receives the output of a process.
type pipe struct{ end, read *os.File }

// newPipe returns a pipe that is read to its end by a goroutine in copying.
func newPipe(s *stream, copying *sync.WaitGroup) (pipe, error) {
	r, end, err := os.Pipe()
	if err != nil {
		return pipe{}, err
	}
	copying.Go(func() {
		defer r.Close()
		_, _ = io.Copy(struct{ io.Writer }{s}, r) // the error only says that the output has ended
		s.split.End()
	})
	return pipe{end, r}, nil
}

func (p pipe) close() {
	p.end.Close()
	p.read.Close()
}

// reaper reaps orphans, which the kernel assigns to process 1. It does not touch processes that the agent itself has
// started.
type reaper struct {
	mu  sync.Mutex   // protects own; held while a process is started, so that the process is not taken for an orphan
	own map[int]bool // IDs of processes that the agent has started and not yet forgotten
}

// start starts a process that the reaper does not touch.
func (r *reaper) start(begin func() (*process, error)) (*process, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, err := begin()
	if err == nil {
		if r.own == nil {
			r.own = map[int]bool{}
		}
		r.own[p.cmd.Process.Pid] = true
	}
	return p, err
}

// forget says that p has ended and was waited for. Another process may now get its ID.
func (r *reaper) forget(p *process) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.own, p.cmd.Process.Pid)
}

// loop reaps until ctx ends, if this is process 1.
func (r *reaper) loop(ctx context.Context) {
	if os.Getpid() != 1 {
		return
	}
	died := make(chan os.Signal, 1) // one is enough, since reap takes all
	signal.Notify(died, syscall.SIGCHLD)
	defer signal.Stop(died)
	for {
		r.reap()
		select {
		case <-died:
		case <-ctx.Done():
			return
		}
	}
}

// reap reaps all dead children except those that the agent has started. wait4(-1) would also take the status of the
// agent's own processes.
func (r *reaper) reap() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, pid := range deadChildren(os.Getpid()) {
		if !r.own[pid] {
			_, _ = syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
		}
	}
}

// deadChildren returns the zombies whose parent is parent.
func deadChildren(parent int) []int {
	var dead []int
	for _, o := range processes() {
		if o.zombie && o.parent == parent {
			dead = append(dead, o.pid)
		}
	}
	return dead
}

// groupLives reports whether any process of a group still runs. kill(2) cannot tell, since it also finds zombies.
func groupLives(group int) bool {
	return slices.ContainsFunc(processes(), func(o stat) bool { return o.group == group && !o.zombie })
}

// stat is what the kernel says about a process.
type stat struct {
	pid, parent, group int
	zombie             bool
}

// processes returns all processes, from the files of proc(5).
func processes() []stat {
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	var all []stat
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			continue // it has ended
		}
		var o stat
		var state string
		// pid (name) state parent group …; the name may contain spaces and parentheses
		_, after := fmt.Sscan(string(text[bytes.LastIndexByte(text, ')')+1:]), &state, &o.parent, &o.group)
		_, before := fmt.Sscan(string(text), &o.pid)
		if after == nil && before == nil {
			o.zombie = state == "Z" || state == "X"
			all = append(all, o)
		}
	}
	return all
}
