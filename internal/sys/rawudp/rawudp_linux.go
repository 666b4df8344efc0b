// Package rawudp sends and receives UDP datagrams by raw system calls that never block. An ordinary system call wakes
// the runtime's monitor thread, which costs more than the datagram. An idle node does little else than send and answer
// a few datagrams.
package rawudp

import (
	"encoding/binary"
	"net/netip"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Sender is the source address of a datagram.
type Sender struct{ addr unix.RawSockaddrInet6 } // large enough for IPv4 and IPv6

// Receive reads one datagram from the socket fd. It returns EAGAIN if there is none. Other errors report ICMP errors
// for datagrams sent earlier; the socket still works.
func Receive(fd uintptr, b []byte, from *Sender) (int, syscall.Errno) {
	size := uint32(unsafe.Sizeof(from.addr))
	n, _, errno := unix.RawSyscall6(unix.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)),
		unix.MSG_DONTWAIT, uintptr(unsafe.Pointer(&from.addr)), uintptr(unsafe.Pointer(&size)))
	return int(n), errno
}

// AddrPort returns the address without a zone. On a dual-stack socket it is an IPv6 address (see [netip.Addr.Unmap]).
func (s *Sender) AddrPort() netip.AddrPort {
	if s.addr.Family == unix.AF_INET {
		four := (*unix.RawSockaddrInet4)(unsafe.Pointer(&s.addr))
		return netip.AddrPortFrom(netip.AddrFrom4(four.Addr), swapped(four.Port))
	}
	return netip.AddrPortFrom(netip.AddrFrom16(s.addr.Addr), swapped(s.addr.Port))
}

// Scope returns the interface index of a link-local address, and 0 for other addresses.
func (s *Sender) Scope() uint32 {
	if s.addr.Family == unix.AF_INET {
		return 0
	}
	return s.addr.Scope_id
}

// Send sends a datagram through the socket fd. only4 says that the socket is an IPv4 one; otherwise it is dual-stack.
// scope is the interface index for a link-local address, else 0. The error is EAGAIN if the kernel's send buffer is
// full.
func Send(fd uintptr, only4 bool, b []byte, to netip.AddrPort, scope uint32) syscall.Errno {
	var (
		six  = unix.RawSockaddrInet6{Family: unix.AF_INET6, Port: swapped(to.Port()), Addr: to.Addr().As16(), Scope_id: scope}
		four = unix.RawSockaddrInet4{Family: unix.AF_INET, Port: swapped(to.Port())}
		addr = unsafe.Pointer(&six)
		size = unsafe.Sizeof(six)
	)
	if only4 {
		if !to.Addr().Unmap().Is4() {
			return unix.EAFNOSUPPORT
		}
		four.Addr = to.Addr().Unmap().As4()
		addr, size = unsafe.Pointer(&four), unsafe.Sizeof(four)
	}
	_, _, errno := unix.RawSyscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)),
		unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, uintptr(addr), size)
	return errno
}

// swapped converts a port between host and network byte order.
func swapped(port uint16) uint16 {
	var b [2]byte
	binary.NativeEndian.PutUint16(b[:], port)
	return binary.BigEndian.Uint16(b[:])
}
