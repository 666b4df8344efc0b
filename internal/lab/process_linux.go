package lab

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A Process runs in a host. Its methods may be called from any goroutine.
type Process struct {
	id    int
	sinks []*sink
	done  chan struct{} // closed when ended and err is set

	mu      sync.Mutex
	pid     int
	hostPid int
	pidfd   int // -1 once it has ended
	err     error
}

// start runs a program in the machine.
func (m *machine) start(c Command) (*Process, error) {
	if !m.begin() {
		return nil, ErrOff
	}
	defer m.tasks.Done()
	p := &Process{done: make(chan struct{}), pidfd: -1}
	files, err := p.plumb(c, m.tasks)
	defer closeFiles(files)
	if err != nil {
		return nil, err
	}
	answer, ok := m.register(p)
	if !ok {
		return nil, ErrOff
	}
	err = m.wire.send(message{Start: requestOf(p.id, c)}, int(files[0].Fd()), int(files[1].Fd()), int(files[2].Fd()))
	if errors.Is(err, unix.EPIPE) || errors.Is(err, unix.ECONNRESET) || errors.Is(err, net.ErrClosed) {
		err = ErrOff
	}
	if err == nil {
		select {
		case s, ok := <-answer:
			switch {
			case !ok:
				err = ErrOff
			case s.Error != "":
				err = errors.New("lab: " + m.name + ": " + s.Error)
			}
		case <-time.After(startLimit):
			err = fmt.Errorf("lab: %s: no program started within %v", m.name, startLimit)
		}
	}
	if err != nil {
		m.forget(p)
		return nil, err
	}
	return p, nil
}

// begin adds a task, unless the machine has ended.
func (m *machine) begin() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.ended {
		m.tasks.Add(1) // under the lock: watch still runs, so Close cannot have stopped waiting for tasks
	}
	return !m.ended
}

// register adds a process to those that run, so that it learns of its end.
func (m *machine) register(p *Process) (answer chan started, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ended {
		return nil, false
	}
	m.nextID++
	p.id = m.nextID
	answer = make(chan started, 1)
	m.starts[p.id], m.running[p.id] = answer, p
	return answer, true
}

func (m *machine) forget(p *Process) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.starts, p.id)
	delete(m.running, p.id)
}

// noState tells a service that it has no state directory. Otherwise all hosts would share one in the system's /var/lib.
const noState = "STATE_DIRECTORY="

// requestOf returns the request to start c, with defaults filled in.
func requestOf(id int, c Command) *start {
	if c.Path == "" {
		c.Path = "/proc/self/exe"
	}
	if c.Env == nil {
		c.Env = os.Environ()
	}
	if !slices.ContainsFunc(c.Env, func(v string) bool { return strings.HasPrefix(v, noState) }) {
		c.Env = append(slices.Clip(c.Env), noState)
	}
	name := path.Base(c.Path)
	if c.Path == "/proc/self/exe" {
		name = path.Base(os.Args[0])
	}
	return &start{ID: id, Path: c.Path, Argv: append([]string{name}, c.Args...), Env: c.Env, Dir: c.Dir}
}

// plumb opens the three files that the program gets, and the sinks behind them. The caller closes the files, even after an
// error. A sink ends when no process has its file open any more.
func (p *Process) plumb(c Command, tasks *sync.WaitGroup) (files []*os.File, err error) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	files = []*os.File{null}
	for i, w := range []any{c.Stdout, c.Stderr} {
		var f *os.File
		switch w := w.(type) {
		case nil:
			f, err = reopen(null)
		case *os.File:
			f, err = reopen(w)
		default:
			if i == 1 && sameWriter(c.Stdout, c.Stderr) {
				f, err = reopen(files[1])
				break
			}
			var s *sink
			if s, f, err = newSink(w.(io.Writer), tasks); err == nil {
				p.sinks = append(p.sinks, s)
			}
		}
		if err != nil {
			return files, fmt.Errorf("lab: %w", err)
		}
		files = append(files, f)
	}
	return files, nil
}

// reopen makes a second descriptor of the same open file, so that all files can be closed in the same way.
func reopen(f *os.File) (*os.File, error) {
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), f.Name()), nil
}

func sameWriter(a, b any) bool {
	return a != nil && b != nil && reflect.TypeOf(a) == reflect.TypeOf(b) && reflect.TypeOf(a).Comparable() && a == b
}

func closeFiles(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}

// adopt takes the pidfd, which also knows the pid in our own pid namespace.
func (p *Process) adopt(hostPid, pidfd int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hostPid, p.pidfd = hostPid, pidfd
	info, err := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", pidfd))
	if err != nil {
		return
	}
	for line := range strings.Lines(string(info)) {
		if n, _ := fmt.Sscanf(line, "Pid: %d", &p.pid); n == 1 {
			p.pid = max(p.pid, 0) // -1: it has ended already
		}
	}
}

// finish settles an ended process: it waits for the Writers, and then closes done.
func (p *Process) finish(status unix.WaitStatus) {
	p.mu.Lock()
	if p.pidfd >= 0 {
		unix.Close(p.pidfd)
		p.pidfd = -1
	}
	p.mu.Unlock()
	for _, s := range p.sinks {
		s.drain()
	}
	if status != 0 {
		e := &ExitError{Code: status.ExitStatus()}
		if status.Signaled() {
			e.Signal = int(status.Signal())
		}
		p.err = e
	}
	close(p.done)
}

// Pid returns the process id that the lab's own /proc shows; 0 if the process ended before it could be read.
func (p *Process) Pid() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pid
}

// HostPid returns the process id that the host's own /proc shows.
func (p *Process) HostPid() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hostPid
}

// Signal sends a signal, or returns os.ErrProcessDone if the process has ended. It never reaches another process.
func (p *Process) Signal(sig os.Signal) error {
	s, ok := sig.(syscall.Signal)
	if !ok {
		return fmt.Errorf("lab: %v is not a signal of this system", sig)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pidfd < 0 {
		return os.ErrProcessDone
	}
	err := unix.PidfdSendSignal(p.pidfd, s, nil, 0)
	if errors.Is(err, unix.ESRCH) {
		return os.ErrProcessDone
	}
	return err
}

// Done is closed once the process has ended and all its output has been handed to Stdout and Stderr. Later output of processes
// that it left behind is handed on, too, until they end.
func (p *Process) Done() <-chan struct{} { return p.done }

// Wait waits for Done. It returns nil for exit code 0, and an *ExitError otherwise.
func (p *Process) Wait() error {
	<-p.done
	return p.err
}

// A sink hands the output of a pipe to a Writer. It runs until no process has the pipe's other end open any more, which may be
// long after its own process has ended.
type sink struct {
	r       *os.File
	w       io.Writer
	drained chan struct{} // closed when the content of the pipe at the call of drain has been handed on, or at the end
	once    sync.Once
}

// newSink starts a sink and returns the file that feeds it. The caller closes that file after passing it on.
func newSink(w io.Writer, tasks *sync.WaitGroup) (*sink, *os.File, error) {
	r, theirs, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	unix.SetNonblock(int(theirs.Fd()), false)
	s := &sink{r: r, w: w, drained: make(chan struct{})}
	tasks.Go(s.run)
	return s, theirs, nil
}

// run copies the output. If the Writer fails, run goes on reading, so that the program never blocks on a full pipe.
func (s *sink) run() {
	defer s.once.Do(func() { close(s.drained) })
	defer s.r.Close()
	buf := make([]byte, 32<<10)
	for {
		n, err := s.r.Read(buf)
		s.write(buf[:n])
		if errors.Is(err, os.ErrDeadlineExceeded) {
			s.r.SetReadDeadline(time.Time{})
			s.empty(buf)
			s.once.Do(func() { close(s.drained) })
			continue
		}
		if err != nil {
			return
		}
	}
}

// empty reads what is in the pipe now, but not what other processes write later.
func (s *sink) empty(buf []byte) {
	raw, err := s.r.SyscallConn()
	if err != nil {
		return
	}
	var inPipe uint32
	raw.Control(func(fd uintptr) { inPipe, _ = unix.IoctlGetUint32(int(fd), unix.TIOCINQ) }) // which is FIONREAD
	for left := int(inPipe); left > 0; {
		n := 0
		raw.Control(func(fd uintptr) { n, _ = unix.Read(int(fd), buf) })
		if n <= 0 {
			return
		}
		s.write(buf[:n])
		left -= n
	}
}

func (s *sink) write(b []byte) {
	if len(b) > 0 && s.w != nil {
		if _, err := s.w.Write(b); err != nil {
			s.w = nil
		}
	}
}

// drain returns when everything that was written to the pipe before the call has been handed on.
func (s *sink) drain() {
	s.r.SetReadDeadline(time.Unix(1, 0))
	<-s.drained
}
