package lbcore

import (
	"bytes"
	"context"
	"io"
	"os"
	"slices"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// maxDirectResponse bounds what the checker itself reads of a response, in bytes.
const maxDirectResponse = 8 << 10

// usualResponse is a buffer size, in bytes, that holds most responses to checks.
const usualResponse = 4 << 10

// directCheck is a backend's state for direct checks: see checkSockets.
type directCheck struct {
	question *check.Direct // nil: the check is not direct
	asker    *check.Asker  // the Asker from which question was built
	port     uint16        // the check port with which question was built

	sent bool // the request of the current check has been sent
	// brief is true if the connection is to end with a reset instead of an orderly close. An HTTP check sends the reset
	// after a complete response. A check that only connects sends it in place of the handshake's final ACK.
	brief  bool
	socket checkSocket
}

// checkSocket is a socket that is registered with epoll. Its events carry the id and not the descriptor: a child
// process may keep a closed socket alive for a moment, so events may still come when the descriptor's number has been
// reused.
type checkSocket struct{ fd, id int32 }

// checkSockets runs the direct checks, which need no goroutine: those that only connect, and most plain HTTP checks.
// Only the checker's goroutine uses it. start, poll, watch and close may be called on a nil receiver.
type checkSockets struct {
	checker *checker
	epoll   int
	lastID  int32
	pending map[int32]*Backend // by the id of the socket
	spare   [2][]checkSocket   // disconnected sockets for reuse, IPv4 and IPv6; at most maxNewChecks of each
	events  [64]unix.EpollEvent

	// bell is a second epoll instance, which watches only the first one (the field epoll). The Go runtime polls bell in
	// order to wake the checker. bell is armed only when the checker goes to sleep; if it were always armed, each
	// socket event would wake another thread.
	bell     *os.File
	bellFD   int
	watching bool

	first    [usualResponse]byte // the first bytes of a response
	head     http1.Response
	response availableBytes
}

// openCheckSockets sets up direct checks. It returns nil if that fails, as when the process has no descriptors left.
// All checks then run in goroutines.
func openCheckSockets(c *checker) *checkSockets {
	s := &checkSockets{checker: c, pending: map[int32]*Backend{}}
	var err error
	if s.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil
	}
	if s.bellFD, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		loop.Close(s.epoll)
		return nil
	}
	_ = unix.SetNonblock(s.bellFD, true) // otherwise NewFile would not let the runtime poll it
	s.bell = os.NewFile(uintptr(s.bellFD), "checks")
	// Only a file that the runtime polls can have a deadline.
	if s.bell.SetDeadline(time.Time{}) != nil || epollControl(s.bellFD, unix.EPOLL_CTL_ADD, s.epoll, 0, unix.EPOLLONESHOT) != 0 {
		s.close()
		return nil
	}
	return s
}

func (s *checkSockets) close() {
	if s == nil {
		return
	}
	for _, b := range s.pending {
		s.release(b)
	}
	for _, spare := range slices.Concat(s.spare[:]...) {
		loop.Close(int(spare.fd))
	}
	s.bell.Close()
	loop.Close(s.epoll)
}

// start begins a direct check of b, which may finish before start returns. It returns false if b's check cannot be
// direct.
func (s *checkSockets) start(b *Backend, v *poolView) (direct bool) {
	if s == nil {
		return false
	}
	d := &b.checking.direct
	if d.update(b, v); d.question == nil {
		return false
	}
	// A check that only connects leaves the handshake incomplete. A complete handshake would wake the app, which may
	// log the empty connection, or count it as an error of this host.
	d.sent, d.brief = false, d.question.Request == nil
	if errno := s.open(d); errno != 0 {
		s.checker.finish(b, d.question.NoConnection(errno), s.checker.now()-b.checking.began)
		return true
	}
	s.pending[d.socket.id] = b
	if errno := loop.ConnectSocket(int(d.socket.fd), d.question.Addr); errno != 0 && errno != unix.EINPROGRESS {
		s.finish(b, d.question.NoConnection(errno))
	}
	return true
}

// open gives d a socket.
func (s *checkSockets) open(d *directCheck) syscall.Errno {
	if spare := s.spareFor(d); s.checker.many() && len(*spare) > 0 {
		d.socket, *spare = (*spare)[len(*spare)-1], (*spare)[:len(*spare)-1]
		return 0
	}
	fd, errno := loop.Socket(d.question.Addr)
	if errno != 0 {
		return errno
	}
	// On a connecting socket, TCP_DEFER_ACCEPT holds back the final ACK of the handshake.
	loop.SetInt(fd, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 1)
	s.lastID++
	d.socket = checkSocket{int32(fd), s.lastID}
	if errno = epollControl(s.epoll, unix.EPOLL_CTL_ADD, fd, s.lastID, uint32(loop.Edge)); errno != 0 {
		loop.Close(fd)
	}
	return errno
}

func (s *checkSockets) spareFor(d *directCheck) *[]checkSocket {
	if d.question.Addr.Addr().Is6() {
		return &s.spare[1]
	}
	return &s.spare[0]
}

// update rebuilds d.question if the configuration has changed.
func (d *directCheck) update(b *Backend, v *poolView) {
	cfg, port := &v.cfg.Check, uint16(b.checkPort.Load())
	if d.asker == cfg.prober && d.port == port {
		return
	}
	d.question, d.asker, d.port = nil, cfg.prober, port
	if cfg.Checker != nil || v.checkTLS != nil || b.socket != "" {
		return
	}
	asker := cfg.prober
	if port != 0 {
		asker = asker.At(port)
	}
	if q, ok := asker.Direct(b.addr); ok {
		d.question = &q
	}
}

// connected continues the check of b after the TCP handshake has succeeded or failed.
func (s *checkSockets) connected(b *Backend, ev loop.Events) {
	d, h := &b.checking.direct, &b.checking.health
	fd, q, errno := int(d.socket.fd), d.question, syscall.Errno(0)
	if ev&loop.Broken != 0 {
		errno = loop.SocketError(fd)
	} else if (!h.up || h.streak > 0) && loop.LocalAddr(fd) == q.Addr {
		// If no program listens on a port in the kernel's ephemeral range, a socket may connect to itself. That is
		// rare, so the system call that detects it is skipped for a backend that is up and has passed its last check.
		errno = unix.ECONNREFUSED
	}
	switch {
	case errno != 0 && errno != unix.ECONNRESET && errno != unix.EPIPE: // these two come only after a handshake
		s.finish(b, q.NoConnection(errno))
	case q.Request == nil:
		s.finish(b, nil)
	case errno != 0:
		s.finish(b, q.NoResponse(errno))
	default:
		d.sent = true
		if n, errno := loop.Write(fd, q.Request); errno != 0 {
			s.finish(b, q.NoResponse(errno))
		} else if n < len(q.Request) {
			s.finish(b, q.NoResponse(io.ErrShortWrite))
		}
	}
}

// poll continues the checks whose sockets are ready.
func (s *checkSockets) poll() {
	if s == nil {
		return
	}
	for n := len(s.events); n == len(s.events) && len(s.pending) > 0; {
		n = epollReady(s.epoll, s.events[:])
		for _, ev := range s.events[:n] {
			switch b := s.pending[ev.Fd]; {
			case b == nil:
			case !b.checking.direct.sent:
				s.connected(b, loop.Events(ev.Events))
			case loop.Events(ev.Events) != loop.Writable:
				s.read(b)
			}
		}
	}
}

// read reads and judges the response to b's check. If the response is long or incomplete, a goroutine takes over the
// socket and parses the response again from its start.
func (s *checkSockets) read(b *Backend) {
	d, r := &b.checking.direct, &s.response
	fd, q := int(d.socket.fd), d.question
	*r = availableBytes{fd: fd, got: r.got[:0]}
	n, _ := r.Read(s.first[:]) // r remembers an error, and returns it again from the next read
	if s.passes(q, s.first[:n]) {
		// With many backends, end with a reset. An orderly close leaves a socket in TIME_WAIT for a minute, which adds
		// up to 300,000 sockets for 5,000 backends.
		d.brief = s.checker.many()
		s.finish(b, nil)
		return
	}
	switch err := q.ReadResponse(context.Background(), io.MultiReader(bytes.NewReader(s.first[:n]), r)); {
	case r.err != unix.EAGAIN:
		s.finish(b, err)
	case len(r.got) > 0:
		delete(s.pending, d.socket.id)
		_ = epollControl(s.epoll, unix.EPOLL_CTL_DEL, fd, 0, 0) // if this fails, poll ignores the events of the socket
		got := bytes.Clone(r.got)
		s.checker.inGoroutine(b, func(ctx context.Context) error {
			f := os.NewFile(uintptr(fd), "check")
			defer f.Close()
			defer context.AfterFunc(ctx, func() { _ = f.SetDeadline(time.Unix(1, 0)) })()
			return q.ReadResponse(ctx, io.MultiReader(bytes.NewReader(got), f))
		})
	}
}

// passes reports whether response is a complete HTTP response with a status that passes the check. It is a fast path
// that does not allocate. The response must be complete because the connection is closed next, which a server that is
// still writing would log as an error.
func (s *checkSockets) passes(q *check.Direct, response []byte) bool {
	defer s.head.Reset()
	n, err := s.head.Parse(response, &http1.Limits{}, http1.RequestInfo{})
	hasFinalHead := err == nil && n > 0 && !s.head.Interim()
	return hasFinalHead && q.Passes(s.head.Status) && s.head.ContentLength == int64(len(response)-n)
}

// availableBytes is a reader that returns the bytes that a socket has now, without waiting. It keeps a copy in got.
type availableBytes struct {
	fd  int
	got []byte
	err error // the error that has ended the reading; EAGAIN if the caller wanted more than was available
}

// Read implements io.Reader.
func (r *availableBytes) Read(p []byte) (int, error) {
	if r.err == nil && len(r.got) >= maxDirectResponse {
		r.err = unix.EAGAIN
	}
	if r.err != nil {
		return 0, r.err
	}
	switch n, errno := loop.Receive(r.fd, p); {
	case errno != 0:
		r.err = errno
	case n == 0:
		r.err = io.EOF
	default:
		r.got = append(r.got, p[:n]...)
		return n, nil
	}
	return 0, r.err
}

// timeOut ends the check of b, whose time is over.
func (s *checkSockets) timeOut(b *Backend) {
	if d, cause := &b.checking.direct, b.checking.cfg.errTimeout; d.sent {
		s.finish(b, d.question.NoResponse(cause))
	} else {
		s.finish(b, d.question.NoConnection(cause))
	}
}

func (s *checkSockets) finish(b *Backend, err error) {
	took := s.checker.now() - b.checking.began
	s.release(b)
	s.checker.finish(b, err, took)
}

// release ends the connection of b's current check. If there are many backends, a socket that was reset is kept for
// reuse, since creating and closing a socket costs as much as the handshake.
func (s *checkSockets) release(b *Backend) {
	d := &b.checking.direct
	delete(s.pending, d.socket.id)
	reset := d.brief && loop.Disconnect(int(d.socket.fd)) == 0
	if spare := s.spareFor(d); reset && s.checker.many() && len(*spare) < maxNewChecks {
		*spare = append(*spare, d.socket)
		return
	}
	loop.Close(int(d.socket.fd))
}

// watch makes the next event of a socket wake the checker.
func (s *checkSockets) watch() {
	if s == nil || s.watching || len(s.pending) == 0 {
		return
	}
	raw, err := s.bell.SyscallConn()
	if err != nil || epollControl(s.bellFD, unix.EPOLL_CTL_MOD, s.epoll, 0, unix.EPOLLIN|unix.EPOLLONESHOT) != 0 {
		return // harmless, since the timer of each check also wakes the checker
	}
	s.watching = true
	s.checker.group.Go(func() {
		_ = raw.Read(func(fd uintptr) bool { // Read fails only when the checker has ended
			var one [1]unix.EpollEvent
			return epollReady(int(fd), one[:]) > 0
		})
		s.checker.post(func() { s.watching = false })
	})
}

func epollControl(epoll, op, fd int, id int32, events uint32) syscall.Errno {
	ev := unix.EpollEvent{Events: events, Fd: id}
	_, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_CTL, uintptr(epoll), uintptr(op), uintptr(fd), uintptr(unsafe.Pointer(&ev)), 0, 0)
	return errno
}

// epollReady takes the events that are there, without waiting.
func epollReady(epoll int, events []unix.EpollEvent) int {
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(epoll), uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), 0, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(n)
}
