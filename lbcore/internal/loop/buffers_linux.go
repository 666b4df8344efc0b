package loop

import (
	"cmp"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The size of a receive buffer includes the kernel's overhead, so it is up to twice the TCP window that the socket
// offers.

// DefaultWindow is the receive window that a new TCP socket offers, unless net.ipv4.tcp_rmem was changed.
const DefaultWindow = 64 << 10

// LimitUnsent makes a TCP socket accept no more writes while it holds n bytes that it could not send yet.
func LimitUnsent(fd, n int) { SetInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, n) }

func memoryInfo(fd int) (info [unix.SK_MEMINFO_VARS]uint32) {
	size := uint32(unsafe.Sizeof(info))
	_, _, _ = unix.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_MEMINFO, uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	return info
}

// Buffered returns how much memory the kernel uses for the bytes that wait in a socket, in both directions.
func Buffered(fd int) int64 {
	info := memoryInfo(fd)
	// A Unix socket has no send queue. The kernel counts the bytes that its peer has not read in WMEM_ALLOC instead.
	return int64(info[unix.SK_MEMINFO_RMEM_ALLOC]) + int64(max(info[unix.SK_MEMINFO_WMEM_QUEUED], info[unix.SK_MEMINFO_WMEM_ALLOC]))
}

// ReceiveBuffer is a snapshot of the state of a TCP socket's receive buffer.
type ReceiveBuffer struct {
	RTT time.Duration // the shortest round trip to the peer

	fd           int
	size, queued int
	promised     int  // the largest window that the peer may have been offered
	segment      int  // the size of the peer's segments
	closed       bool // the advertised window is 0, so the peer cannot send
}

// ReceiveBufferOf returns the state of fd's receive buffer. It returns false for a socket that is not TCP, and for a
// negative fd.
func ReceiveBufferOf(fd int) (ReceiveBuffer, bool) {
	if fd < 0 {
		return ReceiveBuffer{}, false
	}
	tcp, ok := tcpInfo(fd)
	if !ok {
		return ReceiveBuffer{}, false
	}
	memory := memoryInfo(fd)
	// If a socket only receives, Min_rtt comes from the handshake alone, which a busy peer may have delayed. So a later
	// estimate is used if it is lower.
	rtt := min(tcp.Min_rtt, cmp.Or(tcp.Rcv_rtt, tcp.Rtt))
	promised := tcp.Rcv_ssthresh
	if tcp.Rcv_wnd != unknownWindow {
		promised = max(promised, tcp.Rcv_wnd)
	}
	return ReceiveBuffer{
		RTT: time.Duration(rtt) * time.Microsecond, fd: fd,
		segment: int(tcp.Rcv_mss), promised: int(promised), closed: tcp.Rcv_wnd == 0,
		size: int(memory[unix.SK_MEMINFO_RCVBUF]), queued: int(memory[unix.SK_MEMINFO_RMEM_ALLOC]),
	}, true
}

// maxSettable is the default of net.core.rmem_max. SO_RCVBUF silently cuts a larger window down to it.
const maxSettable = 208 << 10

// maxExcess is the most queued bytes at which Fit may shrink a buffer below its contents. After such a shrink, the peer
// can send nothing until the excess has been read.
const maxExcess = 3 * DefaultWindow

// Fit sizes the receive buffer for a TCP window of about window bytes, and turns the kernel's autotuning off. spool is
// how many bytes the buffer should be able to store for a slow reader. The larger of the two determines the size.
//
// Fit never takes back room that the peer has been offered, because the kernel would then drop bytes. It shrinks a
// buffer below its contents only if they are at most maxExcess bytes, as in the initial buffer of a connection.
func (b ReceiveBuffer) Fit(window, spool int) {
	window = max(window, 2*b.segment) // a sender waits until the window has room for a whole segment
	room := max(window, spool)
	switch least := max(room, b.queued+b.promised); {
	case b.size <= room:
		growWindow(b.fd, room)
	case b.size > 4*room && b.closed && b.queued <= maxExcess:
		shrinkWindow(b.fd, room)
	case b.size > 3*least && least <= maxSettable:
		shrinkWindow(b.fd, least)
	}
	// Keep the window small even if the buffer is large for spooling. A large window would make the peer grow its own
	// send buffer, and the peer would then wait long for room in that buffer.
	SetInt(b.fd, unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, max(window, b.promised))
	setAutotuning(b.fd, false)
}

// OfferWindow makes the kernel send a window update after a full buffer was enlarged. The kernel sends one only after a
// read, so OfferWindow peeks at a byte.
func OfferWindow(fd int) {
	_, _, _ = unix.Recvfrom(fd, make([]byte, 1), unix.MSG_PEEK|unix.MSG_DONTWAIT)
}

// setAutotuning allows or forbids the kernel to grow the receive buffer, and reports success. It fails before Linux
// 5.14.
func setAutotuning(fd int, on bool) bool {
	locks := unix.SOCK_RCVBUF_LOCK
	if on {
		locks = 0
	}
	return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK, locks) == nil
}

// shrinkWindow shrinks the receive buffer. It does nothing on a kernel without SO_BUF_LOCK, where the buffer could not
// grow again afterwards.
func shrinkWindow(fd, window int) {
	if setAutotuning(fd, false) {
		SetInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, window)
		setAutotuning(fd, true)
	}
}

// growWindow grows the receive buffer by briefly raising SO_RCVLOWAT: the kernel makes room for the low-water mark, up
// to net.ipv4.tcp_rmem. SO_RCVBUF would stop at net.core.rmem_max, which is far less on most hosts.
func growWindow(fd, window int) {
	setAutotuning(fd, true)
	SetInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, window)
	SetInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1)
}
