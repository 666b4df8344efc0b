package ipc

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/logqueue"
	"github.com/tandem-lb/tandem/internal/sys/profile"
)

// queueLen limits the messages that wait to be sent. A process reads its messages in microseconds. If it is this far
// behind, it hangs.
const queueLen = 256

// ErrBacklog says that the other process has not read for a long time. The message was not queued.
var ErrBacklog = errors.New("ipc: the other process does not read its messages")

// Conn is one end of a pair. [Conn.Send] may be called from any goroutine and never blocks. Run must be called once.
//
// A process that pauses, because it was stopped or the machine is busy, does not lose its connection. Messages wait for
// it, but of each kind of state only the newest one. So the process is up to date as soon as it reads again.
type Conn struct {
	sock     *net.UnixConn
	more     chan struct{} // signals that the queue is not empty
	toKeeper bool          // made from KeeperEnd
	profiles bool          // it answers [Profile]

	mu      sync.Mutex // protects what follows
	queue   []outgoing
	writing time.Time // when the present write began; zero: there is none
}

type outgoing struct {
	m   Message
	fds []int
}

func (o outgoing) close() {
	for _, fd := range o.fds {
		unix.Close(fd)
	}
}

// Copy returns another descriptor of f, which the caller must close. File.Fd would make f blocking. That property
// belongs to the socket, not to the descriptor, so it would also affect other processes: their event loops would hang
// in accept.
func Copy(f *os.File) (int, error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return -1, fmt.Errorf("ipc: copy descriptor: %w", err)
	}
	var (
		fd     int
		failed error
	)
	err = raw.Control(func(of uintptr) { fd, failed = unix.FcntlInt(of, unix.F_DUPFD_CLOEXEC, 0) })
	if err = errors.Join(err, failed); err != nil {
		return -1, fmt.Errorf("ipc: copy descriptor: %w", err)
	}
	return fd, nil
}

// Pair returns two connected ends. Pass them to [New] in this process, or as descriptors to another one.
func Pair() (a, b *os.File, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("ipc: socketpair: %w", err)
	}
	return os.NewFile(uintptr(fds[0]), "ipc-a"), os.NewFile(uintptr(fds[1]), "ipc-b"), nil
}

// New makes a Conn from one end of a pair. It closes f.
func New(f *os.File) (*Conn, error) {
	defer f.Close()
	c, err := net.FileConn(f)
	if err != nil {
		return nil, fmt.Errorf("ipc: %w", err)
	}
	sock, ok := c.(*net.UnixConn)
	if !ok {
		c.Close()
		return nil, fmt.Errorf("ipc: descriptor is a %T, not a unix socket", c)
	}
	conn := FromUnix(sock)
	conn.toKeeper = f.Name() == keeperEnd
	conn.profiles = conn.toKeeper
	return conn, nil
}

const keeperEnd = "keeper"

// KeeperEnd returns a child's end of the pair with the keeper that started it. A Conn made from it sends [LogDropped]
// and answers [Profile] by itself.
func KeeperEnd() *os.File { return os.NewFile(3, keeperEnd) }

// AllowProfiles makes a Conn to a later keeper answer [Profile], too. Call it before Run.
func (c *Conn) AllowProfiles() { c.profiles = true }

// FromUnix makes a Conn from a connected socket. The Conn closes the socket.
func FromUnix(sock *net.UnixConn) *Conn {
	return &Conn{sock: sock, more: make(chan struct{}, 1)}
}

// Send queues m for the other process, with copies of the files' descriptors. The caller keeps its files. m is encoded
// later, so it must not change any more. A newer state replaces an older one that still waits. Send fails with
// [ErrBacklog] if the queue is full.
func (c *Conn) Send(m Message, files ...*os.File) error {
	out := outgoing{m: m}
	for _, f := range files {
		fd, err := Copy(f)
		if err != nil {
			out.close()
			return err
		}
		out.fds = append(out.fds, fd)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if isState(m) {
		c.queue = slices.DeleteFunc(c.queue, func(o outgoing) bool { return o.m.kind() == m.kind() })
	}
	if len(c.queue) >= queueLen {
		out.close()
		return ErrBacklog
	}
	c.queue = append(c.queue, out)
	chans.Wake(c.more)
	return nil
}

// isState reports whether a message contains a whole state, so that a newer message of its kind replaces it.
func isState(m Message) bool {
	switch m.(type) {
	case *KeeperState, *ProxyState, *PackedState, *Pools, *Cluster, *Clients, *Certify, *StoreCerts, *CertsStored, *Issue, *IssueAck, *LogDropped:
		return true
	}
	return false
}

// Stuck returns how long the other process has not read what is being sent; 0: it reads.
func (c *Conn) Stuck() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writing.IsZero() {
		return 0
	}
	return time.Since(c.writing)
}

// dequeue returns the next message to send, if there is one. A call means that the previous message was sent.
func (c *Conn) dequeue() (out outgoing, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.queue) == 0 {
		c.writing = time.Time{}
		return out, false
	}
	out, c.queue[0] = c.queue[0], outgoing{}
	c.queue, c.writing = c.queue[1:], time.Now()
	return out, true
}

// Run sends queued messages. It calls handle with each received message, in order and from one goroutine. handle must
// close the message's files. Run returns nil when ctx ends, and io.EOF when the other process is gone. It always closes
// the connection.
func (c *Conn) Run(ctx context.Context, handle func(Message, []*os.File)) error {
	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error { return c.receive(handle) })
	g.Go(func() error { return c.send(gctx) })
	g.Go(func() error {
		<-gctx.Done()
		return c.sock.Close()
	})
	err := g.Wait()
	c.dropQueue()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// Close ends the connection at once, and makes Run return.
func (c *Conn) Close() error { return c.sock.Close() }

func (c *Conn) receive(handle func(Message, []*os.File)) error {
	for {
		m, files, err := read(c.sock)
		if err != nil {
			return err
		}
		if p, ok := m.(*Profile); ok && c.profiles && len(files) == 1 {
			go profile.Send(files[0], p.Request)
			continue
		}
		handle(m, files)
	}
}

func (c *Conn) send(ctx context.Context) error {
	var drops <-chan struct{}
	if c.toKeeper {
		drops = logqueue.Drops()
	}
	for {
		out, ok := c.dequeue()
		if !ok {
			select {
			case <-ctx.Done():
				return nil
			case <-c.more:
			case <-drops:
				c.Send(&LogDropped{Lines: logqueue.Dropped()})
			}
			continue
		}
		err := write(c.sock, out.m, out.fds)
		out.close()
		if err != nil {
			return err
		}
	}
}

// dropQueue closes the descriptors of messages that will never be sent.
func (c *Conn) dropQueue() {
	for {
		out, ok := c.dequeue()
		if !ok {
			return
		}
		out.close()
	}
}

const (
	// MaxBody limits the body of one message, in bytes. The longest message is a proxy's report, with up to 1 KiB
	// for each backend.
	MaxBody = 64 << 20
	// MaxFiles limits the descriptors of one message: 4096 listening sockets, and two others.
	MaxFiles = 4096 + 2

	frameFiles = 250 // of one frame; the kernel's own limit, SCM_MAX_FD, is 253

	firstPart = 64 << 10 // of a body is copied, to be sent together with the header

	headerLen = 8 // kind u16, descriptors u16, body length u32, big endian
)

// Errors of a frame that cannot be read or written. The connection is useless after any of them.
var (
	ErrTooLarge = errors.New("ipc: message too large")
	ErrKind     = errors.New("ipc: message of unknown kind")
	ErrFiles    = errors.New("ipc: wrong number of descriptors in message")
)

// write sends one message.
func write(c *net.UnixConn, m Message, fds []int) error {
	if len(fds) > MaxFiles {
		return fmt.Errorf("%w: %T with %d descriptors", ErrTooLarge, m, len(fds))
	}
	for len(fds) > frameFiles {
		if err := writeFrame(c, &moreFiles{}, fds[:frameFiles]); err != nil {
			return err
		}
		fds = fds[frameFiles:]
	}
	return writeFrame(c, m, fds)
}

// read receives one message. It returns io.EOF, unwrapped, if the other side went away between two messages.
func read(c *net.UnixConn) (Message, []*os.File, error) {
	var all []*os.File
	for begun := false; ; begun = true {
		m, files, err := readFrame(c)
		all = append(all, files...)
		_, more := m.(*moreFiles)
		switch {
		case err == nil && !more:
			return m, all, nil
		case err == nil && len(all) > MaxFiles:
			err = fmt.Errorf("%w: more than %d descriptors", ErrTooLarge, MaxFiles)
		case err == io.EOF && begun:
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			CloseFiles(all)
			return nil, nil, err
		}
	}
}

// buffers are reused for the beginnings of frames, since even an idle process has several each second.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// borrow takes one of the buffers, and gives it this length.
func borrow(size int) *[]byte {
	buf := buffers.Get().(*[]byte)
	if cap(*buf) < size {
		*buf = make([]byte, size)
	}
	*buf = (*buf)[:size]
	return buf
}

// writeFrame sends one frame. Descriptors travel with the first byte of the header. So the reader gets them with the
// header, and cannot attach them to another frame.
func writeFrame(c *net.UnixConn, m Message, fds []int) error {
	encoded, err := Encode(m)
	if err != nil {
		return err
	}
	body := encoded.Body
	if len(body) > MaxBody {
		return fmt.Errorf("%w: %T of %d bytes", ErrTooLarge, m, len(body))
	}
	first := min(len(body), firstPart)
	buf := borrow(headerLen + first)
	defer buffers.Put(buf)
	frame := (*buf)[:headerLen]
	binary.BigEndian.PutUint16(frame[0:], uint16(m.kind()))
	binary.BigEndian.PutUint16(frame[2:], uint16(len(fds)))
	binary.BigEndian.PutUint32(frame[4:], uint32(len(body)))
	frame = append(frame, body[:first]...)

	var rights []byte
	if len(fds) > 0 {
		rights = unix.UnixRights(fds...)
	}
	for _, part := range [][]byte{frame, body[first:]} {
		for len(part) > 0 {
			n, _, err := transfer(c, unix.SYS_SENDMSG, part, rights)
			if err != nil {
				return fmt.Errorf("ipc: send %T: %w", m, err)
			}
			part, rights = part[n:], nil
		}
	}
	return nil
}

// transfer receives into b and oob, or sends them, and waits until at least one byte was transferred. It uses raw
// system calls that never block. An ordinary system call wakes the runtime's monitor thread, which costs much in a
// process that is otherwise idle.
func transfer(c *net.UnixConn, call uintptr, b, oob []byte) (n, oobn int, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, 0, err
	}
	try := raw.Read
	if call == unix.SYS_SENDMSG {
		try = raw.Write
	}
	var errno syscall.Errno
	err = try(func(fd uintptr) bool {
		part := unix.Iovec{Base: unsafe.SliceData(b)}
		part.SetLen(len(b))
		msg := unix.Msghdr{Iov: &part, Iovlen: 1, Control: unsafe.SliceData(oob)}
		msg.SetControllen(len(oob))
		for {
			var done uintptr
			done, _, errno = unix.RawSyscall(call, fd, uintptr(unsafe.Pointer(&msg)), unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL|unix.MSG_CMSG_CLOEXEC)
			if errno != unix.EINTR {
				n, oobn = int(done), int(msg.Controllen)
				return errno != unix.EAGAIN
			}
		}
	})
	if err == nil && errno != 0 {
		err = errno
	}
	if err != nil {
		return 0, 0, err
	}
	return n, oobn, nil
}

// readFrame receives one frame. It returns io.EOF, unwrapped, if the other side went away between two frames.
func readFrame(c *net.UnixConn) (Message, []*os.File, error) {
	room := unix.CmsgSpace(4 * frameFiles)
	buf := borrow(room + headerLen)
	defer buffers.Put(buf)
	oob, head := (*buf)[:room], (*buf)[room:]
	n, oobn, err := transfer(c, unix.SYS_RECVMSG, head, oob)
	if n == 0 || err != nil { // a process that ends with unread messages resets the connection
		return nil, nil, io.EOF
	}
	files, err := parseRights(oob[:oobn])
	if err != nil {
		return nil, nil, err
	}
	m, err := readRest(c, head, n, len(files))
	if err != nil {
		CloseFiles(files)
		return nil, nil, err
	}
	return m, files, nil
}

// readRest reads the rest of the header, then the body.
func readRest(c *net.UnixConn, head []byte, have, files int) (Message, error) {
	if err := readFull(c, head[have:]); err != nil {
		return nil, fmt.Errorf("ipc: receive header: %w", err)
	}
	m, body, err := parseHeader(head, files)
	if err != nil {
		return nil, err
	}
	if err := readFull(c, body); err != nil {
		return nil, fmt.Errorf("ipc: receive %T: %w", m, err)
	}
	decoded, err := decode(m, body)
	if err != nil {
		return nil, fmt.Errorf("ipc: decode %T: %w", m, err)
	}
	return decoded, nil
}

// readFull fills b. If the socket ends inside a message, the error is never io.EOF, which stands for an orderly end.
func readFull(c *net.UnixConn, b []byte) error {
	for len(b) > 0 {
		n, _, err := transfer(c, unix.SYS_RECVMSG, b, nil)
		if err != nil {
			return err
		}
		if n == 0 {
			return io.ErrUnexpectedEOF
		}
		b = b[n:]
	}
	return nil
}

// parseHeader checks a header against the limits. It returns an empty message of its kind and a buffer for its body.
func parseHeader(head []byte, files int) (Message, []byte, error) {
	kind := Kind(binary.BigEndian.Uint16(head[0:]))
	want := int(binary.BigEndian.Uint16(head[2:]))
	size := int(binary.BigEndian.Uint32(head[4:]))
	m := newMessage(kind)
	switch {
	case m == nil:
		return nil, nil, fmt.Errorf("%w: %d", ErrKind, kind)
	case size > MaxBody:
		return nil, nil, fmt.Errorf("%w: %T of %d bytes", ErrTooLarge, m, size)
	case want != files:
		return nil, nil, fmt.Errorf("%w: %T announces %d and brings %d", ErrFiles, m, want, files)
	}
	return m, make([]byte, size), nil
}

func parseRights(oob []byte) ([]*os.File, error) {
	if len(oob) == 0 {
		return nil, nil
	}
	msgs, err := unix.ParseSocketControlMessage(oob)
	if err != nil {
		return nil, fmt.Errorf("ipc: control message: %w", err)
	}
	var files []*os.File
	var failed error
	for i := range msgs {
		fds, err := unix.ParseUnixRights(&msgs[i])
		if err != nil {
			continue // other ancillary data, without descriptors
		}
		for _, fd := range fds {
			unix.CloseOnExec(fd)
			f, err := Hold(fd, nameOf(fd))
			if err != nil {
				failed = err
				continue // go on, since each descriptor has to be closed
			}
			files = append(files, f)
		}
	}
	if failed != nil {
		CloseFiles(files)
		return nil, failed
	}
	return files, nil
}

// nameOf returns the path of a descriptor, so that an error names the file that could not be written.
func nameOf(fd int) string {
	name, err := os.Readlink(fmt.Sprint("/proc/self/fd/", fd))
	if err != nil {
		return fmt.Sprint("descriptor ", fd)
	}
	return name
}

// CloseFiles closes the files that came with a message, or were meant to go with one. Some may be nil.
func CloseFiles(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}

// Hold makes a file of a descriptor that is only to be passed on. It takes the descriptor over. os.NewFile would
// register a non-blocking socket with the runtime's poller. For a listening socket, the runtime would then wake a
// thread for each connection, although other processes accept them. os.NewFile checks the descriptor only once, so it
// gets another one first, which is replaced later.
func Hold(fd int, name string) (*os.File, error) {
	defer unix.Close(fd)
	place, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("ipc: %s: %w", name, os.NewSyscallError("eventfd", err))
	}
	f := os.NewFile(uintptr(place), name)
	if err := unix.Dup3(fd, place, unix.O_CLOEXEC); err != nil {
		f.Close()
		return nil, fmt.Errorf("ipc: %s: %w", name, os.NewSyscallError("dup3", err))
	}
	return f, nil
}

// Build identifies the binary file that this process was started from, even if another file has replaced it on disk. A
// new keeper replaces a proxy of another build instead of keeping it. Build returns "" if /proc does not say.
func Build() string {
	var st unix.Stat_t
	if err := unix.Stat("/proc/self/exe", &st); err != nil {
		return ""
	}
	return fmt.Sprintf("%x:%x:%x:%x.%x", st.Dev, st.Ino, st.Size, st.Mtim.Sec, st.Mtim.Nsec)
}

// At a meeting socket, a keeper finds a living proxy of an earlier keeper (E11). A keeper creates the sockets, and a
// proxy answers there only while it has no keeper. The serving proxy holds the shared socket, which is a file that all
// versions know. Each proxy also has an abstract socket of its own. That one stays when the proxy retires, and when a
// service manager removes the directory of the file.

// adoptionBacklog limits the keepers that wait. The keeper's lock allows only one at a time.
const adoptionBacklog = 4

// Credentials identifies the process at the other end, as reported by the kernel.
type Credentials struct {
	PID int
	UID uint32
}

// Peer returns the process that made the other end. For a pair, that is its maker. At the meeting socket, the proxy
// gets the keeper that connected, and the keeper gets the proxy that listens.
func (c *Conn) Peer() (Credentials, error) {
	raw, err := c.sock.SyscallConn()
	if err != nil {
		return Credentials{}, fmt.Errorf("ipc: peer: %w", err)
	}
	var cred *unix.Ucred
	var failed error
	if err := raw.Control(func(fd uintptr) {
		cred, failed = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil {
		return Credentials{}, fmt.Errorf("ipc: peer: %w", err)
	}
	if failed != nil {
		return Credentials{}, fmt.Errorf("ipc: peer: %w", failed)
	}
	return Credentials{PID: int(cred.Pid), UID: cred.Uid}, nil
}

// ownSocketPrefix begins the names of the proxies' own sockets. Containers may have the same network and the same path of
// the shared socket, so its hash includes the namespace of process ids.
func ownSocketPrefix(shared string) string {
	namespace, _ := os.Readlink("/proc/self/ns/pid")
	return fmt.Sprintf("@tandem-proxy-%.8x-", sha256.Sum256([]byte(namespace+shared)))
}

// OwnAdoptionSocket returns the name of the socket of the proxy with that process id.
func OwnAdoptionSocket(shared string, pid int) string {
	return ownSocketPrefix(shared) + strconv.Itoa(pid)
}

// OwnAdoptionSockets returns the names of those that exist in this network namespace. Any program may have made one.
func OwnAdoptionSockets(shared string) (names []string, err error) {
	list, err := os.ReadFile("/proc/net/unix")
	prefix := ownSocketPrefix(shared)
	for word := range strings.FieldsSeq(string(list)) {
		if strings.HasPrefix(word, prefix) {
			names = append(names, word)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// NewAdoptionSocket creates the meeting socket at path, and replaces an existing file. A path that begins with "@" is
// the name of an abstract socket.
func NewAdoptionSocket(path string) (*os.File, error) {
	isFile := !strings.HasPrefix(path, "@")
	if isFile {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("meeting socket: %w", err)
		}
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("meeting socket: %w", err)
	}
	defer l.Close()
	l.SetUnlinkOnClose(false)
	if isFile {
		if err := os.Chmod(path, 0o600); err != nil {
			return nil, fmt.Errorf("meeting socket: %w", err)
		}
	}
	f, err := l.File()
	if err != nil {
		return nil, fmt.Errorf("meeting socket: %w", err)
	}
	return f, nil
}

// ListenForAdoption makes this process listen at the meeting socket. Clients then see this process's credentials instead of the
// maker's, because the kernel reports those of the last process to call listen(2). The caller still has to close f.
func ListenForAdoption(f *os.File) (*net.UnixListener, error) {
	if err := unix.Listen(int(f.Fd()), adoptionBacklog); err != nil {
		return nil, fmt.Errorf("meeting socket: listen: %w", err)
	}
	l, err := net.FileListener(f)
	if err != nil {
		return nil, fmt.Errorf("meeting socket: %w", err)
	}
	u, ok := l.(*net.UnixListener)
	if !ok {
		l.Close()
		return nil, fmt.Errorf("meeting socket: it is a %T", l)
	}
	u.SetUnlinkOnClose(false) // the keeper removes it
	return u, nil
}

// DialOrphan connects to the meeting socket at path and returns the process that listens there. The error is fs.ErrNotExist
// or ECONNREFUSED if there is none.
func DialOrphan(path string) (*Conn, Credentials, error) {
	sock, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, Credentials{}, fmt.Errorf("meeting socket: %w", err)
	}
	c := FromUnix(sock)
	who, err := c.Peer()
	if err != nil {
		c.Close()
		return nil, Credentials{}, err
	}
	return c, who, nil
}

// First reads one message, within patience. Call it before Run. The caller must close the files.
func (c *Conn) First(timeout time.Duration) (Message, []*os.File, error) {
	c.sock.SetReadDeadline(time.Now().Add(timeout))
	m, files, err := read(c.sock)
	if err != nil {
		return nil, nil, err
	}
	c.sock.SetReadDeadline(time.Time{})
	return m, files, nil
}
