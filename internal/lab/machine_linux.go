package lab

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const (
	startLimit     = 20 * time.Second // for a host to start a program
	endLimit       = 20 * time.Second // for the kernel to end a host
	netlinkTimeout = 10 * time.Second // for the kernel to answer on netlink
)

// A machine is one life of a host (from power on to power off) or the switch: an init process and its namespaces.
type machine struct {
	name  string
	init  *exec.Cmd
	wire  *wire
	tasks *sync.WaitGroup // the lab's; Close waits for watch and for the goroutines that feed Writers
	dead  chan struct{}   // closed when all its processes have ended and been settled

	mu      sync.Mutex
	nextID  int
	starts  map[int]chan started // starts without an answer yet; each channel has room for the answer
	running map[int]*Process
	ended   bool // no more processes

	use sync.RWMutex // write-locked to close the following two
	net *os.File     // the network namespace; nil once released
	nl  *netlink.Handle
}

// newMachine starts an init in new namespaces, and waits until it is set up.
func newMachine(role, name string, tasks *sync.WaitGroup) (*machine, error) {
	w, theirs, err := newWire()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	cmd := exec.Command("/proc/self/exe")
	cmd.Args = []string{"tandem-lab-" + role, name}
	cmd.Env = append(os.Environ(), roleEnv+"="+role)
	cmd.Stderr = os.Stderr
	cmd.ExtraFiles = []*os.File{theirs}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC,
		Setsid:     true,
	}
	if err := cmd.Start(); err != nil {
		w.close()
		return nil, fmt.Errorf("lab: %s: %w", name, err)
	}
	theirs.Close()
	m := &machine{
		name: name, init: cmd, wire: w, tasks: tasks, dead: make(chan struct{}),
		starts: map[int]chan started{}, running: map[int]*Process{},
	}
	err = awaitReady(w, false)
	if err == nil {
		err = m.open()
	}
	tasks.Go(m.watch)
	if err != nil {
		m.kill()
		<-m.dead
		m.release()
		return nil, fmt.Errorf("lab: %s: %w", name, err)
	}
	return m, nil
}

// open opens the network namespace.
func (m *machine) open() error {
	f, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", m.init.Process.Pid))
	if err != nil {
		return err
	}
	m.net = f
	if m.nl, err = netlink.NewHandleAt(netns.NsHandle(f.Fd()), unix.NETLINK_ROUTE); err != nil {
		return err
	}
	return m.nl.SetSocketTimeout(netlinkTimeout)
}

// watch handles the init's messages until it ends, and then settles the processes that ran there.
func (m *machine) watch() {
	defer close(m.dead)
	buf := make([]byte, maxMessage)
	for {
		msg, fds, err := m.wire.receive(buf)
		if err != nil {
			break
		}
		switch {
		case msg.Started != nil:
			m.finishStart(*msg.Started, fds)
		case msg.Exited != nil:
			closeAll(fds)
			m.exited(msg.Exited.ID, unix.WaitStatus(msg.Exited.Status))
		default:
			closeAll(fds)
		}
	}
	m.wire.close()
	m.init.Process.Kill() // it ends by itself at this point; the kill is for one that does not
	m.init.Wait()
	m.mu.Lock()
	m.ended = true
	left := m.running
	m.running = nil
	for _, c := range m.starts {
		close(c)
	}
	m.starts = nil
	m.mu.Unlock()
	for _, p := range left {
		m.tasks.Go(func() { p.finish(unix.WaitStatus(unix.SIGKILL)) })
	}
}

// kill ends all processes of the machine. When the init of a pid namespace dies, the kernel kills the others, but only once
// that init has been scheduled. So kill also signals the processes that it knows of.
func (m *machine) kill() {
	m.init.Process.Kill()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.running {
		p.Signal(syscall.SIGKILL)
	}
}

// awaitEnd waits for the end after a kill.
func (m *machine) awaitEnd() error {
	select {
	case <-m.dead:
		return nil
	case <-time.After(endLimit):
		return fmt.Errorf("lab: %s: still not dead %v after SIGKILL; it may hang in the kernel (state D)", m.name, endLimit)
	}
}

// release closes the network namespace, which ends with its last socket. Call it only after bury.
func (m *machine) release() {
	m.use.Lock()
	defer m.use.Unlock()
	if m.nl != nil {
		m.nl.Close()
	}
	if m.net != nil {
		m.net.Close()
	}
	m.nl, m.net = nil, nil
}

// finishStart notes the result of a start.
func (m *machine) finishStart(s started, fds []int) {
	m.mu.Lock()
	c := m.starts[s.ID]
	delete(m.starts, s.ID)
	p := m.running[s.ID]
	if s.Error != "" {
		delete(m.running, s.ID)
	} else if len(fds) == 1 && p != nil {
		p.adopt(s.Pid, fds[0])
		fds = nil
	} else if len(fds) == 1 {
		unix.PidfdSendSignal(fds[0], unix.SIGKILL, nil, 0) // the call that started it no longer waits for it
	}
	m.mu.Unlock()
	closeAll(fds)
	if c != nil {
		c <- s
	}
}

func (m *machine) exited(id int, status unix.WaitStatus) {
	m.mu.Lock()
	p := m.running[id]
	delete(m.running, id)
	m.mu.Unlock()
	if p != nil {
		m.tasks.Go(func() { p.finish(status) })
	}
}

// do calls f on this goroutine, on a thread that is in the machine's network namespace meanwhile.
func (m *machine) do(f func() error) (err error) {
	runtime.LockOSThread()
	home, err := netns.Get()
	if err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("lab: %w", err)
	}
	defer func() {
		defer home.Close()
		if lost := netns.Set(home); lost != nil { // the thread then stays locked, and the runtime ends it with its goroutine
			err = errors.Join(err, fmt.Errorf("lab: this thread cannot leave the network of %s: %w", m.name, lost))
			return
		}
		runtime.UnlockOSThread()
	}()
	if err := m.enter(); err != nil {
		return fmt.Errorf("lab: enter the network of %s: %w", m.name, err)
	}
	return f()
}

// enter moves the calling thread to the machine's network namespace.
func (m *machine) enter() error {
	m.use.RLock()
	defer m.use.RUnlock()
	if m.net == nil {
		return ErrOff
	}
	return netns.Set(netns.NsHandle(m.net.Fd()))
}

// withNetlink calls f with a netlink handle of the machine's network namespace.
func (m *machine) withNetlink(f func(nl *netlink.Handle) error) error {
	m.use.RLock()
	defer m.use.RUnlock()
	if m.nl == nil {
		return ErrOff
	}
	return f(m.nl)
}

const (
	maxMessage = 160 << 10        // bytes of one message: fits a socket buffer of the default size
	maxFiles   = 3                // descriptors in one message
	sendLimit  = 10 * time.Second // for a helper to take a message; helpers themselves wait for ever
)

// A message goes between the processes of a lab. One of its fields is set.
type message struct {
	Failed *failure `json:",omitempty"` // init → process that started it: setup has failed
	Ready  bool     `json:",omitempty"` // init → process that started it: setup is complete

	Start   *start   `json:",omitempty"` // lab → host's init, with stdin, stdout, stderr
	Started *started `json:",omitempty"` // host's init → lab, with the pidfd
	Exited  *exited  `json:",omitempty"` // host's init → lab

	Listen    *int    `json:",omitempty"` // program → outer: the port on 127.0.0.1
	Listening *string `json:",omitempty"` // outer → program: "" with the listening socket, else the error
}

type start struct {
	ID   int
	Path string
	Argv []string
	Env  []string
	Dir  string
}

type started struct {
	ID, Pid int
	Error   string `json:",omitempty"`
}

type exited struct {
	ID     int
	Status uint32 // wait status
}

// A wire carries messages and descriptors between two processes. One goroutine may receive; any may send.
type wire struct {
	conn    *net.UnixConn
	sending sync.Mutex
	limit   time.Duration // for one send; 0: as long as it takes
}

// newWire makes a connected pair: one end for this process, the other as a file for a child.
func newWire() (*wire, *os.File, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("lab: socketpair: %w", err)
	}
	theirs := os.NewFile(uintptr(pair[1]), "lab-wire")
	ours, err := wireOf(os.NewFile(uintptr(pair[0]), "lab-wire"))
	if err != nil {
		theirs.Close()
		return nil, nil, err
	}
	ours.limit = sendLimit
	return ours, theirs, nil
}

// wireOf makes a wire of a socket, and closes the file in which the socket came.
func wireOf(f *os.File) (*wire, error) {
	defer f.Close()
	c, err := net.FileConn(f)
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	u, ok := c.(*net.UnixConn)
	if !ok {
		c.Close()
		return nil, errors.New("lab: not a unix socket")
	}
	return &wire{conn: u}, nil
}

// send sends one message with descriptors, which stay open here.
func (w *wire) send(m message, fds ...int) error {
	data, err := json.Marshal(m)
	if err != nil {
		return fmt.Errorf("lab: %w", err)
	}
	if len(data) > maxMessage {
		return fmt.Errorf("lab: arguments and environment of %d bytes; at most %d are allowed", len(data), maxMessage)
	}
	var rights []byte
	if len(fds) > 0 {
		rights = unix.UnixRights(fds...)
	}
	w.sending.Lock()
	defer w.sending.Unlock()
	if w.limit > 0 {
		w.conn.SetWriteDeadline(time.Now().Add(w.limit))
	}
	if _, _, err := w.conn.WriteMsgUnix(data, rights, nil); err != nil {
		return fmt.Errorf("lab: %w", err)
	}
	return nil
}

// receive waits for one message. The descriptors belong to the caller. io.EOF means that the other side is gone.
func (w *wire) receive(buf []byte) (m message, fds []int, err error) {
	oob := make([]byte, unix.CmsgSpace(4*maxFiles))
	n, oobn, flags, _, err := w.conn.ReadMsgUnix(buf, oob)
	if err != nil {
		return m, nil, err
	}
	if n == 0 {
		return m, nil, io.EOF
	}
	if fds, err = parseRights(oob[:oobn]); err != nil {
		return m, nil, err
	}
	if flags&(unix.MSG_TRUNC|unix.MSG_CTRUNC) != 0 {
		err = errors.New("lab: message cut short")
	} else {
		err = json.Unmarshal(buf[:n], &m)
	}
	if err != nil {
		closeAll(fds)
		return m, nil, err
	}
	return m, fds, nil
}

func parseRights(oob []byte) ([]int, error) {
	if len(oob) == 0 {
		return nil, nil
	}
	controls, err := unix.ParseSocketControlMessage(oob)
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	var fds []int
	for i := range controls {
		more, err := unix.ParseUnixRights(&controls[i])
		if err != nil {
			closeAll(fds)
			return nil, fmt.Errorf("lab: %w", err)
		}
		fds = append(fds, more...)
	}
	return fds, nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		unix.Close(fd)
	}
}

func (w *wire) close() { w.conn.Close() }
