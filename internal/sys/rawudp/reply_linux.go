package rawudp

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Destination is the address of this host at which a datagram arrived. It is the kernel's control message, which has the
// same form for receiving and for sending.
type Destination struct {
	header unix.Cmsghdr
	info   unix.Inet6Pktinfo // or an Inet4Pktinfo, which is shorter
}

// ReportDestinations makes the socket fd tell [ReceiveAt] where datagrams arrive. only4 is as for [Send].
func ReportDestinations(fd uintptr, only4 bool) error {
	if only4 {
		return unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_PKTINFO, 1)
	}
	return unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_RECVPKTINFO, 1) // also for IPv4, as mapped addresses
}

// ReceiveAt is [Receive], and also notes the datagram's destination if the socket reports it.
func ReceiveAt(fd uintptr, b []byte, from *Sender, at *Destination) (int, syscall.Errno) {
	*at = Destination{}
	return message(unix.SYS_RECVMSG, fd, b, from, at, int(unsafe.Sizeof(*at)))
}

// Reply sends a datagram to a sender from the address at which its datagram arrived. Otherwise the kernel would choose
// the source, and a stateful firewall would not take it for a reply. It fails if the destination is unknown, or is no
// address of this host, such as a multicast group.
func Reply(fd uintptr, b []byte, to Sender, from Destination) syscall.Errno {
	switch from.header.Level { // the routes choose the interface, as for any other datagram
	case unix.IPPROTO_IPV6:
		from.info.Ifindex = 0
	case unix.IPPROTO_IP:
		(*unix.Inet4Pktinfo)(unsafe.Pointer(&from.info)).Ifindex = 0
	}
	if from.header.Len == 0 {
		return unix.EADDRNOTAVAIL
	}
	_, errno := message(unix.SYS_SENDMSG, fd, b, &to, &from, int(from.header.Len))
	return errno
}

// message calls recvmsg or sendmsg with one buffer, and so many bytes of a control message.
func message(call, fd uintptr, b []byte, peer *Sender, local *Destination, controlLen int) (int, syscall.Errno) {
	data := unix.Iovec{Base: unsafe.SliceData(b)}
	data.SetLen(len(b))
	m := unix.Msghdr{
		Name: (*byte)(unsafe.Pointer(&peer.addr)), Namelen: unix.SizeofSockaddrInet6,
		Iov: &data, Iovlen: 1, Control: (*byte)(unsafe.Pointer(local)),
	}
	m.SetControllen(controlLen)
	n, _, errno := unix.RawSyscall(call, fd, uintptr(unsafe.Pointer(&m)), unix.MSG_DONTWAIT)
	return int(n), errno
}
