package loop

import (
	"net/netip"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The calls below cannot sleep, since every descriptor is non-blocking. They
// return an errno of 0 for success.

// Receive reads the available bytes from a socket. At the end of the stream, n and errno are 0. It does the same as
// Read, but bypasses the kernel's file layer.
func Receive(fd int, buf []byte) (n int, errno syscall.Errno) {
	for {
		r, _, e := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(buf))), uintptr(len(buf)), unix.MSG_DONTWAIT, 0, 0)
		if e == 0 {
			return int(r), 0
		}
		if e != unix.EINTR {
			return 0, e
		}
	}
}

// Read is Receive for descriptors that are not sockets.
func Read(fd int, buf []byte) (n int, errno syscall.Errno) {
	for {
		r, _, e := unix.RawSyscall(unix.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(buf))), uintptr(len(buf)))
		if e == 0 {
			return int(r), 0
		}
		if e != unix.EINTR {
			return 0, e
		}
	}
}

// Write sends as much of buf as the socket takes, without SIGPIPE.
func Write(fd int, buf []byte) (n int, errno syscall.Errno) {
	// The kernel keeps appending to its last unsent packet, up to 64 KiB, regardless of the limit set by LimitUnsent.
	// MSG_EOR prevents that by ending the packet. It is set only for writes of 4 to 20 KiB, since callers write these
	// sizes when the limit is small.
	if pieceSize < len(buf) && len(buf) < 20<<10 {
		return send(fd, buf, unix.MSG_EOR)
	}
	return send(fd, buf, 0)
}

// WriteLast is Write for the last bytes before CloseWrite or Close, which must follow soon. The end of the
// stream then goes in the same packet, and not in one of its own.
func WriteLast(fd int, buf []byte) (n int, errno syscall.Errno) {
	return send(fd, buf, unix.MSG_MORE)
}

func send(fd int, buf []byte, flags uintptr) (n int, errno syscall.Errno) {
	for {
		r, _, e := unix.RawSyscall6(unix.SYS_SENDTO, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(buf))), uintptr(len(buf)), flags|unix.MSG_NOSIGNAL|unix.MSG_DONTWAIT, 0, 0)
		if e == 0 {
			return int(r), 0
		}
		if e != unix.EINTR {
			return 0, e
		}
	}
}

// Quiet reports whether the socket is open with nothing to read: neither bytes
// nor an end nor an error.
func Quiet(fd int) bool {
	var b [1]byte
	_, _, e := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), 1, unix.MSG_PEEK|unix.MSG_DONTWAIT, 0, 0)
	return e == unix.EAGAIN
}

// Waiting reports whether the socket has bytes to read.
func Waiting(fd int) bool {
	var b [1]byte
	n, _, e := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), 1, unix.MSG_PEEK|unix.MSG_DONTWAIT, 0, 0)
	return e == 0 && n > 0
}

// Accept takes a connection from a listener, non-blocking and close-on-exec.
func Accept(fd int) (conn int, from netip.AddrPort, errno syscall.Errno) {
	var sa unix.RawSockaddrInet6 // large enough for an IPv4 address too
	size := uint32(unsafe.Sizeof(sa))
	for {
		r, _, e := unix.RawSyscall6(unix.SYS_ACCEPT4, uintptr(fd), uintptr(unsafe.Pointer(&sa)), uintptr(unsafe.Pointer(&size)), unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0, 0)
		if e == 0 {
			return int(r), addrPort(&sa), 0
		}
		if e != unix.EINTR && e != unix.ECONNABORTED {
			return -1, netip.AddrPort{}, e
		}
	}
}

func addrPort(sa *unix.RawSockaddrInet6) netip.AddrPort {
	switch sa.Family {
	case unix.AF_INET:
		sa4 := (*unix.RawSockaddrInet4)(unsafe.Pointer(sa))
		return netip.AddrPortFrom(netip.AddrFrom4(sa4.Addr), swap(sa4.Port))
	case unix.AF_INET6:
		return netip.AddrPortFrom(netip.AddrFrom16(sa.Addr).Unmap(), swap(sa.Port))
	}
	return netip.AddrPort{}
}

// swap converts a port between host and network byte order.
func swap(port uint16) uint16 {
	b := (*[2]byte)(unsafe.Pointer(&port))
	return uint16(b[0])<<8 | uint16(b[1])
}

// Connect makes a non-blocking TCP socket with TCP_NODELAY and SO_KEEPALIVE, and begins to connect it. errno is 0 if it
// is connected already, and EINPROGRESS if an event will report the result. After any other errno, the socket is closed
// and fd is -1. userTimeoutMs is the socket's TCP_USER_TIMEOUT, and maxWindow bounds its initial receive window.
func Connect(to netip.AddrPort, userTimeoutMs, maxWindow int) (fd int, errno syscall.Errno) {
	if fd, errno = Socket(to); errno != 0 {
		return -1, errno
	}
	SetInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)
	SetInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, userTimeoutMs)
	SetInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
	if maxWindow < DefaultWindow {
		shrinkWindow(fd, maxWindow)
	}
	if errno = ConnectSocket(fd, to); errno != 0 && errno != unix.EINPROGRESS {
		Close(fd)
		return -1, errno
	}
	return fd, errno
}

// Socket makes a non-blocking TCP socket for a connection to an address.
func Socket(to netip.AddrPort) (fd int, errno syscall.Errno) {
	family := uintptr(unix.AF_INET)
	if to.Addr().Is6() {
		family = unix.AF_INET6
	}
	r, _, e := unix.RawSyscall(unix.SYS_SOCKET, family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if e != 0 {
		return -1, e
	}
	return int(r), 0
}

// ConnectSocket begins to connect a Socket. After EINPROGRESS, an event reports the result.
func ConnectSocket(fd int, to netip.AddrPort) (errno syscall.Errno) {
	if to.Addr().Is6() {
		sa := unix.RawSockaddrInet6{Family: unix.AF_INET6, Port: swap(to.Port()), Addr: to.Addr().As16()}
		_, _, errno = unix.RawSyscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&sa)), unsafe.Sizeof(sa))
		return errno
	}
	sa := unix.RawSockaddrInet4{Family: unix.AF_INET, Port: swap(to.Port()), Addr: to.Addr().As4()}
	_, _, errno = unix.RawSyscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&sa)), unsafe.Sizeof(sa))
	return errno
}

// Disconnect resets the connection of a Socket, which can then connect again (connect(2)).
func Disconnect(fd int) syscall.Errno {
	sa := unix.RawSockaddr{Family: unix.AF_UNSPEC}
	_, _, errno := unix.RawSyscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&sa)), unsafe.Sizeof(sa))
	return errno
}

// ConnectUnix is Connect for the path of a Unix socket. It succeeds or fails immediately, so errno is never
// EINPROGRESS. errno is EAGAIN while the listener's backlog is full.
func ConnectUnix(path string) (fd int, errno syscall.Errno) {
	r, _, e := unix.RawSyscall(unix.SYS_SOCKET, unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if e != 0 {
		return -1, e
	}
	fd = int(r)
	sa := unix.RawSockaddrUnix{Family: unix.AF_UNIX}
	if len(path) >= len(sa.Path) {
		Close(fd)
		return -1, unix.ENAMETOOLONG
	}
	for i := range len(path) {
		sa.Path[i] = int8(path[i])
	}
	_, _, e = unix.RawSyscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&sa)), unsafe.Sizeof(sa))
	if e != 0 {
		Close(fd)
		return -1, e
	}
	return fd, 0
}

// SetInt sets an integer socket option. It ignores errors, so it is for options that the socket can work without.
func SetInt(fd, level, option, value int) {
	v := int32(value)
	_, _, _ = unix.RawSyscall6(unix.SYS_SETSOCKOPT, uintptr(fd), uintptr(level), uintptr(option), uintptr(unsafe.Pointer(&v)), 4, 0)
}

// SocketError returns and clears the socket's pending error. After the event that follows Connect, this is the result
// of the connection attempt.
func SocketError(fd int) syscall.Errno {
	v, size := int32(0), uint32(4)
	_, _, e := unix.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_ERROR, uintptr(unsafe.Pointer(&v)), uintptr(unsafe.Pointer(&size)), 0)
	if e != 0 {
		return e
	}
	return syscall.Errno(v)
}

// unknownWindow is the value that tcpInfo presets in TCPInfo.Rcv_wnd. Kernels before Linux 6.2 do not overwrite it.
const unknownWindow = 1<<32 - 1

// tcpInfo is unix.GetsockoptTCPInfo without its allocation.
func tcpInfo(fd int) (info unix.TCPInfo, ok bool) {
	info.Rcv_wnd = unknownWindow
	size := uint32(unsafe.Sizeof(info))
	_, _, e := unix.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.IPPROTO_TCP, unix.TCP_INFO, uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	return info, e == 0
}

// Peer is what the kernel knows of the other end of a TCP connection.
type Peer struct {
	RTT            time.Duration // round-trip time
	Unacknowledged time.Duration // time since the peer's last acknowledgement; 0 if no bytes await one
	Probes         int           // number of probes sent since the peer's last packet; see ProbePeer
	SinceData      time.Duration // time since the peer last sent data, whether or not that data has been read
	Answered       bool          // the peer has sent at least one byte
}

// PeerOf returns the zero Peer for a socket that is not TCP.
func PeerOf(fd int) Peer {
	info, ok := tcpInfo(fd)
	if !ok {
		return Peer{}
	}
	p := Peer{RTT: time.Duration(info.Rtt) * time.Microsecond, Probes: int(info.Probes), Answered: info.Bytes_received > 0}
	p.SinceData = time.Duration(info.Last_data_recv) * time.Millisecond
	// If bytes stay unsent although the peer's window has room for them, the local host is dropping them, for example
	// in its firewall.
	dropped := info.Notsent_bytes > 0 && info.Snd_wnd >= min(info.Notsent_bytes, info.Snd_mss)
	if info.Unacked > 0 || dropped {
		p.Unacknowledged = time.Duration(max(info.Last_ack_recv, 1)) * time.Millisecond
	}
	return p
}

// ProbePeer makes a socket from Connect send a keep-alive probe in each second of silence. The kernel then gives up
// only after two minutes, so that the caller can decide when the peer is dead.
func ProbePeer(fd int) {
	SetInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 0)
	Keepalive{Idle: 1, Interval: 1, Probes: 120}.Set(fd)
}

// Keepalive is how a TCP socket probes a silent peer.
type Keepalive struct {
	Idle, Interval int // seconds before the first probe, and between unanswered ones
	Probes         int // how many probes may go unanswered before the kernel drops the connection
}

// MaxProbes is the kernel's limit for Keepalive.Probes.
const MaxProbes = 127

// UnansweredProbes returns how many probes in a row the peer of a TCP socket has left unanswered.
func UnansweredProbes(fd int) int {
	info, _ := tcpInfo(fd) // all is zero after an error
	return int(info.Probes)
}

// KeepaliveOf returns the settings of a TCP socket, and zeros for any other descriptor.
func KeepaliveOf(fd int) (k Keepalive) {
	k.Idle, _ = unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE)
	k.Interval, _ = unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL)
	k.Probes, _ = unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT)
	return k
}

// Set applies the settings. If the peer has been silent for Idle already, the first probe is sent at once.
func (k Keepalive) Set(fd int) {
	SetInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, k.Probes)
	SetInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, k.Interval)
	SetInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, k.Idle)
}

// Moved returns how many bytes the peer of a TCP socket has sent or acknowledged so far.
func Moved(fd int) int64 {
	info, ok := tcpInfo(fd)
	if !ok {
		return 0
	}
	return int64(info.Bytes_acked + info.Bytes_received)
}

// Backlog returns how many connections wait at a listening TCP socket to be accepted.
func Backlog(fd int) int {
	info, _ := tcpInfo(fd) // all is zero after an error
	return int(info.Unacked)
}

// SendQueue describes how far the bytes that were written to a TCP socket have been delivered.
type SendQueue struct {
	Acked int64 // number of bytes that the peer has acknowledged so far
	// Undelivered is the number of bytes that are not acknowledged yet. It is 0 if they fit in one segment that has
	// been sent and not retransmitted, since a peer may delay the acknowledgement of a single segment.
	Undelivered int64
	Stalled     time.Duration // time since data was last sent or since the last acknowledgement, whichever is longer
}

// SendQueueOf returns the zero SendQueue for a socket that is not TCP.
func SendQueueOf(fd int) SendQueue {
	info, ok := tcpInfo(fd)
	if !ok {
		return SendQueue{}
	}
	q := SendQueue{Acked: int64(info.Bytes_acked), Stalled: time.Duration(max(info.Last_data_sent, info.Last_ack_recv)) * time.Millisecond}
	rest, _ := unix.IoctlGetUint32(fd, unix.SIOCOUTQ) // fails only for a listener
	if rest > info.Snd_mss || info.Notsent_bytes > 0 || info.Retransmits > 0 {
		q.Undelivered = int64(rest)
	}
	return q
}

// Unacknowledged returns how many of the bytes that were written to a TCP socket its peer has not acknowledged. The number
// stays as it is when the connection is reset.
func Unacknowledged(fd int) int {
	n, _ := unix.IoctlGetUint32(fd, unix.SIOCOUTQ) // 0 after an error
	return int(n)
}

// LocalAddr returns the address that the peer has connected to.
func LocalAddr(fd int) netip.AddrPort {
	var sa unix.RawSockaddrInet6
	size := uint32(unsafe.Sizeof(sa))
	_, _, _ = unix.RawSyscall(unix.SYS_GETSOCKNAME, uintptr(fd), uintptr(unsafe.Pointer(&sa)), uintptr(unsafe.Pointer(&size)))
	return addrPort(&sa)
}

// Reset makes a later close of fd send a TCP reset, so that the peer knows that the stream is incomplete.
func Reset(fd int) { setLinger(fd, unix.Linger{Onoff: 1}) }

func setLinger(fd int, v unix.Linger) {
	_, _, _ = unix.RawSyscall6(unix.SYS_SETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_LINGER, uintptr(unsafe.Pointer(&v)), unsafe.Sizeof(v), 0)
}

// CloseWrite shuts down the sending side of a socket. The socket can still be read.
func CloseWrite(fd int) {
	_, _, _ = unix.RawSyscall(unix.SYS_SHUTDOWN, uintptr(fd), unix.SHUT_WR, 0)
}

// Close closes a descriptor that is not registered.
func Close(fd int) {
	_, _, _ = unix.RawSyscall(unix.SYS_CLOSE, uintptr(fd), 0, 0)
}

// Peek reads the bytes that are there, but leaves them in the socket.
func Peek(fd int, buf []byte) (n int, errno syscall.Errno) {
	for {
		r, _, e := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(buf))), uintptr(len(buf)), unix.MSG_PEEK|unix.MSG_DONTWAIT, 0, 0)
		if e == 0 {
			return int(r), 0
		}
		if e != unix.EINTR {
			return 0, e
		}
	}
}

// PeerAddr returns the address of the other side.
func PeerAddr(fd int) netip.AddrPort {
	var sa unix.RawSockaddrInet6
	size := uint32(unsafe.Sizeof(sa))
	_, _, _ = unix.RawSyscall(unix.SYS_GETPEERNAME, uintptr(fd), uintptr(unsafe.Pointer(&sa)), uintptr(unsafe.Pointer(&size)))
	return addrPort(&sa)
}

// PipeSize is the capacity of a Pipe in bytes, if the kernel grants it. An unprivileged user gets 64 MiB for all pipes
// together.
const PipeSize = 1 << 20

// Pipe moves bytes between sockets with splice(2), without copying them through user space. Call Fill only while the
// pipe is empty, because splice returns the same EAGAIN for a full pipe as for a socket with nothing to read.
type Pipe struct {
	r, w int
	held int
}

// NewPipe makes an empty pipe.
func NewPipe() (*Pipe, syscall.Errno) {
	var fds [2]int32
	_, _, e := unix.RawSyscall(unix.SYS_PIPE2, uintptr(unsafe.Pointer(&fds)), unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if e != 0 {
		return nil, e
	}
	p := &Pipe{r: int(fds[0]), w: int(fds[1])}
	_, _, _ = unix.RawSyscall(unix.SYS_FCNTL, uintptr(p.w), unix.F_SETPIPE_SZ, PipeSize)
	return p, 0
}

// Held is the number of bytes in the pipe.
func (p *Pipe) Held() int { return p.held }

// Fill moves bytes from a socket into the pipe, up to the limit most. At the end of the stream, n and errno are 0. Even
// if n is below the limit, the socket may have more to read.
func (p *Pipe) Fill(fd int, most int64) (n int, errno syscall.Errno) {
	n, errno = splice(fd, p.w, int(min(most, PipeSize)))
	p.held += n
	return n, errno
}

// Drain moves bytes from the pipe to a socket, as many as the socket accepts. Bytes that are left in the pipe do not
// prove that the socket is full.
func (p *Pipe) Drain(fd int) (n int, errno syscall.Errno) {
	n, errno = splice(p.r, fd, p.held)
	p.held -= n
	return n, errno
}

// Close gives the pipe back to the kernel.
func (p *Pipe) Close() {
	Close(p.r)
	Close(p.w)
}

func splice(from, to, most int) (n int, errno syscall.Errno) {
	for {
		r, _, e := unix.RawSyscall6(unix.SYS_SPLICE, uintptr(from), 0, uintptr(to), 0, uintptr(most), unix.SPLICE_F_MOVE|unix.SPLICE_F_NONBLOCK)
		if e == 0 {
			return int(r), 0
		}
		if e != unix.EINTR {
			return 0, e
		}
	}
}
